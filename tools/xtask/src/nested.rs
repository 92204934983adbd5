//! Runs commands from inside a running cargo.

use std::process::Command;

use crate::tidy::root;

/// A command that runs in the workspace root without the outer cargo's package variables, which would change a
/// nested cargo's settings.
pub(crate) fn command(program: &str) -> Command {
    let mut command = Command::new(program);
    command.current_dir(root());
    for (name, _) in std::env::vars_os() {
        let name = name.to_string_lossy();
        if name.starts_with("CARGO_PKG_") || name.starts_with("CARGO_MANIFEST_") {
            command.env_remove(&*name);
        }
    }
    command
}

//! `meridian dev --auth`: the bootstrap token that all nodes of the development cluster share.

use std::fs::{self, OpenOptions};
use std::io::{self, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};

use meridian_config::AuthConfig;
use meridian_model::access::token_from;

use super::DevArgs;
use crate::output::outln;

impl DevArgs {
    pub(super) fn token_file(&self) -> PathBuf {
        self.data.join("bootstrap.token")
    }

    /// The `[auth]` section of every node.
    pub(super) fn auth_config(&self) -> Option<AuthConfig> {
        self.auth
            .then(|| AuthConfig { bootstrap_token_file: Some(self.token_file()), ..AuthConfig::default() })
    }

    /// The token of an earlier run, or a new one. `None` without `--auth`.
    pub(super) fn bootstrap_token(&self) -> io::Result<Option<String>> {
        if !self.auth {
            return Ok(None);
        }
        fs::create_dir_all(&self.data)?;
        read_or_create(&self.token_file()).map(Some)
    }

    /// Prints `heading`, which introduces the example commands, and how to use the token if there is one.
    pub(super) fn print_introduction(&self, heading: &str, token: Option<&str>) {
        let Some(token) = token else {
            outln!("{heading}");
            return;
        };
        outln!("Authentication is on. The administrator's token is kept in {}.", self.token_file().display());
        outln!();
        outln!("{heading}");
        outln!("  export MERIDIAN_TOKEN={token}");
    }
}

/// Reads the token at `path`. If there is none, writes a new one that only this user can read.
fn read_or_create(path: &Path) -> io::Result<String> {
    match fs::read_to_string(path) {
        Ok(text) if text.trim().is_empty() => fs::remove_file(path)?,
        Ok(text) => return Ok(text.trim().to_owned()),
        Err(error) if error.kind() == io::ErrorKind::NotFound => {}
        Err(error) => return Err(error),
    }
    let mut random = [0; 32];
    let filled = rustls::crypto::ring::default_provider().secure_random.fill(&mut random);
    filled.map_err(|_| io::Error::other("the system's random number generator failed"))?;
    let token = token_from(random);
    let mut file = OpenOptions::new().write(true).create_new(true).mode(0o600).open(path)?;
    file.write_all(format!("{token}\n").as_bytes())?;
    Ok(token)
}

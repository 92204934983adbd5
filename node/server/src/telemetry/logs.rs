//! Log output, as text or as JSON.

use std::io::IsTerminal;

use meridian_config::{LogConfig, LogFormat};
use tracing_subscriber::EnvFilter;

/// Installs the process-wide log subscriber. Later calls have no effect.
pub fn install(config: &LogConfig) {
    let filter = EnvFilter::try_new(&config.level).unwrap_or_else(|_| EnvFilter::new("info"));
    // openraft logs every step at info level, and operators need only its errors. Its heartbeat errors are dropped too:
    // they report that an instance stopped before a heartbeat was answered, which is normal during replica renewal.
    let filter = ["openraft=error", "openraft::core::heartbeat=off", "h2=warn", "hyper=warn", "tonic=warn"]
        .into_iter()
        .fold(filter, |filter, default| match default.parse() {
            Ok(directive) if !config.level.contains(default.split(['=', ':']).next().unwrap_or(default)) => {
                filter.add_directive(directive)
            }
            _ => filter,
        });
    let lines = tracing_subscriber::fmt().with_env_filter(filter).with_writer(std::io::stderr);
    let installed = match config.format {
        // Colour only on a terminal: in a file, escape codes break text searches.
        LogFormat::Human if !std::io::stderr().is_terminal() => {
            lines.with_ansi(false).with_target(false).try_init()
        }
        LogFormat::Human => lines.with_target(false).try_init(),
        LogFormat::Json => lines.json().flatten_event(true).try_init(),
    };
    // This fails only if a subscriber is already installed, as when nodes share a process in `dev`.
    drop(installed);
}

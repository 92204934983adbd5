//! Command failures, with their hints and exit codes.

use std::io;

use meridian_sdk::Error;
use serde_json::json;

use crate::{Console, Output};

/// Why a command did not succeed.
#[derive(Debug)]
pub enum Failure {
    /// An error from the cluster or the connection to it.
    Client(Error),
    /// A local problem, such as an unreadable file or an invalid input line.
    Local {
        /// What went wrong.
        message: String,
        /// What to do next.
        hint: String,
    },
    /// The operation did not finish within the timeout and continues on the cluster.
    TooSlow {
        /// What remains to be done.
        message: String,
        /// What to do next.
        hint: String,
    },
    /// The output pipe was closed. This is not reported as an error.
    OutputClosed,
}

impl Failure {
    pub(crate) fn local(message: impl Into<String>, hint: impl Into<String>) -> Self {
        Failure::Local { message: message.into(), hint: hint.into() }
    }

    /// The exit code: 1 failure, 2 invalid argument, 3 unavailable or timed out, 0 if the output pipe was closed.
    pub fn exit_code(&self) -> u8 {
        match self {
            Failure::OutputClosed => 0,
            Failure::Local { .. } => 1,
            Failure::TooSlow { .. } => 3,
            Failure::Client(error) if error.is_unavailable() => 3,
            Failure::Client(error) if error.reason() == "INVALID_ARGUMENT" => 2,
            Failure::Client(_) => 1,
        }
    }

    /// Prints the failure to the error stream. `resource` is added to [`Error::Closed`], which does not name one.
    pub(crate) fn print(&self, resource: Option<&str>, output: Output, console: &mut Console) {
        let (reason, message, retryable, hint) = match self {
            Failure::OutputClosed => return,
            Failure::Local { message, hint } => ("LOCAL", message.clone(), false, hint.clone()),
            Failure::TooSlow { message, hint } => ("TOO_SLOW", message.clone(), true, hint.clone()),
            Failure::Client(error) => (error.reason(), error.to_string(), error.retryable(), error.hint()),
        };
        let message = match (self, resource) {
            (Failure::Client(Error::Closed), Some(resource)) => format!("{message} ({resource})"),
            _ => message,
        };
        match output {
            Output::Human => {
                console.error_line(&format!("error: {message}"));
                console.error_line(&format!("hint: {hint}"));
            }
            Output::Json => {
                let error =
                    json!({ "reason": reason, "message": message, "retryable": retryable, "hint": hint });
                console.error_line(&json!({ "error": error }).to_string());
            }
        }
    }
}

impl From<Error> for Failure {
    fn from(error: Error) -> Self {
        Failure::Client(error)
    }
}

/// Use only for errors from writing the output.
impl From<io::Error> for Failure {
    fn from(error: io::Error) -> Self {
        match error.kind() {
            io::ErrorKind::BrokenPipe => Failure::OutputClosed,
            _ => Failure::local(format!("cannot write the output: {error}"), "check the output file or pipe"),
        }
    }
}

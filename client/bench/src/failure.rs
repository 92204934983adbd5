//! Benchmark errors, with their hints and exit codes.

use meridian_cli::{Failure, Output};
use meridian_sdk::Error;
use serde_json::json;

/// Why a benchmark produced no result, or a result that failed verification.
#[derive(Debug, thiserror::Error)]
pub enum BenchError {
    /// An error from the cluster or the connection to it.
    #[error(transparent)]
    Client(#[from] Error),
    /// A local problem, such as an unreadable file.
    #[error("{0}")]
    Local(String),
    /// An invalid option or combination of options.
    #[error("{0}")]
    Usage(String),
    /// Messages failed, or the data read back differs from what was acknowledged. The report has the details.
    #[error("{0}")]
    Unsound(String),
}

/// Use only for errors from connecting, which is shared with the client commands.
impl From<Failure> for BenchError {
    fn from(failure: Failure) -> Self {
        match failure {
            Failure::Client(error) => BenchError::Client(error),
            Failure::Local { message, hint } | Failure::TooSlow { message, hint } => {
                BenchError::Usage(format!("{message}; {hint}"))
            }
            Failure::OutputClosed => BenchError::Local("the output is closed".into()),
        }
    }
}

impl BenchError {
    /// The exit code: 1 failure, 2 invalid argument, 3 the cluster is unavailable.
    pub fn exit_code(&self) -> u8 {
        match self {
            BenchError::Client(error) if error.is_unavailable() => 3,
            BenchError::Client(error) if error.reason() == "INVALID_ARGUMENT" => 2,
            BenchError::Usage(_) => 2,
            BenchError::Client(_) | BenchError::Local(_) | BenchError::Unsound(_) => 1,
        }
    }

    fn hint(&self) -> String {
        match self {
            BenchError::Client(error) => error.hint(),
            BenchError::Local(_) => "check that the directory exists, is writable and has free space".into(),
            BenchError::Usage(_) => "see --help".into(),
            BenchError::Unsound(_) => {
                "the report above has the counts; use --keep to inspect the topic afterwards".into()
            }
        }
    }

    /// Prints the error to standard error, in the same form as the client commands.
    pub(crate) fn print(&self, output: Output) {
        let reason = match self {
            BenchError::Client(error) => error.reason(),
            BenchError::Local(_) => "LOCAL",
            BenchError::Usage(_) => "INVALID_ARGUMENT",
            BenchError::Unsound(_) => "UNSOUND",
        };
        match output {
            Output::Human => eprintln!("error: {self}\nhint: {}", self.hint()),
            Output::Json => {
                let error = json!({ "reason": reason, "message": self.to_string(), "hint": self.hint() });
                eprintln!("{}", json!({ "error": error }));
            }
        }
    }
}

/// Maps an I/O error to a local error that names the failed action, `what`.
pub(crate) fn local(what: &str) -> impl Fn(std::io::Error) -> BenchError {
    let what = what.to_string();
    move |error| BenchError::Local(format!("cannot {what}: {error}"))
}

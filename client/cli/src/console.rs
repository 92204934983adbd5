//! Output streams: results go to standard output, progress and warnings to standard error.

use std::io::{self, BufWriter, IsTerminal, Write};

use serde_json::Value;

use crate::Output;

/// The output and error streams of a command.
pub struct Console {
    out: Box<dyn Write + Send>,
    err: Box<dyn Write + Send>,
    /// Whether the error stream is a terminal, so that progress bars can be drawn.
    pub(crate) is_terminal: bool,
}

impl Console {
    /// Standard output, buffered, and standard error.
    pub fn standard() -> Self {
        let out = Box::new(BufWriter::with_capacity(64 * 1024, io::stdout()));
        Self { out, err: Box::new(io::stderr()), is_terminal: io::stderr().is_terminal() }
    }

    /// Any two writers; no progress is drawn.
    pub fn new(out: impl Write + Send + 'static, err: impl Write + Send + 'static) -> Self {
        Self { out: Box::new(out), err: Box::new(err), is_terminal: false }
    }

    /// Prints one result, as text or as one line of JSON.
    pub(crate) fn result(&mut self, output: Output, human: &str, json: &Value) -> io::Result<()> {
        match output {
            Output::Human => writeln!(self.out, "{}", human.trim_end()),
            Output::Json => writeln!(self.out, "{json}"),
        }
    }

    /// Prints the bytes followed by a newline.
    pub(crate) fn line(&mut self, bytes: &[u8]) -> io::Result<()> {
        self.out.write_all(bytes)?;
        self.out.write_all(b"\n")
    }

    /// Prints a warning to the error stream. Write errors are ignored.
    pub(crate) fn warn(&mut self, output: Output, text: &str) {
        let _ = match output {
            Output::Human => writeln!(self.err, "warning: {text}"),
            Output::Json => writeln!(self.err, "{}", serde_json::json!({ "warning": text })),
        };
    }

    /// Prints a line to the error stream. Write errors are ignored.
    pub(crate) fn error_line(&mut self, text: &str) {
        let _ = writeln!(self.err, "{text}");
    }

    /// Flushes buffered results.
    pub(crate) fn flush(&mut self) -> io::Result<()> {
        self.out.flush()
    }
}

//! Writes to standard output without panicking, so that a closed pipe does not interrupt a command.

use std::fmt;
use std::io::{self, Write};

/// Like `println!`, but the command continues if the line cannot be written.
macro_rules! outln {
    () => {
        $crate::output::write_line(format_args!(""))
    };
    ($($argument:tt)+) => {
        $crate::output::write_line(format_args!($($argument)+))
    };
}
pub(crate) use outln;

/// Writes one line. A failure is reported on standard error, unless the reader has closed the pipe.
pub(crate) fn write_line(line: fmt::Arguments<'_>) {
    if let Err(error) = writeln!(io::stdout(), "{line}")
        && error.kind() != io::ErrorKind::BrokenPipe
    {
        let _ = writeln!(io::stderr(), "meridian: cannot write to standard output: {error}");
    }
}

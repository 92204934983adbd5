//! Reads per-message actions from standard input, for `--ack each-line`.

use tokio::io::{AsyncBufReadExt, BufReader, Stdin};

use crate::Failure;

/// What to do with a message.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Action {
    Ack,
    Nack,
    Extend,
}

/// The lines of standard input.
pub(super) struct Lines(tokio::io::Lines<BufReader<Stdin>>);

impl Lines {
    pub(super) fn standard() -> Self {
        Self(BufReader::new(tokio::io::stdin()).lines())
    }

    /// The next action, or `None` at the end of the input.
    pub(super) async fn next(&mut self) -> Result<Option<Action>, Failure> {
        let line = self.0.next_line().await.map_err(|error| {
            Failure::local(format!("cannot read standard input: {error}"), "check the input file or pipe")
        })?;
        line.map(|line| parse(&line)).transpose()
    }
}

fn parse(line: &str) -> Result<Action, Failure> {
    match line.trim() {
        "" | "ack" => Ok(Action::Ack),
        "nack" => Ok(Action::Nack),
        "extend" => Ok(Action::Extend),
        other => {
            let message = format!("unknown action {other:?} on standard input");
            Err(Failure::local(message, "use ack (or an empty line), nack or extend"))
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn actions_are_parsed_and_unknown_ones_rejected() {
        let known =
            [("", Action::Ack), (" ack ", Action::Ack), ("nack", Action::Nack), ("extend", Action::Extend)];
        for (line, action) in known {
            assert_eq!(parse(line).expect("a decision"), action);
        }
        assert!(parse("perhaps").is_err());
    }
}

//! Reads the messages to publish from arguments, a file or standard input.

use std::fs::File;
use std::io::{self, BufRead, BufReader, Read};
use std::thread;
use std::time::Duration;

use bytes::Bytes;
use meridian_model::limits::MESSAGE_BYTES_MAX;
use meridian_sdk::{Message, UnixMs, When};
use serde_json::Value;
use tokio::sync::mpsc;

use super::PublishArgs;
use crate::Failure;

/// Maximum number of lines read ahead of the producer.
const LINES_AHEAD_MAX: usize = 256;

/// The messages to publish, in input order.
pub(super) struct Source {
    /// The name of the input in error messages.
    name: String,
    lines: Lines,
    key: Key,
    /// Delivery time and expiry of every message.
    deliver: Option<When>,
    expire: Option<When>,
    /// Number of lines returned so far.
    number: u64,
    total_bytes: Option<u64>,
}

enum Lines {
    Given(std::vec::IntoIter<String>),
    Read(mpsc::Receiver<Result<Vec<u8>, Failure>>),
}

enum Key {
    None,
    Same(Bytes),
    Field(String),
}

impl Source {
    pub(super) fn open(args: &PublishArgs) -> Result<Self, Failure> {
        let mut total_bytes = None;
        let lines = if !args.message.is_empty() {
            Lines::Given(args.message.clone().into_iter())
        } else if let Some(path) = &args.file {
            let unreadable = |error: io::Error| {
                Failure::local(format!("cannot read {}: {error}", path.display()), "check the path of --file")
            };
            let file = File::open(path).map_err(unreadable)?;
            let about = file.metadata().map_err(unreadable)?;
            if about.is_dir() {
                return Err(unreadable(io::ErrorKind::IsADirectory.into()));
            }
            total_bytes = Some(about.len()).filter(|_| about.is_file());
            Lines::Read(read_ahead(file))
        } else {
            Lines::Read(read_ahead(io::stdin()))
        };
        let key = match (&args.key, &args.key_field) {
            (Some(key), _) => Key::Same(Bytes::from(key.clone())),
            (None, Some(field)) => Key::Field(field.clone()),
            (None, None) => Key::None,
        };
        let when = |at: Option<UnixMs>, after: Option<Duration>| at.map(When::At).or(after.map(When::After));
        let (deliver, expire) = (when(args.deliver_at, args.deliver_after), when(args.expire_at, args.ttl));
        let name = match &args.file {
            Some(path) => path.display().to_string(),
            None if args.message.is_empty() => "standard input".into(),
            None => "--message".into(),
        };
        Ok(Self { name, lines, key, deliver, expire, number: 0, total_bytes })
    }

    /// The size of the input in bytes, if known.
    pub(super) fn total_bytes(&self) -> Option<u64> {
        self.total_bytes
    }

    /// The next message; `None` at the end. Cancellation safe.
    pub(super) async fn next(&mut self) -> Result<Option<Message>, Failure> {
        let next = self.read_message().await;
        next.map_err(|failure| match failure {
            Failure::Local { message, hint } => Failure::local(format!("{}: {message}", self.name), hint),
            other => other,
        })
    }

    async fn read_message(&mut self) -> Result<Option<Message>, Failure> {
        let line = match &mut self.lines {
            Lines::Given(lines) => lines.next().map(String::into_bytes),
            Lines::Read(lines) => lines.recv().await.transpose()?,
        };
        let Some(line) = line else { return Ok(None) };
        self.number += 1;
        let key = match &self.key {
            Key::None => None,
            Key::Same(key) => Some(key.clone()),
            Key::Field(field) => Some(key_of(&line, field, self.number)?),
        };
        let (deliver, expire) = (self.deliver, self.expire);
        Ok(Some(Message { key, deliver, expire, ..Message::new(line) }))
    }
}

/// Reads lines on a detached thread, because a read from standard input cannot be interrupted.
fn read_ahead(input: impl Read + Send + 'static) -> mpsc::Receiver<Result<Vec<u8>, Failure>> {
    let (lines, ahead) = mpsc::channel(LINES_AHEAD_MAX);
    thread::spawn(move || {
        let mut reader = BufReader::with_capacity(256 * 1024, input);
        for number in 1.. {
            let Some(line) = read_line(&mut reader, number).transpose() else { return };
            let last = line.is_err();
            if lines.blocking_send(line).is_err() || last {
                return;
            }
        }
    });
    ahead
}

/// Reads one line without its ending. A line longer than the message size limit fails before it is fully buffered.
fn read_line(reader: &mut impl BufRead, number: u64) -> Result<Option<Vec<u8>>, Failure> {
    let mut line = Vec::new();
    let most = MESSAGE_BYTES_MAX as u64 + 2;
    let read = reader.by_ref().take(most).read_until(b'\n', &mut line);
    read.map_err(|error| Failure::local(format!("cannot read line {number}: {error}"), "check the input"))?;
    if line.is_empty() {
        return Ok(None);
    }
    if line.last() == Some(&b'\n') {
        line.pop();
        if line.last() == Some(&b'\r') {
            line.pop();
        }
    }
    match line.len() > MESSAGE_BYTES_MAX {
        false => Ok(Some(line)),
        true => Err(Failure::local(
            format!("line {number} exceeds the maximum message size of {MESSAGE_BYTES_MAX} bytes"),
            "split the line, or store the payload elsewhere and publish a reference to it",
        )),
    }
}

/// Extracts the key from a JSON line. A string is used as it is, a number or boolean in its JSON form.
fn key_of(line: &[u8], field: &str, number: u64) -> Result<Bytes, Failure> {
    let value: Value = serde_json::from_slice(line).map_err(|error| {
        Failure::local(
            format!("line {number} is not JSON: {error}"),
            "--key-field needs one JSON object per line; the earlier lines were published",
        )
    })?;
    match value.get(field) {
        Some(Value::String(text)) => Ok(Bytes::from(text.clone())),
        Some(value @ (Value::Number(_) | Value::Bool(_))) => Ok(Bytes::from(value.to_string())),
        _ => Err(Failure::local(
            format!("line {number} has no string, number or boolean in field {field:?}"),
            "correct the line or --key-field; the earlier lines were published",
        )),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn read_line_strips_only_the_line_ending() {
        let mut reader: &[u8] = b"one\ntwo\r\n\n three \nlast";
        let mut lines = Vec::new();
        while let Some(line) = read_line(&mut reader, 1).expect("readable") {
            lines.push(String::from_utf8(line).expect("text"));
        }
        assert_eq!(lines, ["one", "two", "", " three ", "last"]);
    }

    #[test]
    fn oversized_line_error_names_the_line() {
        let text = format!("{}\n{}\n", "a".repeat(MESSAGE_BYTES_MAX), "b".repeat(MESSAGE_BYTES_MAX + 1));
        let mut reader = text.as_bytes();
        read_line(&mut reader, 1).expect("just fits").expect("a line");
        match read_line(&mut reader, 2) {
            Err(Failure::Local { message, .. }) => assert!(message.contains("line 2"), "{message}"),
            other => panic!("{other:?}"),
        }
    }

    #[test]
    fn key_field_accepts_strings_and_numbers() {
        let line = br#"{"origin":"SFO","delay":-5,"on":{}}"#;
        assert_eq!(key_of(line, "origin", 1).expect("a text"), "SFO");
        assert_eq!(key_of(line, "delay", 1).expect("a number"), "-5");
        for (line, field) in [(&line[..], "on"), (&line[..], "none"), (b"[1]", "a"), (b"{", "a")] {
            assert!(key_of(line, field, 7).is_err());
        }
    }
}

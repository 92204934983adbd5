//! Formats a record as one line of output.

use bytes::Bytes;
use clap::ValueEnum;
use meridian_sdk::{Record, UnixMs};
use serde_json::{Map, Value, json};

/// The output format of a message.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum Format {
    /// The body, followed by a newline
    Body,
    /// A JSON object with partition, offset, time, key, properties (if any) and body
    Json,
    /// A JSON object with all fields
    Full,
}

impl Format {
    /// Formats the record, without a trailing newline.
    pub(crate) fn of(self, record: &Record) -> Vec<u8> {
        match self {
            Format::Body => record.body.to_vec(),
            Format::Json => Value::Object(short(record)).to_string().into_bytes(),
            Format::Full => Value::Object(full(record)).to_string().into_bytes(),
        }
    }
}

fn short(record: &Record) -> Map<String, Value> {
    let mut line = Map::new();
    line.insert("partition".into(), json!(record.partition));
    line.insert("offset".into(), json!(record.offset.0));
    line.insert("appended_at_ms".into(), json!(record.appended_at.0));
    match &record.key {
        Some(key) => bytes(&mut line, "key", key),
        None => drop(line.insert("key".into(), Value::Null)),
    }
    if !record.properties.is_empty() {
        line.insert("properties".into(), properties(&record.properties));
    }
    bytes(&mut line, "body", &record.body);
    line
}

fn full(record: &Record) -> Map<String, Value> {
    let mut line = short(record);
    line.insert("topic".into(), json!(*record.topic));
    line.insert("log".into(), json!(record.log.to_string()));
    line.insert("producer".into(), json!(record.producer.to_string()));
    line.insert("epoch".into(), json!(record.epoch));
    line.insert("sequence".into(), json!(record.sequence));
    line.insert("properties".into(), properties(&record.properties));
    let time = |at: UnixMs| Some(at.0).filter(|ms| *ms > 0);
    line.insert("deliver_at_ms".into(), json!(time(record.deliver_at)));
    line.insert("expire_at_ms".into(), json!(time(record.expire_at)));
    line
}

/// The properties as a JSON object, each encoded by [`bytes`].
pub(crate) fn properties(of: &[(String, Bytes)]) -> Value {
    let mut properties = Map::new();
    of.iter().for_each(|(name, value)| bytes(&mut properties, name, value));
    Value::Object(properties)
}

/// Inserts a value as a string if it is UTF-8, and otherwise in hexadecimal under `<name>_hex`.
pub(crate) fn bytes(into: &mut Map<String, Value>, name: &str, value: &[u8]) {
    match std::str::from_utf8(value) {
        Ok(text) => into.insert(name.into(), json!(text)),
        Err(_) => {
            let hex: String = value.iter().map(|byte| format!("{byte:02x}")).collect();
            into.insert(format!("{name}_hex"), json!(hex))
        }
    };
}

#[cfg(test)]
mod tests {
    use meridian_sdk::{LogId, Offset, ProducerId};

    use super::*;

    #[test]
    fn formats_print_their_fields() {
        let record = Record {
            topic: "t".into(),
            partition: 2,
            log: LogId::from_u128(1),
            offset: Offset(7),
            appended_at: UnixMs(9),
            producer: ProducerId::from_u128(3),
            epoch: 1,
            sequence: 5,
            key: Some(b"\xff\x00".as_slice().into()),
            properties: vec![("p".into(), "v".into())],
            body: "hello \"you\"".into(),
            deliver_at: UnixMs(70),
            expire_at: UnixMs(0),
        };
        assert_eq!(Format::Body.of(&record), b"hello \"you\"");
        let line: Value = serde_json::from_slice(&Format::Json.of(&record)).expect("JSON");
        let body = "hello \"you\"";
        let properties = json!({ "p": "v" });
        assert_eq!(
            line,
            json!({"partition":2,"offset":7,"appended_at_ms":9,"key_hex":"ff00","properties":properties,"body":body})
        );
        let line: Value = serde_json::from_slice(&Format::Full.of(&record)).expect("JSON");
        assert_eq!((&line["sequence"], &line["properties"]["p"]), (&json!(5), &json!("v")));
        assert_eq!((&line["deliver_at_ms"], &line["expire_at_ms"]), (&json!(70), &Value::Null));
    }
}

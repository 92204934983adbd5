//! Builds messages with every field set, from the descriptors that server reflection serves.

use std::collections::BTreeMap;

use prost::Message;
use prost::encoding::{WireType, encode_key, encode_varint};
use prost_types::field_descriptor_proto::Type;
use prost_types::{DescriptorProto, FieldDescriptorProto, FileDescriptorSet};

/// How many messages lie in each other.
const DEPTH_MAX: usize = 4;

/// The messages that a server speaks of, by their full names.
pub(super) struct Filler(BTreeMap<String, DescriptorProto>);

impl Filler {
    pub(super) fn new() -> Self {
        let files = FileDescriptorSet::decode(meridian_proto::DESCRIPTORS).expect("our own");
        let messages = files.file.into_iter().flat_map(|file| {
            let package = file.package().to_owned();
            let named = move |message: DescriptorProto| (format!("{package}.{}", message.name()), message);
            file.message_type.into_iter().map(named)
        });
        Self(messages.collect())
    }

    /// The message of this name, once with each of the alternatives that it has.
    pub(super) fn each(&self, name: &str) -> Vec<Vec<u8>> {
        let message = &self.0[name];
        let alternatives = message.field.iter().filter(|field| is_alternative(field)).map(Some);
        let chosen: Vec<_> = alternatives.collect();
        let chosen = if chosen.is_empty() { vec![None] } else { chosen };
        chosen.into_iter().map(|chosen| self.fill(message, chosen, DEPTH_MAX)).collect()
    }

    fn fill(
        &self,
        message: &DescriptorProto,
        chosen: Option<&FieldDescriptorProto>,
        depth: usize,
    ) -> Vec<u8> {
        let mut bytes = Vec::new();
        for field in &message.field {
            if !is_alternative(field) || chosen.is_none_or(|chosen| chosen == field) {
                self.field(field, depth, &mut bytes);
            }
        }
        bytes
    }

    fn field(&self, field: &FieldDescriptorProto, depth: usize, bytes: &mut Vec<u8>) {
        let content = match field.r#type() {
            Type::String | Type::Bytes => b"acme".to_vec(),
            Type::Message => match self.0.get(field.type_name().trim_matches('.')) {
                Some(inner) if depth > 0 => self.fill(inner, None, depth - 1),
                _ => return,
            },
            _ => {
                encode_key(field.number() as u32, WireType::Varint, bytes);
                return encode_varint(1, bytes);
            }
        };
        encode_key(field.number() as u32, WireType::LengthDelimited, bytes);
        encode_varint(content.len() as u64, bytes);
        bytes.extend(content);
    }
}

fn is_alternative(field: &FieldDescriptorProto) -> bool {
    field.oneof_index.is_some() && !field.proto3_optional()
}

//! Decodes the keys and values that name a schema to JSON.

use client::Client;
use client::schemas::{Codec, RegistryError};
use protocol::records::record::Record;
use schema::framing::{Frame, Part, SchemaId};

use super::reader::Consumed;
use crate::failure::Failure;
use crate::messages::remark;

pub struct Decoder {
    codec: Codec,
    parts: Vec<Part>,
    skips_undecodable: bool,
}

/// The JSON that replaces a record's bytes.
#[derive(Default)]
pub(super) struct Replacements {
    key: Option<Vec<u8>>,
    value: Option<Vec<u8>>,
}

impl Replacements {
    pub(super) fn apply<'a>(&'a self, record: &Record<'a>) -> Record<'a> {
        let mut record = *record;
        record.key = self.key.as_deref().or(record.key);
        record.value = self.value.as_deref().or(record.value);
        record
    }
}

impl Decoder {
    pub fn new(parts: Vec<Part>, skips_undecodable: bool) -> Self {
        Self { codec: Codec::default(), parts, skips_undecodable }
    }

    /// Returns `None` for a record to skip.
    pub(super) fn decode(
        &mut self,
        client: &mut Client,
        topic: &str,
        consumed: &Consumed<'_>,
    ) -> Result<Option<Replacements>, Failure> {
        let (Consumed { record, partition, offset, .. }, mut replacements) =
            (consumed, Replacements::default());
        for part in &self.parts {
            let (bytes, replacement) = match part {
                Part::Key => (record.key, &mut replacements.key),
                Part::Value => (record.value, &mut replacements.value),
            };
            let (Some(bytes), name) = (bytes, part.name()) else { continue };
            let header = record.headers().filter(|it| it.key == part.header_name().as_bytes()).last();
            let header = header.and_then(|it| it.value);
            // A small 64-bit integer would pass for id 0.
            if Frame::parse(bytes, header).is_some_and(|it| it.id == SchemaId::Number(0)) {
                continue;
            }
            match self.codec.decode(client, &format!("{topic}-{name}"), bytes, header) {
                Ok(decoded) => *replacement = Some(decoded.json.into_bytes()),
                Err(RegistryError::Unframed) => {}
                Err(
                    error @ (RegistryError::Payload(_)
                    | RegistryError::Schema(_)
                    | RegistryError::Rejected { status: 404, .. }),
                ) => {
                    let text = format!(
                        "cannot decode the {name} at offset {offset} of {topic}-{partition}: {error}"
                    );
                    if !self.skips_undecodable {
                        return Err(Failure::failed(text).hint(hint(*part)));
                    }
                    remark(&text);
                    return Ok(None);
                }
                // An outage or a missing permission is not the record's fault, so it is never skipped.
                Err(error) => return Err(error.into()),
            }
        }
        Ok(Some(replacements))
    }
}

fn hint(part: Part) -> &'static str {
    match part {
        Part::Key => "if the keys have no schema, use --decode=value",
        Part::Value => "skip such records with --skip-undecodable",
    }
}

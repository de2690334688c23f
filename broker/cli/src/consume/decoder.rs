//! Tests records against the filter, and decodes the keys and values that are printed.

use std::collections::BTreeSet;

use client::Client;
use client::deserializer::{Decoding, Deserializer, Framed, TypedJson};
use client::error::ClientError;
use client::expression::{Candidate, Expression};
use client::omissions::{OmissionReason, Omissions};
use client::schemas::{Codec, RegistryError};
use protocol::error_code::ErrorCode;
use protocol::records::record::Record;
use schema::Notation;
use schema::framing::Part;

use super::reader::Consumed;
use crate::failure::Failure;
use crate::output::{count, remark};

pub(super) struct DecoderSettings {
    /// The parts that are printed decoded.
    pub(super) parts: Vec<Part>,
    /// For the key and the value. Without one, `Auto` applies, and a failure to decode the output is fatal.
    pub(super) deserializers: [Option<Deserializer>; 2],
    pub(super) notation: Notation,
    pub(super) filter: Option<Expression>,
    pub(super) skips_undecodable: bool,
    pub(super) allows_absent_fields: bool,
    /// Whether a group commits the records that are passed, so that a later run would not see them.
    pub(super) commits: bool,
}

pub(super) struct Decoder {
    settings: DecoderSettings,
    codec: Codec,
    /// The records that the filter could not test.
    untested: u64,
    /// The keys and values that were printed as bytes.
    undecoded: u64,
    reported_fields: BTreeSet<String>,
}

/// The text that replaces a record's bytes.
#[derive(Default)]
pub(super) struct Replacements([Option<String>; 2]);

/// Later failures of a kind are only counted.
const REMARKS_MAX: u64 = 20;

impl Replacements {
    pub(super) fn apply<'a>(&'a self, record: &Record<'a>) -> Record<'a> {
        let (mut record, [key, value]) = (*record, &self.0);
        record.key = key.as_deref().map(str::as_bytes).or(record.key);
        record.value = value.as_deref().map(str::as_bytes).or(record.value);
        record
    }
}

impl Decoder {
    pub(super) fn new(settings: DecoderSettings) -> Self {
        Self {
            settings,
            codec: Codec::default(),
            untested: 0,
            undecoded: 0,
            reported_fields: BTreeSet::new(),
        }
    }

    /// Returns `None` for a record to skip.
    pub(super) fn decode(
        &mut self,
        client: &mut Client,
        topic: &str,
        consumed: &Consumed<'_>,
    ) -> Result<Option<Replacements>, Failure> {
        if !self.passes_filter(client, topic, consumed)? {
            return Ok(None);
        }
        let (Consumed { record, partition, offset, .. }, mut replacements) =
            (consumed, Replacements::default());
        for &part in &self.settings.parts {
            let chosen = self.settings.deserializers[part as usize];
            let mut schemas = Schemas::new(&mut self.codec, client, topic, self.settings.notation);
            let decoding = schemas.decode(chosen.unwrap_or_default(), record, part);
            schemas.failure.map_or(Ok(()), Err)?;
            let why = match decoding.map(|it| it.content).transpose() {
                Ok(content) => {
                    replacements.0[part as usize] = content.map(String::from);
                    continue;
                }
                Err(why) => why,
            };
            let text =
                format!("cannot decode the {} at offset {offset} of {topic}-{partition}: {why}", part.name());
            if self.settings.skips_undecodable {
                remark(&text);
                return Ok(None);
            }
            if chosen.is_none() {
                return Err(Failure::failed(text).hint(hint(part)));
            }
            report(&mut self.undecoded, &text);
        }
        Ok(Some(replacements))
    }

    /// The filter's fields that no record has had, unless that is allowed. They are probably misspelled.
    pub(super) fn absent_fields(&self) -> impl Iterator<Item = &str> {
        let filter = self.settings.filter.iter().filter(|_| !self.settings.allows_absent_fields);
        filter
            .flat_map(Expression::field_presence)
            .filter(|(_, is_present)| !is_present)
            .map(|(name, _)| name)
    }

    /// Names each of them once.
    pub(super) fn report_absent_fields(&mut self) {
        let names: BTreeSet<String> = self.absent_fields().map(str::to_owned).collect();
        for name in names.difference(&self.reported_fields) {
            remark(&format!("no record read so far has the filter's field {name}"));
        }
        self.reported_fields = names;
    }

    pub(super) fn omissions(&self) -> Omissions {
        let mut omissions = Omissions::default();
        for name in self.absent_fields() {
            let effect = if self.settings.commits { ", so the group's offsets stay" } else { "" };
            let message = format!(
                "no record has the filter's field {name}{effect}; correct it, or add --allow-absent-fields"
            );
            omissions.add(OmissionReason::Unreadable, message);
        }
        if self.untested > 0 {
            let message = format!("the filter could not test {}", count(self.untested, "record"));
            omissions.add(OmissionReason::Unreadable, message);
        }
        if self.undecoded > 0 {
            let message = format!("keys or values that were printed as bytes: {}", self.undecoded);
            omissions.add(OmissionReason::Unreadable, message);
        }
        omissions
    }

    fn passes_filter(
        &mut self,
        client: &mut Client,
        topic: &str,
        consumed: &Consumed<'_>,
    ) -> Result<bool, Failure> {
        let Some(filter) = &mut self.settings.filter else { return Ok(true) };
        let Consumed { partition, offset, timestamp, record, .. } = *consumed;
        let notation = match self.settings.notation {
            Notation::Standard => Notation::Unlabeled,
            shown => shown,
        };
        let mut schemas = Schemas::new(&mut self.codec, client, topic, notation);
        let tested = filter.test(&Candidate { partition, offset, timestamp, record }, &mut |record, part| {
            schemas.decode(self.settings.deserializers[part as usize].unwrap_or_default(), record, part)
        });
        let why = match (tested, schemas.failure) {
            (Ok(passes), _) => return Ok(passes),
            (Err(_), Some(error)) if !is_without_registry(&error) => return Err(error.into()),
            (Err(why), _) => why,
        };
        let text = format!("the filter cannot test offset {offset} of {topic}-{partition}: {why}");
        match self.settings.skips_undecodable {
            true => remark(&text),
            false if self.settings.commits => return Err(Failure::failed(text).hint(hint(Part::Value))),
            false => report(&mut self.untested, &text),
        }
        Ok(false)
    }
}

/// Decodes the parts of one record.
struct Schemas<'a> {
    codec: &'a mut Codec,
    client: &'a mut Client,
    topic: &'a str,
    notation: Notation,
    /// An outage or a missing permission. It is not the record's fault, so the record is never skipped.
    failure: Option<RegistryError>,
}

impl<'a> Schemas<'a> {
    fn new(codec: &'a mut Codec, client: &'a mut Client, topic: &'a str, notation: Notation) -> Self {
        Self { codec, client, topic, notation, failure: None }
    }

    fn decode(&mut self, deserializer: Deserializer, record: &Record<'_>, part: Part) -> Option<Decoding> {
        deserializer.decode(self.topic, record, part, &mut |framed| Some(self.convert(framed)))
    }

    fn convert(&mut self, framed: &Framed<'_>) -> Result<TypedJson, String> {
        self.codec.decode_framed(self.client, self.topic, framed, self.notation).map_err(|error| {
            let why = error.to_string();
            match error {
                RegistryError::Payload(_)
                | RegistryError::Schema(_)
                | RegistryError::Rejected { status: 404, .. } => {}
                error => self.failure = Some(error),
            }
            why
        })
    }
}

/// Then the bytes only resemble a schema ID.
fn is_without_registry(error: &RegistryError) -> bool {
    matches!(
        error,
        RegistryError::Client(
            ClientError::Unsupported { .. } | ClientError::Rejected { code: ErrorCode::POLICY_VIOLATION, .. }
        )
    )
}

fn report(failures: &mut u64, text: &str) {
    *failures += 1;
    if *failures <= REMARKS_MAX {
        remark(text);
    }
}

fn hint(part: Part) -> &'static str {
    match part {
        Part::Key => "if the keys have no schema, use --decode=value or --key-deserializer",
        Part::Value => "skip such records with --skip-undecodable",
    }
}

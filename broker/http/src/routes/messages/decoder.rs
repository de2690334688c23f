//! Decodes one call's keys and values. It reads their schemas as the caller.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use client::deserializer::{Decoding, Deserializer, Framed, TypedJson, bytes_of};
use client::omissions::OmissionReason;
use client::schemas::{Codec, RegistryError};
use protocol::records::record::Record;
use schema::Notation;
use schema::framing::{Part, SchemaId};

use super::model::Reading;
use crate::brokers::Brokers;
use crate::error::{ApiError, REGISTRY_DISABLED};

pub(super) struct Decoder<'t> {
    topic: &'t str,
    /// For the key and the value.
    deserializers: [Deserializer; 2],
    lookups: [Lookups; 2],
    /// `None` if nothing is decoded.
    notation: Option<Notation>,
    /// Whether a message that is not decoded may be a missed match.
    is_searching: bool,
    codec: Codec,
    has_registry: bool,
    deadline: Instant,
    /// Why no more schemas are used in this call.
    failure: Option<String>,
}

#[derive(Default)]
struct Lookups {
    outcomes: BTreeMap<SchemaId, Result<(), String>>,
    failure_count: usize,
}

/// Other binary data can look like a different schema ID in every record.
const FAILED_LOOKUPS_MAX: usize = 64;
const PAYLOAD_BYTES_MAX: usize = 4 << 20;
/// A scan ends long before this, but not within a batch.
const TIME_MAX: Duration = Duration::from_secs(20);

impl<'t> Decoder<'t> {
    pub(super) fn new(topic: &'t str, reading: Reading, is_searching: bool) -> Self {
        let deserializers = [reading.key_deserializer, reading.value_deserializer];
        let is_readable = reading.readable || deserializers != [Deserializer::Auto; 2];
        Self {
            topic,
            deserializers,
            lookups: Default::default(),
            notation: is_readable
                .then_some(if reading.union_labels { Notation::Readable } else { Notation::Unlabeled })
                .or(reading.decode.then_some(Notation::Standard)),
            is_searching,
            codec: Codec::default(),
            has_registry: true,
            deadline: Instant::now() + TIME_MAX,
            failure: None,
        }
    }

    pub(super) fn is_enabled(&self) -> bool {
        self.notation.is_some()
    }

    /// Reports to `brokers` if a search may have missed matches.
    pub(super) fn decode(
        &mut self,
        brokers: &mut Brokers<'_, '_>,
        record: &Record<'_>,
        part: Part,
    ) -> Option<Decoding> {
        let (notation, deserializer) = (self.notation?, self.deserializers[part as usize]);
        if !matches!(deserializer, Deserializer::Auto | Deserializer::Registry)
            && let Err(why) = check_size(bytes_of(record, part)?)
        {
            return Some(Decoding::without_schema(Err(why)));
        }
        deserializer.decode(self.topic, record, part, &mut |framed| {
            let json = self.has_registry.then(|| self.convert(brokers, framed, notation));
            json.filter(|_| self.has_registry)
        })
    }

    fn convert(
        &mut self,
        brokers: &mut Brokers<'_, '_>,
        framed: &Framed<'_>,
        notation: Notation,
    ) -> Result<TypedJson, String> {
        if self.failure.is_none() && Instant::now() >= self.deadline {
            self.fail(brokers, OmissionReason::Limit, "decoding took too long".to_owned());
        }
        self.failure.clone().map_or(Ok(()), Err)?;
        check_size(framed.bytes)?;
        let lookups = &mut self.lookups[framed.part as usize];
        // Then these are numbers or UUIDs, and their bytes are all there is.
        let has_no_schema = framed.may_be_accidental() && lookups.outcomes.len() == lookups.failure_count;
        if lookups.is_skipped(framed.id) {
            let why =
                format!("the lookups of {FAILED_LOOKUPS_MAX} other schema IDs failed; choose a deserializer");
            if !has_no_schema {
                omit(brokers, OmissionReason::Limit, &why);
            }
            return Err(why);
        }
        lookups.outcomes.get(&framed.id).cloned().unwrap_or(Ok(()))?;
        // The short timeout keeps messages readable while the registry is unavailable.
        let result =
            match self.codec.decode_framed(brokers.caller.quick_client(), self.topic, framed, notation) {
                Ok(json) => Ok(json),
                Err(RegistryError::Payload(error)) => Err(error.to_string()),
                Err(error @ (RegistryError::Rejected { status: ..500, .. } | RegistryError::Schema(_))) => {
                    if self.is_searching
                        && !has_no_schema
                        && matches!(error, RegistryError::Rejected { status: 403, .. })
                    {
                        omit(brokers, OmissionReason::Denied, &error.to_string());
                    }
                    lookups.failure_count += 1;
                    lookups.outcomes.insert(framed.id, Err(error.to_string()));
                    return Err(error.to_string());
                }
                Err(error) => {
                    let ApiError { code, message, .. } = error.into();
                    self.has_registry = code != REGISTRY_DISABLED;
                    if self.has_registry {
                        self.fail(brokers, OmissionReason::Unavailable, message.clone());
                    }
                    return Err(message);
                }
            };
        lookups.outcomes.insert(framed.id, Ok(()));
        result
    }

    fn fail(&mut self, brokers: &mut Brokers<'_, '_>, reason: OmissionReason, why: String) {
        omit(brokers, reason, &why);
        self.failure = Some(why);
    }
}

impl Lookups {
    fn is_skipped(&self, id: SchemaId) -> bool {
        self.failure_count >= FAILED_LOOKUPS_MAX && !self.outcomes.contains_key(&id)
    }
}

fn check_size(bytes: &[u8]) -> Result<(), String> {
    if bytes.len() > PAYLOAD_BYTES_MAX {
        Err(format!("it is larger than {PAYLOAD_BYTES_MAX} bytes"))
    } else {
        Ok(())
    }
}

fn omit(brokers: &mut Brokers<'_, '_>, reason: OmissionReason, why: &str) {
    brokers.omit(reason, format!("some messages were not decoded: {why}"));
}

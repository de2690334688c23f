//! Decodes one call's keys and values by their schemas, which it reads as the caller.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use client::schemas::{Codec, RegistryError};
use client::search::Decoding;
use protocol::records::record::Record;
use schema::framing::{Frame, Part, SchemaId};

use crate::brokers::Brokers;
use crate::error::{ApiError, REGISTRY_DISABLED};

pub(super) struct Decoder {
    codec: Codec,
    is_enabled: bool,
    deadline: Instant,
    /// Why nothing more is decoded in this call.
    failure: Option<String>,
    keys: Lookups,
    values: Lookups,
}

#[derive(Default)]
struct Lookups {
    subject: String,
    outcomes: BTreeMap<SchemaId, Result<(), String>>,
    failure_count: usize,
}

/// Other binary data can look like a different schema ID in every record.
const FAILED_LOOKUPS_MAX: usize = 64;
const PAYLOAD_BYTES_MAX: usize = 4 << 20;
/// A scan ends long before this, but not within a batch.
const TIME_MAX: Duration = Duration::from_secs(20);

impl Decoder {
    pub(super) fn new(topic: &str, is_enabled: bool) -> Self {
        let [keys, values] = [Part::Key, Part::Value]
            .map(|part| Lookups { subject: format!("{topic}-{}", part.name()), ..Lookups::default() });
        Self {
            codec: Codec::default(),
            is_enabled,
            deadline: Instant::now() + TIME_MAX,
            failure: None,
            keys,
            values,
        }
    }

    /// `None` if the part names no schema, or the broker has no registry.
    pub(super) fn decode(
        &mut self,
        brokers: &mut Brokers<'_, '_>,
        record: &Record<'_>,
        part: Part,
    ) -> Option<Decoding> {
        let bytes = if part == Part::Key { record.key } else { record.value }.filter(|_| self.is_enabled)?;
        let header = record.headers().filter(|it| it.key == part.header_name().as_bytes()).last();
        let header = header.and_then(|it| it.value);
        // A small 64-bit integer would pass for ID 0.
        let id =
            Frame::parse(bytes, header).map(|it| it.id).filter(|id| !matches!(id, SchemaId::Number(..=0)))?;
        let json = self.convert(brokers, part, id, bytes, header);
        self.is_enabled.then_some(Decoding { id, json })
    }

    /// A search may have missed matches if there is a warning.
    pub(super) fn warning(self) -> Option<String> {
        let has_given_up = [self.keys, self.values].iter().any(|it| it.failure_count >= FAILED_LOOKUPS_MAX);
        let limit = || has_given_up.then(|| format!("the lookups of {FAILED_LOOKUPS_MAX} schema IDs failed"));
        self.failure
            .or_else(limit)
            .filter(|_| self.is_enabled)
            .map(|why| format!("some messages were not decoded: {why}"))
    }

    fn convert(
        &mut self,
        brokers: &mut Brokers<'_, '_>,
        part: Part,
        id: SchemaId,
        bytes: &[u8],
        header: Option<&[u8]>,
    ) -> Result<String, String> {
        if Instant::now() >= self.deadline {
            self.failure.get_or_insert_with(|| "decoding took too long".to_owned());
        }
        self.failure.clone().map_or(Ok(()), Err)?;
        if bytes.len() > PAYLOAD_BYTES_MAX {
            return Err(format!("it is larger than {PAYLOAD_BYTES_MAX} bytes"));
        }
        let lookups = if part == Part::Key { &mut self.keys } else { &mut self.values };
        lookups.check(id)?;
        // The short timeout keeps messages readable while the registry is unavailable.
        let result = match self.codec.decode(brokers.caller.quick_client(), &lookups.subject, bytes, header) {
            Ok(decoded) => Ok(decoded.json),
            Err(RegistryError::Payload(error)) => Err(error.to_string()),
            Err(error @ (RegistryError::Rejected { status: ..500, .. } | RegistryError::Schema(_))) => {
                lookups.failure_count += 1;
                lookups.outcomes.insert(id, Err(error.to_string()));
                return Err(error.to_string());
            }
            Err(error) => {
                let ApiError { code, message, .. } = error.into();
                self.is_enabled = code != REGISTRY_DISABLED;
                return Err(self.failure.insert(message).clone());
            }
        };
        lookups.outcomes.insert(id, Ok(()));
        result
    }
}

impl Lookups {
    fn check(&self, id: SchemaId) -> Result<(), String> {
        match self.outcomes.get(&id) {
            Some(outcome) => outcome.clone(),
            None if self.failure_count < FAILED_LOOKUPS_MAX => Ok(()),
            None => Err(format!("it was not looked up, after {FAILED_LOOKUPS_MAX} other schema IDs failed")),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn skipped_lookups_are_reported() {
        for (failure_count, is_skipped) in [(FAILED_LOOKUPS_MAX - 1, false), (FAILED_LOOKUPS_MAX, true)] {
            let mut decoder = Decoder::new("t", true);
            decoder.values.failure_count = failure_count;
            assert_eq!(decoder.values.check(SchemaId::Number(1)).is_err(), is_skipped);
            assert_eq!(decoder.warning().is_some(), is_skipped);
        }
    }
}

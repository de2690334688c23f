//! The records of `__transaction_state`: the full state of a transactional id, or a tombstone.

use protocol::messages::{Message, TransactionLogKey, TransactionLogValue};
use protocol::primitives::{DecodeError, EncodeError, Reader, Writer};

use crate::machine::KeyValue;

#[derive(Clone, Debug, PartialEq)]
pub struct TransactionRecord {
    pub id: String,
    /// The value's version: 0 if Apache Kafka before 4.0 must be able to read it.
    pub version: i16,
    pub value: Option<TransactionLogValue>,
}

const KIND: i16 = 0;
const USUAL_VALUE_BYTES: usize = 128;

impl TransactionRecord {
    /// # Errors
    /// If the id is too long for Kafka's format.
    pub fn to_bytes(&self) -> Result<KeyValue, EncodeError> {
        let mut key = Writer::with_capacity(4 + self.id.len());
        key.i16(KIND);
        TransactionLogKey { transactional_id: self.id.clone() }.encode(&mut key, 0)?;
        let encoded = |value: &TransactionLogValue| {
            let mut w = Writer::with_capacity(USUAL_VALUE_BYTES);
            w.i16(self.version);
            match self.version {
                0 => without_tagged_fields(value).encode(&mut w, 0)?,
                version => value.encode(&mut w, version)?,
            }
            Ok(w.into_bytes())
        };
        Ok(KeyValue { key: key.into_bytes(), value: self.value.as_ref().map(encoded).transpose()? })
    }

    /// Returns `None` for an unknown record type.
    pub fn from_bytes(key: &[u8], value: Option<&[u8]>) -> Result<Option<Self>, DecodeError> {
        let mut r = Reader::new(key);
        if r.i16()? != KIND {
            return Ok(None);
        }
        let id = TransactionLogKey::decode(&mut r, 0)?.transactional_id;
        let Some(bytes) = value else { return Ok(Some(Self { id, version: 0, value: None })) };
        let mut r = Reader::new(bytes);
        let version = r.i16()?;
        let value = Some(TransactionLogValue::decode(&mut r, version)?);
        Ok(Some(Self { id, version, value }))
    }
}

/// Version 0 cannot encode these fields, but clients may use the newer requests regardless of
/// `transaction.version`.
fn without_tagged_fields(value: &TransactionLogValue) -> TransactionLogValue {
    TransactionLogValue {
        previous_producer_id: -1,
        next_producer_id: -1,
        client_transaction_version: 0,
        ..value.clone()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn version_0_is_written_for_clients_of_the_newer_protocol_too() {
        let plain = TransactionLogValue { producer_id: 7, ..Default::default() };
        let value = TransactionLogValue {
            previous_producer_id: 6,
            next_producer_id: 8,
            client_transaction_version: 2,
            ..plain.clone()
        };
        let record = TransactionRecord { id: "shop".to_owned(), version: 0, value: Some(value) };
        let written = record.to_bytes().unwrap();
        let read = TransactionRecord::from_bytes(&written.key, written.value.as_deref()).unwrap();
        assert_eq!(read.unwrap().value, Some(plain));
    }
}

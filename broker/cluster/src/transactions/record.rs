//! What `__transaction_state` holds: for each transactional id how it is now, or that it is gone.

use protocol::messages::{Message, TransactionLogKey, TransactionLogValue};
use protocol::primitives::{DecodeError, EncodeError, Reader, Writer};

use crate::machine::KeyValue;

#[derive(Clone, Debug, PartialEq)]
pub struct TransactionRecord {
    pub id: String,
    /// Of the value: 0 where an Apache Kafka before 4.0 has to read it.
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
            value.encode(&mut w, self.version)?;
            Ok(w.into_bytes())
        };
        Ok(KeyValue { key: key.into_bytes(), value: self.value.as_ref().map(encoded).transpose()? })
    }

    /// `None`: of a kind that this version does not know.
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

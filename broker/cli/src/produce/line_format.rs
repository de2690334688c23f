//! Converts an input line to a record.

use super::encoding::Encoders;
use crate::envelope::ProducerRecord;

#[derive(Default)]
pub(super) struct LineFormat {
    pub(super) is_json: bool,
    pub(super) key_delimiter: Option<Vec<u8>>,
    /// Whether a line may lack the delimiter although there is no `key` for it.
    pub(super) allows_keyless: bool,
    pub(super) allows_old_timestamps: bool,
    /// The key for records that have none.
    pub(super) key: Option<Vec<u8>>,
    /// Appended after the record's own headers.
    pub(super) headers: Vec<(Vec<u8>, Option<Vec<u8>>)>,
    /// Overrides the record's own partition.
    pub(super) partition: Option<i32>,
    pub(super) ignores_partitions: bool,
    pub(super) is_empty_null: bool,
    pub(super) encoders: Encoders,
}

impl LineFormat {
    /// A blank line is no record where JSON or a key is expected, unless it has the key's delimiter.
    pub(super) fn skips(&self, line: &[u8]) -> bool {
        let expects_json = self.is_json || self.encoders.has_value() && !self.is_empty_null;
        line.trim_ascii().is_empty()
            && (expects_json || self.key_delimiter.is_some() && self.key_and_payload(line).is_none())
    }

    /// Parses `line`, which must not include its line ending.
    pub(super) fn record(&self, line: &[u8]) -> Result<ProducerRecord, String> {
        let mut record = if self.is_json { self.parse_json(line)? } else { self.split(line)? };
        record.key = record.key.or_else(|| self.key.clone());
        record.partition = self.partition.or(record.partition.filter(|_| !self.ignores_partitions));
        record.is_copy &= self.partition.is_none();
        record.headers.extend_from_slice(&self.headers);
        self.encoders.encode(&mut record)?;
        Ok(record)
    }

    fn parse_json(&self, line: &[u8]) -> Result<ProducerRecord, String> {
        let record = ProducerRecord::from_json(line)?;
        // rpk omits a null value.
        if record.omits_payload && !record.is_copy && !self.is_empty_null {
            return Err(
                r#"there is no payload; for a tombstone, write "payload": null or add --null"#.to_owned()
            );
        }
        Ok(record)
    }

    fn key_and_payload<'l>(&self, line: &'l [u8]) -> Option<(&'l [u8], &'l [u8])> {
        let delimiter = self.key_delimiter.as_deref()?;
        let at = line.windows(delimiter.len()).position(|window| window == delimiter)?;
        Some((&line[..at], &line[at + delimiter.len()..]))
    }

    fn split(&self, line: &[u8]) -> Result<ProducerRecord, String> {
        let found = self.key_and_payload(line);
        if found.is_none() && self.key_delimiter.is_some() && self.key.is_none() && !self.allows_keyless {
            return Err(
                "there is no key delimiter; to send such lines without a key, add --allow-keyless".to_owned()
            );
        }
        let (key, payload) = found.map_or((None, line), |(key, payload)| (Some(key), payload));
        let or_null = |bytes: &[u8]| (!(self.is_empty_null && bytes.is_empty())).then(|| bytes.to_vec());
        Ok(ProducerRecord {
            key: key.and_then(or_null),
            payload: or_null(payload),
            ..ProducerRecord::default()
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn bytes(text: &str) -> Option<Vec<u8>> {
        Some(text.as_bytes().to_vec())
    }

    #[test]
    fn key_ends_at_the_first_delimiter() {
        let format = LineFormat { key_delimiter: bytes("::"), allows_keyless: true, ..LineFormat::default() };
        let is = |line: &str, key: Option<&str>, payload: &str| {
            let record = format.record(line.as_bytes()).unwrap();
            assert_eq!((record.key, record.payload), (key.and_then(bytes), bytes(payload)), "{line}");
        };
        is("alice::1::2", Some("alice"), "1::2");
        is("::1", Some(""), "1");
        is("alice::", Some("alice"), "");
        is("alice:1", None, "alice:1");
        is("", None, "");
    }

    #[test]
    fn empty_is_null_if_requested() {
        let format = LineFormat { key_delimiter: bytes(":"), is_empty_null: true, ..LineFormat::default() };
        let tombstone = format.record(b"alice:").unwrap();
        assert_eq!((tombstone.key, tombstone.payload), (bytes("alice"), None));
        let unkeyed = format.record(b":v").unwrap();
        assert_eq!((unkeyed.key, unkeyed.payload), (None, bytes("v")));
    }

    #[test]
    fn options_are_merged_into_json_records() {
        let format = LineFormat {
            is_json: true,
            key: bytes("fallback"),
            headers: vec![(b"from".to_vec(), bytes("here"))],
            partition: Some(2),
            ..LineFormat::default()
        };
        let record = format.record(br#"{"payload":"v","headers":["a","1"],"partition":0}"#).unwrap();
        assert_eq!(record.key, bytes("fallback"));
        assert_eq!(record.headers, [(b"a".to_vec(), bytes("1")), (b"from".to_vec(), bytes("here"))]);
        assert_eq!(record.partition, Some(2));
        assert_eq!(format.record(br#"{"key":"own","payload":null}"#).unwrap().key, bytes("own"));
        assert!(format.record(b"hello").is_err());
    }
}

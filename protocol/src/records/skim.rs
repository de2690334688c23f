//! A fast single pass over typical producer records. It reports no errors: invalid or merely unusual records
//! are left to `record.rs`.
//!
//! This exists because decoding small records one by one costs as much as copying them.

/// A summary of a batch's records, which are all well-formed and have consecutive offset deltas from 0.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct RecordsSummary {
    pub(super) timestamp_delta_min: i32,
    pub(super) timestamp_delta_max: i32,
    pub(super) record_bytes_max: usize,
    pub(super) all_have_keys: bool,
}

/// Returns `None` unless `bytes` are exactly `count` typical records.
pub(super) fn skim(mut bytes: &[u8], count: i32) -> Option<RecordsSummary> {
    let mut summary = RecordsSummary {
        timestamp_delta_min: i32::MAX,
        timestamp_delta_max: i32::MIN,
        record_bytes_max: 0,
        all_have_keys: true,
    };
    for index in 0..count {
        let record = field(&mut bytes)??;
        let (_attributes, mut rest) = record.split_first()?;
        let (timestamp_delta, offset_delta) = (varint(&mut rest)?, varint(&mut rest)?);
        let (key, _value) = (field(&mut rest)?, field(&mut rest)?);
        if offset_delta != index || (rest != NO_HEADERS && !are_headers(rest)?) {
            return None;
        }
        summary.timestamp_delta_min = summary.timestamp_delta_min.min(timestamp_delta);
        summary.timestamp_delta_max = summary.timestamp_delta_max.max(timestamp_delta);
        summary.record_bytes_max = summary.record_bytes_max.max(record.len());
        summary.all_have_keys &= key.is_some();
    }
    (count > 0 && bytes.is_empty()).then_some(summary)
}

const NO_HEADERS: [u8; 1] = [0];

fn are_headers(mut bytes: &[u8]) -> Option<bool> {
    let count = varint(&mut bytes)?;
    for _ in 0..count {
        let (_key, _value) = (field(&mut bytes)??, field(&mut bytes)?);
    }
    Some(count >= 0 && bytes.is_empty())
}

/// Reads a length-prefixed, nullable field.
#[inline(always)]
fn field<'a>(bytes: &mut &'a [u8]) -> Option<Option<&'a [u8]>> {
    match usize::try_from(varint(bytes)?) {
        Ok(len) => bytes.split_off(..len).map(Some),
        Err(_) => Some(None),
    }
}

/// Reads a varint of up to four bytes, enough for 128 MiB or a day and a half in milliseconds. In that range
/// a varint and a varlong are identical.
#[inline(always)]
fn varint(bytes: &mut &[u8]) -> Option<i32> {
    let mut value = 0;
    for shift in [0, 7, 14, 21] {
        let byte = *bytes.split_off_first()?;
        value |= i32::from(byte & 0x7f) << shift;
        if byte < 0x80 {
            return Some((value >> 1) ^ -(value & 1));
        }
    }
    None
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::records::batch::{BatchHeader, HEADER_BYTES};
    use crate::records::builder::BatchBuilder;
    use crate::records::record::{Header, records};

    fn summarize_by_decoding(bytes: &[u8], count: i32) -> Option<RecordsSummary> {
        let all: Vec<_> = records(bytes, count).collect::<Result<_, _>>().ok()?;
        let deltas = || all.iter().map(|record| record.timestamp_delta);
        (0..).zip(&all).all(|(index, record)| record.offset_delta == index).then_some(RecordsSummary {
            timestamp_delta_min: deltas().min()?.try_into().ok()?,
            timestamp_delta_max: deltas().max()?.try_into().ok()?,
            record_bytes_max: all.iter().map(|record| record.len()).max()?,
            all_have_keys: all.iter().all(|record| record.key.is_some()),
        })
    }

    #[test]
    fn skim_matches_full_decoding_for_any_changed_byte() {
        let headers = [Header { key: b"h", value: Some(b"1") }, Header { key: b"", value: None }];
        let mut builder = BatchBuilder::new(BatchHeader::default());
        builder.append(5_000_000, Some(b"k"), Some(&[0; 70]), &[]).unwrap();
        builder.append(4_999_990, Some(b""), None, &headers).unwrap();
        builder.append(9_000_000, Some(b"key"), Some(b"v"), &[]).unwrap();
        let intact = builder.build().unwrap().split_off(HEADER_BYTES);
        assert_eq!(
            skim(&intact, 3).map(|it| (it.timestamp_delta_min, it.timestamp_delta_max)),
            Some((-10, 4_000_000))
        );
        for count in [-1, 0, 2, 4] {
            assert_eq!(skim(&intact, count), None);
        }
        for at in 0..intact.len() {
            assert_eq!(skim(&intact[..at], 3), None);
            for byte in 0..=u8::MAX {
                let mut bytes = intact.clone();
                bytes[at] = byte;
                // Setting a continuation bit may make a varint too long for `skim`.
                let is_declined = byte >= 0x80 && skim(&bytes, 3).is_none();
                assert!(is_declined || skim(&bytes, 3) == summarize_by_decoding(&bytes, 3), "{byte} at {at}");
            }
        }
    }
}

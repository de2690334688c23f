//! Millstream's private tagged fields of Fetch, with which a follower keeps several fetches in flight.
//!
//! Other leaders ignore the request's field. One that responds with its own treats the session differently:
//!
//! - It reads each partition after the records that it has sent. The fetch offset still states what the
//!   follower has stored.
//! - It applies a request's changes on arrival, even if earlier requests are still waiting.
//! - It removes the forgotten partitions first, so one that is in both lists restarts at its fetch offset.

/// The request's field. The leader responds at once while it has more requests than `window`. `spacing_us` is
/// the least time between two responses with records, unless one of them is full.
pub use crate::messages::fetch_request::Pacing;
use crate::primitives::{DecodeError, EncodeError, Reader, Writer};

/// Far above the tags that Kafka assigns.
pub(super) const TAG: u32 = 16_000;

pub(super) fn read_pacing(field: &[u8]) -> Result<Pacing, DecodeError> {
    let mut r = Reader::new(field);
    Ok(Pacing { window: r.u8()?, spacing_us: r.u32()? })
}

/// The response's field.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PipelineStatus {
    /// The number of later requests whose changes this response reflects.
    pub requests_ahead: u8,
    /// The time from the request's arrival to its response.
    pub held_us: u32,
    /// A byte limit has kept records out of the response.
    pub is_full: bool,
    /// The offset from which each partition of the response was read.
    pub read_offsets: Vec<i64>,
}

impl PipelineStatus {
    pub(super) fn read(field: &[u8]) -> Result<Self, DecodeError> {
        let mut r = Reader::new(field);
        Ok(Self {
            requests_ahead: r.u8()?,
            held_us: r.u32()?,
            is_full: r.bool()?,
            read_offsets: r.array(true, size_of::<i64>(), |r| r.i64())?,
        })
    }

    /// Writes the field as a response's only tagged field.
    pub(super) fn write_tags(&self, w: &mut Writer) -> Result<(), EncodeError> {
        w.unsigned_varint(1);
        let start = w.begin_tag(TAG);
        w.u8(self.requests_ahead);
        w.u32(self.held_us);
        w.bool(self.is_full);
        w.array_len(Some(self.read_offsets.len()), true)?;
        self.read_offsets.iter().for_each(|offset| w.i64(*offset));
        w.end_tag(start)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fetch::FetchRequestView;
    use crate::messages::fetch_request::ReplicaState;
    use crate::messages::{FetchRequest, Message};

    #[test]
    fn pacing_has_the_bytes_of_version_0_4_0_and_a_foreign_field_is_ignored() {
        let replica_state = ReplicaState { replica_id: 2, replica_epoch: 77 };
        let plain = FetchRequest { replica_state, session_id: 9, ..FetchRequest::default() };
        let paced = FetchRequest { pacing: Some(Pacing { window: 3, spacing_us: 500 }), ..plain.clone() };
        let tags = b"\x02\x01\x0d\0\0\0\x02\0\0\0\0\0\0\0\x4d\0\x80\x7d\x05\x03\0\0\x01\xf4";
        for version in 15..=18 {
            let bytes = paced.to_bytes(version).unwrap();
            assert!(bytes.ends_with(tags), "{bytes:x?}");
            let foreign = [&bytes[..bytes.len() - 6], b"\x01\xff"].concat();
            for (bytes, expected) in [(&bytes[..], &paced), (&foreign[..], &plain)] {
                assert_eq!(FetchRequest::from_bytes(bytes, version).as_ref(), Ok(expected));
                assert_eq!(FetchRequestView::parse(bytes, version).unwrap().pacing, expected.pacing);
            }
        }
    }
}

//! Millstream's private tagged fields of Fetch, with which a follower keeps several fetches in flight.
//!
//! Other leaders ignore the request's field. One that responds with its own treats the session differently:
//!
//! - It reads each partition after the records that it has sent. The fetch offset still states what the
//!   follower has stored.
//! - It applies a request's changes on arrival, even if earlier requests are still waiting.
//! - It removes the forgotten partitions first, so one that is in both lists restarts at its fetch offset.

use std::ops::RangeInclusive;

use super::{FetchRequestView, REPLICA_STATE_FROM, VERSIONS};
use crate::messages::FetchRequest;
use crate::messages::Message;
use crate::messages::fetch_request::ReplicaState;
use crate::primitives::{DecodeError, EncodeError, Reader, Writer};

/// Far above the tags that Kafka assigns.
pub(super) const TAG: u32 = 16_000;

/// The request's field.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Pacing {
    /// The leader responds at once while it has more requests than this.
    pub window: u8,
    /// The least time between two responses with records, unless one of them is full.
    pub spacing_us: u32,
}

impl Pacing {
    pub(super) fn read(field: &[u8]) -> Result<Self, DecodeError> {
        let mut r = Reader::new(field);
        Ok(Self { window: r.u8()?, spacing_us: r.u32()? })
    }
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

/// A follower's Fetch. The generated message is released, and cannot gain a field.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct ReplicaFetchRequest {
    /// Its tagged fields must have their defaults.
    pub untagged: FetchRequest,
    pub replica_state: ReplicaState,
    pub pacing: Option<Pacing>,
}

impl Message for ReplicaFetchRequest {
    const NAME: &'static str = FetchRequest::NAME;
    const KEY: Option<i16> = FetchRequest::KEY;
    const VERSIONS: RangeInclusive<i16> = REPLICA_STATE_FROM..=*VERSIONS.end();
    const FLEXIBLE_FROM: Option<i16> = FetchRequest::FLEXIBLE_FROM;

    fn decode(r: &mut Reader<'_>, version: i16) -> Result<Self, DecodeError> {
        let pacing = FetchRequestView::parse(r.rest(), version)?.pacing;
        let mut untagged = FetchRequest { cluster_id: None, ..FetchRequest::decode(r, version)? };
        Ok(Self { replica_state: std::mem::take(&mut untagged.replica_state), untagged, pacing })
    }

    fn encode(&self, w: &mut Writer, version: i16) -> Result<(), EncodeError> {
        assert!(self.untagged.cluster_id.is_none() && self.untagged.replica_state == ReplicaState::default());
        self.untagged.encode(w, version)?;
        let tag_count = w.written_mut().last_mut().expect("a flexible message ends with its tagged fields");
        *tag_count = 1 + u8::from(self.pacing.is_some());
        let start = w.begin_tag(1);
        w.i32(self.replica_state.replica_id);
        w.i64(self.replica_state.replica_epoch);
        w.no_tags();
        w.end_tag(start)?;
        let Some(pacing) = self.pacing else { return Ok(()) };
        let start = w.begin_tag(TAG);
        w.u8(pacing.window);
        w.u32(pacing.spacing_us);
        w.end_tag(start)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_leader_that_does_not_know_the_field_reads_an_ordinary_fetch() {
        let replica_state = ReplicaState { replica_id: 2, replica_epoch: 77 };
        let untagged = FetchRequest { session_id: 9, ..FetchRequest::default() };
        let ordinary = FetchRequest { replica_state: replica_state.clone(), ..untagged.clone() };
        let plain = ReplicaFetchRequest { untagged, replica_state, pacing: None };
        let paced =
            ReplicaFetchRequest { pacing: Some(Pacing { window: 3, spacing_us: 500 }), ..plain.clone() };
        for version in ReplicaFetchRequest::VERSIONS {
            assert_eq!(plain.to_bytes(version).unwrap(), ordinary.to_bytes(version).unwrap());
            let bytes = paced.to_bytes(version).unwrap();
            assert_eq!(FetchRequest::from_bytes(&bytes, version).unwrap(), ordinary);
            assert_eq!(ReplicaFetchRequest::from_bytes(&bytes, version).unwrap(), paced);
        }
    }
}

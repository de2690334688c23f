//! The delivery counts of share groups, which a broker reports for the partitions that it leads.
//!
//! They travel in a tagged field of DescribeActivity. A broker that does not know it reports no partitions.

use std::ops::RangeInclusive;

use protocol::messages::{DescribeActivityRequest, DescribeActivityResponse, Message};
use protocol::primitives::{DecodeError, EncodeError, Reader, Writer};

use crate::activity_field::{Tag, seek_field, write_field};

#[derive(Clone, Debug, Default, PartialEq)]
pub struct ShareActivityRequest {
    /// `None` for all groups.
    pub group: Option<String>,
}

/// Lists only the groups and topics that the caller may describe.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct ShareActivityResponse {
    pub partitions: Vec<SharePartitionActivity>,
}

/// One group's deliveries from one partition. The totals start when the leader loads the group's state.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct SharePartitionActivity {
    pub group: String,
    pub topic: String,
    pub partition: i32,
    /// The records that consumers hold now.
    pub in_flight: i64,
    pub deliveries: i64,
    /// The deliveries that were not a record's first.
    pub redeliveries: i64,
    pub accepted: i64,
    /// The records that were rejected or reached the delivery limit.
    pub discarded: i64,
    /// The discarded records that were written to the dead-letter queue, and those for which that failed.
    pub dead_letters: i64,
    pub dead_letter_failures: i64,
}

impl Message for ShareActivityRequest {
    const NAME: &'static str = DescribeActivityRequest::NAME;
    const KEY: Option<i16> = DescribeActivityRequest::KEY;
    const VERSIONS: RangeInclusive<i16> = 0..=0;
    const FLEXIBLE_FROM: Option<i16> = Some(0);

    /// Fails for any other DescribeActivity request.
    fn decode(r: &mut Reader<'_>, _version: i16) -> Result<Self, DecodeError> {
        if !seek_field::<DescribeActivityRequest>(r, Tag::ShareGroups)? {
            return Err(DecodeError::Version);
        }
        Ok(Self { group: r.nullable_string(true)? })
    }

    fn encode(&self, w: &mut Writer, _version: i16) -> Result<(), EncodeError> {
        write_field::<DescribeActivityRequest>(w, Tag::ShareGroups, |w| {
            w.nullable_string(self.group.as_deref(), true)
        })
    }
}

impl Message for ShareActivityResponse {
    const NAME: &'static str = DescribeActivityResponse::NAME;
    const KEY: Option<i16> = DescribeActivityResponse::KEY;
    const VERSIONS: RangeInclusive<i16> = 0..=0;
    const FLEXIBLE_FROM: Option<i16> = Some(0);

    fn decode(r: &mut Reader<'_>, _version: i16) -> Result<Self, DecodeError> {
        if !seek_field::<DescribeActivityResponse>(r, Tag::ShareGroups)? {
            return Ok(Self::default());
        }
        Ok(Self {
            partitions: r.array(true, SharePartitionActivity::BYTES_MIN, SharePartitionActivity::read)?,
        })
    }

    fn encode(&self, w: &mut Writer, _version: i16) -> Result<(), EncodeError> {
        write_field::<DescribeActivityResponse>(w, Tag::ShareGroups, |w| {
            w.array_len(Some(self.partitions.len()), true)?;
            self.partitions.iter().try_for_each(|partition| partition.write(w))
        })
    }
}

impl SharePartitionActivity {
    const BYTES_MIN: usize = 63;

    fn read(r: &mut Reader<'_>) -> Result<Self, DecodeError> {
        let read = Self {
            group: r.string(true)?,
            topic: r.string(true)?,
            partition: r.i32()?,
            in_flight: r.i64()?,
            deliveries: r.i64()?,
            redeliveries: r.i64()?,
            accepted: r.i64()?,
            discarded: r.i64()?,
            dead_letters: r.i64()?,
            dead_letter_failures: r.i64()?,
        };
        r.skip_tags().map(|()| read)
    }

    fn write(&self, w: &mut Writer) -> Result<(), EncodeError> {
        w.string(&self.group, true)?;
        w.string(&self.topic, true)?;
        w.i32(self.partition);
        w.i64(self.in_flight);
        w.i64(self.deliveries);
        w.i64(self.redeliveries);
        w.i64(self.accepted);
        w.i64(self.discarded);
        w.i64(self.dead_letters);
        w.i64(self.dead_letter_failures);
        w.no_tags();
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn convert<To: Message>(from: &impl Message) -> Result<To, DecodeError> {
        To::from_bytes(&from.to_bytes(0).unwrap(), 0)
    }

    #[test]
    fn the_field_survives_a_round_trip_and_older_brokers_skip_it() {
        let request = ShareActivityRequest { group: Some("workers".to_owned()) };
        assert_eq!(convert(&request), Ok(DescribeActivityRequest::default()));
        assert_eq!(convert(&request), Ok(request));
        assert!(convert::<ShareActivityRequest>(&DescribeActivityRequest::default()).is_err());

        let partition = SharePartitionActivity { in_flight: 3, dead_letters: 1, ..Default::default() };
        let response = ShareActivityResponse { partitions: vec![partition] };
        assert_eq!(convert(&response), Ok(response));
        let older = DescribeActivityResponse { version: "0.1.0".to_owned(), ..Default::default() };
        assert_eq!(convert(&older), Ok(ShareActivityResponse::default()));
    }
}

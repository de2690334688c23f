//! The longest events in a broker's flight recorders. They travel in a tagged field of DescribeActivity.

use std::ops::RangeInclusive;

use protocol::messages::{DescribeActivityRequest, DescribeActivityResponse, Message};
use protocol::primitives::{DecodeError, EncodeError, Reader, Writer};

use crate::activity_field::{Tag, seek_field, write_field};
use crate::admin::slow_requests::CoreEvent;

#[derive(Clone, Debug, Default, PartialEq)]
pub struct EventActivityRequest {
    /// Only the events that ended at or after this time.
    pub since_ms: i64,
}

#[derive(Clone, Debug, Default, PartialEq)]
pub struct EventActivityResponse {
    /// False if the broker does not know the request. Only `node_id` is then set.
    pub is_supported: bool,
    pub error_code: i16,
    pub node_id: i32,
    pub unresponsive_cores: Vec<i32>,
    /// Each with the timestamp of its end.
    pub events: Vec<(i64, CoreEvent)>,
}

impl Message for EventActivityRequest {
    const NAME: &'static str = DescribeActivityRequest::NAME;
    const KEY: Option<i16> = DescribeActivityRequest::KEY;
    const VERSIONS: RangeInclusive<i16> = 0..=0;
    const FLEXIBLE_FROM: Option<i16> = Some(0);

    /// Fails for any other DescribeActivity request.
    fn decode(r: &mut Reader<'_>, _version: i16) -> Result<Self, DecodeError> {
        if !seek_field::<DescribeActivityRequest>(r, Tag::Events)? {
            return Err(DecodeError::Version);
        }
        Ok(Self { since_ms: r.i64()? })
    }

    fn encode(&self, w: &mut Writer, _version: i16) -> Result<(), EncodeError> {
        write_field::<DescribeActivityRequest>(w, Tag::Events, |w| {
            w.i64(self.since_ms);
            Ok(())
        })
    }
}

impl Message for EventActivityResponse {
    const NAME: &'static str = DescribeActivityResponse::NAME;
    const KEY: Option<i16> = DescribeActivityResponse::KEY;
    const VERSIONS: RangeInclusive<i16> = 0..=0;
    const FLEXIBLE_FROM: Option<i16> = Some(0);

    fn decode(r: &mut Reader<'_>, version: i16) -> Result<Self, DecodeError> {
        let mut start = r.clone();
        if !seek_field::<DescribeActivityResponse>(r, Tag::Events)? {
            let node_id = DescribeActivityResponse::decode(&mut start, version)?.node_id;
            return Ok(Self { node_id, ..Self::default() });
        }
        Ok(Self {
            is_supported: true,
            error_code: r.i16()?,
            node_id: r.i32()?,
            unresponsive_cores: r.array(true, 4, Reader::i32)?,
            events: r.array(true, 23, |r| {
                let (timestamp_ms, core, duration_us) = (r.i64()?, r.i32()?, r.i64()?);
                let event =
                    CoreEvent { core, duration_us, kind: r.string(true)?, description: r.string(true)? };
                r.skip_tags().map(|()| (timestamp_ms, event))
            })?,
        })
    }

    fn encode(&self, w: &mut Writer, _version: i16) -> Result<(), EncodeError> {
        write_field::<DescribeActivityResponse>(w, Tag::Events, |w| {
            w.i16(self.error_code);
            w.i32(self.node_id);
            w.array_len(Some(self.unresponsive_cores.len()), true)?;
            self.unresponsive_cores.iter().for_each(|core| w.i32(*core));
            w.array_len(Some(self.events.len()), true)?;
            for (timestamp_ms, event) in &self.events {
                w.i64(*timestamp_ms);
                w.i32(event.core);
                w.i64(event.duration_us);
                w.string(&event.kind, true)?;
                w.string(&event.description, true)?;
                w.no_tags();
            }
            Ok(())
        })
    }
}

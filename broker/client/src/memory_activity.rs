//! What a broker's cores use their memory for. It travels in a tagged field of DescribeActivity.

use std::ops::RangeInclusive;

use protocol::messages::{DescribeActivityRequest, DescribeActivityResponse, Message};
use protocol::primitives::{DecodeError, EncodeError, Reader, Writer};

use crate::activity_field::{Tag, seek_field, write_field};

#[derive(Clone, Debug, Default, PartialEq)]
pub struct MemoryActivityRequest;

/// Empty if the broker does not know the request.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct MemoryActivityResponse {
    pub error_code: i16,
    pub limit_bytes: u64,
    /// `None` for a core that did not respond.
    pub cores: Vec<Option<CoreMemory>>,
}

/// The totals count from the broker's start.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct CoreMemory {
    /// By the name of the use, as are the waits.
    pub used_bytes: Vec<(String, u64)>,
    pub waits: Vec<(String, u64)>,
    pub cache_hit_bytes: u64,
    pub cache_miss_bytes: u64,
    pub cache_recent_seconds: u64,
}

impl Message for MemoryActivityRequest {
    const NAME: &'static str = DescribeActivityRequest::NAME;
    const KEY: Option<i16> = DescribeActivityRequest::KEY;
    const VERSIONS: RangeInclusive<i16> = 0..=0;
    const FLEXIBLE_FROM: Option<i16> = Some(0);

    /// Fails for any other DescribeActivity request.
    fn decode(r: &mut Reader<'_>, _version: i16) -> Result<Self, DecodeError> {
        seek_field::<DescribeActivityRequest>(r, Tag::Memory)?.then_some(Self).ok_or(DecodeError::Version)
    }

    fn encode(&self, w: &mut Writer, _version: i16) -> Result<(), EncodeError> {
        write_field::<DescribeActivityRequest>(w, Tag::Memory, |_| Ok(()))
    }
}

impl Message for MemoryActivityResponse {
    const NAME: &'static str = DescribeActivityResponse::NAME;
    const KEY: Option<i16> = DescribeActivityResponse::KEY;
    const VERSIONS: RangeInclusive<i16> = 0..=0;
    const FLEXIBLE_FROM: Option<i16> = Some(0);

    fn decode(r: &mut Reader<'_>, _version: i16) -> Result<Self, DecodeError> {
        if !seek_field::<DescribeActivityResponse>(r, Tag::Memory)? {
            return Ok(Self::default());
        }
        Ok(Self {
            error_code: r.i16()?,
            limit_bytes: r.unsigned_varlong()?,
            cores: r.array(true, 1, |r| r.bool()?.then(|| CoreMemory::read(r)).transpose())?,
        })
    }

    fn encode(&self, w: &mut Writer, _version: i16) -> Result<(), EncodeError> {
        write_field::<DescribeActivityResponse>(w, Tag::Memory, |w| {
            w.i16(self.error_code);
            w.unsigned_varlong(self.limit_bytes);
            w.array_len(Some(self.cores.len()), true)?;
            self.cores.iter().try_for_each(|core| {
                w.bool(core.is_some());
                core.as_ref().map_or(Ok(()), |it| it.write(w))
            })
        })
    }
}

impl CoreMemory {
    fn read(r: &mut Reader<'_>) -> Result<Self, DecodeError> {
        let by_use = |r: &mut Reader<'_>| r.array(true, 2, |r| Ok((r.string(true)?, r.unsigned_varlong()?)));
        let read = Self {
            used_bytes: by_use(r)?,
            waits: by_use(r)?,
            cache_hit_bytes: r.unsigned_varlong()?,
            cache_miss_bytes: r.unsigned_varlong()?,
            cache_recent_seconds: r.unsigned_varlong()?,
        };
        r.skip_tags().map(|()| read)
    }

    fn write(&self, w: &mut Writer) -> Result<(), EncodeError> {
        for by_use in [&self.used_bytes, &self.waits] {
            w.array_len(Some(by_use.len()), true)?;
            for (name, value) in by_use {
                w.string(name, true)?;
                w.unsigned_varlong(*value);
            }
        }
        w.unsigned_varlong(self.cache_hit_bytes);
        w.unsigned_varlong(self.cache_miss_bytes);
        w.unsigned_varlong(self.cache_recent_seconds);
        w.no_tags();
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::share_activity::ShareActivityRequest;

    fn convert<To: Message>(from: &impl Message) -> Result<To, DecodeError> {
        To::from_bytes(&from.to_bytes(0).unwrap(), 0)
    }

    #[test]
    fn the_field_survives_a_round_trip_and_older_brokers_skip_it() {
        assert_eq!(convert(&MemoryActivityRequest), Ok(MemoryActivityRequest));
        assert_eq!(convert(&MemoryActivityRequest), Ok(DescribeActivityRequest::default()));
        assert!(convert::<ShareActivityRequest>(&MemoryActivityRequest).is_err());

        let core = CoreMemory {
            waits: vec![("fetch".to_owned(), 3)],
            cache_miss_bytes: 1 << 40,
            ..Default::default()
        };
        let response =
            MemoryActivityResponse { error_code: 0, limit_bytes: 7, cores: vec![None, Some(core)] };
        assert_eq!(convert(&response), Ok(response));
        assert_eq!(convert(&DescribeActivityResponse::default()), Ok(MemoryActivityResponse::default()));
    }
}

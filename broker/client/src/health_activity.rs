//! The slow nodes and broken links that a broker knows of. They travel in a tagged field of DescribeActivity.

use std::collections::BTreeSet;
use std::ops::RangeInclusive;

use cluster::health::Finding;
use protocol::messages::peer_health_response::PeerFinding;
use protocol::messages::{DescribeActivityRequest, DescribeActivityResponse, Message};
use protocol::primitives::{DecodeError, EncodeError, Reader, Writer};

use crate::activity_field::{Tag, seek_field, write_field};

#[derive(Clone, Debug, Default, PartialEq)]
pub struct HealthActivityRequest;

/// Empty if the broker does not know the request.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct HealthActivityResponse {
    pub error_code: i16,
    pub findings: BTreeSet<Finding>,
}

impl Message for HealthActivityRequest {
    const NAME: &'static str = DescribeActivityRequest::NAME;
    const KEY: Option<i16> = DescribeActivityRequest::KEY;
    const VERSIONS: RangeInclusive<i16> = 0..=0;
    const FLEXIBLE_FROM: Option<i16> = Some(0);

    /// Fails for any other DescribeActivity request.
    fn decode(r: &mut Reader<'_>, _version: i16) -> Result<Self, DecodeError> {
        seek_field::<DescribeActivityRequest>(r, Tag::Health)?.then_some(Self).ok_or(DecodeError::Version)
    }

    fn encode(&self, w: &mut Writer, _version: i16) -> Result<(), EncodeError> {
        write_field::<DescribeActivityRequest>(w, Tag::Health, |_| Ok(()))
    }
}

impl Message for HealthActivityResponse {
    const NAME: &'static str = DescribeActivityResponse::NAME;
    const KEY: Option<i16> = DescribeActivityResponse::KEY;
    const VERSIONS: RangeInclusive<i16> = 0..=0;
    const FLEXIBLE_FROM: Option<i16> = Some(0);

    fn decode(r: &mut Reader<'_>, _version: i16) -> Result<Self, DecodeError> {
        if !seek_field::<DescribeActivityResponse>(r, Tag::Health)? {
            return Ok(Self::default());
        }
        let error_code = r.i16()?;
        let findings = r.array(true, 10, |r| {
            let finding = PeerFinding { node_id: r.i32()?, witness_id: r.i32()?, cause: r.i8()? };
            r.skip_tags().map(|()| finding)
        })?;
        Ok(Self { error_code, findings: findings.iter().filter_map(Finding::from_wire).collect() })
    }

    fn encode(&self, w: &mut Writer, _version: i16) -> Result<(), EncodeError> {
        write_field::<DescribeActivityResponse>(w, Tag::Health, |w| {
            w.i16(self.error_code);
            w.array_len(Some(self.findings.len()), true)?;
            for finding in self.findings.iter().map(|it| it.to_wire()) {
                w.i32(finding.node_id);
                w.i32(finding.witness_id);
                w.i8(finding.cause);
                w.no_tags();
            }
            Ok(())
        })
    }
}

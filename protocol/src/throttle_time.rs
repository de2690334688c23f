//! Reads and sets `ThrottleTimeMs` in a response that is already encoded as a frame.
//!
//! Most responses start with the field. The others are decoded and re-encoded, a cost that only throttled
//! clients pay.

use bytes::{Bytes, BytesMut};

use crate::api_key::ApiKey;
use crate::frame::{LENGTH_BYTES, decode_response_head, response_frame};
use crate::messages::{
    ApiVersionsResponse, CreateDelegationTokenResponse, DescribeDelegationTokenResponse,
    ExpireDelegationTokenResponse, Message, ProduceResponse, RenewDelegationTokenResponse,
};
use crate::primitives::Reader;

const CORRELATION_ID_BYTES: usize = 4;

enum FieldPosition {
    /// At this byte offset in the frame.
    At(usize),
    /// After variable-length fields.
    Variable,
    /// This version has no such field.
    Absent,
}

/// Reads the throttle time from the parts of a complete frame. Returns 0 unless the field is at a fixed
/// offset.
pub fn read(key: ApiKey, version: i16, parts: &[Bytes]) -> i32 {
    let FieldPosition::At(mut at) = field_position(key, version) else { return 0 };
    for part in parts {
        if let Some(field) = part.get(at..).and_then(|rest| rest.first_chunk()) {
            return i32::from_be_bytes(*field);
        }
        at = at.saturating_sub(part.len());
    }
    0
}

/// Sets the throttle time in the parts of a complete frame. Does nothing if the response has no such field.
pub fn write(key: ApiKey, version: i16, parts: &mut Vec<Bytes>, time_ms: i32) {
    match field_position(key, version) {
        FieldPosition::At(at) => replace(parts, at, time_ms),
        FieldPosition::Variable => {
            if let Some(frame) = rewritten(key, version, parts, time_ms) {
                *parts = vec![frame];
            }
        }
        FieldPosition::Absent => {}
    }
}

fn field_position(key: ApiKey, version: i16) -> FieldPosition {
    use ApiKey as K;
    let since = match key {
        _ if !key.supports(version) => return FieldPosition::Absent,
        K::SaslHandshake | K::SaslAuthenticate | K::WriteTxnMarkers | K::DescribeQuorum | K::Envelope => {
            return FieldPosition::Absent;
        }
        K::Vote | K::BeginQuorumEpoch | K::EndQuorumEpoch => return FieldPosition::Absent,
        K::InitializeShareGroupState
        | K::ReadShareGroupState
        | K::WriteShareGroupState
        | K::DeleteShareGroupState
        | K::ReadShareGroupStateSummary => return FieldPosition::Absent,
        K::Metadata | K::OffsetCommit | K::OffsetFetch => 3,
        K::ListOffsets | K::JoinGroup => 2,
        K::FindCoordinator
        | K::Heartbeat
        | K::LeaveGroup
        | K::SyncGroup
        | K::DescribeGroups
        | K::ListGroups
        | K::ApiVersions => 1,
        _ => 0,
    };
    let head = LENGTH_BYTES + CORRELATION_ID_BYTES + usize::from(key.response_header_version(version) >= 1);
    match key {
        _ if version < since => FieldPosition::Absent,
        K::Produce | K::ApiVersions => FieldPosition::Variable,
        K::CreateDelegationToken
        | K::RenewDelegationToken
        | K::ExpireDelegationToken
        | K::DescribeDelegationToken => FieldPosition::Variable,
        // After the error code.
        K::OffsetDelete => FieldPosition::At(head + 2),
        _ => FieldPosition::At(head),
    }
}

/// Splices in a new value without copying or modifying the surrounding bytes, which may be large and shared.
fn replace(parts: &mut Vec<Bytes>, mut at: usize, number: i32) {
    for index in 0..parts.len() {
        let part = &parts[index];
        if part.len() >= at + 4 {
            let pieces =
                [part.slice(..at), Bytes::copy_from_slice(&number.to_be_bytes()), part.slice(at + 4..)];
            parts.splice(index..=index, pieces.into_iter().filter(|piece| !piece.is_empty()));
            return;
        }
        at = at.saturating_sub(part.len());
    }
}

fn rewritten(key: ApiKey, version: i16, parts: &[Bytes], time_ms: i32) -> Option<Bytes> {
    let frame: BytesMut = parts.iter().flat_map(|part| part.iter().copied()).collect();
    let mut reader = Reader::new(frame.get(LENGTH_BYTES..)?);
    let correlation_id = decode_response_head(&mut reader, key, version).ok()?;
    let reencoder = Reencoder { key, version, correlation_id };
    let reader = &mut reader;
    match key {
        ApiKey::Produce => reencoder.with::<ProduceResponse>(reader, |it| it.throttle_time_ms = time_ms),
        ApiKey::ApiVersions => {
            reencoder.with::<ApiVersionsResponse>(reader, |it| it.throttle_time_ms = time_ms)
        }
        ApiKey::CreateDelegationToken => {
            reencoder.with::<CreateDelegationTokenResponse>(reader, |it| it.throttle_time_ms = time_ms)
        }
        ApiKey::RenewDelegationToken => {
            reencoder.with::<RenewDelegationTokenResponse>(reader, |it| it.throttle_time_ms = time_ms)
        }
        ApiKey::ExpireDelegationToken => {
            reencoder.with::<ExpireDelegationTokenResponse>(reader, |it| it.throttle_time_ms = time_ms)
        }
        ApiKey::DescribeDelegationToken => {
            reencoder.with::<DescribeDelegationTokenResponse>(reader, |it| it.throttle_time_ms = time_ms)
        }
        _ => None,
    }
}

/// Re-encodes a response frame with a change.
struct Reencoder {
    key: ApiKey,
    version: i16,
    correlation_id: i32,
}

impl Reencoder {
    fn with<M: Message>(&self, reader: &mut Reader<'_>, change: impl FnOnce(&mut M)) -> Option<Bytes> {
        let mut message = M::decode(reader, self.version).ok()?;
        change(&mut message);
        response_frame(self.key, self.version, self.correlation_id, &message).ok()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::messages::*;

    /// Sets the throttle time in every version of these responses, as one part and as two, and compares with
    /// the generated encoding.
    macro_rules! check {
        ($($message:ident)*) => {$(
            let key = ApiKey::from_i16($message::KEY.unwrap()).unwrap();
            let (min, max) = key.versions();
            for version in min..=max {
                let frame = |throttle_time_ms| {
                    let response = $message { throttle_time_ms, ..Default::default() };
                    response_frame(key, version, 7, &response).unwrap()
                };
                let expected = frame(0x0102_0304);
                let head = LENGTH_BYTES + 4 + usize::from(key.response_header_version(version) >= 1);
                for pieces in [vec![frame(0)], vec![frame(0).slice(..head), frame(0).slice(head..)]] {
                    let mut parts = pieces;
                    write(key, version, &mut parts, 0x0102_0304);
                    assert_eq!(parts.concat(), expected, "{key} {version}");
                    let is_first = matches!(field_position(key, version), FieldPosition::At(_));
                    assert_eq!(read(key, version, &parts), if is_first { 0x0102_0304 } else { 0 });
                }
            }
        )*};
    }

    #[test]
    fn throttle_time_position_matches_kafka_in_every_response() {
        check!(ProduceResponse FetchResponse ListOffsetsResponse MetadataResponse OffsetCommitResponse OffsetFetchResponse);
        check!(FindCoordinatorResponse JoinGroupResponse HeartbeatResponse LeaveGroupResponse SyncGroupResponse);
        check!(DescribeGroupsResponse ListGroupsResponse ApiVersionsResponse CreateTopicsResponse DeleteTopicsResponse);
        check!(DeleteRecordsResponse InitProducerIdResponse OffsetForLeaderEpochResponse AddPartitionsToTxnResponse);
        check!(AddOffsetsToTxnResponse EndTxnResponse TxnOffsetCommitResponse DescribeAclsResponse CreateAclsResponse);
        check!(DeleteAclsResponse DescribeConfigsResponse AlterConfigsResponse AlterReplicaLogDirsResponse);
        check!(DescribeLogDirsResponse CreatePartitionsResponse CreateDelegationTokenResponse RenewDelegationTokenResponse);
        check!(ExpireDelegationTokenResponse DescribeDelegationTokenResponse DeleteGroupsResponse ElectLeadersResponse);
        check!(IncrementalAlterConfigsResponse AlterPartitionReassignmentsResponse ListPartitionReassignmentsResponse);
        check!(OffsetDeleteResponse DescribeClientQuotasResponse AlterClientQuotasResponse);
        check!(DescribeUserScramCredentialsResponse AlterUserScramCredentialsResponse UpdateFeaturesResponse);
        check!(DescribeClusterResponse DescribeProducersResponse UnregisterBrokerResponse DescribeTransactionsResponse);
        check!(ListTransactionsResponse ConsumerGroupHeartbeatResponse ConsumerGroupDescribeResponse);
        check!(GetTelemetrySubscriptionsResponse PushTelemetryResponse ListConfigResourcesResponse);
        check!(DescribeTopicPartitionsResponse UnregisterControllerResponse);
    }

    #[test]
    fn response_without_throttle_time_is_unchanged() {
        let response = ApiVersionsResponse::default();
        for version in [0, 99] {
            let frame = response_frame(ApiKey::ApiVersions, 0, 7, &response).unwrap();
            let mut parts = vec![frame.clone()];
            write(ApiKey::ApiVersions, version, &mut parts, 9);
            assert_eq!(parts, [frame]);
        }
    }
}

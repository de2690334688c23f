//! The embedded protocol of classic consumers: a version (int16) and a message. The broker parses it only for
//! the protocol type `consumer`.

use bytes::Bytes;
use protocol::messages::{ConsumerProtocolAssignment, ConsumerProtocolSubscription, Message};
use protocol::primitives::{DecodeError, Reader, Writer};

/// The protocol type of members that embed these messages.
pub const PROTOCOL_TYPE: &str = "consumer";

/// Reads a message's version prefix.
pub(crate) fn version_of(metadata: &[u8]) -> Result<i16, DecodeError> {
    Reader::new(metadata).i16()
}

pub fn parse_subscription(metadata: &[u8]) -> Result<ConsumerProtocolSubscription, DecodeError> {
    parse(metadata)
}

pub fn parse_assignment(assignment: &[u8]) -> Result<ConsumerProtocolAssignment, DecodeError> {
    parse(assignment)
}

/// Encodes an assignment in the member's version, clamped to the supported versions.
pub fn assignment_bytes(assignment: &ConsumerProtocolAssignment, version: i16) -> Bytes {
    let version = version
        .clamp(*ConsumerProtocolAssignment::VERSIONS.start(), *ConsumerProtocolAssignment::VERSIONS.end());
    let mut w = Writer::new();
    w.i16(version);
    assignment.encode(&mut w, version).expect("topic names fit the format's length limit");
    w.into_bytes()
}

/// Later versions only append fields, so parse them as the newest known version.
fn parse<M: Message>(bytes: &[u8]) -> Result<M, DecodeError> {
    let mut r = Reader::new(bytes);
    let version = r.i16()?;
    M::decode(&mut r, version.min(*M::VERSIONS.end()))
}

#[cfg(test)]
mod tests {
    use protocol::messages::consumer_protocol_assignment::TopicPartition;

    use super::*;

    #[test]
    fn later_versions_are_read_as_the_newest_known() {
        let subscription = ConsumerProtocolSubscription {
            topics: vec!["t".to_owned()],
            rack_id: Some("r".to_owned()),
            generation_id: 4,
            ..Default::default()
        };
        for version in [0, 1, 2, 3] {
            let mut w = Writer::new();
            w.i16(version);
            subscription.encode(&mut w, version).unwrap();
            let mut bytes = w.into_bytes().to_vec();
            assert_eq!(parse_subscription(&bytes).unwrap().topics, ["t"]);
            assert_eq!(version_of(&bytes), Ok(version));
            if version == 3 {
                bytes[1] = 9;
                bytes.extend([1, 2, 3]);
                assert_eq!(parse_subscription(&bytes).unwrap(), subscription);
            }
        }
    }

    #[test]
    fn corrupt_input_and_negative_versions_are_rejected() {
        for bytes in [&[][..], &[0], &[0, 0], &[0xff, 0xff, 0, 0, 0, 0], &[0, 0, 0x7f, 0xff, 0xff, 0xff]] {
            assert!(parse_subscription(bytes).is_err(), "{bytes:?}");
        }
    }

    #[test]
    fn assignment_is_written_in_the_requested_version() {
        let assigned_partitions = vec![TopicPartition { topic: "t".to_owned(), partitions: vec![0, 2] }];
        let assignment = ConsumerProtocolAssignment { assigned_partitions, user_data: None };
        for (requested, written) in [(0, 0), (2, 2), (9, 3)] {
            let bytes = assignment_bytes(&assignment, requested);
            assert_eq!(version_of(&bytes), Ok(written));
            assert_eq!(parse_assignment(&bytes).unwrap(), assignment);
        }
    }
}

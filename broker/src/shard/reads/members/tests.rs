use protocol::message::Message;
use protocol::messages::FetchRequest;
use protocol::messages::fetch_request::{self, FetchTopic, ForgottenTopic};
use protocol::primitives::Writer;

use super::*;

const VERSION: i16 = 12;

/// Applies a request for these partitions and offsets. Returns the partitions that had to be resolved.
fn request(members: &mut Members, is_full: bool, named: &[(i32, i64)], forgotten: &[i32]) -> Vec<i32> {
    let partition = |&(partition, fetch_offset): &(i32, i64)| fetch_request::FetchPartition {
        partition,
        fetch_offset,
        ..Default::default()
    };
    let topic = FetchTopic {
        topic: "t".to_owned(),
        partitions: named.iter().map(partition).collect(),
        ..Default::default()
    };
    let forgotten =
        ForgottenTopic { topic: "t".to_owned(), partitions: forgotten.to_vec(), ..Default::default() };
    let mut writer = Writer::default();
    let request =
        FetchRequest { topics: vec![topic], forgotten_topics_data: vec![forgotten], ..Default::default() };
    request.encode(&mut writer, VERSION).unwrap();
    let view = FetchRequestView::parse(writer.written(), VERSION).unwrap();
    if is_full {
        members.replace_all(&view)
    } else {
        members.update(&view)
    }
    let mut resolved = Vec::new();
    members.route(Mode::default(), false, |key| {
        resolved.push(key.partition);
        Ok(Route { id: PartitionId { topic: Uuid([1; 16]), index: key.partition }, near: -1 })
    });
    resolved
}

/// Returns the slots whose reads are queued for the watch, with their offsets; `None` for a removal.
fn sent(members: &mut Members) -> Vec<(Slot, Option<i64>)> {
    let reads = std::mem::take(&mut members.links.0[0].changes).reads;
    reads.into_iter().map(|(slot, read)| (slot, read.map(|(read, _)| read.ask.offset))).collect()
}

fn found(high_watermark: i64, bytes: usize) -> Found {
    Found { high_watermark, log_start_offset: 0, bytes, ..Found::refused(ErrorCode::NONE) }
}

/// A session with partitions 0 to 2 in slots 0 to 2, opened by a response with records of partition 0.
fn session() -> Members {
    let mut members = Members::new(1);
    assert_eq!(request(&mut members, true, &[(0, 0), (1, 0), (2, 0)], &[]), [0, 1, 2]);
    members.record(vec![(0, found(0, 1)), (1, found(0, 0)), (2, found(0, 0))]);
    members.begin_session();
    members.end_fetch(true);
    sent(&mut members);
    members
}

/// Returns the partitions and errors of the incremental response to these results.
fn respond(members: &mut Members, results: Vec<(Slot, Found)>) -> Vec<(i32, ErrorCode)> {
    members.record(results);
    members.select_news();
    let count = members.response.len();
    let entry = |at| {
        let (key, found) = members.response_at(at);
        (key.partition, found.error)
    };
    let response = (0..count).map(entry).collect();
    members.end_fetch(true);
    response
}

fn order(members: &mut Members) -> Vec<i32> {
    let response = respond(members, (0..3).map(|slot| (slot, found(9, 1))).collect());
    response.into_iter().map(|(partition, _)| partition).collect()
}

#[test]
fn an_incremental_response_has_only_what_changed_and_rotates_what_got_records() {
    let mut members = session();
    assert_eq!(respond(&mut members, vec![(0, found(0, 0)), (1, found(5, 1))]), [(1, ErrorCode::NONE)]);
    assert_eq!(order(&mut members), [0, 2, 1]);
}

#[test]
fn opening_does_not_change_the_order() {
    assert_eq!(order(&mut session()), [0, 1, 2]);
}

#[test]
fn an_error_is_repeated_and_its_end_is_reported() {
    let (mut members, error) = (session(), ErrorCode::OFFSET_OUT_OF_RANGE);
    for _ in 0..2 {
        assert_eq!(respond(&mut members, vec![(0, Found::refused(error))]), [(0, error)]);
    }
    assert_eq!(respond(&mut members, vec![(0, found(0, 0))]), [(0, ErrorCode::NONE)]);
    assert_eq!(respond(&mut members, vec![(0, found(0, 0))]), []);
}

#[test]
fn a_topic_deleted_under_a_session_is_unknown_by_name() {
    let response = respond(&mut session(), vec![(0, Found::refused(ErrorCode::UNKNOWN_TOPIC_ID))]);
    assert_eq!(response, [(0, ErrorCode::UNKNOWN_TOPIC_OR_PARTITION)]);
}

#[test]
fn what_a_throttled_response_left_out_is_in_the_next_one() {
    let mut members = session();
    members.record(vec![(2, found(4, 0))]);
    members.end_fetch(false);
    assert_eq!(respond(&mut members, Vec::new()), [(2, ErrorCode::NONE)]);
}

#[test]
fn only_new_partitions_are_resolved_and_only_changes_are_sent() {
    let mut members = session();
    assert_eq!(request(&mut members, false, &[(0, 0), (1, 5), (7, 0)], &[2, 2, 9]), [7]);
    assert_eq!(sent(&mut members), [(2, None), (1, Some(5)), (3, Some(0))]);
    assert_eq!(members.len(), 3);
}

#[test]
fn a_full_request_is_compared_with_the_last_one() {
    let mut members = session();
    assert_eq!(request(&mut members, true, &[(2, 0), (0, 3), (2, 0), (0, 9)], &[]), Vec::<i32>::new());
    assert_eq!(sent(&mut members), [(1, None), (0, Some(9))], "the last of two entries counts");
    assert_eq!(members.response_keys().map(|key| key.partition).collect::<Vec<_>>(), [2, 0]);
}

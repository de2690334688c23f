use protocol::messages::FetchRequest;
use protocol::messages::Message;
use protocol::messages::fetch_request::{self, FetchTopic, ForgottenTopic};
use protocol::primitives::Writer;

use super::*;

const VERSION: i16 = 12;

/// Applies a request for these partitions and offsets. Returns the partitions that had to be resolved.
fn request(
    cached: &mut CachedPartitions,
    is_full: bool,
    named: &[(i32, i64)],
    forgotten: &[i32],
) -> Vec<i32> {
    let partition = |&(partition, fetch_offset): &(i32, i64)| fetch_request::FetchPartition {
        partition,
        fetch_offset,
        partition_max_bytes: 100,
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
        cached.replace_all(&view)
    } else {
        cached.update(&view)
    }
    let mut resolved = Vec::new();
    cached.route(FetchMode::default(), false, |key| {
        resolved.push(key.partition);
        let id = PartitionId { topic: Uuid([1; 16]), index: key.partition };
        Ok(Route { id, core: 0, preferred_replica: -1 })
    });
    resolved
}

/// Returns the slots whose reads are queued for the watch, with their offsets; `None` for a removal.
fn sent(partitions: &mut CachedPartitions) -> Vec<(Slot, Option<i64>)> {
    let reads = partitions.take_changes(0).reads;
    reads.into_iter().map(|(slot, read)| (slot, read.map(|(read, _)| read.request.offset))).collect()
}

fn found(high_watermark: i64, bytes: usize) -> FetchedData {
    FetchedData { high_watermark, log_start_offset: 0, bytes, ..FetchedData::from_error(ErrorCode::NONE) }
}

/// A session with partitions 0 to 2 in slots 0 to 2, opened by a response with records of partition 0.
fn session() -> CachedPartitions {
    let mut partitions = CachedPartitions::default();
    assert_eq!(request(&mut partitions, true, &[(0, 0), (1, 0), (2, 0)], &[]), [0, 1, 2]);
    partitions.record(&mut [(0, found(0, 1)), (1, found(0, 0)), (2, found(0, 0))]);
    partitions.start_session();
    partitions.end_fetch(true);
    sent(&mut partitions);
    partitions
}

/// Returns the partitions and errors of the incremental response to these results.
fn respond(
    partitions: &mut CachedPartitions,
    mut results: Vec<(Slot, FetchedData)>,
) -> Vec<(i32, ErrorCode)> {
    partitions.record(&mut results);
    partitions.select_incremental();
    let count = partitions.response.len();
    let entry = |at| {
        let (key, found) = partitions.response_at(at);
        (key.partition, found.error)
    };
    let response = (0..count).map(entry).collect();
    partitions.end_fetch(true);
    response
}

fn order(partitions: &mut CachedPartitions) -> Vec<i32> {
    let response = respond(partitions, (0..3).map(|slot| (slot, found(9, 1))).collect());
    response.into_iter().map(|(partition, _)| partition).collect()
}

#[test]
fn incremental_response_has_only_changes_and_rotates_served_partitions() {
    let mut partitions = session();
    assert_eq!(respond(&mut partitions, vec![(0, found(0, 0)), (1, found(5, 1))]), [(1, ErrorCode::NONE)]);
    assert_eq!(order(&mut partitions), [0, 2, 1]);
}

#[test]
fn opening_does_not_change_the_order() {
    assert_eq!(order(&mut session()), [0, 1, 2]);
}

#[test]
fn an_error_is_repeated_and_its_end_is_reported() {
    let (mut partitions, error) = (session(), ErrorCode::OFFSET_OUT_OF_RANGE);
    for _ in 0..2 {
        assert_eq!(respond(&mut partitions, vec![(0, FetchedData::from_error(error))]), [(0, error)]);
    }
    assert_eq!(respond(&mut partitions, vec![(0, found(0, 0))]), [(0, ErrorCode::NONE)]);
    assert_eq!(respond(&mut partitions, vec![(0, found(0, 0))]), []);
}

#[test]
fn a_topic_deleted_under_a_session_is_unknown_by_name() {
    let response = respond(&mut session(), vec![(0, FetchedData::from_error(ErrorCode::UNKNOWN_TOPIC_ID))]);
    assert_eq!(response, [(0, ErrorCode::UNKNOWN_TOPIC_OR_PARTITION)]);
}

#[test]
fn results_omitted_by_throttling_are_in_the_next_response() {
    let mut partitions = session();
    partitions.record(&mut [(2, found(4, 0))]);
    partitions.end_fetch(false);
    assert_eq!(respond(&mut partitions, Vec::new()), [(2, ErrorCode::NONE)]);
}

#[test]
fn only_new_partitions_are_resolved_and_only_changes_are_sent() {
    let mut partitions = session();
    assert_eq!(request(&mut partitions, false, &[(0, 0), (1, 5), (7, 0)], &[2, 2, 9]), [7]);
    assert_eq!(sent(&mut partitions), [(2, None), (1, Some(5)), (3, Some(0))]);
    assert_eq!(partitions.len(), 3);
}

/// A session whose watch has advanced partition 1 from offset 0 to 4, in a fetch that has not ended.
fn advanced_session() -> CachedPartitions {
    let mut partitions = session();
    let mut results = [(1, found(4, 10))];
    partitions.record_advance(0, &results);
    partitions.record(&mut results);
    partitions
}

#[test]
fn only_a_fetch_that_continues_after_the_records_needs_no_command() {
    for (named, needs_command, offset) in [(&[(1, 4)][..], false, 4), (&[(1, 2)], true, 2), (&[], true, 0)] {
        let mut partitions = advanced_session();
        respond(&mut partitions, Vec::new());
        request(&mut partitions, false, named, &[]);
        assert_eq!(!partitions.links[0].changes.reads.is_empty(), needs_command, "{named:?}");
        assert_eq!(sent(&mut partitions), [(1, Some(offset))], "{named:?}");
        assert_eq!(sent(&mut partitions), [], "{named:?}");
    }
}

#[test]
fn a_command_during_the_fetch_reads_its_records_again() {
    assert_eq!(sent(&mut advanced_session()), [(1, Some(0))]);
}

#[test]
fn fetches_without_a_command_queue_nothing() {
    let mut partitions = session();
    for offset in 1..=100 {
        let results = vec![(1, found(offset, 10))];
        partitions.record_advance(0, &results);
        respond(&mut partitions, results);
        request(&mut partitions, false, &[(1, offset)], &[]);
    }
    let link = &partitions.links[0];
    assert_eq!((link.changes.reads.len(), link.changes.orders.len(), link.advanced.len()), (0, 0, 1));
    assert_eq!(sent(&mut partitions), [(1, Some(100))]);
}

#[test]
fn a_full_request_is_compared_with_the_last_one() {
    let mut partitions = session();
    assert_eq!(request(&mut partitions, true, &[(2, 0), (0, 3), (2, 0), (0, 9)], &[]), Vec::<i32>::new());
    assert_eq!(sent(&mut partitions), [(1, None), (0, Some(9))], "the last of two entries counts");
    assert_eq!(partitions.response_keys().map(|key| key.partition).collect::<Vec<_>>(), [2, 0]);
}

#[test]
fn records_that_find_the_response_full_make_it_limited() {
    let mut partitions = session();
    let deferred = Some(storage::log::ReadEstimate { bytes_min: 1, bytes_max: 50 });
    partitions.record(&mut [(0, found(1, 100)), (1, FetchedData { deferred, ..found(1, 0) })]);
    assert!(!partitions.plan_loads(100, 0));
    partitions.trim_to(100);
    assert!(partitions.is_limited());
}

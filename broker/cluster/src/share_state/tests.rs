//! Tests of the share coordinator. Every record passes through its encoded form.

use protocol::error_code::ErrorCode;
use protocol::messages::{PartitionRecord, TopicRecord};

use super::*;
use crate::metadata::MetadataRecord;

const TOPIC: Uuid = Uuid([7; 16]);

struct Coordinator {
    machine: ShareStates,
    image: Image,
    log: Vec<KeyValue>,
}

impl Coordinator {
    fn new() -> Self {
        let mut image = Image::new("c");
        let topic = TopicRecord { name: "jobs".to_owned(), topic_id: TOPIC };
        let partition = PartitionRecord {
            topic_id: TOPIC,
            partition_id: 0,
            replicas: vec![1],
            isr: vec![1],
            ..Default::default()
        };
        image.apply(&MetadataRecord::Topic(topic), 0).unwrap();
        image.apply(&MetadataRecord::Partition(partition), 1).unwrap();
        let machine = ShareStates::new(Arc::new(ShareStateSettings { updates_per_snapshot: 2 }));
        Self { machine, image, log: Vec::new() }
    }

    fn append(&mut self, record: KeyValue) {
        self.machine.apply(&ShareStates::from_bytes(&record.key, record.value.as_deref()).unwrap().unwrap());
        self.log.push(record);
    }

    fn decide(&mut self, command: Command) -> Result<Outcome, ErrorCode> {
        let now = Moment { wall: Timestamp(0), uptime: Uptime(0) };
        let Decision { records, mut reply } = self.machine.decide(command, &self.image, now);
        records.iter().for_each(|record| self.append(record.to_bytes().unwrap()));
        reply.pop().map_or(Ok(Outcome::Done), |it| it.reply.map_err(|error| error.code))
    }

    fn run(&mut self, group: &str, operation: Operation) -> Result<Outcome, ErrorCode> {
        let key = ShareKey { group: group.into(), topic: TOPIC, partition: 0 };
        self.decide(Command::Operate(Ticket(0), key, operation))
    }

    /// Returns the start offset and the stored ranges.
    fn state(&mut self, group: &str) -> (i64, Vec<(i64, i64)>) {
        let Ok(Outcome::State(state)) = self.run(group, read(0)) else { panic!("{group} has no state") };
        (state.start_offset, state.batches.iter().map(|it| (it.first_offset, it.last_offset)).collect())
    }

    fn reloaded_from(&self, offset: usize) -> Self {
        let mut reloaded = Self::new();
        self.log[offset..].iter().for_each(|record| reloaded.append(record.clone()));
        reloaded
    }
}

fn initialize(state_epoch: i32, start_offset: i64) -> Operation {
    Operation::Initialize { state_epoch, start_offset }
}

fn read(leader_epoch: i32) -> Operation {
    Operation::Read { leader_epoch }
}

fn accept((state_epoch, leader_epoch): (i32, i32), start_offset: i64, offsets: &[i64]) -> Operation {
    let batch =
        |&at: &i64| StateBatch { first_offset: at, last_offset: at, delivery_state: 2, delivery_count: 1 };
    let (batches, delivery_complete_count) = (offsets.iter().map(batch).collect(), offsets.len() as i32);
    Operation::Write(StateUpdate {
        state_epoch,
        leader_epoch,
        start_offset,
        delivery_complete_count,
        batches,
    })
}

#[test]
fn updates_accumulate_across_snapshots_and_a_late_one_undoes_nothing() {
    let mut it = Coordinator::new();
    it.run("g", initialize(1, -1)).unwrap();
    for (start_offset, offsets) in [(0, &[1, 5][..]), (0, &[6]), (3, &[8]), (0, &[2, 9, 10])] {
        it.run("g", accept((1, 0), start_offset, offsets)).unwrap();
    }
    assert_eq!(it.log.iter().map(|record| record.key[1]).collect::<Vec<_>>(), [0, 1, 1, 0, 1]);
    assert_eq!(it.reloaded_from(3).state("g"), (3, vec![(5, 6), (8, 10)]));
    let summary =
        StateSummary { state_epoch: 1, leader_epoch: 0, start_offset: 3, delivery_complete_count: 1 };
    assert_eq!(it.run("g", Operation::ReadSummary), Ok(Outcome::Summary(summary)));
}

#[test]
fn rejected_operations_write_nothing() {
    let mut it = Coordinator::new();
    for operation in [initialize(1, 0), read(4), initialize(2, 0)] {
        it.run("g", operation).unwrap();
    }
    let mut it = it.reloaded_from(2);
    for (group, operation, error) in [
        ("g", read(3), ErrorCode::FENCED_LEADER_EPOCH),
        ("g", accept((2, 3), 0, &[0]), ErrorCode::FENCED_LEADER_EPOCH),
        ("g", accept((1, 4), 0, &[0]), ErrorCode::FENCED_STATE_EPOCH),
        ("g", accept((3, 4), 0, &[0]), ErrorCode::FENCED_STATE_EPOCH),
        ("g", initialize(1, 0), ErrorCode::FENCED_STATE_EPOCH),
        ("g", read(-1), ErrorCode::INVALID_REQUEST),
        ("g", accept((2, 4), 0, &vec![0; 250_001]), ErrorCode::INVALID_REQUEST),
        ("other", read(0), ErrorCode::INVALID_REQUEST),
        ("other", accept((0, 0), 0, &[0]), ErrorCode::INVALID_REQUEST),
        (&"g".repeat(40_000), initialize(1, 0), ErrorCode::INVALID_REQUEST),
    ] {
        assert_eq!(it.run(group, operation), Err(error));
    }
    it.image = Image::new("c");
    assert_eq!(it.run("g", initialize(3, 0)), Err(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION));
    assert_eq!(it.log.len(), 1);
}

#[test]
fn a_repeated_initialization_keeps_the_progress_and_a_reset_does_not() {
    for start_offset in [-1, 0] {
        let mut it = Coordinator::new();
        for operation in [initialize(1, start_offset), accept((1, 0), 3, &[5]), initialize(1, start_offset)] {
            it.run("g", operation).unwrap();
        }
        assert_eq!(it.state("g"), (3, vec![(5, 5)]));
        for (state_epoch, offset) in [(1, 4), (1, 0), (2, -1)] {
            it.run("g", initialize(state_epoch, offset)).unwrap();
            assert_eq!(it.state("g"), (offset, Vec::new()));
        }
    }
}

#[test]
fn snapshots_make_the_earlier_log_redundant_despite_concurrent_writes() {
    let mut it = Coordinator::new();
    let groups: Vec<String> = (0..30).map(|number| format!("{number:010000}")).collect();
    for group in &groups {
        it.run(group, initialize(1, 0)).unwrap();
        it.run(group, accept((1, 0), 1, &[3])).unwrap();
    }
    let (start, mut from, mut steps) = (it.log.len(), None, 0);
    it.run(&groups[0], accept((1, 0), 1, &[4])).unwrap();
    it.run(&groups[0], Operation::Delete).unwrap();
    while let Ok(Outcome::Unfinished(next)) = it.decide(Command::Snapshot(Ticket(0), from.take())) {
        it.run(&next.group, accept((1, 0), 2, &[7])).unwrap();
        (from, steps) = (Some(next), steps + 1);
    }
    let mut pruned = it.reloaded_from(start);
    assert_eq!((steps, pruned.machine.count()), (2, 29));
    groups[1..].iter().for_each(|group| assert_eq!(pruned.state(group), it.state(group)));
}

#[test]
fn the_state_of_a_deleted_topic_is_removed_even_if_the_deletion_was_missed() {
    let mut it = Coordinator::new();
    it.run("g", initialize(1, 0)).unwrap();
    let mut unaware = Coordinator { image: Image::new("c"), ..it.reloaded_from(0) };
    unaware.decide(Command::Snapshot(Ticket(0), None)).unwrap();
    assert_eq!(unaware.machine.count(), 0);
    for (topic, count) in [(Uuid::ONE, 1), (TOPIC, 0)] {
        it.decide(Command::TopicDeleted(topic)).unwrap();
        while it.machine.deadline().is_some() {
            it.decide(Command::Tick).unwrap();
        }
        assert_eq!(it.machine.count(), count);
    }
}

#[test]
fn a_group_id_in_a_key_may_contain_colons() {
    let key = ShareKey { group: "a:b".into(), topic: TOPIC, partition: 3 };
    assert_eq!(ShareKey::parse(&key.to_string()), Some(key));
    for text in ["", "g", "g:jobs:0", &format!(":{TOPIC}:0"), &format!("g:{TOPIC}:x")] {
        assert_eq!(ShareKey::parse(text), None, "{text}");
    }
}

//! A consumer's place in each of its partitions. It does no I/O.

use std::collections::BTreeMap;

use crate::admin::cluster::TopicPartition;

#[derive(Default)]
pub struct Positions(BTreeMap<TopicPartition, Cursor>);

#[derive(Clone, Copy, Default)]
struct Cursor {
    state: State,
    next: i64,
    /// The first offset that is not wanted.
    stop: Option<i64>,
    /// The records before this offset have reached their destination.
    acknowledged: i64,
    needs_commit: bool,
}

#[derive(Clone, Copy, Default, PartialEq, Eq)]
enum State {
    #[default]
    Unknown,
    Valid,
    OutOfRange,
}

impl Positions {
    /// Adds a partition, unless it has it already.
    pub fn add(&mut self, partition: TopicPartition, offset: Option<i64>) {
        let at = |next| Cursor { state: State::Valid, next, acknowledged: next, ..Cursor::default() };
        self.0.entry(partition).or_insert(offset.map(at).unwrap_or_default());
    }

    pub fn seek(&mut self, partition: TopicPartition, offset: i64) {
        let cursor = self.0.entry(partition).or_default();
        *cursor =
            Cursor { state: State::Valid, next: offset, acknowledged: offset, needs_commit: true, ..*cursor };
    }

    pub fn stop_at(&mut self, partition: TopicPartition, stop: Option<i64>) {
        self.0.entry(partition).and_modify(|cursor| cursor.stop = stop);
    }

    pub fn stop(&self, partition: &TopicPartition) -> i64 {
        self.0.get(partition).and_then(|it| it.stop).unwrap_or(i64::MAX)
    }

    pub fn retain(&mut self, is_kept: impl Fn(&TopicPartition) -> bool) {
        self.0.retain(|partition, _| is_kept(partition));
    }

    pub fn partitions(&self) -> impl Iterator<Item = &TopicPartition> {
        self.0.keys()
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub fn has(&self, partition: &TopicPartition) -> bool {
        self.0.contains_key(partition)
    }

    /// The next offset of each partition that has a valid one, and has not reached its stop.
    pub fn wanted(&self) -> impl Iterator<Item = (&TopicPartition, i64)> {
        let is_wanted = |it: &Cursor| it.state == State::Valid && it.stop.is_none_or(|stop| it.next < stop);
        self.0.iter().filter(move |(_, it)| is_wanted(it)).map(|(partition, it)| (partition, it.next))
    }

    /// The number of offsets before the stops.
    pub fn offsets_left(&self) -> u64 {
        self.0.values().filter_map(|it| u64::try_from(it.stop? - it.next).ok()).sum()
    }

    /// The acknowledged offsets that have changed since they were committed.
    pub fn uncommitted(&self) -> impl Iterator<Item = (&TopicPartition, i64)> {
        self.0.iter().filter(|(_, it)| it.needs_commit).map(|(partition, it)| (partition, it.acknowledged))
    }

    pub fn mark_committed(&mut self, partition: TopicPartition) {
        self.0.entry(partition).and_modify(|cursor| cursor.needs_commit = false);
    }

    /// Records that all records so far have reached their destination.
    pub fn acknowledge(&mut self) {
        for cursor in self.0.values_mut().filter(|it| it.acknowledged != it.next) {
            (cursor.acknowledged, cursor.needs_commit) = (cursor.next, true);
        }
    }

    /// Returns to the first records that are not acknowledged.
    pub fn rewind(&mut self) {
        self.0.values_mut().for_each(|cursor| cursor.next = cursor.acknowledged);
    }

    pub(super) fn retain_known(&mut self, is_kept: impl Fn(&TopicPartition) -> bool) {
        self.0.retain(|partition, cursor| cursor.state == State::Valid && is_kept(partition));
    }

    pub(super) fn invalidate(&mut self, partition: &TopicPartition) {
        self.0.get_mut(partition).into_iter().for_each(|cursor| cursor.state = State::OutOfRange);
    }

    /// The partitions that need a position, with the one that they had.
    pub(super) fn invalid(&self) -> Vec<(TopicPartition, Option<i64>)> {
        let invalid = self.0.iter().filter(|(_, it)| it.state != State::Valid);
        invalid
            .map(|(partition, it)| (partition.clone(), (it.state == State::OutOfRange).then_some(it.next)))
            .collect()
    }

    /// Forgets the offsets in a topic. Returns whether any had yet to reach its stop, which all of the new
    /// topic's records follow.
    pub(super) fn restart(&mut self, topic: &str) -> bool {
        let mut had_unread = false;
        for (_, cursor) in self.0.iter_mut().filter(|((name, _), _)| name == topic) {
            had_unread |= cursor.stop.is_some_and(|stop| cursor.next < stop);
            *cursor = Cursor { stop: cursor.stop.map(|_| 0), ..Cursor::default() };
        }
        had_unread
    }

    /// The next offset and the stop.
    pub(super) fn range_mut(&mut self, partition: &TopicPartition) -> (&mut i64, i64) {
        let cursor =
            self.0.get_mut(partition).expect("the partitions do not change between a poll and its reads");
        (&mut cursor.next, cursor.stop.unwrap_or(i64::MAX))
    }
}

//! The transactions that producers ran, and the checks of what `read_committed` consumers may see.

use std::cell::RefCell;
use std::collections::BTreeMap;

use crate::history::Value;

/// The topic that is written in transactions. A record's value names its producer and its transaction.
pub(crate) const LEDGER: &str = "ledger";

#[derive(Default)]
pub(crate) struct Ledger {
    transactions: RefCell<BTreeMap<Value, Transaction>>,
    /// Per partition, the longest sequence of committed records that any consumer has read from the start.
    visible: RefCell<BTreeMap<i32, Vec<Entry>>>,
}

/// A record at its offset.
pub(crate) type Entry = (i64, Value);

#[derive(Default)]
struct Transaction {
    outcome: Outcome,
    /// Partition and offset of each acknowledged record. A commit is requested only after all are
    /// acknowledged.
    records: Vec<(i32, i64)>,
}

/// A transaction's outcome, as far as its producer knows.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Outcome {
    /// Open, abandoned or aborted.
    #[default]
    NotCommitted,
    /// A commit was requested but not acknowledged.
    Unknown,
    Committed,
}

impl Ledger {
    pub(crate) fn observe_record(&self, transaction: Value, partition: i32, offset: i64) {
        self.transactions.borrow_mut().entry(transaction).or_default().records.push((partition, offset));
    }

    pub(crate) fn observe_outcome(&self, transaction: Value, outcome: Outcome) {
        self.transactions.borrow_mut().entry(transaction).or_default().outcome = outcome;
    }

    /// The offset after the last acknowledged record.
    pub(crate) fn end(&self, partition: i32) -> i64 {
        let transactions = self.transactions.borrow();
        let records = transactions.values().flat_map(|it| &it.records);
        records.filter(|(of, _)| *of == partition).map(|(_, offset)| offset + 1).max().unwrap_or(0)
    }

    /// Checks and records the next record of a consumer that has read `count` records of the partition.
    pub(crate) fn observe_visible(&self, partition: i32, count: usize, entry: Entry) {
        let (offset, value) = entry;
        let transactions = self.transactions.borrow();
        let transaction = transactions.get(&value).filter(|it| it.outcome != Outcome::NotCommitted);
        let Some(transaction) = transaction else { panic!("{value:?} was read but never committed") };
        assert!(
            transaction.records.contains(&(partition, offset)),
            "{value:?} is duplicated at offset {offset}"
        );
        let mut visible = self.visible.borrow_mut();
        let visible = visible.entry(partition).or_default();
        if count == visible.len() {
            let before = visible.iter().rfind(|(_, it)| it.producer == value.producer);
            assert!(
                before.is_none_or(|(_, before)| *before <= value),
                "{value:?} is out of order: it follows {before:?}"
            );
            visible.push(entry);
        }
        assert_eq!(visible[count], entry, "consumers of partition {partition} read different records");
    }

    /// The committed records that have been read, in order.
    pub(crate) fn visible(&self, partition: i32) -> Vec<Entry> {
        self.visible.borrow().get(&partition).cloned().unwrap_or_default()
    }

    /// Checks the record count of a consumer that has reached the end of the partition.
    pub(crate) fn check_count(&self, partition: i32, count: usize) {
        let known = self.visible.borrow().get(&partition).map_or(0, Vec::len);
        assert_eq!(count, known, "partition {partition} has lost committed records");
    }

    /// Checks, after all partitions have been read, that each of a producer's transactions is visible
    /// completely or not at all, and that its group's `offset` is that of the last visible one.
    pub(crate) fn check(&self, producer: u32, offset: i64) {
        let (transactions, visible) = (self.transactions.borrow(), self.visible.borrow());
        let mut last = -1;
        for (value, transaction) in transactions.iter().filter(|(it, _)| it.producer == producer) {
            let is_visible = |(partition, offset): &&(i32, i64)| {
                visible
                    .get(partition)
                    .is_some_and(|visible| visible.binary_search(&(*offset, *value)).is_ok())
            };
            let count = transaction.records.iter().filter(is_visible).count();
            if count > 0 || transaction.outcome == Outcome::Committed {
                assert_eq!(count, transaction.records.len(), "{value:?} is only partly visible");
                last = value.number.into();
            }
        }
        assert_eq!(offset, last, "the offset of producer {producer} has not moved with its records");
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const VALUE: Value = Value { producer: 7, number: 3 };

    /// A transaction with one record in each of two partitions, of which `visible` are visible to readers.
    fn check(outcome: Outcome, visible: i32, offset: i64) {
        let ledger = Ledger::default();
        (0..2).for_each(|partition| ledger.observe_record(VALUE, partition, 5));
        ledger.observe_outcome(VALUE, outcome);
        (0..visible).for_each(|partition| ledger.observe_visible(partition, 0, (5, VALUE)));
        ledger.check(VALUE.producer, offset);
    }

    #[test]
    fn an_unacknowledged_commit_may_have_either_outcome() {
        check(Outcome::Unknown, 0, -1);
        check(Outcome::Unknown, 2, 3);
    }

    #[test]
    #[should_panic(expected = "never committed")]
    fn a_visible_aborted_record_is_detected() {
        check(Outcome::NotCommitted, 1, -1);
    }

    #[test]
    #[should_panic(expected = "is only partly visible")]
    fn a_partial_transaction_is_detected() {
        check(Outcome::Unknown, 1, 3);
    }

    #[test]
    #[should_panic(expected = "is only partly visible")]
    fn a_lost_transaction_is_detected() {
        check(Outcome::Committed, 0, -1);
    }

    #[test]
    #[should_panic(expected = "has not moved with its records")]
    fn an_offset_without_its_records_is_detected() {
        check(Outcome::Unknown, 0, 3);
    }
}

//! What clients were told, and what therefore has to stay so. Whoever hears something else ends the run.

use std::cell::RefCell;
use std::collections::BTreeMap;

/// A record's value, which nobody writes twice on purpose: who wrote it, and the how manieth it was.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Value {
    pub(crate) producer: u32,
    pub(crate) number: u32,
}

pub(crate) struct History {
    /// By partition.
    told: RefCell<BTreeMap<i32, Told>>,
    /// A log's end as consumers see it never falls back. Kafka: a new leader may know it a little later.
    ends_stay: bool,
}

#[derive(Default)]
struct Told {
    /// Somebody was told that this lies there.
    at: BTreeMap<i64, Value>,
    /// The highest end that follows from what somebody was told.
    end: i64,
}

impl History {
    pub(crate) fn of_one_broker() -> Self {
        Self { told: RefCell::default(), ends_stay: true }
    }

    pub(crate) fn of_a_cluster() -> Self {
        Self { told: RefCell::default(), ends_stay: false }
    }

    /// A record lies at an offset, says the broker.
    pub(crate) fn learn(&self, partition: i32, offset: i64, value: Value) {
        let mut all = self.told.borrow_mut();
        let told = all.entry(partition).or_default();
        told.end = told.end.max(offset + 1);
        let known = *told.at.entry(offset).or_insert(value);
        assert_eq!(known, value, "partition {partition} has another record at {offset} than it had");
    }

    /// What no later answer may fall behind.
    pub(crate) fn end(&self, partition: i32) -> i64 {
        self.told.borrow().get(&partition).map_or(0, |told| told.end)
    }

    /// A partition ends there, says the broker. `known`: its end when it was asked.
    pub(crate) fn learn_end(&self, partition: i32, end: i64, known: i64) {
        assert!(
            end >= known || !self.ends_stay,
            "partition {partition} ends at {end}, and ended at {known} before"
        );
        let mut all = self.told.borrow_mut();
        let told = all.entry(partition).or_default();
        told.end = told.end.max(end);
    }

    /// Compares a whole log with all that was ever said of it. `idempotent`: producers that never write twice.
    pub(crate) fn check(&self, partition: i32, log: &[Value], idempotent: &[u32]) {
        let all = self.told.borrow();
        let empty = Told::default();
        let told = all.get(&partition).unwrap_or(&empty);
        for (offset, value) in &told.at {
            let found = log.get(*offset as usize);
            assert_eq!(found, Some(value), "partition {partition} has lost its record at {offset}");
        }
        for producer in idempotent {
            let its: Vec<u32> =
                log.iter().filter(|value| value.producer == *producer).map(|it| it.number).collect();
            let is_whole = its.iter().enumerate().all(|(at, number)| at as u32 == *number);
            assert!(
                is_whole,
                "producer {producer} wrote 0, 1, 2 and so on; partition {partition} has {its:?}"
            );
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const LOG: [Value; 3] = [value(0), value(1), value(2)];

    const fn value(number: u32) -> Value {
        Value { producer: 7, number }
    }

    fn told() -> History {
        let history = History::of_one_broker();
        (0..).zip(LOG).for_each(|(offset, value)| history.learn(0, offset, value));
        history
    }

    #[test]
    fn what_was_told_holds() {
        told().check(0, &LOG, &[7]);
        told().learn(0, 1, value(1));
        told().learn_end(0, 3, 3);
    }

    #[test]
    #[should_panic(expected = "lost its record at 2")]
    fn a_lost_record_is_missed() {
        told().check(0, &LOG[..2], &[]);
    }

    #[test]
    #[should_panic(expected = "wrote 0, 1, 2")]
    fn a_record_written_twice_is_seen() {
        History::of_one_broker().check(0, &[value(0), value(1), value(1)], &[7]);
    }

    #[test]
    #[should_panic(expected = "another record at 1")]
    fn an_offset_has_one_record_for_good() {
        told().learn(0, 1, value(2));
    }

    #[test]
    #[should_panic(expected = "ended at 3 before")]
    fn a_log_never_ends_earlier() {
        told().learn_end(0, 2, 3);
    }
}

//! Metrics by topic: the counters that each core keeps, and their sums for the broker, of which only a
//! limited number are exported under their topic's name.

use std::cell::RefCell;
use std::collections::{BTreeMap, HashMap};
use std::rc::Rc;
use std::sync::Arc;

use foldhash::fast::FixedState;
use protocol::ids::Uuid;

use super::Counter;
use super::exposition::OTHER;

/// One core's counts of a topic's client traffic. They outlive the topic's partitions on this broker.
#[derive(Debug, Default)]
pub(crate) struct TopicCounters {
    pub(crate) produced_bytes: Counter,
    pub(crate) produced_records: Counter,
    pub(crate) fetched_bytes: Counter,
    pub(crate) fetched_records: Counter,
}

/// One core's counters of all topics that have been used on it.
#[derive(Debug, Default)]
pub(crate) struct TopicTable(RefCell<HashMap<Uuid, Rc<TopicCounters>, FixedState>>);

impl TopicTable {
    #[inline]
    pub(crate) fn find(&self, topic: Uuid) -> Option<Rc<TopicCounters>> {
        self.0.borrow().get(&topic).cloned()
    }

    pub(crate) fn find_or_add(&self, topic: Uuid) -> Rc<TopicCounters> {
        self.0.borrow_mut().entry(topic).or_default().clone()
    }

    pub(crate) fn remove(&self, topic: Uuid) {
        self.0.borrow_mut().remove(&topic);
    }

    pub(crate) fn traffic(&self, topic: Uuid) -> Traffic {
        self.find(topic).map_or_else(Traffic::default, |it| Traffic {
            produced_bytes: it.produced_bytes.get(),
            produced_records: it.produced_records.get(),
            fetched_bytes: it.fetched_bytes.get(),
            fetched_records: it.fetched_records.get(),
        })
    }
}

/// The values of [`TopicCounters`], or their sums.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Traffic {
    pub(crate) produced_bytes: u64,
    pub(crate) produced_records: u64,
    pub(crate) fetched_bytes: u64,
    pub(crate) fetched_records: u64,
}

impl Traffic {
    fn combine(self, other: Self, with: fn(u64, u64) -> u64) -> Self {
        Self {
            produced_bytes: with(self.produced_bytes, other.produced_bytes),
            produced_records: with(self.produced_records, other.produced_records),
            fetched_bytes: with(self.fetched_bytes, other.fetched_bytes),
            fetched_records: with(self.fetched_records, other.fetched_records),
        }
    }
}

/// The values of a topic on one core or on all, or of several topics.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct TopicUsage {
    pub(crate) traffic: Traffic,
    /// `None` while the size of a log is unknown.
    pub(crate) log_bytes: Option<u64>,
}

impl TopicUsage {
    const ZERO: Self = Self {
        traffic: Traffic { produced_bytes: 0, produced_records: 0, fetched_bytes: 0, fetched_records: 0 },
        log_bytes: Some(0),
    };

    fn add(&mut self, other: Self) {
        self.traffic = self.traffic.combine(other.traffic, u64::saturating_add);
        self.log_bytes = self.log_bytes.zip(other.log_bytes).map(|(own, other)| own + other);
    }
}

/// A topic's name and id. A topic that is created again under its old name is another topic.
pub(crate) type TopicIdentity = (Arc<str>, Uuid);

/// Decides from scrape to scrape which topics have series of their own. A topic stays where it was first
/// put, so that no counter falls.
pub struct TopicSeries {
    named_max: usize,
    known: BTreeMap<TopicIdentity, KnownTopic>,
    /// The traffic of deleted topics that had no series of their own. `None` until one is deleted.
    deleted: Option<Traffic>,
}

struct KnownTopic {
    is_named: bool,
    traffic: Traffic,
}

impl TopicSeries {
    pub fn new(named_max: usize) -> Self {
        Self { named_max, known: BTreeMap::new(), deleted: None }
    }

    /// Takes what all cores report, and returns the values by label.
    pub(crate) fn update<'a>(
        &mut self,
        reported: impl Iterator<Item = &'a (TopicIdentity, TopicUsage)>,
    ) -> BTreeMap<Arc<str>, TopicUsage> {
        let mut topics = BTreeMap::new();
        for (topic, usage) in reported {
            topics.entry(topic).or_insert(TopicUsage::ZERO).add(*usage);
        }
        self.known.retain(|topic, known| {
            let exists = topics.contains_key(topic);
            if !exists && !known.is_named {
                let before = self.deleted.unwrap_or_default();
                self.deleted = Some(before.combine(known.traffic, u64::saturating_add));
            }
            exists
        });
        let mut named = self.known.values().filter(|it| it.is_named).count();
        let deleted = self.deleted.map(|traffic| TopicUsage { traffic, ..TopicUsage::ZERO });
        let other: Arc<str> = OTHER.into();
        let mut series: BTreeMap<_, _> = deleted.map(|usage| (other.clone(), usage)).into_iter().collect();
        for (topic, usage) in topics {
            let known = self.known.entry(topic.clone()).or_insert_with(|| {
                let is_named = named < self.named_max;
                named += usize::from(is_named);
                KnownTopic { is_named, traffic: Traffic::default() }
            });
            // The cores do not apply a deletion at the same moment, so the sum may already lack some of them.
            known.traffic = known.traffic.combine(usage.traffic, u64::max);
            let label = if known.is_named { topic.0.clone() } else { other.clone() };
            series
                .entry(label)
                .or_insert(TopicUsage::ZERO)
                .add(TopicUsage { traffic: known.traffic, ..usage });
        }
        series
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Reports topics as name and produced bytes, which are also their size. Returns label, bytes and size.
    fn scrape(series: &mut TopicSeries, reported: &[(&str, u64)]) -> String {
        let report = |&(name, bytes): &(&str, u64)| {
            let traffic = Traffic { produced_bytes: bytes, ..Traffic::default() };
            ((Arc::from(name), Uuid::ZERO), TopicUsage { traffic, log_bytes: Some(bytes) })
        };
        let reported: Vec<_> = reported.iter().map(report).collect();
        let describe = |(label, it): (Arc<str>, TopicUsage)| {
            format!("{label} {} {}", it.traffic.produced_bytes, it.log_bytes.unwrap())
        };
        series.update(reported.iter()).into_iter().map(describe).collect::<Vec<_>>().join(", ")
    }

    #[test]
    fn no_counter_falls_as_topics_come_and_go() {
        let series = &mut TopicSeries::new(1);
        assert_eq!(scrape(series, &[("b", 1), ("b", 2)]), "b 3 3");
        let more = [("a", 10), ("b", 3), ("c", 100), ("c", 200)];
        assert_eq!(scrape(series, &more), "(other) 310 310, b 3 3", "a name is not taken away");
        assert_eq!(scrape(series, &more[..3]), "(other) 310 110, b 3 3", "one core has deleted c");
        assert_eq!(scrape(series, &more[..2]), "(other) 310 10, b 3 3");
        assert_eq!(scrape(series, &[("a", 20), ("d", 5)]), "(other) 320 20, d 5 5");
        assert_eq!(scrape(series, &[]), "(other) 320 0");
    }
}

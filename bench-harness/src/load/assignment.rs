//! Spreads consumers over generators and reader threads.
//!
//! A consumer without a group may be split into ranges of partitions, so that one thread does not limit it.
//! A group stays within one generator, because its members share their progress in memory.

use std::ops::Range;
use std::sync::Arc;

use protocol::ids::Uuid;

use super::Client;
use super::group::Group;
use super::plan::{Assignment, Plan};
use crate::client::admin::TopicSet;
use crate::client::group::{GroupConfig, Protocol, SESSION_TIMEOUT_MS};
use crate::workload::{Arrivals, StartPosition};

/// The load that one reader thread handles with time to spare.
const READER_RECORDS_PER_S: f64 = 200_000.0;
const READER_BYTES_PER_S: f64 = 100e6;

/// Returns this generator's consumers by thread, for a workload without groups. `threads` is `--threads`.
pub(super) fn of_consumers(plan: &Plan, threads: Option<usize>) -> Vec<Vec<Assignment>> {
    let consumer = |subscriber| Assignment { subscriber, slots: subscription(plan, subscriber), group: None };
    let own = own_share(plan, (0..plan.workload.consume.consumers).map(consumer).collect());
    let threads = match plan.client {
        // One thread cannot wait on several librdkafka consumers.
        Client::Librdkafka => own.len(),
        Client::Own if threads.is_some() => plan.threads as usize,
        Client::Own => threads_needed(plan, &own).max(own.len()).min(plan.threads as usize),
    };
    by_thread(own, threads)
}

/// Returns the members of this generator's groups by thread. The groups' sizes differ by at most one.
pub(super) fn of_groups(plan: &Plan, protocol: Protocol, topic_ids: &[Uuid]) -> Vec<Vec<Assignment>> {
    let (consume, partitions) = (&plan.workload.consume, plan.topics.partitions);
    let mut members = Vec::new();
    for subscriber in plan.part.ids(consume.groups) {
        let slots = subscription(plan, subscriber);
        let topics = (slots.start / partitions) as usize..(slots.end / partitions) as usize;
        let config = GroupConfig {
            group: format!("bench-{:08x}-{subscriber}", plan.run),
            protocol,
            topics: TopicSet { names: plan.topics.names[topics.clone()].to_vec(), partitions },
            topic_ids: topic_ids[topics].to_vec(),
            session_timeout_ms: SESSION_TIMEOUT_MS,
        };
        let size = (subscriber..consume.consumers).step_by(consume.groups as usize).len();
        let group = Arc::new(Group::new(config, size, slots.start, &plan.start_offsets));
        members.extend(vec![Assignment { subscriber, slots, group: Some(group) }; size]);
    }
    let threads = members.len().min(plan.threads as usize);
    by_thread(members, threads)
}

/// Returns this generator's part of reading everything back, by thread.
pub(super) fn of_audit(plan: &Plan) -> Vec<Vec<Assignment>> {
    let everything = Assignment { subscriber: 0, slots: 0..plan.topics.slots(), group: None };
    by_thread(own_share(plan, vec![everything]), plan.threads as usize)
}

fn subscription(plan: &Plan, subscriber: u32) -> Range<u32> {
    if !plan.workload.consume.per_topic {
        return 0..plan.topics.slots();
    }
    let first = subscriber % plan.topics.names.len() as u32 * plan.topics.partitions;
    first..first + plan.topics.partitions
}

/// Each part of a split consumer sends its own fetches, so a known rate gets no more threads than it needs.
fn threads_needed(plan: &Plan, own: &[Assignment]) -> usize {
    let produce = &plan.workload.produce;
    let is_tailing = produce.producers > 0 && plan.workload.consume.from == StartPosition::End;
    if !is_tailing || produce.arrivals == Arrivals::Max {
        return usize::MAX;
    }
    let slots: usize = own.iter().map(|it| it.slots.len()).sum();
    let rate = produce.rate.unwrap_or(0.0) * slots as f64 / f64::from(plan.topics.slots());
    (rate / READER_RECORDS_PER_S).max(rate * plan.record_bytes() as f64 / READER_BYTES_PER_S).ceil() as usize
}

fn own_share(plan: &Plan, all: Vec<Assignment>) -> Vec<Assignment> {
    spread(all, plan.part.count() as usize).swap_remove(plan.part.index() as usize)
}

fn by_thread(all: Vec<Assignment>, threads: usize) -> Vec<Vec<Assignment>> {
    spread(all, threads).into_iter().filter(|it| !it.is_empty()).collect()
}

/// Distributes assignments round-robin, and splits them if there are fewer than `workers`.
fn spread(all: Vec<Assignment>, workers: usize) -> Vec<Vec<Assignment>> {
    let mut by_worker = vec![Vec::new(); workers];
    let count = all.len();
    for (at, whole) in all.into_iter().enumerate() {
        let pieces = (at..workers).step_by(count).len().clamp(1, whole.slots.len());
        let bound = |piece: usize| whole.slots.start + (whole.slots.len() * piece / pieces) as u32;
        for piece in 0..pieces {
            let slots = bound(piece)..bound(piece + 1);
            by_worker[(at + piece * count) % workers].push(Assignment { slots, ..whole.clone() });
        }
    }
    by_worker
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::load::plan::tests::plans;

    #[test]
    fn every_consumer_reads_every_partition_once() {
        for (consumers, shares, threads) in
            [(1, 1, 3), (1, 2, 2), (2, 3, 1), (5, 2, 2), (3, 2, 64), (1, 8, 1)]
        {
            let workload = format!("topics.partitions = 7\nconsume.consumers = {consumers}");
            let mut read: Vec<(u32, u32)> = plans(&workload, shares, threads)
                .iter()
                .flat_map(|plan| of_consumers(plan, Some(threads)).concat())
                .flat_map(|it| it.slots.map(move |slot| (it.subscriber, slot)))
                .collect();
            read.sort_unstable();
            let all: Vec<_> = (0..consumers).flat_map(|id| (0..7).map(move |slot| (id, slot))).collect();
            assert_eq!(read, all, "{consumers} consumers, {shares} shares, {threads} threads");
        }
    }

    #[test]
    fn one_consumer_gets_the_threads_that_its_load_needs() {
        let mut plan = plans("topics.partitions = 64", 1, 16).remove(0);
        assert_eq!(of_consumers(&plan, Some(16)).len(), 16);
        for (rate, threads) in [(Some(1e4), 1), (Some(5e5), 6), (Some(1e7), 16), (None, 16)] {
            plan.workload = plan.workload.at_rate(rate);
            assert_eq!(of_consumers(&plan, None).len(), threads, "{rate:?}");
        }
    }

    #[test]
    fn a_group_stays_within_one_generator() {
        let workload = "topics = { count = 3, partitions = 2 }\n\
                        consume = { consumers = 4, group = 'classic', groups = 3, per_topic = true }";
        let members = |plan: &Plan| {
            let members = of_groups(plan, Protocol::Classic, &[Uuid::ZERO; 3]).concat();
            members.into_iter().map(|it| (it.subscriber, it.slots)).collect::<Vec<_>>()
        };
        let plans = plans(workload, 2, 8);
        assert_eq!(members(&plans[0]), [(0, 0..2), (0, 0..2), (2, 4..6)]);
        assert_eq!(members(&plans[1]), [(1, 2..4)]);
    }
}

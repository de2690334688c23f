//! Validates a workload and its options, and derives the plan that all threads follow.

use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use protocol::records::compression::Codec;

use super::group::Group;
use super::{Client, Options};
use crate::client::admin::{Bound, TopicSet};
use crate::client::batch::ProducerIdentity;
use crate::client::security::Security;
use crate::clock::{self, HostClock};
use crate::failure::Failure;
use crate::number;
use crate::random::Random;
use crate::result::{ClusterFacts, TargetFacts};
use crate::share::Part;
use crate::workload::{KEY_BYTES, Keys, Workload};

/// How long a broker may be unreachable before the run is aborted.
const OUTAGE_TIMEOUT: Duration = Duration::from_secs(15);
/// The outage timeout with `verify`, which must survive broker restarts.
const VERIFY_OUTAGE_TIMEOUT: Duration = Duration::from_secs(120);
/// How long to wait for acknowledgements and deliveries after sending stops.
const DRAIN: Duration = Duration::from_secs(30);
/// The drain timeout for consumers that start with a backlog and may still be catching up.
const DRAIN_BEHIND: Duration = Duration::from_secs(120);
/// A start time further ahead than a day is taken for a mistake, such as milliseconds instead of seconds.
const START_DELAY_MS_MAX: i64 = 24 * 3_600_000;

#[derive(Clone, Debug)]
pub(crate) struct Plan {
    pub(crate) workload: Workload,
    pub(crate) bootstrap: String,
    pub(crate) security: Security,
    pub(crate) client: Client,
    /// The run ID, used in every payload and in topic names.
    pub(crate) run: u32,
    pub(crate) part: Part,
    /// The origin of the times in payloads, in `CLOCK_MONOTONIC`. Shares use their common start time.
    pub(crate) epoch_ns: i64,
    /// The state of the clock when `epoch_ns` was determined; `None` unless this is a share.
    pub(crate) clock: Option<HostClock>,
    pub(crate) topics: TopicSet,
    /// Whether the topics are compacted, so that records may legitimately disappear.
    pub(crate) is_compacted: bool,
    /// Where consumers start, by slot.
    pub(crate) start_offsets: Vec<i64>,
    pub(crate) cluster: Option<ClusterFacts>,
    pub(crate) target: TargetFacts,
    /// The limit on sender threads, and on reader threads.
    pub(crate) threads: u32,
    pub(crate) codec: Codec,
    pub(crate) linger_ns: i64,
    pub(crate) sender_threads: u32,
    pub(crate) spin: bool,
    /// The consumers of each reader thread.
    pub(crate) readers: Vec<Vec<Assignment>>,
    pub(crate) commit_interval_ns: i64,
    /// One per producer of this share if the producers are idempotent.
    pub(crate) identities: Vec<ProducerIdentity>,
    pub(crate) outage_timeout: Duration,
    pub(crate) drain: Duration,
    pub(crate) verify: bool,
}

/// A group member, a consumer, or a part of a consumer.
#[derive(Clone, Debug)]
pub(crate) struct Assignment {
    /// The number of the group or the consumer. Assignments with the same number read each record once.
    pub(crate) subscriber: u32,
    pub(crate) slots: Range<u32>,
    pub(crate) group: Option<Arc<Group>>,
}

impl Plan {
    pub(crate) fn new(workload: &Workload, options: &Options) -> Result<Self, Failure> {
        check(workload, options).map_err(Failure::Usage)?;
        let codec = Codec::from_name(&workload.produce.codec).expect("the codec was validated above");
        let part = options.part.unwrap_or(Part::WHOLE);
        let common_start_ms = options.part.and(options.start_at_ms);
        let run = match common_start_ms {
            Some(start_ms) => part.run_id(workload, start_ms),
            None => Random::new(clock::wall_ms() as u64 ^ u64::from(std::process::id()) << 40).bits() as u32,
        };
        let names = (0..workload.topics.count).map(|at| format!("bench-{run:08x}-{at}")).collect();
        let topics = TopicSet { names, partitions: workload.topics.partitions };
        let cores = std::thread::available_parallelism().map_or(1, |cores| cores.get() as u32);
        // Use half of the cores each for senders and readers. A broker on the same host competes for them.
        let threads = options.threads.map_or((cores / 2).max(1), |threads| threads.max(1) as u32);
        Ok(Self {
            workload: workload.clone(),
            bootstrap: options.bootstrap.clone(),
            security: options.security.clone(),
            client: options.client,
            run,
            part,
            epoch_ns: common_start_ms.map_or(0, clock::from_wall_ms),
            clock: options.part.map(|_| HostClock::read()),
            is_compacted: workload
                .topics
                .config
                .get("cleanup.policy")
                .is_some_and(|it| it.contains("compact")),
            start_offsets: vec![0; topics.slots() as usize],
            topics,
            cluster: None,
            target: TargetFacts {
                bootstrap: options.bootstrap.clone(),
                security: options.security.name(),
                ..options.target.clone()
            },
            threads,
            codec,
            linger_ns: clock::from_seconds(workload.produce.linger_ms / 1e3),
            sender_threads: threads.min(part.ids(workload.produce.producers).len() as u32),
            spin: options.spin,
            readers: Vec::new(),
            commit_interval_ns: clock::from_seconds(workload.consume.commit_interval_ms / 1e3),
            identities: Vec::new(),
            outage_timeout: options.outage_timeout.unwrap_or(if options.verify {
                VERIFY_OUTAGE_TIMEOUT
            } else {
                OUTAGE_TIMEOUT
            }),
            drain: match workload.consume.backlog_records {
                _ if workload.produce.producers == 0 => Duration::ZERO,
                _ if options.verify => VERIFY_OUTAGE_TIMEOUT,
                0 => DRAIN,
                _ => DRAIN_BEHIND,
            },
            verify: options.verify,
        })
    }

    /// The IDs of a sender thread's producers, which are unique across generators.
    pub(crate) fn producers_of(&self, thread: u32) -> Vec<u32> {
        let own = self.part.ids(self.workload.produce.producers);
        own.skip(thread as usize).step_by(self.sender_threads as usize).collect()
    }

    pub(crate) fn identity_of(&self, producer: u32) -> ProducerIdentity {
        let index = producer / self.part.count();
        self.identities.get(index as usize).copied().unwrap_or(ProducerIdentity::NONE)
    }

    /// A sender thread's index among those of all generators, and their number if all have equally many.
    pub(crate) fn lane_of(&self, thread: u32) -> (u32, u32) {
        (thread * self.part.count() + self.part.index(), self.sender_threads * self.part.count())
    }

    /// The number of backlog records that a sender thread writes before the load starts.
    pub(crate) fn backlog_of(&self, thread: u32) -> u64 {
        let portion = |total: u64, index: u32, count: u32| {
            total / u64::from(count) + u64::from(u64::from(index) < total % u64::from(count))
        };
        let own = portion(self.workload.consume.backlog_records, self.part.index(), self.part.count());
        portion(own, thread, self.sender_threads)
    }

    pub(crate) fn has_producers(&self) -> bool {
        self.workload.produce.producers > 0
    }

    /// Whether the run creates and deletes its topics, so that they hold only its own records.
    pub(crate) fn owns_topics(&self) -> bool {
        self.workload.topics.existing.is_empty()
    }

    pub(crate) fn has_followers(&self) -> bool {
        self.cluster.is_some_and(|it| it.replicas > 1)
    }

    /// The offset that covers all acknowledged records. With `acks=1`, the high watermark may not yet.
    pub(crate) fn end_bound(&self) -> Bound {
        if self.has_followers() && self.workload.produce.acks == 1 { Bound::LogEnd } else { Bound::Latest }
    }

    pub(crate) fn value_bytes(&self) -> usize {
        self.workload.records.bytes as usize
    }

    /// The size of a record's key and value.
    pub(crate) fn record_bytes(&self) -> usize {
        let key_bytes = if self.workload.records.keys == Keys::None { 0 } else { KEY_BYTES };
        self.value_bytes() + key_bytes
    }

    pub(crate) fn batch_bytes(&self) -> usize {
        self.workload.produce.batch_bytes as usize
    }

    /// Whether the topics may have a retention limit, which deletes the oldest records.
    pub(crate) fn has_retention(&self) -> bool {
        let config = &self.workload.topics.config;
        let is_limit = |name: &str| config.get(name).is_some_and(|it| it != "-1");
        !self.owns_topics() || is_limit("retention.bytes") || is_limit("retention.ms")
    }
}

fn check(workload: &Workload, options: &Options) -> Result<(), String> {
    // Validate again, because the command line or a sweep may have changed the workload since it was parsed.
    if let Some(violation) = workload.check().into_iter().next() {
        return Err(violation.to_string());
    }
    if options.client == Client::Librdkafka {
        check_librdkafka(workload, options)?;
    }
    if options.bootstrap.contains("://") {
        return Err("the bootstrap address must be HOST:PORT; set TLS and SASL with --command-config".into());
    }
    let (producers, shares) = (workload.produce.producers, options.part.map_or(1, Part::count));
    if producers == 0 && options.verify {
        return Err("--verify requires producers".into());
    }
    if (1..shares).contains(&producers) {
        return Err(format!("each share needs a producer: add --set produce.producers={shares}"));
    }
    // One generator's first records could precede the offsets at which another starts to read.
    if shares > 1 && workload.topics.prime && !workload.topics.existing.is_empty() {
        return Err("shares cannot prime existing topics: add --set topics.prime=false".into());
    }
    let now_ms = clock::wall_ms();
    match options.start_at_ms {
        Some(start_ms) if !(now_ms..now_ms + START_DELAY_MS_MAX).contains(&start_ms) => Err(format!(
            "--start-at {} is not within the next 24 hours; this host's clock shows {}",
            number::date(start_ms),
            number::date(now_ms)
        )),
        _ => Ok(()),
    }
}

fn check_librdkafka(workload: &Workload, options: &Options) -> Result<(), String> {
    if !cfg!(feature = "librdkafka") {
        return Err(
            "this program was built without librdkafka: cargo build -p bench-harness --features librdkafka"
                .to_owned(),
        );
    }
    let unsupported = [
        (options.spin, "--spin"),
        (options.security.name().is_some(), "TLS or SASL"),
        (options.part.is_some(), "--share"),
        (!workload.topics.existing.is_empty(), "topics.existing"),
        (workload.consume.per_topic, "consume.per_topic"),
        (workload.topics.prime, "topics.prime"),
        (workload.consume.group.is_some(), "consume.group"),
    ];
    match unsupported.into_iter().find(|(is_used, _)| *is_used) {
        Some((_, what)) => Err(format!("{what} is not supported with --client librdkafka")),
        None => Ok(()),
    }
}

#[cfg(test)]
pub(super) mod tests {
    use super::*;

    /// The plans of all shares of a workload with 11 producers.
    pub(in crate::load) fn plans(settings: &str, shares: u32, threads: usize) -> Vec<Plan> {
        let text = format!("name = 'w'\nproduce = {{ producers = 11, rate = 100 }}\n{settings}");
        let workload = toml::from_str(&text).unwrap();
        let start_at_ms = Some(clock::wall_ms() + START_DELAY_MS_MAX / 2);
        let options =
            |part| Options { part: Some(part), start_at_ms, threads: Some(threads), ..Options::default() };
        let first: Part = format!("1/{shares}").parse().unwrap();
        first.all().map(|part| Plan::new(&workload, &options(part)).unwrap()).collect()
    }

    #[test]
    fn shares_divide_producers_and_backlog_on_common_topics() {
        let mut plans = plans("consume = { from = 'beginning', backlog_records = 1000 }", 3, 3);
        plans[1].sender_threads = 1;
        let (mut producers, mut lanes, mut backlog) = (Vec::new(), Vec::new(), 0);
        for plan in &plans {
            assert_eq!(plan.topics.names, plans[0].topics.names);
            for thread in 0..plan.sender_threads {
                producers.extend(plan.producers_of(thread));
                lanes.push(plan.lane_of(thread).0);
                backlog += plan.backlog_of(thread);
            }
        }
        producers.sort_unstable();
        assert_eq!((producers, lanes, backlog), ((0..11).collect(), vec![0, 3, 6, 1, 2, 5, 8], 1000));
    }

    #[test]
    fn impossible_shares_are_refused() {
        let workload = plans("", 1, 1).remove(0).workload;
        let now_ms = clock::wall_ms();
        let cases = [
            ("1/12", now_ms, "producers=12"),
            ("1/2", 30_000, "24 hours"),
            ("1/2", now_ms * 1000, "24 hours"),
        ];
        for (part, start_ms, why) in cases {
            let options =
                Options { part: part.parse().ok(), start_at_ms: Some(start_ms), ..Options::default() };
            assert!(check(&workload, &options).unwrap_err().contains(why), "{why}");
        }
    }
}

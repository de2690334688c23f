//! Validates a workload and its options, and derives the plan that all threads follow.

use std::sync::Arc;
use std::time::Duration;

use protocol::ids::Uuid;
use protocol::records::compression::Codec;

use super::group::Group;
use super::{Client, LoadError, Options};
use crate::client::admin::TopicSet;
use crate::client::batch::ProducerIdentity;
use crate::client::group::{GroupConfig, Protocol, SESSION_TIMEOUT_MS};
use crate::client::security::Security;
use crate::clock;
use crate::random::Random;
use crate::workload::{KEY_BYTES, Keys, Workload};

/// How long a broker may be unreachable before the run is aborted.
const OUTAGE_TIMEOUT: Duration = Duration::from_secs(15);
/// The outage timeout with `verify`, which must survive broker restarts.
const VERIFY_OUTAGE_TIMEOUT: Duration = Duration::from_secs(120);
/// How long to wait for acknowledgements and deliveries after sending stops.
const DRAIN: Duration = Duration::from_secs(30);
/// The drain timeout for consumers that start with a backlog and may still be catching up.
const DRAIN_BEHIND: Duration = Duration::from_secs(120);

#[derive(Clone, Debug)]
pub(crate) struct Plan {
    pub(crate) workload: Workload,
    pub(crate) bootstrap: String,
    pub(crate) security: Security,
    pub(crate) client: Client,
    /// A random run ID, used in every payload and in topic names.
    pub(crate) run: u32,
    pub(crate) topics: TopicSet,
    pub(crate) codec: Codec,
    pub(crate) linger_ns: i64,
    pub(crate) sender_threads: u32,
    pub(crate) spin: bool,
    pub(crate) reader_threads: u32,
    /// The consumer groups, which consumers join round-robin. Empty if each consumer reads all partitions.
    pub(crate) groups: Vec<Arc<Group>>,
    pub(crate) commit_interval_ns: i64,
    /// One per producer if the producers are idempotent.
    pub(crate) identities: Vec<ProducerIdentity>,
    pub(crate) outage_timeout: Duration,
    pub(crate) drain: Duration,
    pub(crate) verify: bool,
}

impl Plan {
    pub(crate) fn new(workload: &Workload, options: &Options) -> Result<Self, LoadError> {
        // Validate again, because the command line or a sweep may have changed the workload since it was
        // parsed.
        if let Some(violation) = workload.check().into_iter().next() {
            return Err(LoadError::Workload(format!("{}: {}", violation.keys.join("."), violation.message)));
        }
        if options.client == Client::Librdkafka {
            check_librdkafka(workload, options).map_err(LoadError::Workload)?;
        }
        if options.bootstrap.contains("://") {
            let why = "the bootstrap address must be HOST:PORT; set TLS and SASL with --command-config";
            return Err(LoadError::Workload(why.to_owned()));
        }
        let codec = Codec::from_name(&workload.produce.codec).expect("the codec was validated above");
        let run = Random::new(clock::wall_ms() as u64 ^ u64::from(std::process::id()) << 40).bits() as u32;
        let names = (0..workload.topics.count).map(|at| format!("bench-{run:08x}-{at}")).collect();
        let cores = std::thread::available_parallelism().map_or(1, |cores| cores.get() as u32);
        // Use half of the cores each for senders and readers. A broker on the same host competes for them.
        let threads = options.threads.map_or((cores / 2).max(1), |threads| threads.max(1) as u32);
        Ok(Self {
            workload: workload.clone(),
            bootstrap: options.bootstrap.clone(),
            security: options.security.clone(),
            client: options.client,
            run,
            topics: TopicSet { names, partitions: workload.topics.partitions },
            codec,
            linger_ns: clock::from_seconds(workload.produce.linger_ms / 1e3),
            sender_threads: threads.min(workload.produce.producers),
            spin: options.spin,
            reader_threads: match options.client {
                Client::Own => threads.min(workload.consume.consumers),
                // One thread cannot wait on several librdkafka consumers.
                Client::Librdkafka => workload.consume.consumers,
            },
            groups: Vec::new(),
            commit_interval_ns: clock::from_seconds(workload.consume.commit_interval_ms / 1e3),
            identities: Vec::new(),
            outage_timeout: options.outage_timeout.unwrap_or(if options.verify {
                VERIFY_OUTAGE_TIMEOUT
            } else {
                OUTAGE_TIMEOUT
            }),
            drain: match workload.consume.backlog_records {
                _ if options.verify => VERIFY_OUTAGE_TIMEOUT,
                0 => DRAIN,
                _ => DRAIN_BEHIND,
            },
            verify: options.verify,
        })
    }

    /// Creates the workload's consumer groups. Their sizes differ by at most one.
    pub(crate) fn create_groups(&mut self, protocol: Protocol, topic_ids: &[Uuid]) {
        let (consumers, groups) = (self.workload.consume.consumers, self.workload.consume.groups);
        let group = |number: u32| {
            let config = GroupConfig {
                group: format!("bench-{:08x}-{number}", self.run),
                protocol,
                topics: self.topics.clone(),
                topic_ids: topic_ids.to_vec(),
                session_timeout_ms: SESSION_TIMEOUT_MS,
            };
            let size = (0..consumers).filter(|id| id % groups == number).count();
            Arc::new(Group::new(number as usize, config, size))
        };
        self.groups = (0..groups).map(group).collect();
    }

    /// The number of backlog records that a sender thread writes before the load starts. The first threads
    /// get the remainder.
    pub(crate) fn backlog_of(&self, thread: u32) -> u64 {
        let (backlog, threads) = (self.workload.consume.backlog_records, u64::from(self.sender_threads));
        backlog / threads + u64::from(u64::from(thread) < backlog % threads)
    }

    pub(crate) fn group_of(&self, consumer: u32) -> Option<Arc<Group>> {
        let number = consumer.checked_rem(self.groups.len() as u32)?;
        Some(Arc::clone(&self.groups[number as usize]))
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

    /// Whether the topics have a retention limit, which deletes the oldest records.
    pub(crate) fn has_retention(&self) -> bool {
        let config = &self.workload.topics.config;
        ["retention.bytes", "retention.ms"].iter().any(|name| config.get(*name).is_some_and(|it| it != "-1"))
    }

    /// Whether the topics are compacted, so that records may legitimately disappear.
    pub(crate) fn is_compacted(&self) -> bool {
        self.workload.topics.config.get("cleanup.policy").is_some_and(|policy| policy.contains("compact"))
    }
}

fn check_librdkafka(workload: &Workload, options: &Options) -> Result<(), String> {
    if !cfg!(feature = "librdkafka") {
        return Err("this program was built without librdkafka: cargo build --features librdkafka".to_owned());
    }
    let unsupported = [
        (options.spin, "--spin"),
        (options.security.name().is_some(), "TLS or SASL"),
        (workload.topics.prime, "topics.prime"),
        (workload.consume.group.is_some(), "consume.group"),
    ];
    match unsupported.into_iter().find(|(is_used, _)| *is_used) {
        Some((_, what)) => Err(format!("{what} is not supported with --client librdkafka")),
        None => Ok(()),
    }
}

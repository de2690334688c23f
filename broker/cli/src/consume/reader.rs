//! Points a consumer at the subscribed topics and the given bounds, and reports what it could not read.
#![allow(clippy::disallowed_methods, reason = "commands run without a reactor and read the clock")]

use std::collections::BTreeMap;
use std::ops::ControlFlow;
use std::thread;
use std::time::{Duration, Instant};

use client::Client;
use client::admin::cluster::TopicPartition;
use client::admin::groups::CommittedOffsets;
use client::admin::{Isolation, Topic};
use client::consumer::{Consumer, Jump, RETRY_BACKOFF, Reset};
use client::error::ClientError;
pub(super) use client::fetch::Consumed;
use client::fetch::Fetched;
use client::group::Assignment;
use client::omissions::{OmissionReason, Omissions};
use client::withheld::TRANSACTION_WAIT;
use protocol::records::compression::Decompressor;

use super::bounds::{Bounds, Range};
use super::subscription::Subscription;
use crate::DECOMPRESSED_BYTES_MAX;
use crate::failure::Failure;
use crate::output::remark;

/// A callback that processes a record and returns whether to continue.
pub(super) type RecordHandler<'t> = dyn FnMut(&Consumed<'_>) -> Result<ControlFlow<()>, Failure> + 't;

pub(super) struct Reader {
    consumer: Consumer,
    subscription: Subscription,
    bounds: Bounds,
    topics: Vec<Topic>,
    /// The ranges of the partitions that existed when the command started.
    initial: BTreeMap<TopicPartition, Range>,
    /// Whether a group decides which partitions are read.
    is_assigned: bool,
    refreshed_at: Instant,
    decompressor: Decompressor,
    /// The partitions that an open transaction held up in the last round, and their offsets behind it.
    unstable: Vec<(TopicPartition, i64)>,
    /// Set while those are all that is left.
    gives_up_at: Option<Instant>,
    omissions: Omissions,
}

const WAIT: Duration = Duration::from_millis(500);
const FETCH_BYTES_MAX: usize = 32 << 20;
const PARTITION_BYTES_MAX: usize = 4 << 20;
pub(super) const CORRUPTION_HINT: &str = "run `millstream log verify DATA_DIR` on the broker's host to check whether the data on disk is corrupt too";

impl Reader {
    pub(super) fn open(
        client: &mut Client,
        subscription: Subscription,
        bounds: Bounds,
        isolation: Isolation,
    ) -> Result<Self, Failure> {
        let (topics, initial) = client.retry(|client| {
            let (topics, mut initial) = (subscription.topics(client)?, BTreeMap::new());
            for topic in &topics {
                let ranges = bounds.resolve(client, topic, isolation)?;
                initial.extend(ranges.into_iter().map(|(index, range)| ((topic.name.clone(), index), range)));
            }
            Ok((topics, initial))
        })?;
        if topics.is_empty() {
            subscription.report_no_match(bounds.has_stop())?;
        }
        topics.iter().try_for_each(|topic| subscription.check_partitions(topic))?;
        let mut reader = Self {
            consumer: Consumer::new(isolation, Reset::Nearest),
            subscription,
            bounds,
            topics: Vec::new(),
            initial,
            is_assigned: false,
            refreshed_at: Instant::now(),
            decompressor: Decompressor::new(),
            unstable: Vec::new(),
            gives_up_at: None,
            omissions: Omissions::default(),
        };
        reader.follow(topics);
        Ok(reader)
    }

    /// Fails if a partition that `starts_there` lacks the offset that was given as a number.
    pub(super) fn check_start(&self, starts_there: impl Fn(&TopicPartition) -> bool) -> Result<(), Failure> {
        let Some(requested) = self.bounds.exact() else { return Ok(()) };
        let moved = self.initial.iter().filter(|(it, range)| range.next != requested && starts_there(it));
        for ((name, index), Range { next, stop }) in moved {
            let why = if requested < *next { "has been deleted" } else { "is beyond the end" };
            let text = format!("{name} [{index}]: offset {requested} {why}");
            // With a stop position nothing is printed for an offset beyond the end, which is the exact result.
            if !(self.bounds.allows_nearest() || requested > *next && stop.is_some()) {
                let hint = format!("add --nearest-offset to start at {next}, or use -o beginning or -o end");
                return Err(Failure::failed(text).hint(hint));
            }
            remark(&format!("{text}; starting at {next}"));
        }
        Ok(())
    }

    pub(super) fn topic_names(&self) -> Vec<String> {
        let mut names: Vec<String> = self.topics.iter().map(|topic| topic.name.clone()).collect();
        names.sort();
        names
    }

    /// Whether there are records left to read, now or in the future.
    pub(super) fn has_more(&self) -> bool {
        let has_given_up = self.gives_up_at.is_some_and(|at| Instant::now() >= at);
        self.offsets_left().is_none_or(|left| left > 0 && !has_given_up)
    }

    /// Whether an error or a quota, and not the end of a partition, may have kept the last round empty.
    pub(super) fn is_held_up(&self) -> bool {
        !self.consumer.is_settled() || !self.consumer.throttle().is_zero()
    }

    /// Returns the number of offsets before the stop position, or `None` if there is no stop position.
    pub(super) fn offsets_left(&self) -> Option<u64> {
        self.bounds.has_stop().then(|| self.consumer.positions.offsets_left())
    }

    /// Reads only these partitions from now on. Returns the offsets at which they start.
    pub(super) fn assign(&mut self, assignment: &Assignment) -> CommittedOffsets {
        (self.is_assigned, self.gives_up_at) = (true, None);
        self.unstable.clear();
        self.consumer.positions.retain(|_| false);
        let mut offsets = CommittedOffsets::new();
        for name in self.topic_names() {
            for (&index, &committed) in assignment.get(&name).into_iter().flatten() {
                let next = self.add((name.clone(), index), committed);
                offsets.entry(name.clone()).or_default().insert(index, next);
            }
        }
        offsets
    }

    /// Looks for new leaders, partitions and topics, if the metadata is older than `age_max` or stale.
    pub(super) fn refresh_after(
        &mut self,
        client: &mut Client,
        age_max: Duration,
    ) -> Result<(), ClientError> {
        if self.consumer.is_metadata_stale() || self.refreshed_at.elapsed() >= age_max {
            let topics = client.retry(|client| self.subscription.topics(client))?;
            self.refreshed_at = Instant::now();
            self.follow(topics);
        }
        Ok(())
    }

    /// Fetches once from every leader, waiting up to half a second for new records. Passes each
    /// position that was out of range to `on_reset`, with its new offset.
    pub(super) fn fetch(
        &mut self,
        client: &mut Client,
        on_reset: &mut dyn FnMut(&TopicPartition, i64),
    ) -> Result<Vec<Fetched>, ClientError> {
        let wait = if self.has_more() { WAIT } else { Duration::ZERO };
        let poll = self.consumer.poll(client, wait, FETCH_BYTES_MAX, PARTITION_BYTES_MAX);
        for jump in poll.jumps {
            if let Jump::OutOfRange { partition, to, .. } = &jump {
                on_reset(partition, *to);
            }
            self.report(jump);
        }
        poll.error.map_or(Ok(()), Err)?;
        if self.consumer.is_failing() {
            thread::sleep(RETRY_BACKOFF);
        }
        let unstable = |it: &Fetched| {
            let (offsets, partition) = (it.unstable_offsets()?, (it.topic.clone(), it.partition()));
            let count = offsets.end.min(self.consumer.positions.stop(&partition)) - offsets.start;
            Some((partition, count))
        };
        self.unstable = poll.fetched.iter().filter_map(unstable).collect();
        let is_stuck =
            !self.unstable.is_empty() && self.unstable.len() == poll.fetched.len() && !self.is_held_up();
        if !is_stuck || !self.bounds.has_stop() {
            self.gives_up_at = None;
        } else if self.gives_up_at.is_none() {
            let is_withholding =
                self.unstable.iter().any(|(it, _)| self.consumer.has_withheld_records(client, it));
            self.gives_up_at =
                Some(Instant::now() + if is_withholding { TRANSACTION_WAIT } else { Duration::ZERO });
            self.unstable.retain(|_| is_withholding);
        }
        Ok(poll.fetched)
    }

    /// Passes the records to `handler`. Unless it stops early, returns the partition's next offset.
    pub(super) fn read(
        &mut self,
        fetched: &Fetched,
        handler: &mut RecordHandler<'_>,
    ) -> Result<ControlFlow<(), i64>, Failure> {
        let flow = self.consumer.read(fetched, &mut self.decompressor, DECOMPRESSED_BYTES_MAX, |it| {
            match handler(it) {
                Ok(ControlFlow::Continue(())) => ControlFlow::Continue(()),
                stopped => ControlFlow::Break(stopped),
            }
        });
        match flow.map_err(|error| Failure::failed(error.to_string()).hint(CORRUPTION_HINT))? {
            ControlFlow::Break(stopped) => stopped.map(|_| ControlFlow::Break(())),
            ControlFlow::Continue(next) => Ok(ControlFlow::Continue(next)),
        }
    }

    /// What was skipped. If the command ends because no more records arrive, also what it is still waiting
    /// for.
    pub(super) fn into_omissions(mut self, client: &mut Client, is_drained: bool) -> Omissions {
        self.unstable.retain(|(it, _)| is_drained && self.consumer.has_withheld_records(client, it));
        for ((name, index), count) in &self.unstable {
            let text = format!(
                "{name} [{index}]: {count} offsets are in or behind an open transaction; try again when it has \
                 ended, or use --isolation read_uncommitted"
            );
            self.omissions.add(OmissionReason::OpenTransaction, text);
        }
        self.omissions
    }

    fn follow(&mut self, topics: Vec<Topic>) {
        let current: BTreeMap<&String, &Topic> = topics.iter().map(|it| (&it.name, it)).collect();
        for old in self.topics.iter().filter(|old| current.get(&old.name).is_none_or(|it| it.id != old.id)) {
            self.initial.retain(|(name, _), _| *name != old.name);
        }
        self.consumer.set_topics(topics.clone());
        let before = self.consumer.positions.offsets_left();
        self.consumer
            .positions
            .retain(|(name, index)| current.get(name).is_some_and(|it| it.partition(*index).is_some()));
        if self.consumer.positions.offsets_left() < before {
            self.omissions.add(OmissionReason::Deleted, "a topic was deleted before it was read to its end");
        }
        if !self.is_assigned {
            for topic in &topics {
                topic.partitions.iter().for_each(|it| _ = self.add((topic.name.clone(), it.index), None));
            }
        }
        self.topics = topics;
    }

    /// Starts to read a partition, unless it is being read. Returns where it starts.
    fn add(&mut self, partition: TopicPartition, committed: Option<i64>) -> i64 {
        let range = self.initial.get(&partition).copied().unwrap_or(self.bounds.of_new_partition());
        let next = committed.unwrap_or(range.next);
        self.consumer.positions.add(partition.clone(), Some(next));
        self.consumer.positions.stop_at(partition, range.stop);
        next
    }

    fn report(&mut self, jump: Jump) {
        match jump {
            Jump::OutOfRange { partition: (name, index), from, to } => {
                let why = if from < to { "was deleted meanwhile" } else { "is beyond the end" };
                remark(&format!("{name} [{index}]: offset {from} {why}; continuing at {to}"));
                if from < to {
                    let text =
                        format!("{name} [{index}]: {} offsets from {from} were deleted unread", to - from);
                    self.omissions.add(OmissionReason::Deleted, text);
                }
            }
            Jump::Recreated { topic, had_unread } => {
                remark(&format!("topic {topic} was deleted and created again"));
                if had_unread {
                    let text = format!("topic {topic} was deleted before it was read to its end");
                    self.omissions.add(OmissionReason::Deleted, text);
                }
            }
        }
    }
}

//! Executes a reassignment plan in steps of a few partitions, waiting for each step to complete.
#![allow(clippy::disallowed_methods, reason = "commands run without a reactor and may block")]

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::Duration;

use client::admin::cluster::TopicPartition;
use client::admin::{Backoff, Client};
use client::error::ClientError;
use protocol::error_code::ErrorCode;
use signal_hook::consts::SIGINT;

use super::moves::Move;
use super::survey::Survey;
use super::throttle::Throttle;
use super::{format_partition, ids};
use crate::failure::{Failure, report_all};
use crate::output::Output;
use crate::progress::{Progress, Unit};

/// The limits of one step. A single partition that exceeds the byte limit forms its own step.
const STEP_PARTITIONS_MAX: usize = 20;
const STEP_BYTES_MAX: u64 = 10 << 30;
const POLL_INTERVAL: Duration = Duration::from_millis(250);
/// How long to wait for a change to reach the metadata of the broker being queried.
const METADATA_PROPAGATION_TIMEOUT: Duration = Duration::from_secs(10);

struct Mover<'a> {
    client: &'a mut Client,
    interrupts: Interrupts,
    progress: Progress,
    /// The bytes moved by the previous steps.
    done_bytes: u64,
    shown_bytes: u64,
}

/// Executes the moves, elects the preferred leaders, and removes the throttle if one was set.
pub(super) fn execute(
    client: &mut Client,
    survey: &Survey,
    moves: &[Move],
    throttle: Option<u64>,
) -> Result<(), Failure> {
    let limits = Throttle::for_topics(survey, moves.iter().map(|it| it.topic.clone()));
    let interrupts = Interrupts::watch()?;
    let started = throttle.map_or(Ok(()), |rate| limits.set(client, moves, rate));
    let moved = started.map_err(Failure::from).and_then(|()| {
        let progress = Progress::new(Unit::Bytes);
        progress.set_total(moves.iter().map(Move::copied_bytes).sum());
        Mover { client: &mut *client, interrupts, progress, done_bytes: 0, shown_bytes: 0 }.steps(moves)
    });
    let left = if throttle.is_some() { limits.remove(client) } else { Vec::new() };
    match moved {
        Ok(()) => report_all(left),
        Err(failure) => {
            for error in left {
                Failure::from(error).report();
            }
            Err(failure)
        }
    }
}

/// Runs a preferred leader election for each partition.
pub(super) fn elect(client: &mut Client, topic_partitions: &[TopicPartition]) -> Result<(), Failure> {
    report_all(client.elect_preferred(topic_partitions)?)
}

/// Starts the reassignments without waiting for them.
pub(super) fn start(client: &mut Client, moves: &[Move]) -> Result<(), Failure> {
    let targets = moves.iter().map(|it| (it.topic_partition(), Some(it.after.clone()))).collect();
    report_all(client.reassign(&targets)?.into_iter().map(|(_, error)| error).collect())
}

impl Mover<'_> {
    fn steps(mut self, moves: &[Move]) -> Result<(), Failure> {
        let mut left = moves;
        while !left.is_empty() {
            let (step, rest) = left.split_at(step_len(left));
            self.step(step)?;
            left = rest;
            if self.interrupts.count() > 0 && !left.is_empty() {
                let text = format!("stopped: {} of {} partitions were not moved", left.len(), moves.len());
                return Err(Failure::failed(text).hint("run the same command again to continue"));
            }
        }
        self.progress.finish();
        elect(self.client, &moves.iter().map(Move::topic_partition).collect::<Vec<_>>())
    }

    fn step(&mut self, step: &[Move]) -> Result<(), Failure> {
        let targets = step.iter().map(|it| (it.topic_partition(), Some(it.after.clone()))).collect();
        let failed: BTreeMap<TopicPartition, ClientError> =
            self.client.reassign(&targets)?.into_iter().collect();
        let started: Vec<&Move> =
            step.iter().filter(|it| !failed.contains_key(&it.topic_partition())).collect();
        self.wait(&started)?;
        self.verify_completed(&started)?;
        self.done_bytes += step.iter().map(Move::copied_bytes).sum::<u64>();
        self.show(self.done_bytes);
        report_all(failed.into_values().collect())
    }

    fn wait(&mut self, started: &[&Move]) -> Result<(), Failure> {
        let mut is_warned = false;
        loop {
            let in_progress = self.client.retry(Client::reassignments)?;
            if !started.iter().any(|it| in_progress.contains_key(&it.topic_partition())) {
                return Ok(());
            }
            match self.interrupts.count() {
                0 => {}
                1 if is_warned => {}
                1 => {
                    is_warned = true;
                    let text = "stopping after the reassignments in progress have completed; press Ctrl-C again \
                         to cancel them";
                    self.progress.suspend(|| eprintln!("millstream: {text}"));
                }
                _ => return self.cancel(started),
            }
            let copied = self.copied(started);
            self.show(self.done_bytes + copied);
            thread::sleep(POLL_INTERVAL);
        }
    }

    /// Returns the total size of the new replicas. It only drives the progress bar, so a broker that does not
    /// respond counts as zero.
    fn copied(&mut self, started: &[&Move]) -> u64 {
        let mut arriving: BTreeMap<i32, Vec<TopicPartition>> = BTreeMap::new();
        for it in started {
            it.added_brokers().for_each(|id| arriving.entry(id).or_default().push(it.topic_partition()));
        }
        let bytes: BTreeMap<TopicPartition, u64> =
            started.iter().map(|it| (it.topic_partition(), it.bytes)).collect();
        let mut copied = 0;
        for (broker, topic_partitions) in arriving {
            let dirs = self.client.log_dirs_of(broker, Some(&topic_partitions)).unwrap_or_default();
            for topic in dirs.into_iter().flat_map(|dir| dir.topics) {
                copied += topic.partitions.iter().fold(0, |sum, it| {
                    let full_size =
                        bytes.get(&(topic.name.clone(), it.partition_index)).copied().unwrap_or(0);
                    sum + full_size.min(it.partition_size.try_into().unwrap_or(0))
                });
            }
        }
        copied
    }

    fn show(&mut self, bytes: u64) {
        self.progress.advance(bytes.saturating_sub(self.shown_bytes));
        self.shown_bytes = self.shown_bytes.max(bytes);
    }

    /// Verifies that the partitions are on their target brokers, because another client may have canceled the
    /// reassignment.
    fn verify_completed(&mut self, started: &[&Move]) -> Result<(), Failure> {
        let mut backoff = Backoff::new(METADATA_PROPAGATION_TIMEOUT);
        loop {
            let topics = self.client.retry(Client::topics)?;
            let now = |it: &Move| {
                let topic = topics.iter().find(|topic| topic.name == it.topic)?;
                topic.partition(it.partition).map(|partition| partition.replicas.clone())
            };
            let mismatch = started.iter().find_map(|it| {
                let on = now(it).filter(|on| *on != it.after)?;
                Some(format!(
                    "{} is on {} instead of {}",
                    format_partition(&it.topic_partition()),
                    ids(&on),
                    ids(&it.after)
                ))
            });
            let Some(mismatch) = mismatch else { break };
            if !backoff.wait() {
                return Err(Failure::failed(format!("{mismatch}: the reassignment was canceled")));
            }
        }
        self.progress.suspend(|| {
            let mut output = Output::stdout();
            for it in started {
                output.line(&format!(
                    "{} is on {}",
                    format_partition(&it.topic_partition()),
                    ids(&it.after)
                ))?;
            }
            output.flush()
        })
    }

    fn cancel(&mut self, started: &[&Move]) -> Result<(), Failure> {
        cancel(self.client, started.iter().map(|it| it.topic_partition()))?;
        Err(Failure::failed("stopped: the reassignments in progress were canceled"))
    }
}

/// Cancels reassignments. Those that have already completed are not reverted.
pub(super) fn cancel(
    client: &mut Client,
    topic_partitions: impl Iterator<Item = TopicPartition>,
) -> Result<(), Failure> {
    let targets: BTreeMap<TopicPartition, Option<Vec<i32>>> =
        topic_partitions.map(|topic_partition| (topic_partition, None)).collect();
    if targets.is_empty() {
        return Ok(());
    }
    let failed = client.reassign(&targets)?.into_iter().map(|(_, error)| error);
    let already_completed = Some(ErrorCode::NO_REASSIGNMENT_IN_PROGRESS);
    report_all(failed.filter(|error| error.code() != already_completed).collect())
}

fn step_len(moves: &[Move]) -> usize {
    let mut bytes = 0;
    let fits = moves.iter().take(STEP_PARTITIONS_MAX).take_while(|it| {
        bytes += it.copied_bytes();
        bytes <= STEP_BYTES_MAX
    });
    fits.count().max(1)
}

/// Counts Ctrl-C presses: one stops after the current step, two cancel it.
struct Interrupts {
    is_pressed: Arc<AtomicBool>,
    times: usize,
}

impl Interrupts {
    fn watch() -> Result<Self, Failure> {
        let is_pressed = Arc::new(AtomicBool::new(false));
        signal_hook::flag::register(SIGINT, is_pressed.clone())
            .map_err(|error| Failure::failed(format!("cannot install the Ctrl-C handler: {error}")))?;
        Ok(Self { is_pressed, times: 0 })
    }

    fn count(&mut self) -> usize {
        self.times += usize::from(self.is_pressed.swap(false, Ordering::Relaxed));
        self.times
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_step_is_a_few_partitions_or_a_large_one() {
        let one = |bytes| Move { topic: String::new(), partition: 0, before: vec![1], after: vec![2], bytes };
        assert_eq!(step_len(&vec![one(1); 50]), STEP_PARTITIONS_MAX);
        assert_eq!(step_len(&[one(STEP_BYTES_MAX / 2), one(STEP_BYTES_MAX / 2), one(1)]), 2);
        assert_eq!(step_len(&[one(STEP_BYTES_MAX * 2), one(1)]), 1);
    }
}

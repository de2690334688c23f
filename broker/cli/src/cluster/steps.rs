//! Executes a reassignment plan in steps of a few partitions, waiting for each step to complete.
#![allow(clippy::disallowed_methods, reason = "commands run without a reactor and may block")]

use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, Write};
use std::thread;
use std::time::Duration;

use client::Client;
use client::admin::cluster::TopicPartition;
use client::admin::survey::Survey;
use client::admin::{Retries, Topic};
use client::error::ClientError;
use protocol::error_code::ErrorCode;

use super::directories::{self, Directories};
use super::interrupts::Interrupts;
use super::moves::Move;
use super::outcome::{Outcome, State};
use super::stall::StallWatch;
use super::throttle::Throttle;
use super::{format_partition, ids, note, with_details};
use crate::failure::{Failure, report_all};
use crate::printable::printable_lines;
use crate::progress::{Progress, Unit};

/// The limits of one step. A single partition that exceeds the byte limit forms its own step.
const STEP_COPIES_MAX: usize = 20;
const STEP_BYTES_MAX: u64 = 10 << 30;
/// Includes the moves that only reorder or remove replicas, which complete at once.
const STEP_PARTITIONS_MAX: usize = 500;
const POLL_INTERVAL: Duration = Duration::from_millis(250);
/// How long to wait for a change to reach the metadata of the broker being queried.
const METADATA_PROPAGATION_TIMEOUT: Duration = Duration::from_secs(10);

#[derive(Clone, Copy)]
pub(super) struct Execution {
    /// In bytes per second.
    pub(super) throttle: Option<u64>,
    /// Whether to submit all moves at once and return.
    pub(super) no_wait: bool,
}

struct Mover<'a> {
    client: &'a mut Client,
    interrupts: Interrupts,
    outcome: Outcome,
    throttle: Option<u64>,
    /// The completed moves whose first replica did not become the leader.
    failed_elections: usize,
    progress: Progress,
    /// The bytes moved by the previous steps.
    done_bytes: u64,
    shown_bytes: u64,
}

/// Executes the moves and elects their preferred leaders. The throttle is removed at the end, unless moves
/// are left running. A failure states what became of the moves and of the throttle.
pub(super) fn execute(
    client: &mut Client,
    survey: &Survey,
    moves: &[Move],
    execution: Execution,
) -> Result<(), Failure> {
    let limits = Throttle::for_topics(survey, moves.iter().map(|it| it.topic.clone()));
    let mut mover = Mover::new(client, moves, execution.throttle)?;
    let throttled = execution.throttle.map_or(Ok(()), |rate| limits.set(mover.client, moves, rate));
    let mut result = throttled.map_err(Failure::from).and_then(|()| match execution.no_wait {
        true => mover.start(moves),
        false => mover.steps(moves),
    });
    mover.progress.finish();
    let mut details = mover.outcome.summary();
    if execution.throttle.is_some() {
        if mover.outcome.with_state(State::Running).next().is_some() {
            details.push(limits.still_set());
            if result.is_ok() {
                note(format_args!("{}", limits.still_set()));
            }
        } else if let Err(left) = limits.remove(mover.client) {
            details.push(left.still_set());
            result = result.and(Err(Failure::failed("cannot remove all throttles")));
        } else {
            details.push("the throttles were removed".to_owned());
        }
    }
    result.map_err(|failure| with_details(failure, &details))
}

/// Waits for the reassignments that are in progress, such as those of an interrupted run, and returns the
/// cluster's state without any.
pub(super) fn await_reassignments(client: &mut Client, throttle: Option<u64>) -> Result<Survey, Failure> {
    let mut survey = Survey::collect_with_reassignments(client)?;
    if survey.reassignments.is_empty() {
        return Ok(survey);
    }
    note(format_args!("waiting for {} reassignments that are in progress", survey.reassignments.len()));
    let mut stall = StallWatch::new(client.timeout(), throttle);
    let mut ended = Vec::new();
    while !survey.reassignments.is_empty() {
        ended = survey.reassignments.keys().filter_map(|it| Move::in_progress(&survey, it)).collect();
        stall.sample(client, &ended, ended.len())?;
        thread::sleep(POLL_INTERVAL);
        let in_progress = client.retry(Client::reassignments)?;
        if in_progress.keys().any(|it| !survey.reassignments.contains_key(it)) {
            survey = Survey::collect(client, BTreeMap::new())?;
        }
        survey.reassignments = in_progress;
    }
    // The broker's metadata may still show the old and the new replicas together.
    let mut retries = Retries::new(METADATA_PROPAGATION_TIMEOUT);
    loop {
        let survey = Survey::collect(client, BTreeMap::new())?;
        let is_behind = |it: &Move| {
            survey
                .partitions
                .get(&it.topic_partition())
                .is_some_and(|now| now.replicas.len() > it.before.len().max(it.after.len()))
        };
        if !ended.iter().any(is_behind) || !retries.wait() {
            return Ok(survey);
        }
    }
}

/// Cancels the reassignments, and the moves between log directories. Returns the partitions for which there
/// was something to cancel, and the errors. Reassignments that have already completed are not reverted.
pub(super) fn cancel(
    client: &mut Client,
    moves: &[Move],
) -> Result<(BTreeSet<TopicPartition>, Vec<ClientError>), ClientError> {
    let (mut canceled, mut errors) = (BTreeSet::new(), Vec::new());
    if moves.is_empty() {
        return Ok((canceled, errors));
    }
    let directories = Directories::query(client, moves)?;
    let targets: BTreeMap<_, _> = moves.iter().map(|it| (it.topic_partition(), None)).collect();
    let mut refused: BTreeMap<_, _> = client.reassign(&targets)?.into_iter().collect();
    for it in moves {
        let result = match refused.remove(&it.topic_partition()) {
            Some(error) if error.code() != Some(ErrorCode::NO_REASSIGNMENT_IN_PROGRESS) => Err(error),
            Some(_) if !directories.is_moving(it) => continue,
            Some(_) => directories.cancel(client, it),
            // The brokers that were being added no longer have a replica to move.
            None if directories.is_moving(it) => {
                let mut kept = it.clone();
                kept.log_dirs.retain(|id, _| it.before.contains(id));
                directories.cancel(client, &kept)
            }
            None => Ok(()),
        };
        match result {
            Ok(()) => canceled.extend([it.topic_partition()]),
            Err(error) => errors.push(error),
        }
    }
    Ok((canceled, errors))
}

impl<'a> Mover<'a> {
    fn new(client: &'a mut Client, moves: &[Move], throttle: Option<u64>) -> Result<Self, Failure> {
        let progress = Progress::new(Unit::Bytes);
        progress.set_total(moves.iter().map(Move::copied_bytes).sum());
        let (interrupts, outcome) = (Interrupts::watch()?, Outcome::new(moves.len()));
        Ok(Self {
            client,
            interrupts,
            outcome,
            throttle,
            failed_elections: 0,
            progress,
            done_bytes: 0,
            shown_bytes: 0,
        })
    }

    fn start(&mut self, moves: &[Move]) -> Result<(), Failure> {
        report_all(self.submit(moves)?)?;
        self.print(&format!("Started {} reassignments.", moves.len()));
        Ok(())
    }

    fn steps(&mut self, moves: &[Move]) -> Result<(), Failure> {
        let mut left = moves;
        while !left.is_empty() {
            if self.interrupts.presses() > 0 || self.interrupts.is_terminated() {
                return Err(Failure::failed("stopped").hint("run the same command again to continue"));
            }
            let (step, rest) = left.split_at(step_len(left));
            self.step(step)?;
            left = rest;
        }
        match self.failed_elections {
            0 => Ok(()),
            count => Err(Failure::failed(format!("{count} partitions are not led by their first replica"))
                .hint("run `millstream cluster elect-leaders --all` once their replicas are in sync")),
        }
    }

    fn step(&mut self, step: &[Move]) -> Result<(), Failure> {
        let errors = self.submit(step)?;
        let is_complete = errors.is_empty();
        errors.into_iter().for_each(|error| self.report(error.into()));
        let was_canceled = self.wait(&self.with_state(step, State::Running))?;
        let is_verified = self.verify(&self.with_state(step, State::Running))?;
        self.elect(&self.with_state(step, State::Done))?;
        self.done_bytes += step.iter().map(Move::copied_bytes).sum::<u64>();
        self.show(self.done_bytes);
        if was_canceled {
            return Err(Failure::failed("stopped: the reassignments in progress were canceled"));
        }
        if is_complete && is_verified { Ok(()) } else { Err(Failure::failed("a reassignment failed")) }
    }

    fn with_state(&self, moves: &[Move], state: State) -> Vec<Move> {
        moves.iter().filter(|it| self.outcome.is(&it.topic_partition(), state)).cloned().collect()
    }

    /// Returns the errors of single moves. The others are running.
    fn submit(&mut self, moves: &[Move]) -> Result<Vec<ClientError>, ClientError> {
        let targets = moves.iter().map(|it| (it.topic_partition(), Some(it.after.clone()))).collect();
        let result = self.client.reassign(&targets);
        // Without a response, or after a timeout, the controller may have accepted the request.
        let is_refused = matches!(&result, Err(error) if error.code().is_some() && !error.is_retriable());
        let state = if is_refused { State::Failed } else { State::Running };
        moves.iter().for_each(|it| self.outcome.set(it.topic_partition(), state));
        let mut errors = Vec::new();
        for (topic_partition, error) in result? {
            self.outcome.set(topic_partition, State::Failed);
            errors.push(error);
        }
        for it in self.with_state(moves, State::Running) {
            errors.extend(directories::request(self.client, &it, &it.log_dirs).err());
        }
        Ok(errors)
    }

    /// Waits until none of the moves is in progress. Returns whether the user canceled any.
    fn wait(&mut self, started: &[Move]) -> Result<bool, Failure> {
        let (mut is_warned, mut stall) = (false, StallWatch::new(self.client.timeout(), self.throttle));
        loop {
            let in_progress = self.client.retry(Client::reassignments)?;
            let directories = Directories::query(self.client, started)?;
            let is_running =
                |it: &Move| in_progress.contains_key(&it.topic_partition()) || directories.is_moving(it);
            if !started.iter().any(is_running) {
                return Ok(false);
            }
            if self.interrupts.is_terminated() {
                self.verify(&started.iter().filter(|it| !is_running(it)).cloned().collect::<Vec<_>>())?;
                let hint = "`millstream cluster status` shows the reassignments that continue";
                return Err(Failure::failed("stopped by a signal").hint(hint));
            }
            match self.interrupts.presses() {
                0 => {}
                1 if is_warned => {}
                1 => {
                    is_warned = true;
                    self.report(Failure::failed(
                        "stopping after the reassignments in progress have completed; press Ctrl-C again to \
                         cancel them",
                    ));
                }
                _ => return self.cancel(started),
            }
            let copied =
                stall.sample(self.client, started, started.iter().filter(|it| is_running(it)).count())?;
            self.show(self.done_bytes + copied);
            thread::sleep(POLL_INTERVAL);
        }
    }

    fn cancel(&mut self, started: &[Move]) -> Result<bool, Failure> {
        let (canceled, errors) = cancel(self.client, started)?;
        canceled.iter().for_each(|it| self.outcome.set(it.clone(), State::Canceled));
        report_all(errors).map(|()| !canceled.is_empty())
    }

    fn show(&mut self, bytes: u64) {
        self.progress.advance(bytes.saturating_sub(self.shown_bytes));
        self.shown_bytes = self.shown_bytes.max(bytes);
    }

    /// Records how moves that are no longer in progress ended, because another client may have canceled them.
    /// Returns whether all reached their targets.
    fn verify(&mut self, ended: &[Move]) -> Result<bool, ClientError> {
        let mut retries = Retries::new(METADATA_PROPAGATION_TIMEOUT);
        let mismatches = loop {
            let topics = self.client.retry(Client::topics)?;
            let directories = Directories::query(self.client, ended)?;
            let mismatches: Vec<Option<String>> =
                ended.iter().map(|it| mismatch(&topics, it).or_else(|| directories.mismatch(it))).collect();
            if mismatches.iter().all(Option::is_none) || !retries.wait() {
                break mismatches;
            }
        };
        for (it, mismatch) in ended.iter().zip(&mismatches) {
            let name = format_partition(&it.topic_partition());
            match mismatch {
                Some(mismatch) => self.report(Failure::failed(format!("{name} {mismatch}"))),
                None => self.print(&format!("{name} is on {}", it.target())),
            }
            self.outcome
                .set(it.topic_partition(), if mismatch.is_some() { State::Failed } else { State::Done });
        }
        Ok(mismatches.iter().all(Option::is_none))
    }

    fn elect(&mut self, done: &[Move]) -> Result<(), ClientError> {
        let reassigned: Vec<TopicPartition> =
            done.iter().filter(|it| it.before != it.after).map(Move::topic_partition).collect();
        if !reassigned.is_empty() {
            for error in self.client.elect_preferred(&reassigned)? {
                self.failed_elections += 1;
                self.report(error.into());
            }
        }
        Ok(())
    }

    /// A closed standard output must not abandon the plan half-way, so write errors are ignored.
    fn print(&self, line: &str) {
        let _ = self.progress.suspend(|| writeln!(io::stdout(), "{}", printable_lines(line)));
    }

    fn report(&self, failure: Failure) {
        self.progress.suspend(|| failure.print());
    }
}

/// Describes how the partition's replicas differ from the move's target. `topics` is sorted.
fn mismatch(topics: &[Topic], it: &Move) -> Option<String> {
    let topic = topics.binary_search_by(|topic| topic.name.cmp(&it.topic)).ok();
    let Some(partition) = topic.and_then(|at| topics[at].partition(it.partition)) else {
        return Some("was deleted".to_owned());
    };
    let (on, after) = (ids(&partition.replicas), ids(&it.after));
    (on != after).then(|| format!("is on {on} instead of {after}: the reassignment was canceled"))
}

fn step_len(moves: &[Move]) -> usize {
    let (mut bytes, mut copies) = (0, 0);
    let fits = moves.iter().take(STEP_PARTITIONS_MAX).take_while(|it| {
        bytes += it.copied_bytes();
        copies += usize::from(it.added_brokers().next().is_some() || !it.log_dirs.is_empty());
        bytes <= STEP_BYTES_MAX && copies <= STEP_COPIES_MAX
    });
    fits.count().max(1)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_step_is_a_few_partitions_or_a_large_one() {
        let one = |bytes| Move { before: vec![1], after: vec![2], bytes, ..Move::default() };
        assert_eq!(step_len(&vec![one(1); 50]), STEP_COPIES_MAX);
        assert_eq!(step_len(&[one(STEP_BYTES_MAX / 2), one(STEP_BYTES_MAX / 2), one(1)]), 2);
        assert_eq!(step_len(&[one(STEP_BYTES_MAX * 2), one(1)]), 1);
        let reordered = Move { before: vec![1, 2], after: vec![2, 1], ..one(STEP_BYTES_MAX) };
        assert_eq!(step_len(&vec![reordered; 1000]), STEP_PARTITIONS_MAX);
    }
}

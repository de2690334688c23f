//! The loop of `consume`: fetches, prints, and takes part in the group.
//!
//! It runs on one thread. In a group it never blocks on standard output, so that a slow reader delays neither
//! heartbeats nor rebalances.
#![allow(clippy::disallowed_methods, reason = "commands run without a reactor and read the clock")]

use std::cell::Cell;
use std::io::{self, IsTerminal, Write};
use std::ops::ControlFlow;
use std::rc::Rc;
use std::time::{Duration, Instant};

use client::Client;
use client::admin::groups::CommittedOffsets;
use client::error::ClientError;
use client::group::{Assignment, GroupSession, is_fenced};
use protocol::error_code::ErrorCode;

use super::decoder::Decoder;
use super::printer::{OutputFormat, Printer};
use super::reader::{Consumed, Reader};
use crate::failure::{Failure, check_complete};
use crate::interrupt::{CHECK_INTERVAL, Interrupt};
use crate::output::remark;
use crate::progress::{Progress, Unit};

pub(super) struct Settings {
    pub(super) format: OutputFormat,
    pub(super) decoder: Decoder,
    /// The number of records after which to exit.
    pub(super) count: u64,
    pub(super) idle_timeout: Option<Duration>,
    pub(super) metadata_interval: Duration,
    pub(super) has_start_position: bool,
    pub(super) is_quiet: bool,
}

pub(super) struct Consumer {
    client: Client,
    group: Option<GroupSession>,
    settings: Settings,
    printer: Printer,
    interrupt: Interrupt,
    /// When a record was last printed, or partitions were assigned.
    active_at: Instant,
}

/// Longer than the three seconds for which a new group waits by default.
const JOIN_NOTICE_DELAY: Duration = Duration::from_secs(5);
const REPRINTED: &str = "the group will receive the records since its last commit again";

impl Consumer {
    pub(super) fn new(
        client: Client,
        group: Option<GroupSession>,
        settings: Settings,
    ) -> Result<Self, Failure> {
        let printer = Printer::stdout(group.is_some())?;
        let interrupt = if group.is_some() { Interrupt::watch()? } else { Interrupt::default() };
        Ok(Self { client, group, settings, printer, interrupt, active_at: Instant::now() })
    }

    pub(super) fn run(mut self, mut reader: Reader) -> Result<(), Failure> {
        if self.group.is_none() {
            reader.check_start(|_| true)?;
        }
        let total = reader.offsets_left().filter(|_| self.group.is_none() && !self.settings.is_quiet);
        let mut progress = total.map_or_else(Progress::hidden, |_| Progress::beside_output(Unit::Records));
        progress.set_total(total.unwrap_or(0).min(self.settings.count));
        let consumed = self.consume(&mut reader, &mut progress);
        progress.finish();
        // The records before a failed fetch are valid. The first failure is the one to report.
        let consumed = consumed.and(self.finish_output());
        let is_drained = !(self.has_count() || self.interrupt.is_raised() || self.printer.is_closed());
        let mut omissions = reader.into_omissions(&mut self.client, is_drained);
        omissions.extend(&self.settings.decoder.omissions());
        match (consumed, self.close()) {
            (Ok(()) | Err(Failure::BrokenPipe), closed) => closed.and_then(|()| check_complete(&omissions)),
            (Err(failure), Ok(())) => Err(failure),
            (Err(failure), Err(_)) => {
                remark(&format!("the offsets could not be committed; {REPRINTED}"));
                Err(failure)
            }
        }
    }

    fn consume(&mut self, reader: &mut Reader, progress: &mut Progress) -> Result<(), Failure> {
        let mut shows_wait_notice = io::stderr().is_terminal() && !self.settings.is_quiet;
        loop {
            reader.refresh_after(&mut self.client, self.settings.metadata_interval)?;
            self.follow_group(reader)?;
            if self.interrupt.is_raised() || self.printer.is_closed() {
                return Ok(());
            }
            let before = self.printer.records();
            self.fetch(reader)?;
            progress.suspend(|| self.drain())?;
            let printed = self.printer.records().saturating_sub(before);
            progress.advance(printed);
            if printed > 0 {
                self.active_at = Instant::now();
            }
            if self.interrupt.is_raised() {
                return Ok(());
            }
            if self.is_finished(reader)? {
                if let Some(notice) = self.describe_no_partitions(reader) {
                    remark(&notice);
                }
                return Ok(());
            }
            // Without a stop position, there may be no end at which to fail for them.
            if reader.offsets_left().is_none() {
                self.settings.decoder.report_absent_fields();
            }
            if shows_wait_notice && printed == 0 {
                // Shown only on a terminal, where a user might wonder why nothing happens.
                let state = self.describe_no_partitions(reader);
                let state = state.as_deref().unwrap_or("at the end, waiting for more");
                let _ = writeln!(io::stderr(), "({state}; Ctrl-C stops)");
                shows_wait_notice = false;
            }
        }
    }

    fn describe_no_partitions(&self, reader: &Reader) -> Option<String> {
        let has_none = self.printer.delivered().is_empty() && !reader.topic_names().is_empty();
        let group = self.group.as_ref().filter(|_| has_none)?;
        Some(format!("other members of group {} have all the partitions", group.group()))
    }

    /// Joins the group, or rejoins it if a rebalance has started.
    fn follow_group(&mut self, reader: &mut Reader) -> Result<(), Failure> {
        let Some(group) = &mut self.group else { return Ok(()) };
        group.subscribe(reader.topic_names());
        self.printer.check_delivery();
        let offsets = committable(&self.printer, &self.settings.decoder);
        if group.keep_alive(&mut self.client, offsets).map_err(group_failure)? {
            return Ok(());
        }
        self.printer.stop()?;
        // Order: the next owners of the partitions read the offsets as soon as this member has rejoined.
        match group.commit(&mut self.client, committable(&self.printer, &self.settings.decoder)) {
            Err(error) if error.code().is_some_and(is_fenced) => remark(&format!("{error}; {REPRINTED}")),
            result => result?,
        }
        let before = self.printer.untrack();
        let assignment = match join(group, &mut self.client, &self.interrupt) {
            Ok(Some(assignment)) => assignment,
            Err(error) if !self.interrupt.is_raised() => return Err(group_failure(error)),
            Ok(None) | Err(_) => return Ok(()),
        };
        let has_offsets = assignment.values().flat_map(|offsets| offsets.values()).any(Option::is_some);
        if std::mem::take(&mut self.settings.has_start_position) && has_offsets {
            remark(&format!(
                "group {} continues at its committed offsets; move them with `millstream group reset-offsets`",
                group.group()
            ));
        }
        reader.refresh_after(&mut self.client, Duration::ZERO)?;
        reader.check_start(|(topic, index)| {
            assignment.get(topic).and_then(|it| it.get(index)) == Some(&None)
        })?;
        // The printer counts from the group's offsets, but the reader may continue further on.
        let starts = reader.assign(&assignment);
        reader.assign(&self.printer.resume(&before, &assignment));
        self.printer.track(starts);
        self.active_at = Instant::now();
        Ok(())
    }

    fn fetch(&mut self, reader: &mut Reader) -> Result<(), Failure> {
        if self.has_count() {
            return Ok(());
        }
        let mut skip = |(topic, partition): &(String, i32), to| {
            self.printer.skip_to(&topic.as_str().into(), *partition, to)
        };
        for fetched in reader.fetch(&mut self.client, &mut skip)? {
            let topic = Rc::from(fetched.topic.as_str());
            match reader.read(&fetched, &mut |consumed| self.print(&topic, consumed))? {
                ControlFlow::Continue(next) => self.printer.skip_to(&topic, fetched.partition(), next),
                ControlFlow::Break(()) => break,
            }
        }
        Ok(())
    }

    fn print(&mut self, topic: &Rc<str>, consumed: &Consumed<'_>) -> Result<ControlFlow<()>, Failure> {
        match self.settings.decoder.decode(&mut self.client, topic, consumed)? {
            Some(replacements) => {
                let record = &replacements.apply(consumed.record);
                self.printer.push(&self.settings.format, topic, &Consumed { record, ..*consumed });
            }
            None => {
                self.printer.skip_to(topic, consumed.partition, consumed.offset + 1);
                self.active_at = Instant::now();
            }
        }
        let is_stopped = self.has_count() || (self.printer.is_full() && !self.drain()?);
        Ok(if is_stopped { ControlFlow::Break(()) } else { ControlFlow::Continue(()) })
    }

    /// Writes the buffered records. Returns false if a signal or a rebalance came first.
    fn drain(&mut self) -> Result<bool, Failure> {
        self.drain_while(Printer::is_busy)
    }

    fn drain_while(&mut self, is_pending: fn(&Printer) -> bool) -> Result<bool, Failure> {
        while is_pending(&self.printer) {
            if self.interrupt.is_raised() || !self.owns_partitions()? {
                return Ok(false);
            }
            self.printer.advance(CHECK_INTERVAL)?;
        }
        Ok(true)
    }

    /// Waits for the reader of a pipe, so that its last records are committed too.
    fn finish_output(&mut self) -> Result<(), Failure> {
        self.drain_while(|printer| !printer.is_delivered())?;
        self.printer.stop()
    }

    fn owns_partitions(&mut self) -> Result<bool, Failure> {
        let Some(group) = &mut self.group else { return Ok(true) };
        let offsets = committable(&self.printer, &self.settings.decoder);
        group.keep_alive(&mut self.client, offsets).map_err(group_failure)
    }

    fn has_count(&self) -> bool {
        self.printer.records() >= self.settings.count
    }

    fn is_finished(&mut self, reader: &Reader) -> Result<bool, Failure> {
        if self.printer.is_busy() {
            return Ok(false);
        }
        // A partition that cannot be read is not idle.
        let is_idle = self.settings.idle_timeout.is_some_and(|it| self.active_at.elapsed() >= it);
        if self.has_count() || (is_idle && !reader.is_held_up()) {
            return Ok(true);
        }
        if reader.has_more() || !self.owns_partitions()? {
            return Ok(false);
        }
        let Some(group) = &self.group else { return Ok(true) };
        // With the consumer protocol, partitions arrive in later assignments, as their owners release them.
        let described = self.client.group(group.group()).ok().flatten();
        let is_moving = described.is_some_and(|it| it.kind == "consumer" && it.state != "Stable");
        if is_moving && self.active_at.elapsed() < self.client.timeout() {
            std::thread::sleep(CHECK_INTERVAL);
            return Ok(false);
        }
        Ok(true)
    }

    /// Commits what was delivered, and leaves the group.
    fn close(mut self) -> Result<(), Failure> {
        let Some(mut group) = self.group else { return Ok(()) };
        self.printer.check_delivery();
        let committed = group.commit(&mut self.client, committable(&self.printer, &self.settings.decoder));
        if let Err(error) = group.leave(&mut self.client) {
            remark(&format!("{error}; the group removes this member after --session-timeout"));
        }
        committed.map_err(|error| Failure::from(error).hint(REPRINTED))
    }
}

/// A filter with a misspelled field would make the group skip records for good, so nothing is committed until
/// each of its fields was found.
fn committable<'p>(printer: &'p Printer, decoder: &Decoder) -> &'p CommittedOffsets {
    static NONE: CommittedOffsets = CommittedOffsets::new();
    if decoder.absent_fields().next().is_some() { &NONE } else { printer.delivered() }
}

/// Waits for an assignment, and prints a notice if that takes long.
fn join(
    group: &mut GroupSession,
    client: &mut Client,
    interrupt: &Interrupt,
) -> Result<Option<Assignment>, ClientError> {
    let (name, started, has_noticed) = (group.group().to_owned(), Instant::now(), Cell::new(false));
    group.join(client, &|| {
        if started.elapsed() >= JOIN_NOTICE_DELAY && !has_noticed.replace(true) {
            remark(&format!(
                "waiting for group {name} to rebalance; a killed member delays this until its session expires"
            ));
        }
        interrupt.is_raised()
    })
}

fn group_failure(error: ClientError) -> Failure {
    let hint = match error.code() {
        Some(ErrorCode::INCONSISTENT_GROUP_PROTOCOL) => {
            "its members offer neither the range nor the roundrobin assignor, or are not consumers; see \
             `millstream group describe`, and use --share for a share group"
        }
        Some(ErrorCode::INVALID_SESSION_TIMEOUT) => {
            "choose a --session-timeout between the broker's group.min.session.timeout.ms and \
             group.max.session.timeout.ms"
        }
        Some(ErrorCode::GROUP_AUTHORIZATION_FAILED) => "an administrator must allow READ on the group",
        _ => return error.into(),
    };
    Failure::from(error).hint(hint)
}

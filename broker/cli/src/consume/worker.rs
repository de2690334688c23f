//! The loop of `consume --share`: acquires records, prints them, and accepts them once they are delivered.
//!
//! Every acquisition counts toward a record's delivery limit, after which the group drops it. So the worker
//! acquires only what it means to print, and renews its locks while the output is blocked.
#![allow(clippy::disallowed_methods, reason = "commands run without a reactor and read the clock")]

use std::collections::VecDeque;
use std::ops::ControlFlow;
use std::rc::Rc;
use std::thread;
use std::time::{Duration, Instant};

use client::Client;
use client::admin::{Resource, ResourceKind, Retries};
use client::error::ClientError;
use client::share::{AcknowledgeType, Acquired, Delivery, PartitionId, ShareConsumer, ShareRound};
use protocol::error_code::ErrorCode;
use protocol::records::compression::Decompressor;

use super::consumer::Settings;
use super::printer::Printer;
use super::reader::{CORRUPTION_HINT, Consumed};
use super::subscription::Subscription;
use crate::DECOMPRESSED_BYTES_MAX;
use crate::failure::{Failure, check_complete};
use crate::interrupt::{CHECK_INTERVAL, Interrupt};
use crate::output::{count, remark};

pub(super) struct Queue {
    pub(super) group: String,
    pub(super) subscription: Subscription,
    /// The most records to hold at a time.
    pub(super) records_max: u16,
    pub(super) exits_at_end: bool,
}

pub(super) struct Worker {
    client: Client,
    consumer: ShareConsumer,
    queue: Queue,
    settings: Settings,
    printer: Printer,
    interrupt: Interrupt,
    /// The records that the printer has or had, and that are not yet accepted, oldest first.
    unaccepted: VecDeque<(PartitionId, i64)>,
    /// Whether an acknowledgement of the records that were acquired last has failed.
    is_unconfirmed: bool,
    /// `None` if the metadata is suspected to be stale.
    refreshed_at: Option<Instant>,
    /// When records were last acquired, or partitions were assigned.
    active_at: Instant,
    /// Present from the first of consecutive failed rounds.
    retries: Option<Retries>,
}

/// How long `--exit-at-end` waits for records that other members hold, or if the lag is unknown.
const END_TIMEOUT: Duration = Duration::from_secs(6);
const OFFSET_RESET: &str = "share.auto.offset.reset";
const REDELIVERED: &str = "the group may deliver them again";

impl Worker {
    pub(super) fn new(client: Client, queue: Queue, settings: Settings) -> Result<Self, Failure> {
        Ok(Self {
            client,
            consumer: ShareConsumer::new(queue.group.clone()),
            queue,
            settings,
            printer: Printer::stdout(true)?,
            interrupt: Interrupt::watch()?,
            unaccepted: VecDeque::new(),
            is_unconfirmed: false,
            refreshed_at: None,
            active_at: Instant::now(),
            retries: None,
        })
    }

    pub(super) fn run(mut self) -> Result<(), Failure> {
        let worked = self.start().and_then(|()| self.work());
        if let Err(error) = self.consumer.close(&mut self.client) {
            remark(&format!("{error}; the group removes this member when its session expires"));
        }
        match worked {
            Ok(()) | Err(Failure::BrokenPipe) if self.is_unconfirmed => {
                Err(Failure::failed("the last records were printed, but their acknowledgement failed"))
            }
            worked => worked.and_then(|()| check_complete(&self.settings.decoder.omissions())),
        }
    }

    fn start(&mut self) -> Result<(), Failure> {
        self.refresh()?;
        if self.consumer.topics().len() == 0 {
            return self.queue.subscription.report_no_match(self.queue.exits_at_end);
        }
        let skips_records = !self.settings.is_quiet && self.starts_at_end().unwrap_or(false);
        self.await_partitions()?;
        if skips_records {
            remark(&format!(
                "group {} starts with the records that arrive from now on; for older ones, use `millstream \
                 group reset-offsets`",
                self.queue.group
            ));
        }
        Ok(())
    }

    /// Without a share group the command starts at the beginning, so a user may not expect this.
    fn starts_at_end(&mut self) -> Result<bool, ClientError> {
        let offsets = self.client.share_offsets(&self.queue.group)?;
        if self.consumer.topics().all(|topic| offsets.positions.contains_key(&topic.name)) {
            return Ok(false);
        }
        let group = Resource { kind: ResourceKind::Group, name: self.queue.group.clone() };
        let settings = self.client.describe_configs(&group, &[OFFSET_RESET.to_owned()])?;
        Ok(settings.iter().any(|it| it.name == OFFSET_RESET && it.value.as_deref() == Some("latest")))
    }

    fn work(&mut self) -> Result<(), Failure> {
        let mut decompressor = Decompressor::new();
        while self.printer.records() < self.settings.count {
            self.await_partitions()?;
            let is_ready = self.printer.becomes_ready(CHECK_INTERVAL);
            if self.interrupt.is_raised() || self.printer.is_closed() {
                break;
            }
            if !is_ready {
                continue;
            }
            let wanted = (self.settings.count - self.printer.records()).min(self.queue.records_max.into());
            let ShareRound { acquired, errors } = self.consumer.fetch(&mut self.client, wanted as i32);
            if !acquired.is_empty() {
                self.process(&acquired, &mut decompressor)?;
            } else if errors.is_empty() && self.is_finished() {
                break;
            }
            self.tolerate(errors)?;
        }
        Ok(())
    }

    /// Keeps the membership and the metadata current. Returns without partitions only after a signal, or if
    /// no topic matches.
    fn await_partitions(&mut self) -> Result<(), Failure> {
        let deadline = Instant::now() + self.client.timeout();
        loop {
            self.refresh()?;
            self.consumer.heartbeat(&mut self.client).map_err(explain)?;
            if self.consumer.has_partitions() || self.interrupt.is_raised() {
                return Ok(());
            }
            thread::sleep(CHECK_INTERVAL);
            if self.consumer.topics().len() == 0 {
                return Ok(());
            }
            self.active_at = Instant::now();
            if self.active_at >= deadline {
                let text = format!("group {} assigned no partitions within --timeout", self.queue.group);
                return Err(
                    Failure::failed(text).hint("check `millstream cluster status` and the brokers' logs")
                );
            }
        }
    }

    fn refresh(&mut self) -> Result<(), ClientError> {
        if self.refreshed_at.is_none_or(|at| at.elapsed() >= self.settings.metadata_interval) {
            self.consumer.subscribe(self.client.retry(|client| self.queue.subscription.topics(client))?);
            self.refreshed_at = Some(Instant::now());
        }
        Ok(())
    }

    /// Prints and acknowledges the records. If it stops early, closing the consumer releases the rest.
    fn process(&mut self, acquired: &[Acquired], decompressor: &mut Decompressor) -> Result<(), Failure> {
        self.is_unconfirmed = false;
        let printed = acquired.iter().try_for_each(|it| self.print_partition(it, decompressor));
        // The records before a failure are valid, so each step runs even if the previous one has failed.
        let drained = self.drain(|printer| !printer.is_delivered());
        let accepted = self.accept_delivered();
        self.active_at = Instant::now();
        accepted.and(printed).and(drained)
    }

    fn print_partition(
        &mut self,
        acquired: &Acquired,
        decompressor: &mut Decompressor,
    ) -> Result<(), Failure> {
        let topic = Rc::from(acquired.topic());
        let flow = acquired.read(decompressor, DECOMPRESSED_BYTES_MAX, |delivery| match delivery {
            Delivery::Gap(offsets) => {
                self.consumer.acknowledge(acquired.partition, offsets, AcknowledgeType::Gap);
                ControlFlow::Continue(())
            }
            _ if self.interrupt.is_raised() || self.printer.records() >= self.settings.count => {
                ControlFlow::Break(Ok(()))
            }
            Delivery::Record(consumed) => match self.print(&topic, acquired.partition, consumed) {
                Ok(()) => ControlFlow::Continue(()),
                failed => ControlFlow::Break(failed),
            },
        });
        let flow = flow.map_err(|error| Failure::failed(error.to_string()).hint(CORRUPTION_HINT))?;
        flow.break_value().unwrap_or(Ok(()))
    }

    fn print(
        &mut self,
        topic: &Rc<str>,
        partition: PartitionId,
        consumed: &Consumed<'_>,
    ) -> Result<(), Failure> {
        let offset = consumed.offset;
        let Some(replacements) = self.settings.decoder.decode(&mut self.client, topic, consumed)? else {
            self.consumer.acknowledge(partition, offset..offset + 1, AcknowledgeType::Reject);
            return Ok(());
        };
        let record = &replacements.apply(consumed.record);
        self.printer.push(&self.settings.format, topic, &Consumed { record, ..*consumed });
        self.unaccepted.push_back((partition, offset));
        if self.printer.is_full() { self.drain(Printer::is_busy) } else { Ok(()) }
    }

    /// Advances the output while it `is_pending`, unless a signal comes first.
    fn drain(&mut self, is_pending: fn(&Printer) -> bool) -> Result<(), Failure> {
        let mut accepted_at = Instant::now();
        while is_pending(&self.printer) {
            if self.interrupt.is_raised() {
                let records = self.printer.records();
                let stopped = self.printer.stop();
                self.unaccepted.truncate(self.unaccepted.len() - (records - self.printer.records()) as usize);
                return stopped;
            }
            self.printer.advance(CHECK_INTERVAL)?;
            if accepted_at.elapsed() >= CHECK_INTERVAL {
                self.accept_delivered()?;
                accepted_at = Instant::now();
            }
            self.consumer.heartbeat(&mut self.client).map_err(explain)?;
            // A record whose lock is lost is printed all the same, as this may have been its last delivery.
            if let Err(error) = self.consumer.renew(&mut self.client) {
                remark(&format!("{error}; {REDELIVERED}"));
            }
        }
        Ok(())
    }

    /// Accepts the records whose last byte has been delivered, and commits all acknowledgements.
    fn accept_delivered(&mut self) -> Result<(), Failure> {
        self.printer.check_delivery();
        let delivered = self.unaccepted.len() - self.printer.undelivered_records();
        if delivered > 0 {
            let records = self.unaccepted.drain(..delivered);
            // Order: an accepted record never comes again, so it must survive a power loss here first. After
            // a failure the records are forgotten, because a second fsync may succeed without storing them.
            self.printer.sync()?;
            for (partition, offset) in records {
                self.consumer.acknowledge(partition, offset..offset + 1, AcknowledgeType::Accept);
            }
        }
        let Err(error) = self.consumer.commit(&mut self.client) else { return Ok(()) };
        let is_lock_lost =
            matches!(error.code(), Some(ErrorCode::INVALID_RECORD_STATE | ErrorCode::FENCED_STATE_EPOCH));
        if !is_lock_lost && !error.is_retriable() {
            return Err(explain(error));
        }
        if !std::mem::replace(&mut self.is_unconfirmed, true) {
            remark(&format!("{error}; {REDELIVERED}"));
        }
        Ok(())
    }

    /// Retriable errors are returned only after they have lasted for the client's timeout.
    fn tolerate(&mut self, errors: Vec<ClientError>) -> Result<(), Failure> {
        let Some(error) = errors.into_iter().min_by_key(ClientError::is_retriable) else {
            self.retries = None;
            return Ok(());
        };
        self.refreshed_at = None;
        let retries = self.retries.get_or_insert_with(|| Retries::new(self.client.timeout()));
        if error.is_retriable() && retries.wait() { Ok(()) } else { Err(explain(error)) }
    }

    /// An empty fetch alone does not show the end: the leader may be loading the group's state.
    fn is_finished(&mut self) -> bool {
        let idle = self.active_at.elapsed();
        let is_idle = self.settings.idle_timeout.is_some_and(|timeout| idle >= timeout);
        if is_idle || !self.queue.exits_at_end {
            return is_idle;
        }
        let lag = self.lag();
        if let Some(lag @ 1..) = lag.filter(|_| idle >= END_TIMEOUT) {
            let records = count(lag.unsigned_abs(), "record");
            remark(&format!("exiting with {records} left to other members or open transactions"));
        }
        lag == Some(0) || idle >= END_TIMEOUT
    }

    /// Returns the group's lag in this member's topics, if it is known.
    fn lag(&mut self) -> Option<i64> {
        let offsets = self.client.share_offsets(&self.queue.group).ok()?;
        let topics = self.consumer.topics();
        topics
            .flat_map(|topic| topic.partitions.iter().map(|it| offsets.share_lag(&topic.name, it.index)))
            .sum()
    }
}

fn explain(error: ClientError) -> Failure {
    let hint = match error.code() {
        Some(ErrorCode::GROUP_ID_NOT_FOUND) => {
            "a group of another type has this name; choose another, or use --group"
        }
        Some(ErrorCode::UNSUPPORTED_VERSION) => {
            "enable share groups with `millstream cluster features upgrade --feature share.version=1`"
        }
        Some(ErrorCode::GROUP_AUTHORIZATION_FAILED) => "an administrator must allow READ on the group",
        _ => return error.into(),
    };
    Failure::from(error).hint(hint)
}

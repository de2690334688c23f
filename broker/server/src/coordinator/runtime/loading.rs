//! Loads a coordinator's state machine from its log.

use std::rc::Rc;

use cluster::machine::{Change, Machine, Write};
use reactor::{budget, host};
use storage::Error;
use storage::disk::Class;
use storage::log::{AppendError, Log};

use super::ready::{Ready, WriteError};
use super::{Coordinator, RETRY_BACKOFF, State};
use crate::mailbox::{self, Mailbox};
use crate::partition::records::{LogItem, ReadError, StoredRecord, for_each_record};

/// Why a coordinator failed to load.
#[derive(Debug, thiserror::Error)]
enum LoadError<D: std::error::Error> {
    #[error("{0}")]
    Read(#[from] ReadError),
    #[error("invalid record at offset {offset}: {why}")]
    Record { offset: i64, why: D },
    #[error("{0}")]
    Append(#[from] WriteError),
}

impl<D: std::error::Error> LoadError<D> {
    /// Whether the error is transient, such as a full disk.
    fn is_transient(&self) -> bool {
        match self {
            Self::Read(ReadError::Log(error))
            | Self::Append(WriteError::Log(AppendError::Storage(error))) => error.is_transient(),
            _ => false,
        }
    }
}

impl<M: Machine + 'static> Coordinator<M> {
    /// Loads the log in a task. Requests wait meanwhile, so this is not background work.
    pub(super) fn load(self: &Rc<Self>) {
        let this = self.clone();
        host().spawn(
            Class::Append,
            Box::pin(async move {
                let started_ns = host().now_ns();
                match this.read().await {
                    Ok(ready) => {
                        let took_ms = (host().now_ns() - started_ns) / 1_000_000;
                        tracing::debug!(partition = %this.partition.dir(), took_ms, "loaded {}", M::SUBJECT);
                        this.set_ready(ready);
                    }
                    Err(_) if this.is_closed() => {}
                    Err(error) if error.is_transient() => {
                        host().sleep(RETRY_BACKOFF).await;
                        this.load();
                    }
                    Err(error) => {
                        if let LoadError::Read(ReadError::Log(error)) = &error {
                            this.partition.repair_if_corrupt(error);
                        }
                        tracing::error!(partition = %this.partition.dir(), %error, "{} cannot be read from the coordinator's log; they are not served", M::SUBJECT);
                        this.close();
                    }
                }
            }),
        );
    }

    async fn read(self: &Rc<Self>) -> Result<Ready<M>, LoadError<M::Damage>> {
        let log = self.partition.opened().await.map_err(ReadError::Log)?;
        // Order: only durable records are read, and a replica that was a follower until now may have more.
        // Records whose write fails are not in the log.
        let _ = log.durable(log.end_offset()).await;
        let mut machine = M::new(self.settings.clone());
        let high_watermark = self.partition.high_watermark(&log);
        let clients = mailbox::local::<Mailbox>().clients.clone();
        for_each_record(&log, &clients, |entry| match entry {
            LogItem::Record(placed) => replay_record(&mut machine, &placed, high_watermark),
            LogItem::Marker { offset, producer_id, is_commit } => {
                track_inherited_write(&mut machine, Change::Marker { producer_id }, offset, high_watermark);
                machine.end_transaction(producer_id, is_commit);
                Ok(())
            }
        })
        .await?;
        // Leadership was lost, and may have returned after another leader's writes, so the loaded state is
        // not safe to build on.
        if self.is_closed() {
            return Err(
                ReadError::Log(Error::Fenced("the coordinator was closed while loading".to_owned())).into()
            );
        }
        self.activate(machine, log)
    }

    /// Activates the loaded state machine and writes the records that it produces on load.
    fn activate(&self, mut machine: M, log: Rc<Log>) -> Result<Ready<M>, LoadError<M::Damage>> {
        let now = self.now(&log);
        let records = machine.loaded(&self.context.image.borrow(), now).records;
        let mut ready = Ready::new(machine, log, self.on_unload.clone());
        ready.write(&self.partition, &records, None, now.wall)?;
        Ok(ready)
    }

    pub(super) fn set_ready(self: &Rc<Self>, ready: Ready<M>) {
        let (deadline, now) = (ready.machine.deadline(), self.uptime(&ready.log));
        match self.state.replace(State::Ready(Box::new(ready))) {
            State::Loading(waiting) => {
                self.schedule_tick(deadline, now);
                self.backlog.borrow_mut().extend(waiting);
                self.decide_backlog();
            }
            // The coordinator was closed meanwhile.
            closed => _ = self.state.replace(closed),
        }
    }

    fn decide_backlog(self: &Rc<Self>) {
        loop {
            let Some(request) = self.backlog.borrow_mut().pop_front() else { return };
            request();
            if budget::is_spent() {
                let this = self.clone();
                let continuing = async move {
                    host().yield_as(Class::Append).await;
                    this.decide_backlog();
                };
                return host().spawn(Class::Append, Box::pin(continuing));
            }
        }
    }
}

fn replay_record<M: Machine>(
    machine: &mut M,
    placed: &StoredRecord<'_>,
    high_watermark: i64,
) -> Result<(), LoadError<M::Damage>> {
    let key = placed.record.key.unwrap_or_default();
    let read = M::from_bytes(key, placed.record.value);
    let record = read.map_err(|why| LoadError::Record { offset: placed.offset, why })?;
    match (record, placed.transactional_producer) {
        (Some(record), Some(producer_id)) => machine.apply_pending(&record, producer_id),
        (Some(record), None) => {
            track_inherited_write(machine, Change::Record(&record), placed.offset, high_watermark);
            machine.apply(&record);
        }
        (None, _) => {}
    }
    Ok(())
}

fn track_inherited_write<M: Machine>(
    machine: &mut M,
    change: Change<'_, M::Record>,
    offset: i64,
    high_watermark: i64,
) {
    if offset >= high_watermark {
        machine.note_unreplicated(&Write { change, end_offset: offset + 1, is_inherited: true });
    }
}

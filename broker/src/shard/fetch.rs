//! The fetch path between cores. The work of a fetch is proportional to what changed.
//!
//! A [`Fetcher`] is the partition set of a fetch session, or of a connection that fetches without one
//! (`partitions.rs`). It has a link to each core that owns some of its partitions (`links.rs`), and on that
//! core a watch that is subscribed to them (`watch.rs`). A fetch sends its changes over the links, and the
//! watches report the partitions that are ready.

use std::cell::{Cell, RefCell};
use std::collections::HashMap;
use std::rc::Rc;

use cluster::metadata::MetadataRecord;
use foldhash::fast::FixedState;
use protocol::error_code::ErrorCode;
use reactor::host;
use storage::disk::Class;

use self::fetcher::Fetcher;
use self::messages::{Command, FetcherId, Queue, Report};
use super::{PartitionId, Shard, current_shard};
use crate::promise::spawn_task;

mod connection;
pub(crate) mod fetcher;
mod links;
mod messages;
pub(crate) mod partitions;
mod read_pass;
mod watch;

pub(crate) use connection::ConnectionFetchState;

/// One core's endpoints of the links. The maps have a fixed seed, so simulated runs are repeatable.
#[derive(Default)]
pub(crate) struct FetchRouter {
    /// The command queues of the watches on this core.
    commands: RefCell<HashMap<FetcherId, Rc<Queue<Command>>, FixedState>>,
    /// The inboxes of the fetchers on this core.
    inboxes: RefCell<HashMap<FetcherId, Rc<Inbox>, FixedState>>,
    next_id: Cell<u64>,
    metadata_version: Cell<u64>,
}

/// The watches' reports for one fetcher.
#[derive(Default)]
struct Inbox {
    reports: Queue<Report>,
    /// The number of cores that the current fetch reads from; `None` between fetches.
    cores_in_use: Cell<Option<usize>>,
}

impl FetchRouter {
    /// The number of fetches in progress, each counted once per core that it reads from.
    pub(crate) fn waiting(&self) -> usize {
        self.inboxes.borrow().values().filter_map(|inbox| inbox.cores_in_use.get()).sum()
    }

    /// A counter that changes with every metadata record that can affect authorization or where a partition
    /// is read.
    pub(crate) fn metadata_version(&self) -> u64 {
        self.metadata_version.get()
    }

    /// Call for each metadata record that is applied to this core's image.
    pub(super) fn on_metadata_record(&self, shard: &Shard, record: &MetadataRecord) {
        let changed = match record {
            // These affect no fetch, and a controller quorum writes a NoOp twice a second.
            MetadataRecord::NoOp(_) | MetadataRecord::ProducerIds(_) => return,
            MetadataRecord::Partition(it) => Some(PartitionId { topic: it.topic_id, index: it.partition_id }),
            MetadataRecord::PartitionChange(it) => {
                Some(PartitionId { topic: it.topic_id, index: it.partition_id })
            }
            MetadataRecord::EndTransaction(_) => {
                shard.partitions.borrow().values().for_each(|partition| partition.notify_all());
                None
            }
            _ => None,
        };
        self.metadata_version.set(self.metadata_version.get() + 1);
        if let Some(partition) = changed.and_then(|id| shard.partitions.borrow().get(&id).cloned()) {
            partition.notify_all();
        }
    }

    /// Wakes the waiting fetches during shutdown, so that they respond with what they have.
    pub(super) fn wake_all(&self) {
        self.inboxes.borrow().values().for_each(|inbox| inbox.reports.wake());
    }

    fn new_fetcher(&self, shard: &Shard) -> Box<Fetcher> {
        let id = FetcherId { core: shard.core, number: self.next_id.replace(self.next_id.get() + 1) };
        Box::new(Fetcher::new(id, shard.cores))
    }

    /// Returns a fetcher's inbox and whether it is new, in which case reports may have been lost.
    fn inbox(&self, id: FetcherId) -> (Rc<Inbox>, bool) {
        let mut inboxes = self.inboxes.borrow_mut();
        let is_new = !inboxes.contains_key(&id);
        (inboxes.entry(id).or_default().clone(), is_new)
    }

    /// Removes the inbox of a fetcher that leaves this core.
    fn detach(&self, id: FetcherId) {
        self.inboxes.borrow_mut().remove(&id);
    }

    fn deliver_report(&self, id: FetcherId, mut report: Report) {
        let Some(inbox) = self.inboxes.borrow().get(&id).cloned() else { return };
        if inbox.cores_in_use.get().is_none() {
            // No records are held between fetches, because they may be deleted before the next one.
            report.results = None;
        }
        inbox.reports.push(report);
    }

    fn deliver_command(&self, shard: &Rc<Shard>, id: FetcherId, command: Command) {
        let mut watches = self.commands.borrow_mut();
        let commands = match command {
            Command::Read(_) => {
                let start = || {
                    let commands = Rc::<Queue<Command>>::default();
                    host().spawn(Class::Append, Box::pin(watch::run(shard.clone(), id, commands.clone())));
                    commands
                };
                Some(watches.entry(id).or_insert_with(start).clone())
            }
            Command::Arm { .. } => watches.get(&id).cloned(),
            Command::Close => watches.remove(&id),
        };
        if let Some(commands) = commands {
            commands.push(command);
        }
    }
}

fn send_command(shard: &Rc<Shard>, core: usize, id: FetcherId, command: Command) {
    if core == shard.core {
        return shard.fetches.deliver_command(shard, id, command);
    }
    shard.metrics.hops.add(1);
    let deliver = move || {
        let shard = current_shard();
        shard.fetches.deliver_command(&shard, id, command);
    };
    host().send(core, Box::new(deliver));
}

fn send_report(shard: &Shard, core: usize, id: FetcherId, report: Report) {
    if core == shard.core {
        return shard.fetches.deliver_report(id, report);
    }
    host().send(core, Box::new(move || current_shard().fetches.deliver_report(id, report)));
}

/// A fetcher that is outside the session cache. Dropping the lease releases its subscriptions on all cores.
pub(crate) struct FetcherLease {
    shard: Rc<Shard>,
    /// `None` once the fetcher is back in the cache.
    fetcher: Option<Box<Fetcher>>,
}

impl FetcherLease {
    pub(crate) fn new(shard: &Rc<Shard>) -> Self {
        Self::of(shard, shard.fetches.new_fetcher(shard))
    }

    fn of(shard: &Rc<Shard>, fetcher: Box<Fetcher>) -> Self {
        Self { shard: shard.clone(), fetcher: Some(fetcher) }
    }

    /// Takes a session's fetcher out of the cache on `session_core`, for one fetch.
    pub(crate) async fn take(
        shard: &Rc<Shard>,
        session_core: usize,
        session_id: i32,
    ) -> Result<Self, ErrorCode> {
        if session_core == shard.core {
            return shard
                .fetch_sessions
                .borrow_mut()
                .take(session_id)
                .map(|fetcher| Self::of(shard, fetcher));
        }
        let taking = shard.on(session_core, move |session_core| {
            let taken = session_core.fetch_sessions.borrow_mut().take(session_id);
            Box::pin(std::future::ready(taken.inspect(|fetcher| session_core.fetches.detach(fetcher.id))))
        });
        let shard = shard.clone();
        // Spawn a separate task, so that the fetcher is released even if the fetch is dropped meanwhile.
        spawn_task(async move { taking.await.map(|fetcher| Self::of(&shard, fetcher)) }).await
    }

    /// Returns the fetcher to its session, or releases it if the session was closed or evicted meanwhile.
    pub(crate) async fn put_back(mut self, session_core: usize, session_id: i32) {
        let fetcher = self.fetcher.take().expect("a lease has its fetcher until it is put back");
        let id = fetcher.id;
        let put_back = move |session_core: &Rc<Shard>| {
            let orphaned = session_core.fetch_sessions.borrow_mut().put_back(session_id, fetcher);
            release(session_core, orphaned);
        };
        if session_core == self.shard.core {
            return put_back(&self.shard);
        }
        self.shard.fetches.detach(id);
        let putting = self.shard.on(session_core, move |session_core| {
            put_back(session_core);
            Box::pin(std::future::ready(()))
        });
        putting.await;
    }

    pub(crate) fn fetcher(&mut self) -> &mut Fetcher {
        self.fetcher.as_mut().expect("a lease has its fetcher until it is put back")
    }
}

impl Drop for FetcherLease {
    fn drop(&mut self) {
        release(&self.shard, self.fetcher.take());
    }
}

/// Stops the watches of a fetcher whose session was closed or evicted, which ends its subscriptions.
pub(crate) fn release(shard: &Rc<Shard>, fetcher: Option<Box<Fetcher>>) {
    let Some(fetcher) = fetcher else { return };
    shard.fetches.detach(fetcher.id);
    for core in fetcher.watched_cores() {
        send_command(shard, core, fetcher.id, Command::Close);
    }
}

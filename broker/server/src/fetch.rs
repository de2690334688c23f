//! The fetch path between cores. The work of a fetch is proportional to what changed.
//!
//! A [`Fetcher`] is the partition set of a fetch session, or of a connection that fetches without one
//! (`partitions.rs`). It has a link to each core that owns some of its partitions (`links.rs`), and on that
//! core a watch that is subscribed to them (`watch.rs`). A fetch sends its changes over the links, and the
//! watches report the partitions that are ready. Old records are loaded once the fetcher has divided the
//! response among them (`loads.rs`).

use std::cell::{Cell, RefCell};
use std::collections::HashMap;
use std::rc::Rc;

use cluster::metadata::MetadataRecord;
use foldhash::fast::FixedState;
use protocol::error_code::ErrorCode;
use protocol::fetch::FetchResponseWriter;
use reactor::{Message, host, recent_ns};
use storage::disk::LocalFuture;

use crate::context::CoreContext;
use crate::mailbox;
use crate::partition::partitions::Partitions;
use crate::placement::PartitionId;
use crate::promise::spawn_task;
use crate::replication::throttles::Throttles;

pub(crate) mod allowance;
mod connection;
pub(crate) mod fetcher;
mod links;
mod loads;
mod messages;
pub(crate) mod partitions;
mod pipeline;
mod read_pass;
pub(crate) mod sessions;
mod tracer;
mod watch;

pub(crate) use connection::ConnectionFetchState;
use fetcher::Fetcher;
use messages::{Command, FetcherId, Queue, Report, Results};
use sessions::{FetchSessionCache, NewSession, session_core};

/// One core's fetch sessions and endpoints of the links. The maps have a fixed seed, so simulated runs are
/// repeatable.
pub(crate) struct FetchService {
    context: Rc<CoreContext>,
    partitions: Rc<Partitions>,
    throttles: Rc<Throttles>,
    sessions: RefCell<FetchSessionCache>,
    /// Encodes fetch responses. One is enough because it is never held across an await.
    pub(crate) writer: RefCell<FetchResponseWriter>,
    /// The command queues of the watches on this core.
    commands: RefCell<HashMap<FetcherId, Rc<Queue<Command>>, FixedState>>,
    /// The inboxes of the fetchers on this core.
    inboxes: RefCell<HashMap<FetcherId, Rc<Inbox>, FixedState>>,
    next_id: Cell<u64>,
    metadata_version: Cell<u64>,
    leadership_version: Cell<u64>,
}

/// The result of checking a request against its session.
pub(crate) enum Admission {
    Local(Result<(), ErrorCode>),
    /// The session is on another core. Calls to that core eventually move the connection there.
    Remote(LocalFuture<'static, Result<(), ErrorCode>>),
}

/// The watches' reports for one fetcher.
#[derive(Default)]
struct Inbox {
    reports: Queue<Box<Report>>,
    /// The number of cores that the current fetch reads from; `None` between fetches.
    cores_in_use: Cell<Option<usize>>,
}

impl FetchService {
    pub(crate) fn new(
        context: Rc<CoreContext>,
        partitions: Rc<Partitions>,
        throttles: Rc<Throttles>,
    ) -> Self {
        let slots = context.config.max_incremental_fetch_session_cache_slots.div_ceil(context.cores);
        let sessions = RefCell::new(FetchSessionCache::new(context.core, context.cores, slots));
        let (writer, commands, inboxes, next_id, metadata_version, leadership_version) = Default::default();
        Self {
            context,
            partitions,
            throttles,
            sessions,
            writer,
            commands,
            inboxes,
            next_id,
            metadata_version,
            leadership_version,
        }
    }

    /// The number of fetches in progress, each counted once per core that it reads from.
    pub(crate) fn waiting(&self) -> usize {
        self.inboxes.borrow().values().filter_map(|inbox| inbox.cores_in_use.get()).sum()
    }

    /// A counter that changes with every metadata record that can affect authorization or the core of an
    /// existing partition.
    pub(crate) fn metadata_version(&self) -> u64 {
        self.metadata_version.get()
    }

    /// Like [`Self::metadata_version`], but it also changes with leaders, ISRs and the brokers' states.
    pub(crate) fn leadership_version(&self) -> u64 {
        self.leadership_version.get()
    }

    /// Call for each metadata record that is applied to this core's image.
    pub(crate) fn on_metadata_record(&self, record: &MetadataRecord) {
        let changed = match record {
            // These affect no fetch, and a controller quorum writes a NoOp twice a second.
            MetadataRecord::NoOp(_) | MetadataRecord::ProducerIds(_) => return,
            MetadataRecord::Partition(it) => Some(PartitionId { topic: it.topic_id, index: it.partition_id }),
            MetadataRecord::PartitionChange(it) => {
                Some(PartitionId { topic: it.topic_id, index: it.partition_id })
            }
            MetadataRecord::EndTransaction(_) => {
                self.partitions.created().values().for_each(|partition| partition.notify_all());
                None
            }
            _ => None,
        };
        self.leadership_version.update(|it| it + 1);
        self.metadata_version.update(|it| it + u64::from(may_change_routes(record)));
        if let Some(partition) = changed.and_then(|id| self.partitions.existing(id)) {
            partition.notify_all();
        }
    }

    /// Wakes the waiting fetches during shutdown, so that they respond with what they have.
    pub(crate) fn wake_all(&self) {
        self.inboxes.borrow().values().for_each(|inbox| inbox.reports.wake());
    }

    /// Checks an incremental request against its session, and moves the session to the next epoch.
    pub(crate) fn advance_session(&self, id: i32, epoch: i32, uses_ids: bool) -> Admission {
        let advance =
            move |owner: &Self| owner.sessions.borrow_mut().advance(id, epoch, uses_ids, recent_ms());
        let core = session_core(id, self.context.cores);
        if core == self.context.core {
            return Admission::Local(advance(self));
        }
        Admission::Remote(
            self.context
                .mailbox
                .on(core, move |owner: &Rc<Self>| Box::pin(std::future::ready(advance(owner)))),
        )
    }

    /// Opens a session on `core`. Resolves to its id, or to 0 if the session cache is full.
    pub(crate) fn open_session(&self, core: usize, session: NewSession) -> LocalFuture<'static, i32> {
        self.context.mailbox.on(core, move |owner: &Rc<Self>| {
            let new_id = || (host().random() >> 33) as i32;
            let opened = owner.sessions.borrow_mut().open(session, new_id, recent_ms());
            let (id, evicted) = opened.unwrap_or_default();
            release(owner, evicted);
            Box::pin(std::future::ready(id))
        })
    }

    pub(crate) fn close_session(self: &Rc<Self>, id: i32) {
        let close = move |owner: &Rc<Self>| {
            let closed = owner.sessions.borrow_mut().close(id);
            release(owner, closed);
        };
        match session_core(id, self.context.cores) {
            core if core == self.context.core => close(self),
            core => _ = host().send(core, Box::new(move || close(&mailbox::local()))),
        }
    }

    fn new_fetcher(&self) -> Box<Fetcher> {
        let id = FetcherId { core: self.context.core, number: self.next_id.replace(self.next_id.get() + 1) };
        Box::new(Fetcher::new(id))
    }

    /// Returns a fetcher's inbox and whether it is new, in which case reports may have been lost.
    #[inline]
    fn inbox(&self, id: FetcherId) -> (Rc<Inbox>, bool) {
        let mut inboxes = self.inboxes.borrow_mut();
        match inboxes.get(&id) {
            Some(inbox) => (inbox.clone(), false),
            None => (inboxes.entry(id).or_default().clone(), true),
        }
    }

    /// Removes the inbox of a fetcher that leaves this core.
    fn detach(&self, id: FetcherId) {
        self.inboxes.borrow_mut().remove(&id);
    }

    #[inline]
    fn deliver_report(self: &Rc<Self>, mut report: Box<Report>) {
        let id = report.fetcher;
        let inbox = self.inboxes.borrow().get(&id).cloned();
        if inbox.as_ref().is_none_or(|it| it.cores_in_use.get().is_none()) {
            // No records are held between fetches, because they may be deleted before the next one.
            report.results = Results::new();
            report.is_outdated = true;
            // After a core's first such push, the next fetch usually comes soon enough.
            if report.has_advanced
                && inbox.as_ref().is_none_or(|it| it.reports.any(|it| it.core == report.core))
            {
                send_command(self, report.core, id, Command::Disarm { sequence: report.sequence });
            }
        }
        if let Some(inbox) = inbox {
            inbox.reports.push(report);
        }
    }

    fn deliver_command(self: &Rc<Self>, id: FetcherId, command: Command) {
        let mut watches = self.commands.borrow_mut();
        let commands = match command {
            Command::Read(_) => {
                Some(watches.entry(id).or_insert_with(|| watch::spawn(self.clone(), id)).clone())
            }
            Command::Arm { .. } | Command::SetThreshold(_) | Command::Disarm { .. } | Command::Load(_) => {
                watches.get(&id).cloned()
            }
            Command::Close => watches.remove(&id),
        };
        if let Some(commands) = commands {
            commands.push(command);
        }
    }
}

/// A partition that did not exist is looked up again by every fetch.
fn may_change_routes(record: &MetadataRecord) -> bool {
    match record {
        MetadataRecord::Partition(it) => it.partition_epoch > 0,
        MetadataRecord::PartitionChange(it) => it.replicas.is_some(),
        MetadataRecord::Topic(_) | MetadataRecord::BrokerRegistrationChange(_) => false,
        _ => true,
    }
}

fn send_command(service: &Rc<FetchService>, core: usize, id: FetcherId, command: Command) {
    if core == service.context.core {
        return service.deliver_command(id, command);
    }
    service.context.metrics.hops.add(1);
    let deliver = move || mailbox::local::<FetchService>().deliver_command(id, command);
    host().send(core, Box::new(deliver));
}

#[inline]
fn send_report(service: &Rc<FetchService>, core: usize, report: Box<Report>) {
    if core == service.context.core {
        return service.deliver_report(report);
    }
    host().send_message(core, report);
}

impl Message for Report {
    fn deliver(self: Box<Self>) {
        mailbox::local::<FetchService>().deliver_report(self);
    }
}

fn recent_ms() -> i64 {
    (recent_ns() / 1_000_000).cast_signed()
}

/// A fetcher that is outside the session cache. Dropping the lease releases its subscriptions on all cores.
pub(crate) struct FetcherLease {
    service: Rc<FetchService>,
    /// `None` once the fetcher is back in the cache.
    fetcher: Option<Box<Fetcher>>,
}

impl FetcherLease {
    pub(crate) fn new(service: &Rc<FetchService>) -> Self {
        Self::of(service, service.new_fetcher())
    }

    fn of(service: &Rc<FetchService>, fetcher: Box<Fetcher>) -> Self {
        Self { service: service.clone(), fetcher: Some(fetcher) }
    }

    /// Takes a session's fetcher out of the cache on the session's core, for one fetch.
    pub(crate) async fn take(service: &Rc<FetchService>, session_id: i32) -> Result<Self, ErrorCode> {
        let core = session_core(session_id, service.context.cores);
        if core == service.context.core {
            return service.sessions.borrow_mut().take(session_id).map(|fetcher| Self::of(service, fetcher));
        }
        Box::pin(Self::take_from(core, service, session_id)).await
    }

    async fn take_from(core: usize, service: &Rc<FetchService>, session_id: i32) -> Result<Self, ErrorCode> {
        let taking = service.context.mailbox.on(core, move |owner: &Rc<FetchService>| {
            let taken = owner.sessions.borrow_mut().take(session_id);
            Box::pin(std::future::ready(taken.inspect(|fetcher| owner.detach(fetcher.id))))
        });
        let service = service.clone();
        // Spawn a separate task, so that the fetcher is released even if the fetch is dropped meanwhile.
        spawn_task(async move { taking.await.map(|fetcher| Self::of(&service, fetcher)) }).await
    }

    /// Returns the fetcher to its session, or releases it if the session was closed or evicted meanwhile.
    pub(crate) async fn put_back(mut self, session_id: i32) {
        let fetcher = self.fetcher.take().expect("a lease has its fetcher until it is put back");
        let (id, context) = (fetcher.id, &self.service.context);
        let put_back = move |owner: &Rc<FetchService>| {
            let orphaned = owner.sessions.borrow_mut().put_back(session_id, fetcher);
            release(owner, orphaned);
        };
        let core = session_core(session_id, context.cores);
        if core == context.core {
            return put_back(&self.service);
        }
        self.service.detach(id);
        let putting = context.mailbox.on(core, move |owner| {
            put_back(owner);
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
        release(&self.service, self.fetcher.take());
    }
}

/// Stops the watches of a fetcher whose session was closed or evicted, which ends its subscriptions.
#[inline]
fn release(service: &Rc<FetchService>, fetcher: Option<Box<Fetcher>>) {
    let Some(fetcher) = fetcher else { return };
    service.detach(fetcher.id);
    for core in fetcher.watched_cores() {
        send_command(service, core, fetcher.id, Command::Close);
    }
}

//! Share sessions: the partitions that a member fetches from this broker, and the order of its requests.
//!
//! A session is kept on the core of the connection that opened it, so a request normally finds it without a
//! message. Core 0 registers all sessions. It enforces their limit, orders the opening and closing of each,
//! and forwards a request that arrives on another core.

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::future::ready;
use std::rc::Rc;
use std::sync::Arc;

use cluster::share_partition::SessionId;
use protocol::error_code::ErrorCode;
use protocol::topic_key::TopicKey;
use reactor::host;
use storage::disk::LocalFuture;

use super::deliveries::Deliveries;
use super::inbox::{FetchId, Inboxes, Interruption};
use crate::context::CoreContext;
use crate::fetch::sessions::{FINAL_EPOCH, INITIAL_EPOCH};
use crate::mailbox;
use crate::placement::PartitionId;
use crate::promise::spawn_task;

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct SessionKey {
    pub(crate) member: Arc<str>,
    pub(crate) group: Arc<str>,
    /// Set for a client that sees the cores as nodes, and so has a session with each.
    pub(crate) core_node: Option<usize>,
}

/// Identifies a connection that has opened sessions, on whichever core it is later.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct ConnectionId(usize, u64);

/// What a request changes in its session.
#[derive(Default)]
pub(crate) struct SessionUpdate {
    pub(crate) epoch: i32,
    pub(crate) named: Vec<PartitionId>,
    pub(crate) forgotten: Vec<PartitionId>,
    pub(crate) fetch: Option<FetchId>,
}

/// A session after an update.
pub(crate) struct SessionView {
    pub(crate) id: SessionId,
    pub(crate) partitions: Arc<BTreeSet<PartitionId>>,
    /// The partitions that the update has added.
    pub(crate) added: Vec<PartitionId>,
    pub(super) extended_ns: u64,
}

struct Session {
    id: SessionId,
    /// The epoch of the next request.
    epoch: i32,
    partitions: Arc<BTreeSet<PartitionId>>,
    /// Partitions that it no longer fetches, but in which it may still hold records.
    former: BTreeSet<PartitionId>,
    /// When it last gained a partition.
    extended_ns: u64,
    last_fetch: Option<FetchId>,
}

#[derive(Clone, Copy)]
struct Registration {
    id: SessionId,
    core: usize,
    connection: ConnectionId,
}

/// One core's share sessions.
pub(crate) struct Sessions {
    context: Rc<CoreContext>,
    deliveries: Rc<Deliveries>,
    local: RefCell<BTreeMap<SessionKey, Session>>,
    /// Empty except on core 0.
    registry: RefCell<BTreeMap<SessionKey, Registration>>,
    next_number: Cell<u64>,
}

impl Sessions {
    pub(super) fn new(context: Rc<CoreContext>, deliveries: Rc<Deliveries>) -> Self {
        let (local, registry, next_number) = Default::default();
        Self { context, deliveries, local, registry, next_number }
    }

    pub(super) fn len(&self) -> usize {
        self.local.borrow().len()
    }

    pub(crate) fn new_connection_id(&self) -> ConnectionId {
        ConnectionId(self.context.core, self.new_number())
    }

    /// Opens an empty session on this core. It takes over the locks of the one that it replaces.
    pub(crate) async fn open(&self, key: &SessionKey, connection: ConnectionId) -> Result<(), ErrorCode> {
        let core = self.context.core;
        let former = self.on(0, key, move |it, key| it.register(&key, core, connection)).await?;
        if let Some(session) = self.local.borrow_mut().get_mut(key) {
            session.former.extend(former.into_iter().filter(|id| exists(*id, &self.context)));
        }
        Ok(())
    }

    /// Checks a request's epoch and applies its changes. The final epoch changes nothing.
    pub(crate) async fn update(
        &self,
        key: &SessionKey,
        update: SessionUpdate,
    ) -> Result<SessionView, ErrorCode> {
        self.with_session(key, |session, context| session.update(update, context)).await?
    }

    /// Removes partitions from a session, if it is still open.
    pub(crate) async fn forget(&self, key: &SessionKey, ids: Vec<PartitionId>) {
        _ = self.with_session(key, move |session, context| session.forget(&ids, context)).await;
    }

    /// Closes a session, and resolves when its records are released.
    pub(crate) fn close(&self, key: &SessionKey) -> LocalFuture<'static, ()> {
        self.on(0, key, |it, key| it.unregister(&key))
    }

    /// Closes the sessions that a connection has opened.
    pub(crate) fn on_disconnect(&self, connection: ConnectionId) {
        // A shutdown is not the consumers' failure, so their deliveries do not count.
        if self.context.is_closing() {
            return;
        }
        let close = move || {
            let this = mailbox::local::<Self>();
            let keys: Vec<SessionKey> = {
                let registry = this.registry.borrow();
                registry
                    .iter()
                    .filter(|(_, it)| it.connection == connection)
                    .map(|(key, _)| key.clone())
                    .collect()
            };
            keys.iter().for_each(|key| drop(this.unregister(key)));
        };
        host().send(0, Box::new(close));
    }

    /// On core 0. Resolves to the partitions of the session that is replaced.
    fn register(
        &self,
        key: &SessionKey,
        core: usize,
        connection: ConnectionId,
    ) -> LocalFuture<'static, Result<BTreeSet<PartitionId>, ErrorCode>> {
        let previous = self.registry.borrow().get(key).copied();
        if previous.is_none()
            && self.registry.borrow().len() >= self.context.config.group_defaults.share_max_sessions
        {
            return Box::pin(ready(Err(ErrorCode::SHARE_SESSION_LIMIT_REACHED)));
        }
        let id = previous.map_or_else(|| SessionId(self.new_number()), |previous| previous.id);
        self.registry.borrow_mut().insert(key.clone(), Registration { id, core, connection });
        // Order: both messages are sent now, so the cores change in the registry's order.
        let removing = previous
            .map(|it| self.on(it.core, key, |it, key| it.remove(&key, Interruption::SessionReplaced)));
        let inserting = self.on(core, key, move |it, key| {
            it.local.borrow_mut().insert(key, Session::new(id));
            Box::pin(ready(()))
        });
        Box::pin(async move {
            inserting.await;
            Ok(if let Some(removing) = removing { removing.await } else { BTreeSet::new() })
        })
    }

    /// On core 0. The work is done whether or not the result is awaited.
    fn unregister(&self, key: &SessionKey) -> LocalFuture<'static, ()> {
        let Some(Registration { id, core, .. }) = self.registry.borrow_mut().remove(key) else {
            return Box::pin(ready(()));
        };
        self.on(core, key, move |it, key| {
            let (deliveries, removing) =
                (it.deliveries.clone(), it.remove(&key, Interruption::SessionClosed));
            // Order: a fetch has either ended before the release, or sees the interruption and releases too.
            Box::pin(spawn_task(async move { deliveries.release(&key.group, id, removing.await).await }))
        })
    }

    /// Resolves, once the session's fetch is interrupted, to the partitions in which it may hold records.
    fn remove(&self, key: &SessionKey, why: Interruption) -> LocalFuture<'static, BTreeSet<PartitionId>> {
        let session = self.local.borrow_mut().remove(key).expect("a registered session is on its core");
        let ids = &session.former | &*session.partitions;
        let Some(fetch) = session.last_fetch else { return Box::pin(ready(ids)) };
        self.context.mailbox.on(fetch.core, move |inboxes: &Rc<Inboxes>| {
            inboxes.interrupt(fetch, why);
            Box::pin(ready(ids))
        })
    }

    /// Runs `access` on the session's core.
    async fn with_session<R: Send + 'static>(
        &self,
        key: &SessionKey,
        access: impl FnOnce(&mut Session, &CoreContext) -> R + Send + 'static,
    ) -> Result<R, ErrorCode> {
        if let Some(session) = self.local.borrow_mut().get_mut(key) {
            return Ok(access(session, &self.context));
        }
        let forwarding = self.on(0, key, |it, key| {
            let core = it.registry.borrow().get(&key).map_or(0, |registration| registration.core);
            it.on(core, &key, |it, key| {
                Box::pin(ready(
                    it.local.borrow_mut().get_mut(&key).map(|session| access(session, &it.context)),
                ))
            })
        });
        forwarding.await.ok_or(ErrorCode::SHARE_SESSION_NOT_FOUND)
    }

    fn new_number(&self) -> u64 {
        self.next_number.replace(self.next_number.get() + 1)
    }

    fn on<R: Send + 'static>(
        &self,
        core: usize,
        key: &SessionKey,
        work: impl FnOnce(&Self, SessionKey) -> LocalFuture<'static, R> + Send + 'static,
    ) -> LocalFuture<'static, R> {
        let key = key.clone();
        self.context.mailbox.on(core, move |sessions: &Rc<Self>| work(sessions, key))
    }
}

impl Session {
    fn new(id: SessionId) -> Self {
        let (partitions, former) = Default::default();
        Self { id, epoch: INITIAL_EPOCH, partitions, former, extended_ns: 0, last_fetch: None }
    }

    fn update(&mut self, update: SessionUpdate, context: &CoreContext) -> Result<SessionView, ErrorCode> {
        let added = match update.epoch {
            FINAL_EPOCH => Vec::new(),
            epoch if epoch == self.epoch => self.advance(update, context),
            _ => return Err(ErrorCode::INVALID_SHARE_SESSION_EPOCH),
        };
        let Self { id, extended_ns, .. } = *self;
        Ok(SessionView { id, partitions: self.partitions.clone(), added, extended_ns })
    }

    /// Returns the partitions that are new.
    fn advance(&mut self, update: SessionUpdate, context: &CoreContext) -> Vec<PartitionId> {
        self.epoch = self.epoch.checked_add(1).unwrap_or(1);
        self.last_fetch = update.fetch.or(self.last_fetch);
        let (partitions, mut added) = (Arc::make_mut(&mut self.partitions), update.named);
        added.retain(|id| partitions.insert(*id));
        self.forget(&update.forgotten, context);
        added.retain(|id| self.partitions.contains(id));
        if !added.is_empty() {
            self.extended_ns = host().now_ns();
        }
        added
    }

    fn forget(&mut self, ids: &[PartitionId], context: &CoreContext) {
        let partitions = Arc::make_mut(&mut self.partitions);
        self.former.extend(ids.iter().filter(|id| partitions.remove(id) && exists(**id, context)));
    }
}

/// A client can invent any number of partitions, so only real ones are remembered.
fn exists(id: PartitionId, context: &CoreContext) -> bool {
    context.find_partition(TopicKey::Id(id.topic), id.index).is_ok()
}

//! Tracks the active controller, and switches to the new one after an election. A broker discovers it through
//! the configured controllers; a controller node learns it from its own part in the quorum.

use std::cell::{Cell, RefCell};
use std::future::poll_fn;
use std::pin::pin;
use std::rc::Rc;
use std::task::Poll;
use std::time::Duration;

use reactor::host;

use protocol::messages::Message;

use crate::promise::{Notified, Notifier};
use client::peer::{Credentials, Peer, PeerError};
use protocol::node::Address;
use reactor::timeout::with_deadline;

/// What this node knows about the quorum's leader. The owner of the metadata log updates it, and every other
/// request to the controller is routed by it.
pub(crate) struct ActiveController {
    /// The configured controllers, tried round-robin while the leader is unknown.
    bootstrap: Vec<Address>,
    next_bootstrap: Cell<usize>,
    leader: RefCell<Option<Leader>>,
    /// The leader that was last logged, so that losing and rediscovering it does not repeat the log line.
    last_logged: RefCell<Option<Leader>>,
    epoch: Cell<i32>,
    changes: Notifier,
    /// The epoch whose leader has stopped answering health checks.
    silent_epoch: Cell<Option<i32>>,
    silences: Notifier,
    pub(super) credentials: Credentials,
}

#[derive(Clone, Debug, PartialEq, Eq)]
struct Leader {
    id: i32,
    address: Address,
}

impl ActiveController {
    pub(super) fn new(bootstrap: Vec<Address>, credentials: Credentials, epoch: i32) -> Rc<Self> {
        let first = host().random() as usize % bootstrap.len().max(1);
        Rc::new(Self {
            bootstrap,
            next_bootstrap: Cell::new(first),
            leader: RefCell::default(),
            last_logged: RefCell::default(),
            epoch: Cell::new(epoch),
            changes: Notifier::default(),
            silent_epoch: Cell::new(None),
            silences: Notifier::default(),
            credentials,
        })
    }

    /// The highest quorum epoch seen so far.
    pub(crate) fn epoch(&self) -> i32 {
        self.epoch.get()
    }

    pub(crate) fn leader_id(&self) -> Option<i32> {
        self.leader.borrow().as_ref().map(|leader| leader.id)
    }

    /// Whether this node is a controller itself, and so need not discover the leader.
    pub(super) fn is_tracked_by_voter(&self) -> bool {
        self.bootstrap.is_empty()
    }

    /// Resolves when a leader becomes known, or another one than before.
    pub(crate) fn changed(&self) -> Notified {
        self.changes.notified()
    }

    /// The address to fetch metadata from: the leader if known, otherwise the next bootstrap controller.
    pub(super) fn fetch_address(&self) -> Address {
        if let Some(leader) = &*self.leader.borrow() {
            return leader.address.clone();
        }
        let next_bootstrap = self.next_bootstrap.get();
        self.next_bootstrap.set((next_bootstrap + 1) % self.bootstrap.len());
        self.bootstrap[next_bootstrap].clone()
    }

    /// Waits until the leader is unknown or silent. Returns the configured controllers other than the one at
    /// `address`.
    pub(super) async fn alternatives_to(&self, address: &Address) -> Vec<Address> {
        let is_in_doubt = || self.leader.borrow().is_none() || self.silent_epoch.get() == Some(self.epoch());
        self.silences.until(|| is_in_doubt().then_some(())).await;
        self.bootstrap.iter().filter(|it| *it != address).cloned().collect()
    }

    /// Returns whether that is a change.
    pub(super) fn set_silent_epoch(&self, epoch: Option<i32>) -> bool {
        let is_change = self.silent_epoch.replace(epoch) != epoch;
        if is_change {
            self.silences.notify_all();
        }
        is_change
    }

    /// Records the leader and epoch that a controller reported. Reports from older epochs are ignored.
    pub(super) fn update_leader(&self, id: i32, epoch: i32, address: Option<Address>) {
        if epoch < self.epoch.get() {
            return;
        }
        let is_new = epoch > self.epoch.replace(epoch);
        let leader = address.filter(|_| id >= 0).map(|address| Leader { id, address });
        if let Some(leader) = leader {
            // A controller has no need to discover the leader, and logs its own role instead.
            if !self.bootstrap.is_empty()
                && self.last_logged.replace(Some(leader.clone())).as_ref() != Some(&leader)
            {
                tracing::info!(controller = id, address = %leader.address, epoch, "discovered the cluster's controller");
            }
            if self.leader.replace(Some(leader.clone())) != Some(leader) || is_new {
                self.changes.notify_all();
            }
        } else if is_new {
            self.forget_leader();
        }
    }

    /// Forgets the leader, because it does not respond or reports that it is no longer the leader.
    pub(super) fn forget_leader(&self) {
        self.leader.take();
    }

    /// Also forgets its epoch, which may be above that of the real leader.
    pub(super) fn reject_leader(&self) {
        self.forget_leader();
        self.epoch.set(0);
    }

    /// Waits until the leader's address is known.
    async fn wait_for_leader(&self) -> Address {
        self.changes.until(|| self.leader_address()).await
    }

    /// Waits until the leader is known to be somewhere other than at `address`.
    async fn wait_for_successor(&self, address: &Address) {
        self.changes.until(|| self.leader_address().filter(|leader| leader != address)).await;
    }

    pub(super) fn is_led_at(&self, address: &Address, epoch: i32) -> bool {
        self.epoch() == epoch && self.leader.borrow().as_ref().is_some_and(|it| it.address == *address)
    }

    pub(super) fn leader_address(&self) -> Option<Address> {
        self.leader.borrow().as_ref().map(|leader| leader.address.clone())
    }
}

/// A connection to the currently active controller.
pub(crate) struct ControllerChannel {
    active: Rc<ActiveController>,
    client_id: String,
    peer: Option<Peer>,
}

impl ControllerChannel {
    pub(crate) fn new(active: Rc<ActiveController>, client_id: impl Into<String>) -> Self {
        Self { active, client_id: client_id.into(), peer: None }
    }

    /// Sends a request once, without retries. `timeout` includes the wait for a controller to be elected or
    /// discovered. If that controller is no longer the leader when the request arrives, its response reports
    /// so.
    pub(crate) async fn send<Q: Message, A: Message>(
        &mut self,
        request: &Q,
        timeout: Duration,
    ) -> Result<A, PeerError> {
        let deadline_ns = host().now_ns() + timeout.as_nanos() as u64;
        let address =
            with_deadline(deadline_ns, self.active.wait_for_leader()).await.ok_or(PeerError::NoController)?;
        let remaining = Duration::from_nanos(deadline_ns.saturating_sub(host().now_ns()));
        let peer = self.peer.take().filter(|peer| *peer.address() == address);
        let mut peer =
            peer.unwrap_or_else(|| Peer::new(address.clone(), &*self.client_id, &self.active.credentials));
        let response = {
            // A frozen controller does not hold up the request once another one has replaced it.
            let mut sending = pin!(peer.send(request, remaining));
            let mut replaced = pin!(self.active.wait_for_successor(&address));
            poll_fn(|context| match sending.as_mut().poll(context) {
                Poll::Pending => replaced.as_mut().poll(context).map(|()| {
                    let why = "it has not responded, and another controller is active now".to_owned();
                    Err(PeerError::Unreachable { address: address.clone(), why })
                }),
                response @ Poll::Ready(_) => response,
            })
            .await?
        };
        self.peer = Some(peer);
        Ok(response)
    }
}

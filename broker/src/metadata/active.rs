//! Tracks the active controller of a remote quorum: discovers it through the configured controllers and
//! switches to the new one after an election.

use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::time::Duration;

use reactor::host;

use protocol::messages::Message;

use client::peer::Address;
use client::peer::{Credentials, Peer, PeerError};
use reactor::timeout::with_deadline;

/// What this node knows about the quorum's leader. The metadata log observer updates it, and every other
/// request to the controller is routed by it.
pub(crate) struct ActiveController {
    /// The configured controllers, tried round-robin while the leader is unknown.
    bootstrap: Vec<Address>,
    next_bootstrap: Cell<usize>,
    leader: RefCell<Option<Leader>>,
    /// The leader that was last logged, so that losing and rediscovering it does not repeat the log line.
    last_logged: RefCell<Option<Leader>>,
    epoch: Cell<i32>,
    pub(super) credentials: Credentials,
}

#[derive(Clone, Debug, PartialEq, Eq)]
struct Leader {
    id: i32,
    address: Address,
}

/// How often a task that waits for an election checks for a leader.
const LEADER_POLL_INTERVAL: Duration = Duration::from_millis(20);

impl ActiveController {
    pub(super) fn new(bootstrap: Vec<Address>, credentials: Credentials, epoch: i32) -> Rc<Self> {
        let first = host().random() as usize % bootstrap.len();
        Rc::new(Self {
            bootstrap,
            next_bootstrap: Cell::new(first),
            leader: RefCell::default(),
            last_logged: RefCell::default(),
            epoch: Cell::new(epoch),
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

    /// The address to fetch metadata from: the leader if known, otherwise the next bootstrap controller.
    pub(super) fn fetch_address(&self) -> Address {
        if let Some(leader) = &*self.leader.borrow() {
            return leader.address.clone();
        }
        let next_bootstrap = self.next_bootstrap.get();
        self.next_bootstrap.set((next_bootstrap + 1) % self.bootstrap.len());
        self.bootstrap[next_bootstrap].clone()
    }

    /// Records the leader and epoch that a controller reported. Reports from older epochs are ignored.
    pub(super) fn update_leader(&self, id: i32, epoch: i32, address: Option<Address>) {
        if epoch < self.epoch.get() {
            return;
        }
        let is_new = epoch > self.epoch.replace(epoch);
        let leader = address.filter(|_| id >= 0).map(|address| Leader { id, address });
        if let Some(leader) = leader {
            if self.last_logged.replace(Some(leader.clone())).as_ref() != Some(&leader) {
                tracing::info!(controller = id, address = %leader.address, epoch, "discovered the cluster's controller");
            }
            *self.leader.borrow_mut() = Some(leader);
        } else if is_new {
            self.forget_leader();
        }
    }

    /// Forgets the leader, because it does not respond or reports that it is no longer the leader.
    pub(super) fn forget_leader(&self) {
        self.leader.take();
    }

    /// Waits until the leader's address is known.
    async fn wait_for_leader(&self) -> Address {
        loop {
            if let Some(leader) = &*self.leader.borrow() {
                return leader.address.clone();
            }
            host().sleep(LEADER_POLL_INTERVAL).await;
        }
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
        let mut peer = peer.unwrap_or_else(|| Peer::new(address, &*self.client_id, &self.active.credentials));
        let response = peer.send(request, remaining).await?;
        self.peer = Some(peer);
        Ok(response)
    }
}

//! The controller that decides for the cluster, where others do: found among those that the configuration names, and followed when
//! another one is elected.

use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::time::Duration;

use protocol::messages::Message;
use reactor::host;

use crate::config::membership::Address;
use crate::patience::before;
use crate::peer::{Credentials, Peer, PeerError};

/// What this node knows of the quorum. The observer of the metadata log finds it out; who else has something to ask goes by it.
pub(crate) struct ActiveController {
    /// Where to begin to ask.
    bootstrap: Vec<Address>,
    next: Cell<usize>,
    leader: RefCell<Option<Leader>>,
    /// The leader of the last log line, which is not repeated when it is lost and found again.
    logged: RefCell<Option<Leader>>,
    epoch: Cell<i32>,
    pub(super) credentials: Credentials,
}

#[derive(Clone, Debug, PartialEq, Eq)]
struct Leader {
    id: i32,
    address: Address,
}

/// How often somebody looks who waits for an election.
const LOOK_EVERY: Duration = Duration::from_millis(20);

impl ActiveController {
    pub(super) fn new(bootstrap: Vec<Address>, credentials: Credentials, epoch: i32) -> Rc<Self> {
        let first = host().random() as usize % bootstrap.len();
        Rc::new(Self {
            bootstrap,
            next: Cell::new(first),
            leader: RefCell::default(),
            logged: RefCell::default(),
            epoch: Cell::new(epoch),
            credentials,
        })
    }

    /// The newest that was heard of.
    pub(crate) fn epoch(&self) -> i32 {
        self.epoch.get()
    }

    pub(crate) fn leader_id(&self) -> Option<i32> {
        self.leader.borrow().as_ref().map(|leader| leader.id)
    }

    /// Whom to ask for the metadata: the leader, or whoever may know it.
    pub(super) fn to_ask(&self) -> Address {
        if let Some(leader) = &*self.leader.borrow() {
            return leader.address.clone();
        }
        let next = self.next.get();
        self.next.set((next + 1) % self.bootstrap.len());
        self.bootstrap[next].clone()
    }

    /// A node has said who leads in which epoch. Older news are no news.
    pub(super) fn hear(&self, id: i32, epoch: i32, address: Option<Address>) {
        if epoch < self.epoch.get() {
            return;
        }
        let is_new = epoch > self.epoch.replace(epoch);
        let leader = address.filter(|_| id >= 0).map(|address| Leader { id, address });
        if let Some(leader) = leader {
            if self.logged.replace(Some(leader.clone())).as_ref() != Some(&leader) {
                tracing::info!(controller = id, address = %leader.address, epoch, "the cluster's controller");
            }
            *self.leader.borrow_mut() = Some(leader);
        } else if is_new {
            self.lose();
        }
    }

    /// It does not answer, or says that it leads no more.
    pub(super) fn lose(&self) {
        self.leader.take();
    }

    /// Waits until it is known where the leader listens.
    async fn address(&self) -> Address {
        loop {
            if let Some(leader) = &*self.leader.borrow() {
                return leader.address.clone();
            }
            host().sleep(LOOK_EVERY).await;
        }
    }
}

/// A connection to whichever controller is the active one.
pub(crate) struct ControllerChannel {
    active: Rc<ActiveController>,
    client_id: String,
    peer: Option<Peer>,
}

impl ControllerChannel {
    pub(crate) fn new(active: Rc<ActiveController>, client_id: impl Into<String>) -> Self {
        Self { active, client_id: client_id.into(), peer: None }
    }

    /// One attempt; `timeout` includes the wait for a controller to be elected or found. It may have lost its
    /// leadership by the time it gets the request: its response says so.
    pub(crate) async fn ask<Q: Message, A: Message>(
        &mut self,
        request: &Q,
        timeout: Duration,
    ) -> Result<A, PeerError> {
        let deadline_ns = host().now_ns() + timeout.as_nanos() as u64;
        let address = before(deadline_ns, self.active.address()).await.ok_or(PeerError::NoController)?;
        let left = Duration::from_nanos(deadline_ns.saturating_sub(host().now_ns()));
        let peer = self.peer.take().filter(|peer| *peer.address() == address);
        let mut peer = peer.unwrap_or_else(|| Peer::new(address, &*self.client_id, &self.active.credentials));
        let answer = peer.ask(request, left).await?;
        self.peer = Some(peer);
        Ok(answer)
    }
}

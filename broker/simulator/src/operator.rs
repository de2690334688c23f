//! An operator's host, which sends admin requests. It is never partitioned, so that its requests do not
//! arrive long after the state that they were meant for.

use std::cell::Cell;
use std::fmt::Debug;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::rc::Rc;

use protocol::messages::Message;

use crate::client::{Client, REQUEST_TIMEOUT};
use crate::process::Process;
use crate::world::World;

pub(crate) struct Operator {
    world: World,
    pub(crate) process: Rc<Process>,
}

impl Operator {
    pub(crate) fn new(world: &World) -> Self {
        let process = world.start_process("operator", IpAddr::V4(Ipv4Addr::new(10, 0, 1, 2)), 1, &[]);
        Self { world: world.clone(), process }
    }

    /// Sends a request once, and runs the simulation until the response arrives or times out.
    pub(crate) fn call<Q, A>(&self, to: SocketAddr, version: i16, message: Q) -> Option<A>
    where
        Q: Message + Debug + 'static,
        A: Message + Debug + 'static,
    {
        let response = Rc::new(Cell::new(None));
        let slot = response.clone();
        self.wait_for(async move { slot.set(request(to, version, message).await) });
        response.take()
    }

    /// Runs the simulation until `work` is complete.
    pub(crate) fn wait_for(&self, work: impl Future<Output = ()> + 'static) {
        let is_done = Rc::new(Cell::new(false));
        let done = is_done.clone();
        self.process.spawn(0, async move {
            work.await;
            done.set(true);
        });
        assert!(self.world.run_until(4 * REQUEST_TIMEOUT, || is_done.get()), "every step has a timeout");
    }
}

/// Sends a request once, on a new connection. `None` if the outcome is unknown.
pub(crate) async fn request<Q: Message + Debug, A: Message + Debug>(
    to: SocketAddr,
    version: i16,
    request: Q,
) -> Option<A> {
    let response = async { Client::connect(to, "operator").await?.call(version, &request).await }.await;
    tracing::debug!(%to, ?request, ?response);
    response.ok()
}

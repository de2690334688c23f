//! Optionally advertises each core to clients as a node with its own address. Clients send each request to
//! the partition's leader, so it arrives at the owning core and needs no hop.

use cluster::metadata::{Endpoint, Image};
use protocol::node::IDS_PER_BROKER;

use super::CoreContext;
use crate::placement::PartitionId;

/// A view of this broker's cores as nodes.
pub(crate) struct CoreNodes<'a>(&'a CoreContext);

impl CoreContext {
    /// Returns `None` if the clients of `listener` are to see ordinary brokers instead of cores.
    #[inline]
    pub(crate) fn core_nodes(&self, listener: &str) -> Option<CoreNodes<'_>> {
        let mut own = self.config.listeners.iter().filter(|listener| listener.core.is_some());
        let is_advertised = self.config.core_nodes && own.any(|it| it.name == listener);
        is_advertised.then_some(CoreNodes(self))
    }
}

impl CoreNodes<'_> {
    pub(crate) fn id(&self, core: usize) -> i32 {
        self.0.config.node_id * IDS_PER_BROKER
            + i32::try_from(core).expect("the number of cores fits into an i32")
    }

    /// Returns a core's endpoint, if this broker is registered and unfenced.
    pub(crate) fn endpoint<'i>(&self, image: &'i Image, core: usize) -> Option<&'i Endpoint> {
        let listener = self.0.config.listeners.iter().find(|listener| listener.core == Some(core))?;
        let broker = image.brokers.get(&self.0.config.node_id).filter(|broker| !broker.is_fenced)?;
        broker.endpoint(&listener.name)
    }

    /// Returns the node id and endpoint of every core.
    pub(crate) fn endpoints<'i>(&self, image: &'i Image) -> impl Iterator<Item = (i32, &'i Endpoint)> {
        (0..self.0.cores).filter_map(|core| Some((self.id(core), self.endpoint(image, core)?)))
    }

    /// Replaces this broker's id in `nodes` with the node id of the core that owns the partition.
    pub(crate) fn replace<'n>(&self, id: PartitionId, nodes: impl IntoIterator<Item = &'n mut i32>) {
        let core_node_id = self.id(self.0.owner(id));
        nodes
            .into_iter()
            .filter(|node| **node == self.0.config.node_id)
            .for_each(|node| *node = core_node_id);
    }
}

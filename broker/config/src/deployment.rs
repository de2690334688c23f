//! Whether a node is part of a cluster. Its settings do not always tell: the only controller of ten brokers
//! has the same ones as a single node.

use std::collections::BTreeSet;

use super::controller_listeners;
use super::keys::*;
use super::roles::{self, OtherControllers};
use super::values::Values;

/// What a node's metadata log shows about other nodes. The default stands for an empty log.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct StoredNodes {
    pub has_registrations: bool,
    pub other_brokers: BTreeSet<i32>,
    pub other_voters: BTreeSet<i32>,
    /// One of the other brokers is not fenced.
    pub has_running_broker: bool,
    /// This node was not their controller when it last ran: it ran alone, or the log is a broker's copy.
    pub is_detached: bool,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Deployment {
    pub(crate) kind: Kind,
    /// Whether this node is a controller whose quorum has other voters; `None` if that is not known.
    pub(crate) has_other_voters: Option<bool>,
    /// The other brokers and voters in the metadata, if that was read.
    pub(crate) other_nodes: BTreeSet<i32>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Kind {
    SingleNode,
    /// The metadata is on another machine or unreadable, or is yet to be fetched.
    Unknown,
    /// The metadata has other nodes, but this one has run without them, or is told to.
    Detached,
    /// The controller of brokers that are all stopped, possibly for good.
    StoppedCluster,
    /// The metadata has other voters or running brokers.
    RunningCluster,
    /// The settings are those of no single node.
    DeclaredCluster,
}

impl Deployment {
    /// `stored` is called only if the settings leave a doubt, and returns `None` if it cannot tell.
    pub(crate) fn of(
        values: &Values,
        controllers: &OtherControllers,
        stored: impl FnOnce() -> Option<StoredNodes>,
    ) -> Self {
        let declared = roles::is_cluster_configuration(values).then_some(Kind::DeclaredCluster);
        let can_be_joined =
            values.has_role("controller") && !controller_listeners::declared(values).is_empty();
        let unread = |kind, has_other_voters| Self {
            kind: declared.unwrap_or(kind),
            has_other_voters,
            other_nodes: BTreeSet::new(),
        };
        if !can_be_joined || roles::names_several_controllers(values) {
            return unread(Kind::SingleNode, Some(can_be_joined));
        }
        let is_conclusive = |it: &StoredNodes| {
            it.has_registrations || !it.other_voters.is_empty() || *controllers == OtherControllers::None
        };
        let Some(stored) = stored().filter(is_conclusive) else {
            let is_static = !values.get(CONTROLLER_QUORUM_VOTERS).is_empty();
            return unread(Kind::Unknown, is_static.then_some(false));
        };
        let (other_nodes, has_other_voters) =
            (&stored.other_brokers | &stored.other_voters, !stored.other_voters.is_empty());
        let kind = if other_nodes.is_empty() {
            Kind::SingleNode
        } else if stored.is_detached || values.get(OPEN_CONTROLLER_LISTENER) == "off" {
            Kind::Detached
        } else if stored.has_running_broker || has_other_voters {
            Kind::RunningCluster
        } else {
            Kind::StoppedCluster
        };
        Self { kind: declared.unwrap_or(kind), has_other_voters: Some(has_other_voters), other_nodes }
    }

    /// Whether the node must refuse to start if it cannot be part of a cluster. Otherwise it starts alone.
    pub fn requires_cluster(&self) -> bool {
        matches!(self.kind, Kind::RunningCluster | Kind::DeclaredCluster)
    }

    /// Words a finding that matters only in a cluster; `None` on a single node.
    pub(crate) fn warning(&self, finding: &str) -> Option<String> {
        match self.kind {
            Kind::SingleNode => None,
            Kind::Unknown => Some(format!("if this node is part of a cluster: {finding}")),
            Kind::DeclaredCluster => Some(finding.to_owned()),
            _ => Some(format!(
                "the metadata has the other nodes {:?}, but {finding}",
                Vec::from_iter(&self.other_nodes)
            )),
        }
    }
}

//! The metrics that are combined over a node's cores, so that their series do not multiply with the cores.

use std::collections::BTreeMap;

use super::Snapshot;
use super::phases::RequestPhases;
use super::software::ClientSoftware;
use super::state::{ListenerCounts, ReplicaLags};
use super::users::UserTraffic;

#[derive(Debug, Default)]
pub(crate) struct NodeMetrics {
    /// By API key.
    pub(super) phases: BTreeMap<i16, RequestPhases>,
    pub(super) follower_fetched_bytes: u64,
    pub(super) lags: ReplicaLags,
    pub(super) non_preferred_leaders: usize,
    pub(super) listeners: BTreeMap<String, ListenerCounts>,
    pub(super) software: ClientSoftware,
    pub(super) users: UserTraffic,
}

impl NodeMetrics {
    pub(super) fn combine<'a>(cores: impl Iterator<Item = &'a Snapshot> + Clone) -> Self {
        let mut node = Self {
            software: ClientSoftware::combine(cores.clone().map(|it| &it.state.software)),
            users: UserTraffic::combine(cores.clone().map(|it| &it.state.users)),
            ..Self::default()
        };
        for Snapshot { apis, follower_fetched_bytes, state, .. } in cores {
            apis.iter().for_each(|(key, api)| node.phases.entry(*key).or_default().add(&api.phases));
            node.follower_fetched_bytes += follower_fetched_bytes;
            node.lags.include(&state.replicas.lags);
            node.non_preferred_leaders += state.replicas.non_preferred_leaders;
            node.listeners.extend(state.listeners.clone());
        }
        node
    }
}

//! What an operator does to a cluster, with the requests that the command-line tools send. A request is sent
//! once and may fail; nothing is sent while there is no active controller.

use std::fmt::Debug;

use cluster::metadata::features::ELIGIBLE_LEADER_REPLICAS;
use cluster::metadata::{Image, NO_LEADER, Partition, Topic};
use protocol::error_code::ErrorCode;
use protocol::ids::Uuid;
use protocol::messages::alter_partition_reassignments_request::{ReassignablePartition, ReassignableTopic};
use protocol::messages::elect_leaders_request::TopicPartitions;
use protocol::messages::update_features_request::FeatureUpdateKey;
use protocol::messages::{
    AddRaftVoterRequest, AddRaftVoterResponse, AlterPartitionReassignmentsRequest,
    AlterPartitionReassignmentsResponse, DescribeQuorumRequest, DescribeQuorumResponse, ElectLeadersRequest,
    ElectLeadersResponse, Message, RemoveRaftVoterRequest, RemoveRaftVoterResponse, UpdateFeaturesRequest,
    UpdateFeaturesResponse, add_raft_voter_request, describe_quorum_request,
};

use super::Run;
use crate::metadata::Metadata;
use crate::operator::request;
use crate::topology::{CLUSTER_ID, CONTROLLER_LISTENER, Voters, controller_address};
use crate::users::USERS;

const TIMEOUT_MS: i32 = 2000;
const PREFERRED_ELECTION: ElectLeadersRequest =
    ElectLeadersRequest { election_type: 0, topic_partitions: None, timeout_ms: TIMEOUT_MS };
/// About as many as a handover takes.
pub(super) const HANDOVER_STEPS: u64 = 400;
pub(super) const UNCLEAN: i8 = 1;
pub(super) const UPGRADE: i8 = 1;
const SAFE_DOWNGRADE: i8 = 2;

impl Run {
    /// Makes a random ISR member the preferred leader of each partition, and elects it.
    pub(super) fn elect_random_leaders(&self) {
        self.prefer_random_leaders();
        self.elect_preferred_leaders();
    }

    pub(super) fn elect_preferred_leaders(&self) {
        self.call_controller::<_, ElectLeadersResponse>(2, PREFERRED_ELECTION);
    }

    /// Like [`Self::elect_random_leaders`], but returns at a random point of the handover.
    pub(super) fn start_random_election(&self) {
        self.prefer_random_leaders();
        let Some(active) = self.active_controller() else { return };
        let electing = request::<_, ElectLeadersResponse>(
            controller_address(self.quorum()[active].id),
            2,
            PREFERRED_ELECTION,
        );
        self.operator.process.spawn(0, async move { _ = electing.await });
        self.world.run_steps(self.world.below(HANDOVER_STEPS));
    }

    fn prefer_random_leaders(&self) {
        self.world.trace(format_args!("random leaders are elected"));
        self.reassign(|metadata, _, partition| {
            let candidates = metadata.candidates(partition);
            let leader = *candidates.get(self.world.below(candidates.len().max(1) as u64) as usize)?;
            let others = partition.replicas.iter().copied().filter(|id| *id != leader);
            (!partition.is_being_reassigned()).then(|| std::iter::once(leader).chain(others).collect())
        });
    }

    /// Removes a broker's replicas from the partitions that have two other in-sync replicas.
    pub(super) fn remove_replicas(&self, broker: i32) {
        self.world.trace(format_args!("the replicas of broker {broker} are removed"));
        self.reassign(|metadata, _, partition| {
            let others: Vec<i32> =
                metadata.candidates(partition).into_iter().filter(|id| *id != broker).collect();
            (others.len() == 2).then_some(others)
        });
    }

    /// Gives every registered broker a replica of every partition. Kafka: a broker that has missed both the
    /// removal of a compacted replica and its return cannot know that it lacks tombstones, so an operator
    /// waits until it has applied the first.
    pub(super) fn restore_replicas(&self) {
        let has_applied = |id: i32, partition: &Partition| {
            let is_current = |image: &Image| {
                let applied = image.topics.by_name(USERS).and_then(|topic| topic.partition(0));
                applied.is_some_and(|it| it.partition_epoch == partition.partition_epoch)
            };
            let node = &self.nodes[id as usize - 1];
            node.is_open() && node.inspect(|| server::simulated::with_image(is_current)) == Some(true)
        };
        self.reassign(|metadata, topic, partition| {
            let missing =
                metadata.image().brokers.keys().copied().filter(|id| !partition.replicas.contains(id));
            let added: Vec<i32> =
                missing.filter(|id| &*topic.name != USERS || has_applied(*id, partition)).collect();
            (!added.is_empty()).then(|| [&partition.replicas[..], &added].concat())
        });
    }

    /// Moves the partitions for which `target` returns replicas.
    pub(super) fn reassign(&self, target: impl Fn(&Metadata, &Topic, &Partition) -> Option<Vec<i32>>) {
        let metadata = self.metadata();
        let reassignment = |topic: &Topic| {
            let partitions = topic.partitions().iter().filter_map(|partition| {
                let replicas = Some(target(&metadata, topic, partition)?);
                Some(ReassignablePartition { partition_index: partition.index, replicas })
            });
            ReassignableTopic { name: topic.name.to_string(), partitions: partitions.collect() }
        };
        let topics: Vec<_> =
            metadata.image().topics.iter().map(reassignment).filter(|it| !it.partitions.is_empty()).collect();
        if !topics.is_empty() {
            self.world.trace(format_args!("reassigning {topics:?}"));
            let request =
                AlterPartitionReassignmentsRequest { timeout_ms: TIMEOUT_MS, topics, ..Default::default() };
            self.call_controller::<_, AlterPartitionReassignmentsResponse>(0, request);
        }
    }

    /// Elects a replica outside the ISR for the topic's first partition, if that has no leader. Returns the
    /// new leader epoch, unless the election has certainly not happened.
    pub(super) fn elect_uncleanly(&self, topic: &str) -> Option<i32> {
        let before = self.metadata().first_partition(topic).filter(|it| it.leader == NO_LEADER)?.leader_epoch;
        self.active_controller()?;
        self.world.trace(format_args!("an unclean election for {topic}"));
        let topic_partitions = Some(vec![TopicPartitions { topic: topic.to_owned(), partitions: vec![0] }]);
        let request =
            ElectLeadersRequest { election_type: UNCLEAN, topic_partitions, timeout_ms: TIMEOUT_MS };
        let response: Option<ElectLeadersResponse> = self.call_controller(2, request);
        let result =
            response.as_ref().and_then(|it| it.replica_election_results.first()?.partition_result.first());
        match result.map(|it| ErrorCode(it.error_code)) {
            Some(ErrorCode::ELECTION_NOT_NEEDED | ErrorCode::ELIGIBLE_LEADERS_NOT_AVAILABLE) => None,
            _ => Some(before + 1),
        }
    }

    /// Starts to create, configure and perhaps delete a topic, through a broker or at a controller.
    pub(super) fn change_topics(&mut self, at: usize) {
        let controller = self.active_controller().filter(|_| self.random.one_in(2));
        let to = controller.map_or(self.nodes[at].address, |at| controller_address(self.quorum()[at].id));
        self.world.trace(format_args!("topics are changed at {to}"));
        let replicas = self.metadata().image().brokers.len() as i16;
        let changing = self.topic_changes.clone().run(to, replicas, !self.random.one_in(3));
        self.operator.process.spawn(0, async move { _ = changing.await });
    }

    /// The ids and directory ids of the voters, unless the leader has uncommitted records.
    pub(super) fn voters(&self) -> Option<Vec<(i32, Uuid)>> {
        let partitions = vec![describe_quorum_request::PartitionData { partition_index: 0 }];
        let topic =
            describe_quorum_request::TopicData { topic_name: "__cluster_metadata".to_owned(), partitions };
        let response: DescribeQuorumResponse =
            self.call_controller(2, DescribeQuorumRequest { topics: vec![topic] })?;
        let quorum = response.topics.first()?.partitions.first()?;
        let voters = quorum.current_voters.iter();
        let is_settled =
            quorum.error_code == 0 && voters.clone().all(|it| it.log_end_offset <= quorum.high_watermark);
        is_settled.then(|| voters.map(|it| (it.replica_id, it.replica_directory_id)).collect())
    }

    /// Describes a controller that is not a voter with its present disk, if there is one. Unless controllers
    /// join by themselves, also requests the next change that makes it one.
    pub(super) fn restore_voters(&self) -> Option<String> {
        let Some(voters) = self.voters() else { return Some("the quorum has no settled leader".to_owned()) };
        let mut identities =
            self.quorum().iter().map(|node| (node.id, node.directory_id().unwrap_or(Uuid::ZERO)));
        let (id, directory_id) =
            identities.find(|it| self.topology.voters != Voters::Static && !voters.contains(it))?;
        if self.topology.voters == Voters::Dynamic {
            match voters.iter().find(|(voter, _)| *voter == id) {
                Some(replaced) => self.remove_voter(*replaced),
                None => self.add_voter((id, directory_id)),
            }
        }
        Some(format!("node {id} with directory {directory_id} is not among the voters {voters:?}"))
    }

    fn add_voter(&self, (voter_id, voter_directory_id): (i32, Uuid)) {
        self.world.trace(format_args!("voter {voter_id} is added"));
        let (name, address) = (CONTROLLER_LISTENER.to_owned(), controller_address(voter_id));
        let listener =
            add_raft_voter_request::Listener { name, host: address.ip().to_string(), port: address.port() };
        let request = AddRaftVoterRequest {
            cluster_id: Some(CLUSTER_ID.to_owned()),
            timeout_ms: TIMEOUT_MS,
            voter_id,
            voter_directory_id,
            listeners: vec![listener],
            ..Default::default()
        };
        self.call_controller::<_, AddRaftVoterResponse>(0, request);
    }

    pub(super) fn remove_voter(&self, (voter_id, voter_directory_id): (i32, Uuid)) {
        self.world.trace(format_args!("voter {voter_id} is removed"));
        let request =
            RemoveRaftVoterRequest { cluster_id: Some(CLUSTER_ID.to_owned()), voter_id, voter_directory_id };
        self.call_controller::<_, RemoveRaftVoterResponse>(0, request);
    }

    pub(super) fn set_feature(&self, feature: &str, max_version_level: i16, upgrade_type: i8) {
        self.world.trace(format_args!("{feature} is set to {max_version_level}"));
        let feature = feature.to_owned();
        let feature_updates =
            vec![FeatureUpdateKey { feature, max_version_level, upgrade_type, ..Default::default() }];
        let request = UpdateFeaturesRequest { timeout_ms: TIMEOUT_MS, feature_updates, validate_only: false };
        self.call_controller::<_, UpdateFeaturesResponse>(1, request);
    }

    /// Waits for the cluster's first records, and gives it the features of its topology.
    pub(super) fn set_initial_features(&mut self) {
        self.eventually(|run| {
            if !run.topology.has_elr {
                run.set_feature(ELIGIBLE_LEADER_REPLICAS, 0, SAFE_DOWNGRADE);
            }
            let features = run.metadata().image().features.clone();
            let are_set = !features.is_empty()
                && features.contains_key(ELIGIBLE_LEADER_REPLICAS) == run.topology.has_elr;
            (!are_set).then(|| format!("the cluster has the features {features:?}"))
        });
    }

    pub(super) fn call_controller<Q, A>(&self, version: i16, request: Q) -> Option<A>
    where
        Q: Message + Debug + 'static,
        A: Message + Debug + 'static,
    {
        let active = &self.quorum()[self.active_controller()?];
        self.operator.call(controller_address(active.id), version, request)
    }
}

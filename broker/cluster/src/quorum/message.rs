//! The requests and responses between controllers.

use protocol::error_code::ErrorCode;
use protocol::ids::Uuid;
use protocol::messages::voters_record::Endpoint;
use protocol::messages::*;

use crate::metadata::control::KRAFT_VERSION;
use crate::metadata::features;

/// A request of a KRaft API.
#[derive(Clone, Debug, PartialEq)]
pub enum Request {
    Vote(VoteRequest),
    BeginQuorumEpoch(BeginQuorumEpochRequest),
    EndQuorumEpoch(EndQuorumEpochRequest),
    Fetch(FetchRequest),
    FetchSnapshot(FetchSnapshotRequest),
    DescribeQuorum(DescribeQuorumRequest),
    AddRaftVoter(AddRaftVoterRequest),
    RemoveRaftVoter(RemoveRaftVoterRequest),
    UpdateRaftVoter(UpdateRaftVoterRequest),
    /// Only sent: it probes an address, and which levels of `kraft.version` a new voter supports.
    ApiVersions(ApiVersionsRequest),
}

/// The response to the [`Request`] of the same name.
#[derive(Clone, Debug, PartialEq)]
pub enum Response {
    Vote(VoteResponse),
    BeginQuorumEpoch(BeginQuorumEpochResponse),
    EndQuorumEpoch(EndQuorumEpochResponse),
    Fetch(FetchResponse),
    FetchSnapshot(FetchSnapshotResponse),
    DescribeQuorum(DescribeQuorumResponse),
    AddRaftVoter(AddRaftVoterResponse),
    RemoveRaftVoter(RemoveRaftVoterResponse),
    UpdateRaftVoter(UpdateRaftVoterResponse),
    ApiVersions(ApiVersionsResponse),
}

impl Response {
    /// Drops the fields that the request's version lacks, so that the response can be encoded in it.
    pub fn for_version(mut self, version: i16) -> Self {
        match &mut self {
            Self::Vote(it) if version < 1 => it.node_endpoints.clear(),
            Self::BeginQuorumEpoch(it) if version < 1 => it.node_endpoints.clear(),
            Self::EndQuorumEpoch(it) if version < 1 => it.node_endpoints.clear(),
            Self::Fetch(it) if version < 16 => it.node_endpoints.clear(),
            Self::FetchSnapshot(it) if version < 1 => it.node_endpoints.clear(),
            Self::DescribeQuorum(it) if version < 2 => {
                it.nodes.clear();
                let partitions = it.topics.iter_mut().flat_map(|topic| &mut topic.partitions);
                for replica in partitions.flat_map(|it| it.current_voters.iter_mut().chain(&mut it.observers))
                {
                    replica.replica_directory_id = Uuid::ZERO;
                }
            }
            _ => {}
        }
        self
    }

    /// The error of the whole response or else of its partition.
    pub(super) fn error(&self) -> ErrorCode {
        macro_rules! error {
            ($response:ident, $topics:ident) => {{
                let partition = $response.$topics.first().and_then(|topic| topic.partitions.first());
                match $response.error_code {
                    0 => partition.map_or(ErrorCode::UNKNOWN_SERVER_ERROR.0, |it| it.error_code),
                    code => code,
                }
            }};
        }
        ErrorCode(match self {
            Self::Vote(it) => error!(it, topics),
            Self::BeginQuorumEpoch(it) => error!(it, topics),
            Self::EndQuorumEpoch(it) => error!(it, topics),
            Self::Fetch(it) => error!(it, responses),
            Self::FetchSnapshot(it) => error!(it, topics),
            Self::DescribeQuorum(it) => error!(it, topics),
            Self::AddRaftVoter(it) => it.error_code,
            Self::RemoveRaftVoter(it) => it.error_code,
            Self::UpdateRaftVoter(it) => it.error_code,
            Self::ApiVersions(it) => it.error_code,
        })
    }

    /// What the response reports about the epoch. Its endpoint belongs to the listener of the request.
    pub(super) fn claim(&self, listener: &str) -> Option<Claim> {
        macro_rules! claim {
            ($response:ident, $topics:ident $(, $leader:ident)?) => {{
                let leader = &$response.$topics.first()?.partitions.first()?$(.$leader)?;
                let node = $response.node_endpoints.iter().find(|it| it.node_id == leader.leader_id);
                (leader.leader_epoch, leader.leader_id, node.map(|it| (&it.host, i64::from(it.port))))
            }};
        }
        let (epoch, leader_id, node) = match self {
            // The node at the address belongs to another cluster.
            _ if self.error() == ErrorCode::INCONSISTENT_CLUSTER_ID => return None,
            Self::Vote(it) => claim!(it, topics),
            Self::BeginQuorumEpoch(it) => claim!(it, topics),
            Self::EndQuorumEpoch(it) => claim!(it, topics),
            Self::Fetch(it) => claim!(it, responses, current_leader),
            Self::FetchSnapshot(it) => claim!(it, topics, current_leader),
            _ => return None,
        };
        let endpoint = node.and_then(|(host, port)| {
            Some(Endpoint { name: listener.to_owned(), host: host.clone(), port: port.try_into().ok()? })
        });
        Some(Claim { epoch, leader_id, endpoints: endpoint.into_iter().collect() })
    }
}

/// What a message reports about an epoch.
pub(super) struct Claim {
    pub(super) epoch: i32,
    /// Negative if the sender knows no leader.
    pub(super) leader_id: i32,
    pub(super) endpoints: Vec<Endpoint>,
}

/// Whether an error will recur until an operator acts.
pub(super) fn is_misconfiguration(error: ErrorCode) -> bool {
    matches!(
        error,
        ErrorCode::INCONSISTENT_CLUSTER_ID
            | ErrorCode::CLUSTER_AUTHORIZATION_FAILED
            | ErrorCode::INVALID_VOTER_KEY
            | ErrorCode::INVALID_REQUEST
    )
}

pub(super) fn probe() -> Request {
    Request::ApiVersions(ApiVersionsRequest {
        client_software_name: "millstream".to_owned(),
        client_software_version: env!("CARGO_PKG_VERSION").to_owned(),
        ..ApiVersionsRequest::default()
    })
}

/// The part of this node's ApiVersions response that concerns the quorum.
pub(super) fn api_versions() -> Response {
    let name = features::KRAFT_VERSION.name.to_owned();
    let feature =
        api_versions_response::SupportedFeatureKey { name, min_version: 0, max_version: KRAFT_VERSION };
    Response::ApiVersions(ApiVersionsResponse { supported_features: vec![feature], ..Default::default() })
}

/// The only element of a list. Every KRaft message is about exactly one partition.
pub(super) fn only<T>(items: &[T]) -> Option<&T> {
    if let [item] = items { Some(item) } else { None }
}

/// Copies a list of endpoints into a list of the given type. Each message has a type of its own for them.
macro_rules! endpoints {
    ($from:expr, $($to:ident)::+) => {
        $from
            .iter()
            .map(|it| $($to)::+ { name: it.name.clone(), host: it.host.clone(), port: it.port })
            .collect()
    };
}
pub(super) use endpoints;

/// The name and the id of the metadata log's topic.
pub(super) const TOPIC: &str = "__cluster_metadata";
pub(super) const TOPIC_ID: Uuid = Uuid::ONE;

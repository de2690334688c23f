//! The requests that the tests of the controller listener send.

use std::net::SocketAddr;

use protocol::api_key::ApiKey;
use protocol::error_code::ErrorCode;
use protocol::ids::Uuid;
use protocol::messages::{self as m, Message};
use test_support::wire::{Wire, decode_response, frame};

const METADATA_TOPIC: &str = "__cluster_metadata";

pub(crate) fn log_in(address: SocketAddr, user: &str) -> Wire {
    let mut wire = Wire::connect(address);
    let _: m::SaslHandshakeResponse =
        wire.call(1, &m::SaslHandshakeRequest { mechanism: "PLAIN".to_owned() });
    let auth_bytes = format!("\0{user}\0{user}").into_bytes().into();
    let response: m::SaslAuthenticateResponse = wire.call(2, &m::SaslAuthenticateRequest { auth_bytes });
    assert_eq!(response.error_code, 0, "{response:?}");
    wire
}

/// The error codes of a response, other than NONE.
pub(super) fn errors(response: &impl Message, version: i16) -> Vec<ErrorCode> {
    let mut errors = Vec::new();
    response
        .for_each_error_code(version, |code| errors.extend(Some(ErrorCode(code)).filter(|it| it.is_err())));
    errors
}

/// Sends one request in a given version. Returns the response's errors, or `None` if the connection closes.
type Send = Box<dyn Fn(&mut Wire, i16) -> Option<Vec<ErrorCode>>>;

pub(super) struct Probe {
    pub(super) key: ApiKey,
    pub(super) send: Send,
}

pub(super) fn probe<Q: Message + 'static, A: Message>(request: Q) -> Probe {
    let send: fn(&mut Wire, i16, &Q) -> Option<Vec<ErrorCode>> =
        |wire, version, request| wire.try_call::<_, A>(version, request).ok().map(|it| errors(&it, version));
    let key = ApiKey::from_i16(Q::KEY.unwrap()).unwrap();
    Probe { key, send: Box::new(move |wire, version| send(wire, version, &request)) }
}

/// A harmless request for each API that needs a permission on a controller only.
pub(super) fn controller_probes() -> Vec<Probe> {
    let unknown_broker = m::BrokerHeartbeatRequest { broker_id: 77, ..Default::default() };
    let controller = m::ControllerRegistrationRequest { controller_id: 1, ..Default::default() };
    vec![
        probe::<_, m::VoteResponse>(invalid_vote()),
        probe::<_, m::BeginQuorumEpochResponse>(m::BeginQuorumEpochRequest::default()),
        probe::<_, m::EndQuorumEpochResponse>(m::EndQuorumEpochRequest::default()),
        probe::<_, m::FetchResponse>(metadata_fetch()),
        probe::<_, m::FetchSnapshotResponse>(m::FetchSnapshotRequest::default()),
        probe::<_, m::UpdateRaftVoterResponse>(m::UpdateRaftVoterRequest::default()),
        probe::<_, m::AddRaftVoterResponse>(m::AddRaftVoterRequest::default()),
        probe::<_, m::RemoveRaftVoterResponse>(m::RemoveRaftVoterRequest::default()),
        probe::<_, m::BrokerRegistrationResponse>(m::BrokerRegistrationRequest::default()),
        probe::<_, m::BrokerHeartbeatResponse>(unknown_broker),
        probe::<_, m::ControllerRegistrationResponse>(controller),
        probe::<_, m::AlterPartitionResponse>(m::AlterPartitionRequest::default()),
        probe::<_, m::AllocateProducerIdsResponse>(m::AllocateProducerIdsRequest::default()),
        probe::<_, m::AssignReplicasToDirsResponse>(m::AssignReplicasToDirsRequest::default()),
        probe::<_, m::ReportLogsResponse>(m::ReportLogsRequest::default()),
        probe::<_, m::ReportLoadResponse>(m::ReportLoadRequest::default()),
        probe::<_, m::PollHandoversResponse>(m::PollHandoversRequest::default()),
        probe::<_, m::EnvelopeResponse>(m::EnvelopeRequest::default()),
        probe::<_, m::DescribeClusterResponse>(describe_controllers()),
        probe::<_, m::IncrementalAlterConfigsResponse>(set_config(8, "1", "millstream::net", "INFO")),
    ]
}

/// A request for a vote in epoch 0, which has no election. The response names the leader.
pub(super) fn invalid_vote() -> m::VoteRequest {
    let partitions = vec![m::vote_request::PartitionData { replica_id: 77, ..Default::default() }];
    let topic = m::vote_request::TopicData { topic_name: METADATA_TOPIC.to_owned(), partitions };
    m::VoteRequest { topics: vec![topic], ..Default::default() }
}

/// The first fetch of a node that knows no epoch yet.
pub(super) fn metadata_fetch() -> m::FetchRequest {
    use m::fetch_request::{FetchPartition, FetchTopic};
    let partitions =
        vec![FetchPartition { current_leader_epoch: 0, last_fetched_epoch: 0, ..Default::default() }];
    let topic = FetchTopic { topic_id: Uuid::from_u64_pair(0, 1), partitions, ..Default::default() };
    m::FetchRequest { topics: vec![topic], ..Default::default() }
}

pub(super) fn describe_quorum() -> m::DescribeQuorumRequest {
    let partitions = vec![Default::default()];
    let topic = m::describe_quorum_request::TopicData { topic_name: METADATA_TOPIC.to_owned(), partitions };
    m::DescribeQuorumRequest { topics: vec![topic] }
}

pub(super) fn describe_controllers() -> m::DescribeClusterRequest {
    m::DescribeClusterRequest { endpoint_type: 2, ..Default::default() }
}

pub(super) fn set_config(
    resource_type: i8,
    resource: &str,
    name: &str,
    value: &str,
) -> m::IncrementalAlterConfigsRequest {
    use m::incremental_alter_configs_request::{AlterConfigsResource, AlterableConfig};
    let config =
        AlterableConfig { name: name.to_owned(), config_operation: 0, value: Some(value.to_owned()) };
    let resource =
        AlterConfigsResource { resource_type, resource_name: resource.to_owned(), configs: vec![config] };
    m::IncrementalAlterConfigsRequest { resources: vec![resource], validate_only: false }
}

pub(super) fn create_topic(name: &str, num_partitions: i32) -> m::CreateTopicsRequest {
    let topic = m::create_topics_request::CreatableTopic {
        name: name.to_owned(),
        num_partitions,
        replication_factor: 1,
        ..Default::default()
    };
    m::CreateTopicsRequest { topics: vec![topic], timeout_ms: 30_000, validate_only: false }
}

/// Allows `user` an operation on a topic, or on the cluster.
pub(super) fn acl(
    user: &str,
    host: &str,
    operation: i8,
    topic: Option<&str>,
) -> m::create_acls_request::AclCreation {
    m::create_acls_request::AclCreation {
        resource_type: if topic.is_some() { 2 } else { 4 },
        resource_name: topic.unwrap_or("kafka-cluster").to_owned(),
        principal: format!("User:{user}"),
        host: host.to_owned(),
        operation,
        permission_type: 3,
        ..Default::default()
    }
}

/// A quota with a burst of about one partition.
pub(super) fn mutation_quota(user: &str) -> m::AlterClientQuotasRequest {
    use m::alter_client_quotas_request::{EntityData, EntryData, OpData};
    let entity = vec![EntityData { entity_type: "user".to_owned(), entity_name: Some(user.to_owned()) }];
    let ops = vec![OpData { key: "controller_mutation_rate".to_owned(), value: 0.05, remove: false }];
    m::AlterClientQuotasRequest { entries: vec![EntryData { entity, ops }], validate_only: false }
}

/// The client that an envelope names.
#[derive(Clone, Copy)]
pub(super) struct Client<'a> {
    pub(super) user: &'a str,
    pub(super) address: &'a [u8],
    pub(super) by_token: bool,
}

pub(super) fn envelope(client: Client<'_>, version: i16, request: &impl Message) -> m::EnvelopeRequest {
    let principal = m::DefaultPrincipalData {
        r#type: "User".to_owned(),
        name: client.user.to_owned(),
        token_authenticated: client.by_token,
    };
    m::EnvelopeRequest {
        request_data: frame(version, 5, request).split_off(4).into(),
        request_principal: Some([&[0, 0][..], &principal.to_bytes(0).unwrap()].concat().into()),
        client_host_address: client.address.to_vec().into(),
    }
}

/// Sends a request in an envelope. Returns its response, or the envelope's error.
pub(super) fn forward<A: Message>(
    wire: &mut Wire,
    client: Client<'_>,
    version: i16,
    request: &impl Message,
) -> Result<A, ErrorCode> {
    let response: m::EnvelopeResponse = wire.call(0, &envelope(client, version, request));
    let data = response.response_data.ok_or(ErrorCode(response.error_code))?;
    let (correlation_id, response) = decode_response(&data, version);
    assert_eq!(correlation_id, 5);
    Ok(response)
}

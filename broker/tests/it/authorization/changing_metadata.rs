//! Authorization holds while the metadata changes under a request, and for resources that look absent.

use std::net::Ipv4Addr;
use std::time::Duration;

use protocol::error_code::ErrorCode;
use protocol::ids::Uuid;
use protocol::messages::create_acls_request::AclCreation;
use protocol::messages::create_topics_request::CreatableTopic;
use protocol::messages::delete_topics_request::DeleteTopicState;
use protocol::messages::elect_leaders_request::TopicPartitions;
use protocol::messages::{
    CreateAclsRequest, CreateAclsResponse, CreateTopicsRequest, CreateTopicsResponse, DeleteTopicsRequest,
    DeleteTopicsResponse, ElectLeadersRequest, ElectLeadersResponse, FetchRequest, FetchResponse, Message,
};
use protocol::records::compression::Codec;
use test_broker::server::Server;
use test_broker::share_consumer::{ShareConsumer, set_start_offsets};
use test_support::test_dir::TestDir;
use test_support::wire::{self, Received, Wire};

use super::{RESOURCES, SETTINGS, allow};

const APPLICATION: Ipv4Addr = Ipv4Addr::new(127, 0, 0, 2);
const DENY: i8 = 2;

/// A broker, an administrator, and an application that has only some operations on all topics.
struct Setup {
    admin: Wire,
    application: Wire,
    broker: Server,
    _directory: TestDir,
}

impl Setup {
    fn new(name: &str, operations: &[&str]) -> Self {
        let directory = TestDir::new(name);
        let broker = Server::with_config(&directory, SETTINGS);
        let address = broker.address();
        let (admin, application) = (Wire::connect(address), Wire::connect_from(APPLICATION, address));
        let mut setup = Self { admin, application, broker, _directory: directory };
        let of_admin = RESOURCES[2..].iter().map(|of| allow(Ipv4Addr::LOCALHOST, ("ALL", of)));
        let of_application = operations.iter().map(|operation| allow(APPLICATION, (operation, "TOPIC")));
        setup.create_acls(of_admin.chain(of_application).collect());
        setup
    }

    fn create_acls(&mut self, creations: Vec<AclCreation>) {
        let created: CreateAclsResponse = self.admin.call(3, &CreateAclsRequest { creations });
        assert!(created.results.iter().all(|result| result.error_code == 0), "{created:?}");
    }

    fn response<A: Message>(&mut self, version: i16) -> A {
        match self.application.receive(Duration::from_secs(30)) {
            Received::Frame(frame) => wire::decode_response(&frame, version).1,
            other => panic!("{}: {other:?}", A::NAME),
        }
    }
}

#[test]
fn a_topic_being_created_is_not_deleted_without_permission() {
    let mut setup = Setup::new("access-delete", &["CREATE", "DESCRIBE"]);
    for name in (0..5).map(|number| format!("orders-{number}")) {
        let topic = CreatableTopic {
            name: name.clone(),
            num_partitions: 1,
            replication_factor: 1,
            ..Default::default()
        };
        let create = CreateTopicsRequest { topics: vec![topic], ..Default::default() };
        let delete =
            DeleteTopicsRequest { topic_names: vec![name], timeout_ms: 30_000, ..Default::default() };
        setup.application.send(&[wire::frame(7, 1, &create), wire::frame(5, 2, &delete)].concat()).unwrap();
        assert_eq!(setup.response::<CreateTopicsResponse>(7).topics[0].error_code, 0);
        let error = ErrorCode(setup.response::<DeleteTopicsResponse>(5).responses[0].error_code);
        let expected_errors = [ErrorCode::UNKNOWN_TOPIC_OR_PARTITION, ErrorCode::TOPIC_AUTHORIZATION_FAILED];
        assert!(expected_errors.contains(&error), "{error}");
    }
}

#[test]
fn an_id_that_cannot_be_authorized_does_not_reach_the_controller() {
    let mut setup = Setup::new("access-delete-id", &["DESCRIBE"]);
    let topics = vec![DeleteTopicState { name: None, topic_id: Uuid([7; 16]) }];
    // The controller would return REQUEST_TIMED_OUT.
    let request = DeleteTopicsRequest { topics, timeout_ms: 0, ..Default::default() };
    let response: DeleteTopicsResponse = setup.application.call(6, &request);
    assert_eq!(ErrorCode(response.responses[0].error_code), ErrorCode::UNKNOWN_TOPIC_ID);
}

#[test]
fn a_waiting_fetch_gets_no_records_after_its_permission_is_revoked() {
    let mut setup = Setup::new("access-waiting-fetch", &["READ"]);
    setup.admin.create_topic("orders", 1);
    let fetch = wire::fetch_request("orders", 0, 0, 1 << 20);
    let fetch = FetchRequest { min_bytes: 1, max_wait_ms: 60_000, ..fetch };
    setup.application.send(&wire::frame(12, 1, &fetch)).unwrap();
    assert!(matches!(setup.application.receive(Duration::from_millis(200)), Received::TimedOut));
    setup.create_acls(vec![AclCreation { permission_type: DENY, ..allow(APPLICATION, ("READ", "TOPIC")) }]);
    assert_eq!(setup.admin.produce("orders", 0, &wire::batch_of(Codec::None, b"secret")).error_code, 0);
    let partition = setup.response::<FetchResponse>(12).responses.remove(0).partitions.remove(0);
    assert_eq!(ErrorCode(partition.error_code), ErrorCode::TOPIC_AUTHORIZATION_FAILED);
    assert!(partition.records.unwrap_or_default().is_empty());
}

#[test]
fn a_waiting_share_fetch_gets_no_records_after_its_permission_is_revoked() {
    for (resource, error) in [("TOPIC", "TOPIC_AUTHORIZATION_FAILED"), ("GROUP", "")] {
        let mut setup = Setup::new(&format!("access-waiting-share-fetch-{resource}"), &["READ"]);
        setup.create_acls(vec![allow(APPLICATION, ("READ", "GROUP"))]);
        setup.admin.create_topic("jobs", 1);
        let topic = set_start_offsets(&mut setup.admin, "jobs", &[0]);
        let wire = Wire::connect_from(APPLICATION, setup.broker.address());
        let mut consumer = ShareConsumer::new(wire, "jobs", "worker", topic, 1);
        consumer.start_waiting(&setup.broker);
        setup.create_acls(vec![AclCreation {
            permission_type: DENY,
            ..allow(APPLICATION, ("READ", resource))
        }]);
        assert_eq!(setup.admin.produce("jobs", 0, &wire::batch_of(Codec::None, b"secret")).error_code, 0);
        assert_eq!(consumer.receive(), error);
        assert_eq!(consumer.fetch(), format!("{resource}_AUTHORIZATION_FAILED"));
    }
}

#[test]
fn an_invalid_fetch_does_not_reveal_whether_a_topic_exists() {
    let mut setup = Setup::new("access-invalid-fetch", &[]);
    setup.admin.create_topic("orders", 1);
    for topic in ["orders", "absent"] {
        let fetch = FetchRequest { isolation_level: 9, ..wire::fetch_request(topic, 0, 0, 1 << 20) };
        let response: FetchResponse = setup.application.call(12, &fetch);
        let errors = [response.error_code, response.responses[0].partitions[0].error_code].map(ErrorCode);
        assert_eq!(errors, [ErrorCode::NONE, ErrorCode::TOPIC_AUTHORIZATION_FAILED], "{topic}");
    }
}

#[test]
fn an_unauthorized_election_gets_a_response_in_version_0() {
    let mut setup = Setup::new("access-election", &[]);
    let topics = vec![TopicPartitions { topic: "orders".to_owned(), partitions: vec![0] }];
    let request = ElectLeadersRequest { topic_partitions: Some(topics), ..Default::default() };
    let response: ElectLeadersResponse = setup.application.call(0, &request);
    let error = ErrorCode(response.replica_election_results[0].partition_result[0].error_code);
    assert_eq!(error, ErrorCode::CLUSTER_AUTHORIZATION_FAILED);
}

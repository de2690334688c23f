//! Access to streams groups, and to the topics that the broker creates for them.

use std::net::Ipv4Addr;

use protocol::error_code::ErrorCode;
use protocol::messages::streams_group_heartbeat_request::{Subtopology, TopicInfo, Topology};
use protocol::messages::update_features_request::FeatureUpdateKey;
use protocol::messages::*;
use test_broker::server::Server;
use test_support::test_dir::TestDir;
use test_support::wire::Wire;

use super::requests::{self, Probe, TOPIC, probe};
use super::{RESOURCES, SETTINGS, allow};

const APPLICATION: &str = "application";

/// Joins a group that needs a changelog with the group's name.
fn join(wire: &mut Wire, group: &str) -> StreamsGroupHeartbeatResponse {
    let subtopology = Subtopology {
        source_topics: vec![TOPIC.to_owned()],
        state_changelog_topics: vec![TopicInfo { name: group.to_owned(), ..Default::default() }],
        ..Default::default()
    };
    let request = StreamsGroupHeartbeatRequest {
        group_id: group.to_owned(),
        member_id: "member".to_owned(),
        rebalance_timeout_ms: 300_000,
        topology: Some(Topology { epoch: 0, subtopologies: vec![subtopology] }),
        active_tasks: Some(Vec::new()),
        standby_tasks: Some(Vec::new()),
        warmup_tasks: Some(Vec::new()),
        ..Default::default()
    };
    wire.call(1, &request)
}

fn is_creation_denied(response: &StreamsGroupHeartbeatResponse) -> bool {
    response.status.iter().flatten().any(|status| status.status_detail.contains("CREATE is not allowed"))
}

fn describe_request() -> StreamsGroupDescribeRequest {
    StreamsGroupDescribeRequest { group_ids: vec![APPLICATION.to_owned()], ..Default::default() }
}

pub(super) fn prepare(admin: &mut Wire) {
    assert_eq!(join(admin, APPLICATION).error_code, 0);
}

pub(super) fn probes() -> Vec<Probe> {
    let heartbeat = |wire: &mut Wire, caller| {
        let response = join(wire, &format!("{APPLICATION}-{caller}"));
        format!("error_code: {}, status: {}", response.error_code, is_creation_denied(&response))
    };
    vec![
        Probe { api: "StreamsGroupHeartbeat", send: Box::new(heartbeat) },
        probe::<_, StreamsGroupDescribeResponse>(1, |_| describe_request()),
        probe::<_, StreamsGroupTopologyDescriptionUpdateResponse>(0, |_| {
            StreamsGroupTopologyDescriptionUpdateRequest {
                group_id: APPLICATION.to_owned(),
                ..Default::default()
            }
        }),
    ]
}

#[test]
fn internal_topics_need_the_callers_permission_and_groups_need_the_feature() {
    let directory = TestDir::new("streams-access");
    let broker = Server::with_config(&directory, SETTINGS);
    let mut admin = Wire::connect(broker.address());
    requests::prepare(&mut admin);
    let host = Ipv4Addr::new(127, 1, 0, 1);
    let mut creations = vec![allow(host, ("READ", "GROUP")), allow(host, ("DESCRIBE", "TOPIC"))];
    creations.extend(RESOURCES[2..].iter().map(|of| allow(Ipv4Addr::LOCALHOST, ("ALL", of))));
    let _: CreateAclsResponse = admin.call(3, &CreateAclsRequest { creations });

    assert!(is_creation_denied(&join(&mut Wire::connect_from(host, broker.address()), "denied")));
    assert!(!is_creation_denied(&join(&mut admin, "allowed")));
    // The controller decides in order, so both creations would be complete after this one.
    admin.create_topic("later", 1);
    let listed: MetadataResponse = admin.call(9, &MetadataRequest { topics: None, ..Default::default() });
    let exists = |name| listed.topics.iter().any(|topic| topic.name.as_deref() == Some(name));
    assert_eq!(["denied", "allowed"].map(exists), [false, true]);

    let update =
        FeatureUpdateKey { feature: "streams.version".to_owned(), upgrade_type: 2, ..Default::default() };
    let request = UpdateFeaturesRequest { feature_updates: vec![update], ..Default::default() };
    let _: UpdateFeaturesResponse = admin.call(1, &request);
    let described: StreamsGroupDescribeResponse = admin.call(1, &describe_request());
    let errors = [join(&mut admin, "allowed").error_code, described.groups[0].error_code];
    assert_eq!(errors.map(ErrorCode), [ErrorCode::UNSUPPORTED_VERSION; 2]);
}

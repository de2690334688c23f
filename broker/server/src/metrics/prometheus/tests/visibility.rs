//! The series that each kind of caller gets.

use std::net::Ipv4Addr;
use std::sync::Arc;

use cluster::access::{Authorizer, Operation, PatternType, PermissionType, Principal, ResourceType};
use cluster::metadata::{Image, MetadataRecord};
use protocol::ids::Uuid;
use protocol::messages::{AccessControlEntryRecord, TopicRecord};
use test_support::metrics_page::MetricsPage;

use super::*;

/// A user that may describe everything but one resource.
fn denied(kind: ResourceType, name: &str) -> Viewer {
    let acl = |number, kind: ResourceType, name: &str, permission: PermissionType| {
        MetadataRecord::AccessControlEntry(AccessControlEntryRecord {
            id: Uuid::from_u64_pair(1, number),
            resource_type: kind.code(),
            resource_name: name.to_owned(),
            pattern_type: PatternType::Literal.code(),
            principal: "User:bob".to_owned(),
            host: "*".to_owned(),
            operation: Operation::Describe.code(),
            permission_type: permission.code(),
        })
    };
    let allowed = (1..).zip(ResourceType::ALL).map(|(at, kind)| acl(at, *kind, "*", PermissionType::Allow));
    let topic = TopicRecord { name: "a.b".to_owned(), topic_id: Uuid::from_u64_pair(2, 1) };
    let mut image = Image::new("c");
    for record in allowed.chain([acl(0, kind, name, PermissionType::Deny), MetadataRecord::Topic(topic)]) {
        image.apply(&record, 0).unwrap();
    }
    Viewer::user(Authorizer::default(), Arc::new(image), Principal::user("bob"), Ipv4Addr::LOCALHOST.into())
}

#[test]
fn exactly_the_series_with_hidden_names_are_omitted_and_counted() {
    let mut scrape = complete_scrape();
    let pushed = |label: &str| Series {
        name: "pushed".into(),
        labels: format!("client_id=\"\",client_instance_id=\"1\",{label}").into(),
        value: 1.0,
    };
    let labels = ["topic=\"a_b\"", "group_id=\"workers\"", "transactional_id=\"x\"", "node_id=\"1\""];
    scrape.cores[0].as_mut().unwrap().state.clients.pushed = vec![labels.map(pushed).into()];
    let all = encode(&scrape);
    for (viewer, labels) in [
        (Viewer::Anonymous, &["topic=", "group=", "user=\"alice", "client_instance_id="][..]),
        (denied(ResourceType::Topic, "t"), &["topic=\"t\""]),
        (denied(ResourceType::Topic, "a.b"), &["topic=\"a_b\""]),
        (denied(ResourceType::Group, "a \"g\""), &["group=\"a "]),
        (denied(ResourceType::Group, "workers"), &["\"workers\""]),
        (denied(ResourceType::TransactionalId, "x"), &["transactional_id="]),
        (denied(ResourceType::Cluster, "kafka-cluster"), &["user=\"alice", "client_instance_id="]),
    ] {
        let page = crate::metrics::prometheus::encode(&scrape, &viewer);
        let is_sample = |line: &&str| !line.starts_with('#') && !line.contains("hidden_series");
        let (hidden, shown): (Vec<_>, Vec<_>) =
            all.lines().filter(is_sample).partition(|line| labels.iter().any(|it| line.contains(it)));
        assert_eq!(Vec::from_iter(page.lines().filter(is_sample)), shown, "{labels:?}");
        assert!(!hidden.is_empty(), "{labels:?}");
        MetricsPage::parse(&page).assert_values(&[("hidden_series", hidden.len())]);
    }
}

//! The cluster and its brokers.

use client::admin::cluster::Node;
use serde_json::json;

use super::object::Object;
use super::request::Request;
use crate::rest::error::RestError;

pub(super) fn cluster(request: &mut Request<'_, '_>) -> Result<Vec<Object>, RestError> {
    let at = &request.cluster;
    let fields = json!({
        // Kafka: clients cannot reach the controllers, so any broker is presented as the controller.
        "controller": request.brokers().first().map(|node| at.item("broker", node.id).link()),
        "acls": at.link_to("acls"),
        "brokers": at.link_to("brokers"),
        "broker_configs": at.link_to("broker-configs"),
        "consumer_groups": at.link_to("consumer-groups"),
        "topics": at.link_to("topics"),
        "partition_reassignments": at.link_to("topics/-/partitions/-/reassignment"),
    });
    Ok(vec![at.object("KafkaCluster", fields)])
}

pub(super) fn select(request: &mut Request<'_, '_>) -> Result<Vec<Object>, RestError> {
    let describe = |node: &Node| {
        let at = request.cluster.item("broker", node.id);
        let (host, port) = node.address.rsplit_once(':').unwrap_or_default();
        let fields = json!({
            "broker_id": node.id,
            "host": host.trim_matches(['[', ']']),
            "port": port.parse::<u16>().ok(),
            "rack": node.rack,
            "configs": at.link_to("configs"),
            "partition_replicas": at.link_to("partition-replicas"),
        });
        at.object("KafkaBroker", fields)
    };
    Ok(request.brokers().iter().map(describe).collect())
}

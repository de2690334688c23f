//! The form of DescribeActivity that reports slow nodes and broken links.

use std::collections::BTreeSet;
use std::future::ready;
use std::rc::Rc;

use cluster::access::{Operation, Resource};
use cluster::health::Finding;
use protocol::error_code::ErrorCode;
use protocol::messages::DescribeActivityResponse;
use protocol::messages::describe_activity_response::{HealthFinding, HealthReport};
use protocol::messages::peer_health_response::PeerFinding;
use reactor::host;
use reactor::timeout::with_deadline;

use super::reports::REPORT_TIMEOUT_NS;
use crate::connections::Caller;
use crate::request::{Header, Reply};
use crate::shard::Shard;
use crate::shard::gauges::health_findings;

pub(super) fn respond(shard: &Rc<Shard>, caller: &Caller, header: Header) -> Reply {
    let mut response = HealthReport::default();
    if !shard.auth.permissions(caller, header.key).is_visible(Operation::Describe, Resource::CLUSTER) {
        response.error_code = ErrorCode::CLUSTER_AUTHORIZATION_FAILED.0;
        return header.reply(&wrap(response));
    }
    let context = shard.context.clone();
    Reply::Later(Box::pin(async move {
        let query = |core| context.mailbox.on(core, |it: &Rc<Shard>| Box::pin(ready(health_findings(it))));
        let deadline_ns = host().now_ns() + REPORT_TIMEOUT_NS;
        let mut findings = BTreeSet::new();
        for report in Vec::from_iter((0..context.cores).map(query)) {
            findings.extend(with_deadline(deadline_ns, report).await.unwrap_or_default());
        }
        for PeerFinding { node_id, witness_id, cause } in findings.into_iter().map(Finding::to_wire) {
            response.findings.push(HealthFinding { node_id, witness_id, cause });
        }
        header.reply(&wrap(response))
    }))
}

fn wrap(report: HealthReport) -> DescribeActivityResponse {
    DescribeActivityResponse { health: Some(report), ..Default::default() }
}

//! The form of DescribeActivity that reports slow nodes and broken links ([`client::health_activity`]).

use std::future::ready;
use std::rc::Rc;

use client::health_activity::HealthActivityResponse;
use cluster::access::{Operation, Resource};
use protocol::error_code::ErrorCode;
use reactor::host;
use reactor::timeout::with_deadline;

use super::reports::REPORT_TIMEOUT_NS;
use crate::connections::Caller;
use crate::request::{Header, Reply};
use crate::shard::Shard;
use crate::shard::gauges::health_findings;

pub(super) fn respond(shard: &Rc<Shard>, caller: &Caller, header: Header) -> Reply {
    let mut response = HealthActivityResponse::default();
    if !shard.auth.permissions(caller, header.key).is_visible(Operation::Describe, Resource::CLUSTER) {
        response.error_code = ErrorCode::CLUSTER_AUTHORIZATION_FAILED.0;
        return header.reply(&response);
    }
    let context = shard.context.clone();
    Reply::Later(Box::pin(async move {
        let query = |core| context.mailbox.on(core, |it: &Rc<Shard>| Box::pin(ready(health_findings(it))));
        let deadline_ns = host().now_ns() + REPORT_TIMEOUT_NS;
        for report in Vec::from_iter((0..context.cores).map(query)) {
            response.findings.extend(with_deadline(deadline_ns, report).await.unwrap_or_default());
        }
        header.reply(&response)
    }))
}

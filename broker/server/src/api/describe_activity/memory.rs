//! The form of DescribeActivity that reports the cores' memory.

use std::future::ready;
use std::rc::Rc;

use cluster::access::{Operation, Resource};
use protocol::error_code::ErrorCode;
use protocol::messages::DescribeActivityResponse;
use protocol::messages::describe_activity_response::{CoreMemoryReport, MemoryReport};
use reactor::host;
use reactor::timeout::with_deadline;

use super::reports::REPORT_TIMEOUT_NS;
use crate::connections::Caller;
use crate::request::{Header, Reply};
use crate::shard::Shard;
use crate::shard::gauges::core_memory;

pub(super) fn respond(shard: &Rc<Shard>, caller: &Caller, header: Header) -> Reply {
    let mut response = MemoryReport::default();
    if !shard.auth.permissions(caller, header.key).is_visible(Operation::Describe, Resource::CLUSTER) {
        response.error_code = ErrorCode::CLUSTER_AUTHORIZATION_FAILED.0;
        return header.reply(&wrap(response));
    }
    let context = shard.context.clone();
    response.limit_bytes = context.config.memory.limit_bytes as u64;
    Reply::Later(Box::pin(async move {
        let query = |core| context.mailbox.on(core, |it: &Rc<Shard>| Box::pin(ready(core_memory(it))));
        let deadline_ns = host().now_ns() + REPORT_TIMEOUT_NS;
        for report in Vec::from_iter((0..context.cores).map(query)) {
            response.cores.push(CoreMemoryReport { memory: with_deadline(deadline_ns, report).await });
        }
        header.reply(&wrap(response))
    }))
}

fn wrap(report: MemoryReport) -> DescribeActivityResponse {
    DescribeActivityResponse { memory: Some(report), ..Default::default() }
}

//! The form of DescribeActivity that reports the cores' memory ([`client::memory_activity`]).

use std::future::ready;
use std::rc::Rc;

use client::memory_activity::MemoryActivityResponse;
use cluster::access::{Operation, Resource};
use protocol::error_code::ErrorCode;
use reactor::host;
use reactor::timeout::with_deadline;

use super::reports::REPORT_TIMEOUT_NS;
use crate::connections::Caller;
use crate::request::{Header, Reply};
use crate::shard::Shard;
use crate::shard::gauges::core_memory;

pub(super) fn respond(shard: &Rc<Shard>, caller: &Caller, header: Header) -> Reply {
    let mut response = MemoryActivityResponse::default();
    if !shard.auth.permissions(caller, header.key).is_visible(Operation::Describe, Resource::CLUSTER) {
        response.error_code = ErrorCode::CLUSTER_AUTHORIZATION_FAILED.0;
        return header.reply(&response);
    }
    let context = shard.context.clone();
    response.limit_bytes = context.config.memory.limit_bytes as u64;
    Reply::Later(Box::pin(async move {
        let query = |core| context.mailbox.on(core, |it: &Rc<Shard>| Box::pin(ready(core_memory(it))));
        let deadline_ns = host().now_ns() + REPORT_TIMEOUT_NS;
        for report in Vec::from_iter((0..context.cores).map(query)) {
            response.cores.push(with_deadline(deadline_ns, report).await);
        }
        header.reply(&response)
    }))
}

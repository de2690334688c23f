//! ReportLogs (32005), version 0. Private to Millstream.
//!
//! A broker describes its logs of the partitions that have no leader. The controller compares the replicas,
//! and elects a leader once that is safe.

use std::rc::Rc;

use cluster::access::{Operation, Resource};
use protocol::error_code::ErrorCode;
use protocol::messages::{ReportLogsRequest, ReportLogsResponse};

use crate::connections::Caller;
use crate::request::{Reply, Request};
use crate::shard::Shard;

pub(crate) fn handle(shard: &Rc<Shard>, caller: &Caller, request: Request<ReportLogsRequest>) -> Reply {
    let (header, body) = (request.header, request.body);
    if !shard.auth.permissions(caller, header.key).allow(Operation::ClusterAction, Resource::CLUSTER) {
        return header.reply(&response(ErrorCode::CLUSTER_AUTHORIZATION_FAILED));
    }
    let electing = shard.controller.elect_by_logs(body);
    Reply::Later(Box::pin(
        async move { header.reply(&response(electing.await.err().unwrap_or(ErrorCode::NONE))) },
    ))
}

fn response(error: ErrorCode) -> ReportLogsResponse {
    ReportLogsResponse { error_code: error.0, ..Default::default() }
}

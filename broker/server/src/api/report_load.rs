//! ReportLoad (32008), version 0. Private to Millstream.
//!
//! A broker reports its disks, and the sizes and write rates of the partitions that it leads, for automatic
//! balancing.

use std::rc::Rc;

use cluster::access::{Operation, Resource};
use protocol::error_code::ErrorCode;
use protocol::messages::{ReportLoadRequest, ReportLoadResponse};

use crate::connections::Caller;
use crate::request::{Reply, Request};
use crate::shard::Shard;

pub(crate) fn handle(shard: &Rc<Shard>, caller: &Caller, request: Request<ReportLoadRequest>) -> Reply {
    let (header, body) = (request.header, request.body);
    if !shard.auth.permissions(caller, header.key).allow(Operation::ClusterAction, Resource::CLUSTER) {
        return header.reply(&response(ErrorCode::CLUSTER_AUTHORIZATION_FAILED));
    }
    let recording = shard.controller.record_load(body);
    Reply::Later(Box::pin(async move {
        header.reply(&response(recording.await.err().unwrap_or(ErrorCode::NONE)))
    }))
}

fn response(error: ErrorCode) -> ReportLoadResponse {
    ReportLoadResponse { error_code: error.0, ..Default::default() }
}

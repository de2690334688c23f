//! PeerHealth (32007), version 0. Private to Millstream.
//!
//! On a broker listener, another broker checks that this one answers. On a controller listener, a node does
//! the same, reports on its peers and learns which nodes are sick.

use std::future::ready;
use std::rc::Rc;

use cluster::access::{Operation, Resource};
use protocol::error_code::ErrorCode;
use protocol::messages::{PeerHealthRequest, PeerHealthResponse};

use crate::connections::Caller;
use crate::metadata::HealthChecker;
use crate::request::{Reply, Request};
use crate::shard::Shard;

pub(crate) fn handle(shard: &Rc<Shard>, caller: &Caller, request: Request<PeerHealthRequest>) -> Reply {
    let (header, body) = (request.header, request.body);
    // Only a denial is audited, because every node sends several requests a second.
    if !shard.auth.may_act_as_node(caller)
        && !shard.auth.permissions(caller, header.key).allow(Operation::ClusterAction, Resource::CLUSTER)
    {
        let error_code = ErrorCode::CLUSTER_AUTHORIZATION_FAILED.0;
        return header.reply(&PeerHealthResponse { error_code, ..Default::default() });
    }
    let is_report = caller.controller.is_some();
    let answering = shard.context.mailbox.on_unmetered(0, move |checker: &Rc<HealthChecker>| {
        Box::pin(ready(checker.answer(&body, is_report)))
    });
    Reply::Later(Box::pin(async move { header.reply(&answering.await) }))
}

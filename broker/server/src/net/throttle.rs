//! Enforces client quotas on a connection. Each request's usage is recorded, its response carries the
//! throttle time, and the connection is muted for that long. Clients that understand the field also pause by
//! themselves.

use std::borrow::Cow;
use std::rc::Rc;

use bytes::Bytes;
use cluster::quota::QuotaType;
use protocol::api_key::ApiKey;
use protocol::frame::RequestHead;
use protocol::primitives::Reader;
use protocol::throttle_time;
use reactor::host;

use super::admission::FREE_BYTES;
use crate::api;
use crate::connections::Caller;
use crate::mailbox::timed::timed;
use crate::request::Reply;
use crate::request::response::Response;
use crate::shard::Shard;

/// A request whose usage is charged to quotas.
struct MeteredRequest {
    shard: Rc<Shard>,
    caller: Caller,
    key: ApiKey,
    version: i16,
    client_id: Bytes,
    /// The throttle time caused by the request's size, for Produce.
    throttle_ms: i32,
}

/// Wraps [`api::dispatch`] with quota accounting. Used only if quotas are set.
pub(super) fn dispatch(shard: &Rc<Shard>, caller: &Caller, frame: Bytes) -> Reply {
    let Some(metered) = MeteredRequest::start(shard, caller, &frame) else {
        return api::dispatch(shard, caller, frame);
    };
    let started_ns = host().now_ns();
    let reply = api::dispatch(shard, caller, frame);
    caller.quota_state.add_cpu_time(host().now_ns() - started_ns);
    match reply {
        Reply::Later(waiting) => Reply::Later(Box::pin(async move {
            let MeteredRequest { shard, caller, .. } = &metered;
            let spend =
                |time_ns| caller.quota_state.add_cpu_time(time_ns + shard.context.mailbox.take_spent_ns());
            let reply = timed(waiting, spend).await;
            metered.finish(reply)
        })),
        reply => metered.finish(reply),
    }
}

impl MeteredRequest {
    /// `None` for an invalid header, and before authentication: an unauthenticated client could otherwise
    /// exhaust the quota of any client id.
    fn start(shard: &Rc<Shard>, caller: &Caller, frame: &Bytes) -> Option<Self> {
        if !caller.identity.borrow().authentication.is_established() {
            return None;
        }
        let head = RequestHead::decode(&mut Reader::new(frame)).ok()?;
        // On a controller listener, only the mutation quota applies. The rest is the nodes' own traffic.
        let is_mutation =
            matches!(head.key, ApiKey::CreateTopics | ApiKey::DeleteTopics | ApiKey::CreatePartitions);
        let is_health_check = head.key == ApiKey::PeerHealth && shard.auth.may_act_as_node(caller);
        if caller.controller.is_some() && !is_mutation || is_health_check {
            return None;
        }
        let client_id = match head.client_id {
            // A slice would keep a large request's records alive.
            Some(Cow::Borrowed(id)) if frame.len() <= FREE_BYTES => frame.slice_ref(id.as_bytes()),
            Some(id) => id.into_owned().into(),
            None => Bytes::new(),
        };
        let mut throttle_ms = 0;
        if head.key == ApiKey::Produce {
            throttle_ms = shard.quotas.record_usage(
                &caller.quota_client(&client_id),
                QuotaType::Produce,
                frame.len() as f64,
            );
            // Order: mute now, because the next request may arrive before this one has its response.
            caller.quota_state.mute(throttle_ms);
        }
        let (shard, caller) = (shard.clone(), caller.clone());
        Some(Self { shard, caller, key: head.key, version: head.version, client_id, throttle_ms })
    }

    fn finish(&self, reply: Reply) -> Reply {
        match reply {
            Reply::Now(response) => {
                let mut parts = response.into_parts();
                self.apply_throttle(&mut parts);
                Reply::Now(Response::from_parts(parts))
            }
            // Kafka: the time of a request without a response is not charged to any quota.
            reply => {
                self.caller.quota_state.discard_cpu_time();
                reply
            }
        }
    }

    /// Writes the longest throttle time of all quotas into the response, and mutes the connection.
    fn apply_throttle(&self, parts: &mut Vec<Bytes>) {
        let Self { shard, caller, key, version, client_id, throttle_ms } = self;
        let response_throttle_ms = throttle_time::read(*key, *version, parts);
        let (mut quota_type, mut throttle_ms) = match key {
            ApiKey::Produce => (QuotaType::Produce, *throttle_ms),
            // The Fetch handler has already applied the quotas, once it knew the response's size.
            ApiKey::Fetch => return caller.quota_state.mute(response_throttle_ms),
            // Unlike Kafka, send the records anyway: they are acquired, and would stay locked for nothing.
            ApiKey::ShareFetch => {
                let client = caller.quota_client(client_id);
                let bytes = parts.iter().map(Bytes::len).sum::<usize>() as f64;
                (QuotaType::Fetch, shard.quotas.record_usage(&client, QuotaType::Fetch, bytes))
            }
            _ => (QuotaType::ControllerMutation, response_throttle_ms),
        };
        if caller.controller.is_some() {
            caller.quota_state.discard_cpu_time();
            return caller.quota_state.mute(response_throttle_ms);
        }
        if *key == ApiKey::WriteTxnMarkers {
            // Sent by brokers, which are exempt from quotas.
            return caller.quota_state.discard_cpu_time();
        }
        let time_ms = shard.quotas.record_request_time(&caller.quota_client(client_id));
        if time_ms > throttle_ms {
            (quota_type, throttle_ms) = (QuotaType::Request, time_ms);
        }
        if throttle_ms > 0 {
            throttle_time::write(*key, *version, parts, throttle_ms);
            caller.quota_state.mute(throttle_ms);
            shard.quotas.record_throttled(&caller.quota_client(client_id), quota_type, throttle_ms);
        }
    }
}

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

use crate::api::{self, Reply, Response};
use crate::shard::Shard;
use crate::shard::connections::Caller;
use crate::shard::timed::timed;

/// A request whose usage is charged to quotas.
struct Counted {
    shard: Rc<Shard>,
    caller: Caller,
    key: ApiKey,
    version: i16,
    client_id: Bytes,
    /// The throttle time caused by the request's size, for Produce.
    wait_ms: i32,
}

/// Wraps [`api::dispatch`] with quota accounting. Used only if quotas are set.
pub(super) fn dispatch(shard: &Rc<Shard>, caller: &Caller, frame: Bytes) -> Reply {
    let Some(counted) = Counted::begin(shard, caller, &frame) else {
        return api::dispatch(shard, caller, frame);
    };
    let began_ns = host().now_ns();
    let reply = api::dispatch(shard, caller, frame);
    caller.account.spend(host().now_ns() - began_ns);
    match reply {
        Reply::Later(waiting) => Reply::Later(Box::pin(async move {
            let Counted { shard, caller, .. } = &counted;
            let spend = |time_ns| caller.account.spend(time_ns + shard.mailbox.take_spent_ns());
            let reply = timed(waiting, spend).await;
            counted.conclude(reply)
        })),
        reply => counted.conclude(reply),
    }
}

impl Counted {
    /// `None` for an invalid header, and before authentication: an unauthenticated client could otherwise
    /// exhaust the quota of any client id.
    fn begin(shard: &Rc<Shard>, caller: &Caller, frame: &Bytes) -> Option<Self> {
        if !caller.identity.borrow().login.is_settled() {
            return None;
        }
        let head = RequestHead::decode(&mut Reader::new(frame)).ok()?;
        let client_id = match head.client_id {
            Some(Cow::Borrowed(id)) => frame.slice_ref(id.as_bytes()),
            Some(Cow::Owned(id)) => id.into_bytes().into(),
            None => Bytes::new(),
        };
        let mut wait_ms = 0;
        if head.key == ApiKey::Produce {
            wait_ms = shard.take_quota(caller, &client_id, QuotaType::Produce, frame.len() as f64);
            // Order: mute now, because the next request may arrive before this one has its response.
            caller.account.mute(wait_ms);
        }
        let (shard, caller) = (shard.clone(), caller.clone());
        Some(Self { shard, caller, key: head.key, version: head.version, client_id, wait_ms })
    }

    fn conclude(&self, reply: Reply) -> Reply {
        match reply {
            Reply::Now(mut response) => {
                self.say(&mut response);
                Reply::Now(response)
            }
            // Kafka: the time of a request without a response is not charged to any quota.
            reply => {
                self.caller.account.forgive();
                reply
            }
        }
    }

    /// Writes the longest throttle time of all quotas into the response, and mutes the connection.
    fn say(&self, response: &mut Response) {
        let Self { shard, caller, key, version, client_id, wait_ms } = self;
        let said_ms = throttle_time::read(*key, *version, &response.parts);
        let (mut of, mut wait_ms) = match key {
            ApiKey::Produce => (QuotaType::Produce, *wait_ms),
            // The Fetch handler has already applied the quotas, once it knew the response's size.
            ApiKey::Fetch => return caller.account.mute(said_ms),
            _ => (QuotaType::ControllerMutation, said_ms),
        };
        if *key == ApiKey::WriteTxnMarkers {
            // Sent by brokers, which are exempt from quotas.
            return caller.account.forgive();
        }
        let time_ms = shard.take_time(caller, client_id);
        if time_ms > wait_ms {
            (of, wait_ms) = (QuotaType::Request, time_ms);
        }
        if wait_ms > 0 {
            throttle_time::write(*key, *version, &mut response.parts, wait_ms);
            caller.account.mute(wait_ms);
            shard.note_throttled(caller, client_id, of, wait_ms);
        }
    }
}

//! Fetch (1), versions 4-18.
//!
//! Reads records for consumers and followers. v7: fetch sessions (KIP-227, `fetch/sessions.rs`). v9: leader
//! epoch checks (KIP-320). v12: flexible encoding, diverging epochs (KIP-595). v13: topics by id (KIP-516).
//! v16: node endpoints (KIP-951). v18: the follower's high watermark. A consumer that sends its rack may be
//! redirected to a replica in that rack (KIP-392). Followers may pipeline (`fetch/pipeline.rs`).

use std::borrow::Cow;
use std::rc::Rc;
use std::task::{Context, Poll, Waker};

use bytes::Bytes;
use client::list_offsets::DEBUGGING_REPLICA_ID;
use cluster::access::{Operation, Resource};
use futures_util::pending;
use protocol::api_key::ApiKey;
use protocol::error_code::ErrorCode;
use protocol::fetch::FetchRequestView;
use reactor::{host, recent_ns};

use crate::auth::authorization::Permissions;
use crate::connections::Caller;
use crate::fetch::allowance::Grant;
use crate::fetch::fetcher::{FetchLimits, Fetcher, RoutingContext};
use crate::fetch::partitions::{CachedPartitions, FetchMode, PartitionKey, Rejection, Route, TopicRef};
use crate::fetch::sessions::{FINAL_EPOCH, INITIAL_EPOCH, NewSession};
use crate::fetch::{Admission, FetcherLease};
use crate::placement::PartitionId;
use crate::replication::throttles::ThrottleSide;
use crate::request::{CloseReason, Header, Reply, Request};
use crate::shard::Shard;

pub(crate) mod metadata_log;
mod pipelined;
mod response;

pub(crate) fn handle(shard: &Rc<Shard>, caller: &Caller, request: Request<Bytes>) -> Reply {
    // The future has the ordered part too, because the parsed request borrows from its body.
    let (shard, caller) = (shard.clone(), caller.clone());
    let mut fetching = Box::pin(async move { fetch(&shard, &caller, &request).await });
    match fetching.as_mut().poll(&mut Context::from_waker(Waker::noop())) {
        Poll::Ready(reply) => reply,
        Poll::Pending => Reply::Later(fetching),
    }
}

async fn fetch(shard: &Rc<Shard>, caller: &Caller, request: &Request<Bytes>) -> Reply {
    let Request { header, client_id, body } = request;
    let parsed = match FetchRequestView::parse(body, header.version) {
        Ok(parsed) => parsed,
        Err(error) => return Reply::Close(CloseReason::Undecodable(error)),
    };
    let admission = admit(shard, &parsed, header.version);
    let is_from_broker = is_from_broker(shard, caller, parsed.replica_id);
    caller.fetch_state.set_follower(is_from_broker);
    if is_from_broker {
        shard.context.successors.record_follower_fetch();
    }
    let is_pipelined =
        parsed.pacing.is_some() && parsed.replica_id >= 0 && shard.context.config.pipelined_replication;
    let queued_ns = (!caller.fetch_state.pipeline.is_empty()).then(|| host().now_ns());
    if is_pipelined {
        caller.fetch_state.pipeline.push(&parsed, body.clone(), header.version, host().now_ns());
    }
    // Order: the ordered part ends here. The connection runs the waiting parts in order, so each fetch sees the
    // session as the previous one left it.
    pending!();
    // Behind other fetches, this one has been waiting for records too.
    if let Some(since_ns) = queued_ns {
        caller.fetch_state.tracer.start_wait(since_ns);
        caller.fetch_state.tracer.end_wait(recent_ns());
    }
    let admitted = match admission {
        Admission::Local(admitted) => admitted,
        Admission::Remote(admitted) => admitted.await,
    };
    let fetch = Fetch { shard, caller, header, client_id, request: &parsed, is_from_broker, is_pipelined };
    let leased = match admitted {
        Ok(()) => fetch.lease().await,
        Err(error) => Err(error),
    };
    let reply = match leased {
        Ok((lease, kind)) => fetch.serve(lease, kind).await,
        Err(error) => response::empty(shard, header, error, 0, 0),
    };
    if is_pipelined {
        caller.fetch_state.pipeline.pop();
    }
    reply
}

/// Any client can send a replica id.
fn is_from_broker(shard: &Shard, caller: &Caller, replica_id: i32) -> bool {
    replica_id >= 0
        && shard.context.image.borrow().brokers.contains_key(&replica_id)
        && shard.auth.may_act_as_node(caller)
}

/// Checks an incremental request against its session.
#[inline]
fn admit(shard: &Rc<Shard>, request: &FetchRequestView<'_>, version: i16) -> Admission {
    let (id, epoch) = (request.session_id, request.session_epoch);
    if matches!(epoch, FINAL_EPOCH | INITIAL_EPOCH) {
        return Admission::Local(Ok(()));
    }
    shard.fetch.advance_session(id, epoch, version >= TOPIC_IDS_FROM)
}

/// The first version that names topics by id.
const TOPIC_IDS_FROM: i16 = 13;
/// Kafka: clients before this version cannot fetch from a follower.
const FOLLOWER_READS_FROM: i16 = 11;

#[derive(Clone, Copy, PartialEq, Eq)]
enum FetchKind {
    /// A full fetch that neither uses nor creates a session.
    Sessionless,
    /// A full fetch that may create a session.
    Opening,
    Incremental,
}

struct Fetch<'a> {
    shard: &'a Rc<Shard>,
    caller: &'a Caller,
    header: &'a Header,
    client_id: &'a [u8],
    request: &'a FetchRequestView<'a>,
    is_from_broker: bool,
    is_pipelined: bool,
}

impl Fetch<'_> {
    /// Leases the session's fetcher, or else the connection's, and applies the request's partitions to it.
    async fn lease(&self) -> Result<(FetcherLease, FetchKind), ErrorCode> {
        let (shard, id, epoch) = (self.shard, self.request.session_id, self.request.session_epoch);
        if !matches!(epoch, FINAL_EPOCH | INITIAL_EPOCH) {
            let mut lease = FetcherLease::take(&shard.fetch, id).await?;
            match self.is_pipelined {
                true => self.caller.fetch_state.pipeline.apply_changes(id, &mut lease.fetcher().partitions),
                false => lease.fetcher().partitions.update(self.request),
            }
            if !lease.fetcher().partitions.is_empty() {
                return Ok((lease, FetchKind::Incremental));
            }
            // Kafka: the session is now empty. Serve the request as a full, sessionless fetch, including
            // partitions that it also lists as forgotten.
        }
        if id != 0 {
            shard.fetch.close_session(id);
        }
        let mut lease = self.caller.fetch_state.lease(&shard.fetch);
        lease.fetcher().partitions.replace_all(self.request);
        Ok((lease, if epoch == INITIAL_EPOCH { FetchKind::Opening } else { FetchKind::Sessionless }))
    }

    async fn serve(&self, mut lease: FetcherLease, kind: FetchKind) -> Reply {
        let Self { shard, caller, header, .. } = *self;
        let mut session_id = if kind == FetchKind::Incremental { self.request.session_id } else { 0 };
        let is_valid = self.read_within_memory(lease.fetcher(), kind).await;
        let partitions = &mut lease.fetcher().partitions;
        let throttle_ms = if is_valid { self.throttle_time_ms(partitions) } else { 0 };
        let is_withheld = throttle_ms > 0;
        let reply = if !is_valid {
            response::invalid_request(shard, header, self.request)
        } else if is_withheld {
            // Kafka: a throttled fetch gets an empty response, and the session continues as if the fetch had
            // not happened.
            response::empty(shard, header, ErrorCode::NONE, session_id, throttle_ms)
        } else {
            match kind {
                FetchKind::Sessionless => {}
                FetchKind::Opening if partitions.is_oversized() => {}
                FetchKind::Opening => session_id = self.open_session(partitions).await,
                FetchKind::Incremental => partitions.select_incremental(),
            }
            self.count_traffic(partitions);
            let status = self.advance_pipeline(session_id, partitions);
            // Omit leader endpoints for followers, and for clients that see cores as nodes; those must send
            // Metadata.
            let caller = Some(caller)
                .filter(|it| !self.is_follower() && shard.context.core_nodes(&it.listener).is_none());
            response::partitions(shard, caller, header, session_id, partitions, status.as_ref())
        };
        partitions.end_fetch(is_valid && !is_withheld);
        let is_oversized = partitions.is_oversized();
        match session_id {
            0 if is_oversized => drop(lease),
            // As after an eviction, the client continues with a full fetch.
            id if is_oversized => shard.fetch.close_session(id),
            0 => caller.fetch_state.keep(lease),
            id => lease.put_back(id).await,
        }
        reply
    }

    #[inline]
    fn count_traffic(&self, partitions: &CachedPartitions) {
        let (throttles, replica_id) = (&self.shard.replication.throttles, self.request.replica_id);
        if self.is_follower() {
            for (id, bytes) in partitions.bytes_by_partition() {
                self.shard.context.metrics.follower_fetched_bytes.add(bytes as u64);
                throttles.count_throttled(ThrottleSide::Leader, id, replica_id, bytes);
            }
        } else if replica_id != DEBUGGING_REPLICA_ID {
            response::count_traffic(self.shard, partitions);
        }
    }

    /// Like [`Self::read`], with a response that gets shorter as memory runs short.
    async fn read_within_memory(&self, fetcher: &mut Fetcher, kind: FetchKind) -> bool {
        let Self { shard, caller, request, .. } = self;
        let allowance = &caller.fetch_state.allowance;
        let size = |bytes: i32| usize::try_from(bytes.min(shard.context.config.fetch_max_bytes)).unwrap_or(0);
        let grant = allowance.grant(&shard.context.memory, self.is_from_broker, size(request.min_bytes));
        let is_valid = if self.is_pipelined && kind == FetchKind::Incremental {
            Box::pin(self.read_pipelined(fetcher, grant)).await
        } else {
            let wait_ns = u64::try_from(request.max_wait_ms).unwrap_or(0) * 1_000_000;
            self.read(fetcher, grant, recent_ns() + wait_ns).await
        };
        let partitions = &mut fetcher.partitions;
        if partitions.bytes() > 0 {
            allowance.record_records();
        }
        if kind != FetchKind::Incremental
            && partitions.is_limited()
            && (grant.bytes_max < size(request.max_bytes) || partitions.has_refusal())
        {
            partitions.rotate();
        }
        is_valid
    }

    /// Reads until `min_bytes` are available or the deadline passes. Returns false if the entire request
    /// is rejected.
    async fn read(&self, fetcher: &mut Fetcher, grant: Grant, deadline_ns: u64) -> bool {
        let metadata_version = self.shard.fetch.metadata_version();
        let (limits, is_valid) = self.plan(fetcher, grant, deadline_ns);
        let Self { shard, caller, .. } = self;
        let spent_ns =
            fetcher.prepare(&shard.fetch, limits, &caller.fetch_state).complete(&caller.timer).await;
        caller.quota_state.add_cpu_time(spent_ns);
        if self.shard.fetch.metadata_version() != metadata_version {
            fetcher.partitions.withhold_revoked(may_read(self.permissions(), self.is_follower()));
        }
        is_valid
    }

    /// Routes the partitions. Also returns whether the request is valid.
    fn plan(&self, fetcher: &mut Fetcher, grant: Grant, deadline_ns: u64) -> (FetchLimits, bool) {
        let request = self.request;
        let bytes_max =
            request.max_bytes.min(self.bytes_max()).min(grant.bytes_max.try_into().unwrap_or(i32::MAX));
        let isolation_is_known = matches!(request.isolation_level, 0 | 1);
        // Kafka: an unknown isolation level is rejected, unless no partition is readable anyway.
        let is_rejected = self.route(fetcher, bytes_max < 0, !isolation_is_known) && !isolation_is_known;
        let limits = FetchLimits {
            bytes_min: usize::try_from(request.min_bytes.min(bytes_max)).unwrap_or(0),
            bytes_max: usize::try_from(bytes_max).unwrap_or(0),
            reader: grant.reader,
            deadline_ns: if is_rejected { 0 } else { deadline_ns },
        };
        (limits, !is_rejected)
    }

    /// Authorizes and looks up the partitions that need it. Returns whether any of those is readable.
    fn route(&self, fetcher: &mut Fetcher, rejects_first: bool, resolves_all: bool) -> bool {
        let Self { shard, caller, request, .. } = self;
        let follower = self.is_follower().then_some((request.replica_id, request.replica_epoch));
        let needs_leader = self.header.version < FOLLOWER_READS_FROM;
        // Kafka: a consumer without a rack is served by the leader.
        let rack = Some(request.rack_id)
            .filter(|rack| !rack.is_empty() && shard.context.config.replication.is_rack_aware);
        let rack = rack.map(String::from_utf8_lossy);
        let identity = caller.identity.borrow();
        let routing = RoutingContext {
            mode: FetchMode { read_committed: request.isolation_level == 1, follower, rejects_first },
            needs_leader,
            rack: rack.as_deref().map(Cow::Borrowed),
            principal: Cow::Borrowed(&identity.principal),
            user_groups: Cow::Borrowed(&identity.groups),
            address: caller.peer.ip(),
            core: shard.context.core,
            metadata_version: match needs_leader || rack.is_some() {
                true => shard.fetch.leadership_version(),
                false => shard.fetch.metadata_version(),
            },
        };
        let mut authorization = None;
        let resolve = |key: &PartitionKey| {
            let may_read =
                authorization.get_or_insert_with(|| may_read(self.permissions(), self.is_follower()));
            // Order: authorize first, so that an unauthorized caller cannot learn whether a partition exists.
            if !may_read(&key.topic) {
                return Err(Rejection::Hidden(ErrorCode::TOPIC_AUTHORIZATION_FAILED));
            }
            let id =
                shard.context.find_partition(key.topic.key(), key.partition).map_err(Rejection::Hidden)?;
            if needs_leader && shard.context.remote_leader(id).is_some() {
                return Err(Rejection::NotLeader);
            }
            Ok(Route {
                id,
                core: shard.context.owner(id),
                preferred_replica: rack
                    .as_deref()
                    .and_then(|rack| shard.context.preferred_read_replica(id, rack))
                    .unwrap_or(-1),
            })
        };
        // If allowed operations are audited, every fetch must be authorized again so that it is logged.
        let is_audited =
            shard.context.config.audit_log.logs(true, true) && !self.permissions().is_unrestricted();
        fetcher.route(&routing, resolves_all || is_audited, resolve)
    }

    /// The size limit of a response. Kafka: it is capped at the most that the client's quota could ever
    /// allow.
    fn bytes_max(&self) -> i32 {
        let bytes_max = self.shard.context.config.fetch_max_bytes;
        if self.is_follower() || !self.shard.quotas.are_set() {
            return bytes_max;
        }
        let allowed = self.shard.quotas.fetch_bytes_max(&self.caller.quota_client(self.client_id));
        i32::try_from(allowed).map_or(bytes_max, |max| max.min(bytes_max))
    }

    /// How long the client is throttled instead of receiving the records. Followers are exempt from client
    /// quotas.
    fn throttle_time_ms(&self, partitions: &CachedPartitions) -> i32 {
        if self.is_follower() {
            self.caller.quota_state.discard_cpu_time();
        }
        if self.is_follower() || !self.shard.quotas.are_set() {
            return 0;
        }
        self.shard.quotas.record_fetch_usage(&self.caller.quota_client(self.client_id), partitions.bytes())
    }

    /// Creates a fetch session for these partitions. Returns its id, or 0 if the session cache is full.
    async fn open_session(&self, partitions: &mut CachedPartitions) -> i32 {
        let opening = NewSession {
            uses_ids: self.header.version >= TOPIC_IDS_FROM,
            is_follower: self.is_from_broker,
            partitions: partitions.len(),
        };
        let id = self.shard.fetch.open_session(self.choose_session_core(partitions), opening).await;
        if id != 0 {
            partitions.start_session();
        }
        id
    }

    /// Chooses the core for a new session. A core of a follower with as many cores often fetches the
    /// partitions of one core here, so the session is created on that core and the connection later moves
    /// there.
    fn choose_session_core(&self, partitions: &CachedPartitions) -> usize {
        let shard = self.shard;
        let owner = |key: &PartitionKey| match key.topic {
            TopicRef::Id(topic) if self.is_follower() => {
                // The topic may not be in this broker's image yet.
                let id = PartitionId { topic, index: key.partition };
                if shard.context.has_replica(id) { shard.context.owner(id) } else { shard.context.core }
            }
            TopicRef::Id(_) | TopicRef::Name(_) => shard.context.core,
        };
        let mut owners = partitions.response_keys().map(owner);
        owners.next().filter(|first| owners.all(|other| other == *first)).unwrap_or(shard.context.core)
    }

    fn is_follower(&self) -> bool {
        self.request.replica_id >= 0
    }

    fn permissions(&self) -> Permissions<'_> {
        self.shard.auth.permissions(self.caller, ApiKey::Fetch)
    }
}

/// Kafka: followers need ClusterAction on the cluster and no topic permissions. A topic's partitions are
/// adjacent, so each topic is checked once.
fn may_read(permissions: Permissions<'_>, is_follower: bool) -> impl FnMut(&TopicRef) -> bool {
    let allows_all = permissions.is_unrestricted()
        || (is_follower && permissions.allow(Operation::ClusterAction, Resource::CLUSTER));
    let mut last: Option<(TopicRef, bool)> = None;
    move |topic| match &last {
        _ if allows_all || is_follower => allows_all,
        Some((checked, may_read)) if checked == topic => *may_read,
        _ => last.insert((topic.clone(), permissions.allow_topic(Operation::Read, topic.key()))).1,
    }
}

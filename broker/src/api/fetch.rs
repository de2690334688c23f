//! Fetch (1), versions 4-18.
//!
//! Reads records for consumers and followers. v7: fetch sessions (KIP-227, `fetch_sessions.rs`). v9: leader
//! epoch checks (KIP-320). v12: flexible encoding, diverging epochs (KIP-595). v13: topics by id (KIP-516).
//! v16: node endpoints (KIP-951). v18: the follower's high watermark. A consumer that sends its rack may be
//! redirected to a replica in that rack (KIP-392).

use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;
use cluster::access::{Operation, Resource};
use protocol::api_key::ApiKey;
use protocol::error_code::ErrorCode;
use protocol::fetch::FetchRequestView;
use reactor::host;
use storage::disk::LocalFuture;

use super::{Caller, Header, Reason, Reply, Request};
use crate::shard::access::Rights;
use crate::shard::fetch_sessions::{self, FINAL_EPOCH, INITIAL_EPOCH, Opening};
use crate::shard::reads::fetcher::{Fetcher, Goal, Terms};
use crate::shard::reads::members::{Key, Members, Mode, Refusal, Route, TopicRef};
use crate::shard::reads::{Lease, release};
use crate::shard::throttles::Side;
use crate::shard::{PartitionId, Shard, here};

mod response;

pub(crate) fn handle(shard: &Rc<Shard>, caller: &Caller, request: Request<Bytes>) -> Reply {
    let (header, client_id, body) = (request.header, request.client_id, request.body);
    let asked = match FetchRequestView::parse(&body, header.version) {
        Ok(asked) => asked,
        Err(error) => return Reply::Close(Reason::Undecodable(error)),
    };
    let admission = admit(shard, &asked, header.version);
    let (shard, caller) = (shard.clone(), caller.clone());
    // The connection runs the waiting parts in order, so each fetch sees the session as the previous one left
    // it.
    Reply::Later(Box::pin(async move {
        let admitted = match admission {
            Admission::Here(admitted) => admitted,
            Admission::Elsewhere(admitted) => admitted.await,
        };
        let asked = FetchRequestView::parse(&body, header.version).expect("the request was parsed successfully before");
        let fetch = Fetch { shard: &shard, caller: &caller, header: &header, client_id: &client_id, asked };
        let leased = match admitted {
            Ok(()) => fetch.lease().await,
            Err(error) => Err(error),
        };
        match leased {
            Ok((lease, kind)) => fetch.serve(lease, kind).await,
            Err(error) => response::empty(&shard, &header, error, 0, 0),
        }
    }))
}

enum Admission {
    Here(Result<(), ErrorCode>),
    /// The session is on another core. Calls to that core eventually move the connection there.
    Elsewhere(LocalFuture<'static, Result<(), ErrorCode>>),
}

/// Checks an incremental request against its session.
fn admit(shard: &Rc<Shard>, asked: &FetchRequestView<'_>, version: i16) -> Admission {
    let (id, epoch) = (asked.session_id, asked.session_epoch);
    if matches!(epoch, FINAL_EPOCH | INITIAL_EPOCH) {
        return Admission::Here(Ok(()));
    }
    let advance = move |home: &Shard| {
        home.sessions.borrow_mut().advance(id, epoch, version >= IDS_FROM, host().wall_ms())
    };
    match fetch_sessions::home(id, shard.cores) {
        home if home == shard.core => Admission::Here(advance(shard)),
        home => Admission::Elsewhere(shard.on(home, move |home| Box::pin(std::future::ready(advance(home))))),
    }
}

/// The first version that names topics by id.
const IDS_FROM: i16 = 13;
/// Kafka: clients before this version cannot fetch from a follower.
const FOLLOWER_READS_FROM: i16 = 11;

#[derive(Clone, Copy, PartialEq, Eq)]
enum Kind {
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
    asked: FetchRequestView<'a>,
}

impl Fetch<'_> {
    /// Leases the session's fetcher, or else the connection's, and applies the request's partitions to it.
    async fn lease(&self) -> Result<(Lease, Kind), ErrorCode> {
        let (shard, id, epoch) = (self.shard, self.asked.session_id, self.asked.session_epoch);
        if !matches!(epoch, FINAL_EPOCH | INITIAL_EPOCH) {
            let mut lease = Lease::take(shard, fetch_sessions::home(id, shard.cores), id).await?;
            lease.fetcher().members.update(&self.asked);
            if !lease.fetcher().members.is_empty() {
                return Ok((lease, Kind::Incremental));
            }
            // Kafka: the session is now empty. Serve the request as a full, sessionless fetch, including
            // partitions that it also lists as forgotten.
        }
        if id != 0 {
            close_session(shard, id);
        }
        let mut lease = self.caller.left_waiting.lease(shard);
        lease.fetcher().members.replace_all(&self.asked);
        Ok((lease, if epoch == INITIAL_EPOCH { Kind::Opening } else { Kind::Sessionless }))
    }

    async fn serve(&self, mut lease: Lease, kind: Kind) -> Reply {
        let Self { shard, caller, header, .. } = *self;
        let mut session_id = if kind == Kind::Incremental { self.asked.session_id } else { 0 };
        let is_valid = self.read(lease.fetcher()).await;
        let members = &mut lease.fetcher().members;
        let wait_ms = if is_valid { self.throttle_time_ms(members) } else { 0 };
        let reply = if !is_valid {
            response::refused_whole(shard, header, &self.asked)
        } else if wait_ms > 0 {
            // Kafka: a throttled fetch gets an empty response, and the session continues as if the fetch had
            // not happened.
            response::empty(shard, header, ErrorCode::NONE, session_id, wait_ms)
        } else {
            match kind {
                Kind::Sessionless => {}
                Kind::Opening if members.is_oversized() => {}
                Kind::Opening => session_id = self.open_session(members).await,
                Kind::Incremental => members.select_news(),
            }
            // Omit leader endpoints for followers, and for clients that see cores as nodes; those must send
            // Metadata.
            let caller = Some(caller).filter(|it| !self.is_follower() && shard.core_nodes(it).is_none());
            response::partitions(shard, caller, header, session_id, members)
        };
        members.end_fetch(is_valid && wait_ms <= 0);
        let is_oversized = members.is_oversized();
        match session_id {
            0 if is_oversized => drop(lease),
            // As after an eviction, the client continues with a full fetch.
            id if is_oversized => close_session(shard, id),
            0 => caller.left_waiting.keep(lease),
            id => lease.put_back(fetch_sessions::home(id, shard.cores), id).await,
        }
        reply
    }

    /// Reads until `min_bytes` are available or `max_wait_ms` elapses. Returns false if the entire request is
    /// rejected.
    async fn read(&self, fetcher: &mut Fetcher) -> bool {
        let Self { shard, caller, asked, .. } = self;
        let bytes_max = asked.max_bytes.min(self.bytes_max());
        let isolation_is_known = matches!(asked.isolation_level, 0 | 1);
        let metadata_version = shard.reads.metadata_version();
        // Kafka: an unknown isolation level is rejected, unless no partition is readable anyway.
        let is_refused = self.route(fetcher, bytes_max < 0, !isolation_is_known) && !isolation_is_known;
        let wait = Duration::from_millis(u64::try_from(asked.max_wait_ms).unwrap_or(0));
        let goal = Goal {
            bytes_min: usize::try_from(asked.min_bytes.min(bytes_max)).unwrap_or(0),
            bytes_max: usize::try_from(bytes_max).unwrap_or(0),
            deadline_ns: if is_refused { 0 } else { host().now_ns() + wait.as_nanos() as u64 },
        };
        caller.account.spend(fetcher.read(shard, goal, &caller.left_waiting, &caller.timer).await);
        if shard.reads.metadata_version() != metadata_version {
            fetcher.members.withhold_revoked(may_read(self.rights(), self.is_follower()));
        }
        if self.is_follower() {
            for (id, bytes) in fetcher.members.bytes_by_partition() {
                shard.count_throttled(Side::Leader, id, asked.replica_id, bytes);
            }
        }
        !is_refused
    }

    /// Authorizes and looks up the partitions that need it. Returns whether any of those is readable.
    fn route(&self, fetcher: &mut Fetcher, refuses_first: bool, resolves_all: bool) -> bool {
        let Self { shard, caller, asked, .. } = self;
        let follower = self.is_follower().then_some((asked.replica_id, asked.replica_epoch));
        let needs_leader = self.header.version < FOLLOWER_READS_FROM;
        // Kafka: a consumer without a rack is served by the leader.
        let rack =
            Some(asked.rack_id).filter(|rack| !rack.is_empty() && shard.config.replication.serves_near);
        let rack = rack.map(String::from_utf8_lossy);
        let terms = Terms {
            mode: Mode { committed: asked.isolation_level == 1, follower, refuses_first },
            needs_leader,
            rack: rack.as_deref().map(str::to_owned),
            principal: caller.principal(),
            address: caller.peer.ip(),
            core: shard.core,
            metadata_version: shard.reads.metadata_version(),
        };
        let mut may_read = may_read(self.rights(), self.is_follower());
        let resolve = |key: &Key| {
            // Order: authorize first, so that an unauthorized caller cannot learn whether a partition exists.
            if !may_read(&key.topic) {
                return Err(Refusal::Hidden(ErrorCode::TOPIC_AUTHORIZATION_FAILED));
            }
            let id = shard.find(key.topic.key(), key.partition).map_err(Refusal::Hidden)?;
            if needs_leader && shard.led_elsewhere(id).is_some() {
                return Err(Refusal::NotLeader);
            }
            Ok(Route { id, near: rack.as_deref().and_then(|rack| shard.nearer(id, rack)).unwrap_or(-1) })
        };
        // If allowed operations are audited, every fetch must be authorized again so that it is logged.
        let is_audited = !self.rights().are_all() && shard.config.audit_log.takes(true, true);
        fetcher.route(terms, resolves_all || is_audited, resolve)
    }

    /// The size limit of a response. Kafka: it is capped at the most that the client's quota could ever
    /// allow.
    fn bytes_max(&self) -> i32 {
        let bytes_max = self.shard.config.fetch_max_bytes;
        if self.is_follower() || !self.shard.quotas.are_set() {
            return bytes_max;
        }
        let allowed = self.shard.fetch_bytes_max(self.caller, self.client_id);
        i32::try_from(allowed).map_or(bytes_max, |max| max.min(bytes_max))
    }

    /// How long the client is throttled instead of receiving the records. Followers are exempt from client
    /// quotas.
    fn throttle_time_ms(&self, members: &Members) -> i32 {
        if self.is_follower() {
            self.caller.account.forgive();
        }
        if self.is_follower() || !self.shard.quotas.are_set() {
            return 0;
        }
        self.shard.take_fetched(self.caller, self.client_id, members.bytes())
    }

    /// Creates a fetch session for these partitions. Returns its id, or 0 if the session cache is full.
    async fn open_session(&self, members: &mut Members) -> i32 {
        let is_follower =
            self.is_follower() && self.rights().allow(Operation::ClusterAction, Resource::CLUSTER);
        let opening =
            Opening { uses_ids: self.header.version >= IDS_FROM, is_follower, partitions: members.len() };
        let opened = self.shard.on(self.session_home(members), move |home| {
            let new_id = || (host().random() >> 33) as i32;
            let opened = home.sessions.borrow_mut().open(opening, new_id, host().wall_ms());
            let (id, evicted) = opened.unwrap_or_default();
            release(home, evicted);
            Box::pin(std::future::ready(id))
        });
        let id = opened.await;
        if id != 0 {
            members.begin_session();
        }
        id
    }

    /// Chooses the core for a new session. Each core of a Millstream follower fetches the partitions of one
    /// core here, so the session is created on that core and the connection later moves there.
    fn session_home(&self, members: &Members) -> usize {
        let shard = self.shard;
        let owner = |key: &Key| match key.topic {
            // The topic may not be in this core's image yet.
            TopicRef::Id(topic) if self.is_follower() => {
                shard.owner(PartitionId { topic, index: key.partition })
            }
            TopicRef::Id(_) | TopicRef::Name(_) => shard.core,
        };
        let mut owners = members.response_keys().map(owner);
        owners.next().filter(|first| owners.all(|other| other == *first)).unwrap_or(shard.core)
    }

    fn is_follower(&self) -> bool {
        self.asked.replica_id >= 0
    }

    fn rights(&self) -> Rights<'_> {
        self.shard.rights(self.caller, ApiKey::Fetch)
    }
}

fn close_session(shard: &Rc<Shard>, id: i32) {
    let close = move |home: &Rc<Shard>| {
        let closed = home.sessions.borrow_mut().close(id);
        release(home, closed);
    };
    match fetch_sessions::home(id, shard.cores) {
        home if home == shard.core => close(shard),
        home => _ = host().send(home, Box::new(move || close(&here()))),
    }
}

/// Kafka: followers need ClusterAction on the cluster and no topic permissions. A topic's partitions are
/// adjacent, so each topic is checked once.
fn may_read(rights: Rights<'_>, is_follower: bool) -> impl FnMut(&TopicRef) -> bool {
    let are_all =
        rights.are_all() || (is_follower && rights.allow(Operation::ClusterAction, Resource::CLUSTER));
    let mut last: Option<(TopicRef, bool)> = None;
    move |topic| match &last {
        _ if are_all || is_follower => are_all,
        Some((checked, may_read)) if checked == topic => *may_read,
        _ => last.insert((topic.clone(), rights.allow_topic(Operation::Read, topic.key()))).1,
    }
}

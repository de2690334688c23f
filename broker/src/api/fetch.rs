//! Fetch (1), versions 4-18.
//!
//! Consumers and followers read. 7: sessions (KIP-227, `fetch_sessions.rs`). 9: leader epochs are checked (KIP-320). 12: flexible,
//! diverging epochs (KIP-595). 13: topics by id (KIP-516). 16: node endpoints (KIP-951). 18: the
//! follower's high watermark.
//! A consumer that says its rack may be sent to a replica there (KIP-392).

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
    // The connection runs these one after the other, so each finds its session as the last one left it.
    Reply::Later(Box::pin(async move {
        let admitted = match admission {
            Admission::Here(admitted) => admitted,
            Admission::Elsewhere(admitted) => admitted.await,
        };
        let asked = FetchRequestView::parse(&body, header.version).expect("parsed before");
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
    /// The session lives on another core, which draws the connection there.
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
/// Kafka: before this version a client does not know that it may read from a follower.
const FOLLOWER_READS_FROM: i16 = 11;

#[derive(Clone, Copy, PartialEq, Eq)]
enum Kind {
    /// No session now or after.
    Sessionless,
    /// A session may begin with the response.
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
    /// The fetcher of the session or else of the connection, with the request's partitions in it.
    async fn lease(&self) -> Result<(Lease, Kind), ErrorCode> {
        let (shard, id, epoch) = (self.shard, self.asked.session_id, self.asked.session_epoch);
        if !matches!(epoch, FINAL_EPOCH | INITIAL_EPOCH) {
            let mut lease = Lease::take(shard, fetch_sessions::home(id, shard.cores), id).await?;
            lease.fetcher().members.update(&self.asked);
            if !lease.fetcher().members.is_empty() {
                return Ok((lease, Kind::Incremental));
            }
            // Kafka: the request is served once more, without a session, even what it also forgets.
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
            // Kafka: nothing is said, and the session goes on as if nothing had been asked.
            response::empty(shard, header, ErrorCode::NONE, session_id, wait_ms)
        } else {
            match kind {
                Kind::Sessionless => {}
                Kind::Opening if members.is_oversized() => {}
                Kind::Opening => session_id = self.open_session(members).await,
                Kind::Incremental => members.select_news(),
            }
            // Who is told of cores has to ask for them.
            let caller = Some(caller).filter(|it| !self.is_follower() && shard.core_nodes(it).is_none());
            response::partitions(shard, caller, header, session_id, members)
        };
        members.end_fetch(is_valid && wait_ms <= 0);
        let is_oversized = members.is_oversized();
        match session_id {
            0 if is_oversized => drop(lease),
            // As after an eviction, its client goes on with a full request.
            id if is_oversized => close_session(shard, id),
            0 => caller.left_waiting.keep(lease),
            id => lease.put_back(fetch_sessions::home(id, shard.cores), id).await,
        }
        reply
    }

    /// Reads until there is enough for a response, or the wait ends. False: the whole request is refused.
    async fn read(&self, fetcher: &mut Fetcher) -> bool {
        let Self { shard, caller, asked, .. } = self;
        let bytes_max = asked.max_bytes.min(self.bytes_max());
        let isolation_is_known = matches!(asked.isolation_level, 0 | 1);
        let metadata_version = shard.reads.metadata_version();
        // Kafka: an unknown isolation level is refused, unless nothing can be read anyway.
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
        // Kafka: who says no rack is served by the leader.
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
            // Order: whether a partition exists is a secret from a caller who may not read it.
            if !may_read(&key.topic) {
                return Err(Refusal::Hidden(ErrorCode::TOPIC_AUTHORIZATION_FAILED));
            }
            let id = shard.find(key.topic.key(), key.partition).map_err(Refusal::Hidden)?;
            if needs_leader && shard.led_elsewhere(id).is_some() {
                return Err(Refusal::NotLeader);
            }
            Ok(Route { id, near: rack.as_deref().and_then(|rack| shard.nearer(id, rack)).unwrap_or(-1) })
        };
        // An audit log of allowed operations has lines for every fetch.
        let is_audited = !self.rights().are_all() && shard.config.audit_log.takes(true, true);
        fetcher.route(terms, resolves_all || is_audited, resolve)
    }

    /// Most bytes of a response. Kafka: no more than the client's quota would ever let through.
    fn bytes_max(&self) -> i32 {
        let bytes_max = self.shard.config.fetch_max_bytes;
        if self.is_follower() || !self.shard.quotas.are_set() {
            return bytes_max;
        }
        let allowed = self.shard.fetch_bytes_max(self.caller, self.client_id);
        i32::try_from(allowed).map_or(bytes_max, |max| max.min(bytes_max))
    }

    /// How long the client has to wait before it gets what was found. Brokers with replicas have no quota.
    fn throttle_time_ms(&self, members: &Members) -> i32 {
        if self.is_follower() {
            self.caller.account.forgive();
        }
        if self.is_follower() || !self.shard.quotas.are_set() {
            return 0;
        }
        self.shard.take_fetched(self.caller, self.client_id, members.bytes())
    }

    /// The id of a new session of these members; 0 if the cache has no slot.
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

    /// A core of a follower like this broker asks for partitions of one core here: its session begins there,
    /// and draws the connection after it.
    fn session_home(&self, members: &Members) -> usize {
        let shard = self.shard;
        let owner = |key: &Key| match key.topic {
            // It may not be known here yet.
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

/// Kafka: brokers with replicas need a right of their own, and then none on topics. A topic's partitions
/// stand together, so each topic is checked once.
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

//! Fetch (1), versions 4-18.
//!
//! Consumers and followers read. 7: sessions (KIP-227, `fetch_sessions.rs`). 9: leader epochs are checked (KIP-320). 12: flexible,
//! diverging epochs (KIP-595). 13: topics by id (KIP-516). 16: node endpoints (KIP-951). 18: the
//! follower's high watermark.
//! A consumer that says its rack may be sent to a replica there (KIP-392).

use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;
use cluster::access::{Operation, Resource};
use cluster::metadata::Image;
use cluster::replication::Fetched;
use protocol::api_key::ApiKey;
use protocol::error_code::ErrorCode;
use protocol::fetch::{EpochEndOffset, FetchAnswer, FetchRequestView};
use protocol::leader_hint::NodeEndpoint;
use protocol::primitives::EncodeError;
use reactor::host;
use storage::disk::LocalFuture;

use super::{Caller, Header, Reason, Reply, Request, Response};
use crate::partition::read::{Ask, Found, keep};
use crate::shard::access::Rights;
use crate::shard::fetch_sessions::{self, Asked, Key, Plan, Said, Told, TopicRef, Wanted};
use crate::shard::reads::{Goal, Read, has_enough};
use crate::shard::throttles::Side;
use crate::shard::{PartitionId, Shard};

pub(crate) fn handle(shard: &Rc<Shard>, caller: &Caller, request: Request<Bytes>) -> Reply {
    let (header, client_id, body) = (request.header, request.client_id, request.body);
    let asked = match FetchRequestView::parse(&body, header.version) {
        Ok(asked) => asked,
        Err(error) => return Reply::Close(Reason::Undecodable(error)),
    };
    let limits = Limits::of(&asked, header.version, bytes_max(shard, caller, &client_id, asked.replica_id));
    // Kafka: who says no rack is served by the leader.
    let rack = Some(asked.rack_id).filter(|rack| !rack.is_empty() && shard.config.replication.serves_near);
    let rack = rack.map(|rack| String::from_utf8_lossy(rack).into_owned());
    let planned = plan(shard, wanted(shard, caller, &asked, header.version));
    let (shard, caller) = (shard.clone(), caller.clone());
    Reply::Later(Box::pin(async move {
        let planned = match planned {
            Planned::Here(planned) => planned,
            Planned::Elsewhere(planned) => planned.await,
        };
        let plan = match planned {
            Ok(plan) => plan,
            Err(error) => return empty(&shard, &header, error, 0, 0),
        };
        // Kafka: the whole request is refused, unless none of it can be read anyway.
        if !limits.isolation_is_known && has_readable(&shard, &caller, &plan, &limits) {
            return refused_whole(&shard, &header, &body);
        }
        let authorized_at = shard.image.borrow().offset;
        let mut found = fetch(&shard, &caller, &plan, &limits, rack.as_deref()).await;
        if shard.image.borrow().offset != authorized_at {
            withhold_revoked(shard.rights(&caller, ApiKey::Fetch), &plan, &limits, &mut found);
        }
        let wait_ms = throttle_time_ms(&shard, &caller, &client_id, &limits, &found);
        if wait_ms > 0 {
            // Kafka: nothing is said, and the session goes on as if nothing had been asked.
            return empty(&shard, &header, ErrorCode::NONE, plan.session().unwrap_or(0), wait_ms);
        }
        // Who is told of cores has to ask for them.
        let caller = Some(&caller).filter(|it| limits.follower.is_none() && shard.core_nodes(it).is_none());
        let home = session_home(&shard, &plan, &limits);
        answer(&shard, caller, &header, home, plan, found).await
    }))
}

enum Planned {
    Here(Result<Plan, ErrorCode>),
    /// The session lives on another core.
    Elsewhere(LocalFuture<'static, Result<Plan, ErrorCode>>),
}

fn plan(shard: &Rc<Shard>, asked: Asked) -> Planned {
    let (id, now_ms) = (asked.session_id, host().wall_ms());
    let home = fetch_sessions::home(id, shard.cores);
    if home != shard.core && asked.continues() {
        return Planned::Elsewhere(shard.on(home, move |home| {
            let planned = home.sessions.borrow_mut().plan(asked, now_ms);
            Box::pin(std::future::ready(planned))
        }));
    }
    if home != shard.core && id != 0 {
        host().send(home, Box::new(move || crate::shard::here().sessions.borrow_mut().close(id)));
    }
    Planned::Here(shard.sessions.borrow_mut().plan(asked, now_ms))
}

struct Limits {
    isolation_is_known: bool,
    committed: bool,
    /// Kafka: before version 11 a client does not know that it may read from a follower.
    needs_leader: bool,
    /// A broker with a replica, and the epoch of its registration.
    follower: Option<(i32, i64)>,
    bytes_min: usize,
    /// None: less than nothing. Kafka then refuses the first partition and goes on with 0.
    bytes_max: Option<usize>,
    patience: Duration,
}

impl Limits {
    fn of(asked: &FetchRequestView<'_>, version: i16, bytes_max: i32) -> Self {
        let bytes_max = asked.max_bytes.min(bytes_max);
        Self {
            isolation_is_known: matches!(asked.isolation_level, 0 | 1),
            needs_leader: version < 11,
            committed: asked.isolation_level == 1,
            follower: (asked.replica_id >= 0).then_some((asked.replica_id, asked.replica_epoch)),
            bytes_min: usize::try_from(asked.min_bytes.min(bytes_max)).unwrap_or(0),
            bytes_max: usize::try_from(bytes_max).ok(),
            patience: Duration::from_millis(u64::try_from(asked.max_wait_ms).unwrap_or(0)),
        }
    }
}

/// Most bytes of an answer. Kafka: no more than the client's quota would ever let through.
fn bytes_max(shard: &Shard, caller: &Caller, client_id: &[u8], replica_id: i32) -> i32 {
    let bytes_max = shard.config.fetch_max_bytes;
    if replica_id >= 0 || !shard.quotas.are_set() {
        return bytes_max;
    }
    i32::try_from(shard.fetch_bytes_max(caller, client_id)).map_or(bytes_max, |max| max.min(bytes_max))
}

/// How long the client has to wait before it gets what was found. Brokers with replicas have no quota.
fn throttle_time_ms(
    shard: &Shard,
    caller: &Caller,
    client_id: &[u8],
    limits: &Limits,
    found: &[Found],
) -> i32 {
    if limits.follower.is_some() {
        caller.account.forgive();
    }
    if limits.follower.is_some() || !shard.quotas.are_set() {
        return 0;
    }
    shard.take_fetched(caller, client_id, found.iter().map(|found| found.bytes).sum())
}

/// No partitions: the session cannot serve the request, or the client has to wait.
fn empty(shard: &Shard, header: &Header, error: ErrorCode, session_id: i32, throttle_time_ms: i32) -> Reply {
    let mut writer = shard.fetch_writer.borrow_mut();
    let mut parts = Vec::new();
    let written = writer
        .begin(header.version, header.correlation_id, throttle_time_ms, error, session_id, 0)
        .and_then(|()| writer.finish(&[], &mut parts));
    written.map_or_else(|error| header.unanswerable(&error), |()| Reply::Now(Response { parts }))
}

/// The request makes no sense: an error for all of it, and before version 13 for each partition as it was asked.
fn refused_whole(shard: &Shard, header: &Header, body: &[u8]) -> Reply {
    let asked = FetchRequestView::parse(body, header.version).expect("parsed before");
    let error = ErrorCode::UNKNOWN_SERVER_ERROR;
    let mut writer = shard.fetch_writer.borrow_mut();
    let mut write = || {
        let topic_count = if header.version < 13 { asked.topics().count() } else { 0 };
        let (version, correlation_id) = (header.version, header.correlation_id);
        writer.begin(version, correlation_id, 0, error, asked.session_id, topic_count)?;
        for topic in asked.topics().take(topic_count) {
            writer.topic(topic.key, topic.partitions.clone().count())?;
            for partition in topic.partitions {
                writer.partition(&FetchAnswer::error(partition.index, error), Vec::new())?;
            }
        }
        let mut parts = Vec::new();
        writer.finish(&[], &mut parts)?;
        Ok(parts)
    };
    write().map_or_else(|error| header.unanswerable(&error), |parts| Reply::Now(Response { parts }))
}

fn wanted(shard: &Shard, caller: &Caller, asked: &FetchRequestView<'_>, version: i16) -> Asked {
    let mut partitions = Vec::with_capacity(asked.partition_count);
    for topic in asked.topics() {
        let topic_ref = TopicRef::of(topic.key);
        partitions.extend(topic.partitions.map(|one| {
            let wanted = Wanted {
                offset: one.fetch_offset,
                bytes_max: one.max_bytes,
                leader_epoch: one.current_leader_epoch,
                last_fetched_epoch: one.last_fetched_epoch,
                log_start_offset: one.log_start_offset,
            };
            (Key { topic: topic_ref.clone(), partition: one.index }, wanted)
        }));
    }
    let mut forgotten = Vec::with_capacity(asked.forgotten_partition_count);
    for topic in asked.forgotten_topics() {
        let topic_ref = TopicRef::of(topic.key);
        forgotten.extend(topic.partitions.map(|partition| Key { topic: topic_ref.clone(), partition }));
    }
    let (session_id, epoch) = (asked.session_id, asked.session_epoch);
    // It matters only to a request that opens a session.
    let is_follower = epoch == 0
        && asked.replica_id >= 0
        && shard.rights(caller, ApiKey::Fetch).allow(Operation::ClusterAction, Resource::CLUSTER);
    Asked { session_id, epoch, uses_ids: version >= 13, is_follower, partitions, forgotten }
}

/// Reads until there is enough to say, or patience ends.
async fn fetch(
    shard: &Rc<Shard>,
    caller: &Caller,
    plan: &Plan,
    limits: &Limits,
    rack: Option<&str>,
) -> Vec<Found> {
    let left = &caller.left_waiting;
    let deadline_ns = host().now_ns() + limits.patience.as_nanos() as u64;
    let (mut found, mut reads, places) = prepare(shard, caller, plan, limits, rack);
    // Refusals are something to say.
    let is_urgent = reads.is_empty() || reads.len() < found.len();
    let bytes_max = limits.bytes_max.unwrap_or(0);
    let goal =
        Goal { bytes_min: limits.bytes_min, bytes_max, deadline_ns: if is_urgent { 0 } else { deadline_ns } };
    loop {
        let read = shard.read_or_wait(&reads, goal, left).await;
        for ((read, at), one) in reads.iter_mut().zip(&places).zip(read) {
            read.seen = one.end_for(&read.ask);
            found[*at] = one;
        }
        keep_within(&mut found, plan, bytes_max);
        let is_over = host().now_ns() >= goal.deadline_ns || left.client_has_gone() || shard.is_closing();
        if is_over || says_enough(&found, limits) {
            if let Some((follower, _)) = limits.follower {
                for (read, at) in reads.iter().zip(places) {
                    shard.count_throttled(Side::Leader, read.id, follower, found[at].bytes);
                }
            }
            return found;
        }
    }
}

fn says_enough(found: &[Found], limits: &Limits) -> bool {
    has_enough(found, limits.bytes_min)
        || found.iter().any(|one| one.error.is_err() || one.diverging.is_some() || one.preferred >= 0)
}

/// A place for each partition of the plan, filled with its refusal if it is not served here; what is to
/// be read of the others, and their places.
fn prepare(
    shard: &Shard,
    caller: &Caller,
    plan: &Plan,
    limits: &Limits,
    rack: Option<&str>,
) -> (Vec<Found>, Vec<Read>, Vec<usize>) {
    let count = plan.partitions.len();
    let mut found = Vec::with_capacity(count);
    let (mut reads, mut places) = (Vec::with_capacity(count), Vec::with_capacity(count));
    let mut may_read = may_read(shard.rights(caller, ApiKey::Fetch), limits);
    for (at, (key, wanted)) in plan.partitions.iter().enumerate() {
        let is_found = match may_read(&key.topic) {
            true => shard.find(key.topic.key(), key.partition),
            false => Err(ErrorCode::TOPIC_AUTHORIZATION_FAILED),
        };
        found.push(match is_found {
            Ok(id) if limits.needs_leader && shard.led_elsewhere(id).is_some() => {
                Found::refused(ErrorCode::NOT_LEADER_OR_FOLLOWER)
            }
            Ok(id) => {
                let ask = Ask {
                    offset: wanted.offset,
                    leader_epoch: wanted.leader_epoch.max(-1),
                    last_fetched_epoch: wanted.last_fetched_epoch,
                    follower: limits.follower.map(|(replica_id, broker_epoch)| Fetched {
                        replica_id,
                        broker_epoch,
                        offset: wanted.offset,
                        log_start_offset: wanted.log_start_offset,
                    }),
                    is_throttled: limits
                        .follower
                        .is_some_and(|(it, _)| shard.is_throttled(Side::Leader, id, it)),
                    committed: limits.committed,
                    near: rack.and_then(|rack| shard.nearer(id, rack)).unwrap_or(-1),
                };
                let is_refused = limits.bytes_max.is_none() && reads.is_empty();
                let bytes_max = usize::try_from(wanted.bytes_max).ok().filter(|_| !is_refused);
                reads.push(Read { id, ask, bytes_max, seen: -1 });
                places.push(at);
                Found::refused(ErrorCode::NONE)
            }
            Err(error) => Found { aborted: Some(Vec::new()), ..Found::refused(error) },
        });
    }
    (found, reads, places)
}

/// Kafka: brokers with replicas need a right of their own, and then none on topics. A topic's partitions stand together, so each topic
/// is asked for once.
fn may_read<'a>(rights: Rights<'a>, limits: &Limits) -> impl FnMut(&'a TopicRef) -> bool {
    let is_follower = limits.follower.is_some();
    let are_all =
        rights.are_all() || (is_follower && rights.allow(Operation::ClusterAction, Resource::CLUSTER));
    let mut last: Option<(&TopicRef, bool)> = None;
    move |topic| match last {
        _ if are_all || is_follower => are_all,
        Some((asked, may_read)) if asked == topic => may_read,
        _ => {
            let may_read = rights.allow_topic(Operation::Read, topic.key());
            last = Some((topic, may_read));
            may_read
        }
    }
}

/// Whether a partition exists is a secret from a caller who may not read it.
fn has_readable(shard: &Shard, caller: &Caller, plan: &Plan, limits: &Limits) -> bool {
    let mut may_read = may_read(shard.rights(caller, ApiKey::Fetch), limits);
    let mut keys = plan.partitions.iter().map(|(key, _)| key);
    keys.any(|key| may_read(&key.topic) && shard.find(key.topic.key(), key.partition).is_ok())
}

/// A fetch may wait for as long as its client likes: it must not get records after its right was revoked.
fn withhold_revoked(rights: Rights<'_>, plan: &Plan, limits: &Limits, found: &mut [Found]) {
    let mut may_read = may_read(rights, limits);
    for ((key, _), found) in plan.partitions.iter().zip(found) {
        if found.error.is_none() && !may_read(&key.topic) {
            *found =
                Found { aborted: Some(Vec::new()), ..Found::refused(ErrorCode::TOPIC_AUTHORIZATION_FAILED) };
        }
    }
}

/// Each core kept to the limits on its own: together they may have read more than may be said, and only one batch may be
/// larger than its partition's limit.
fn keep_within(found: &mut [Found], plan: &Plan, bytes_max: usize) {
    let mut left = bytes_max;
    let mut any = false;
    for (one, (_, wanted)) in found.iter_mut().zip(&plan.partitions) {
        let limit = left.min(usize::try_from(wanted.bytes_max).unwrap_or(0));
        if one.bytes > limit && any {
            one.bytes = keep(&mut one.parts, limit);
            one.is_cut = limit > 0 || left == 0;
        }
        any |= one.bytes > 0;
        left = left.saturating_sub(one.bytes);
    }
}

/// A `caller` is told where to find the leaders of what is not led here; Kafka tells consumers only.
async fn answer(
    shard: &Rc<Shard>,
    caller: Option<&Caller>,
    header: &Header,
    home: usize,
    plan: Plan,
    found: Vec<Found>,
) -> Reply {
    let (plan, told) = tell(shard, home, plan, found.iter().map(said).collect()).await;
    let mut kept = Vec::with_capacity(found.len());
    for (((key, _), mut found), error) in plan.partitions.iter().zip(found).zip(told.errors) {
        if let Some(error) = error {
            found.error = error;
            kept.push((key, found));
        }
    }
    let bytes: usize = kept.iter().map(|(_, found)| found.bytes).sum();
    shard.metrics.fetched_bytes.add(bytes as u64);
    match write_answer(shard, caller, header, told.session_id, kept) {
        Ok(parts) => Reply::Now(Response { parts }),
        Err(error) => header.unanswerable(&error),
    }
}

/// The core where a fetch's session lives, or is to. A core of a follower like this broker asks for partitions of one core here: its
/// session begins there, and draws the connection after it.
fn session_home(shard: &Shard, plan: &Plan, limits: &Limits) -> usize {
    match plan.session() {
        Some(id) => fetch_sessions::home(id, shard.cores),
        None if limits.follower.is_none() => shard.core,
        None => {
            let owner = |(key, _): &(Key, _)| match key.topic {
                // It may not be known here yet.
                TopicRef::Id(topic) => shard.owner(PartitionId { topic, index: key.partition }),
                TopicRef::Name(_) => shard.core,
            };
            let mut owners = plan.partitions.iter().map(owner);
            owners.next().filter(|first| owners.all(|other| other == *first)).unwrap_or(shard.core)
        }
    }
}

/// Has the session remember what is said.
async fn tell(shard: &Rc<Shard>, home: usize, plan: Plan, said: Vec<Said>) -> (Plan, Told) {
    let note = move |shard: &Rc<Shard>| {
        let new_id = || (host().random() >> 33) as i32;
        let told = shard.sessions.borrow_mut().answer(&plan, &said, new_id, host().wall_ms());
        (plan, told)
    };
    if home == shard.core {
        return note(shard);
    }
    shard.on(home, move |home| Box::pin(std::future::ready(note(home)))).await
}

fn write_answer(
    shard: &Shard,
    caller: Option<&Caller>,
    header: &Header,
    session_id: i32,
    kept: Vec<(&Key, Found)>,
) -> Result<Vec<Bytes>, EncodeError> {
    let mut writer = shard.fetch_writer.borrow_mut();
    let image = shard.image.borrow();
    let topics = kept.chunk_by(|(one, _), (next, _)| one.topic == next.topic).map(<[_]>::len);
    let topics: Vec<_> = topics.collect();
    writer.begin(header.version, header.correlation_id, 0, ErrorCode::NONE, session_id, topics.len())?;
    let mut kept = kept.into_iter();
    let mut nodes = BTreeMap::new();
    for count in topics {
        for (at, (key, mut found)) in kept.by_ref().take(count).enumerate() {
            if at == 0 {
                writer.topic(key.topic.key(), count)?;
            }
            let leads = leads_elsewhere(found.error).then(|| shard.leader(key.topic.key(), key.partition));
            let leader = leads.flatten().filter(|_| header.version >= LEADERS_FROM);
            if let (Some(leader), Some(caller)) = (leader, caller) {
                nodes.extend(endpoint(&image, caller, leader.leader_id).map(|node| (node.node_id, node)));
            }
            let parts = std::mem::take(&mut found.parts);
            let said = FetchAnswer { current_leader: leader, ..partition_answer(key.partition, &found) };
            writer.partition(&said, parts)?;
        }
    }
    let nodes: Vec<_> = nodes.into_values().collect();
    let mut parts = Vec::new();
    writer.finish(&nodes, &mut parts)?;
    Ok(parts)
}

/// The first version that tells who leads instead (KIP-951).
const LEADERS_FROM: i16 = 16;

fn leads_elsewhere(error: ErrorCode) -> bool {
    matches!(error, ErrorCode::NOT_LEADER_OR_FOLLOWER | ErrorCode::FENCED_LEADER_EPOCH)
}

fn endpoint<'a>(image: &'a Image, caller: &Caller, id: i32) -> Option<NodeEndpoint<'a>> {
    let broker = image.brokers.get(&id).filter(|broker| !broker.is_fenced)?;
    let endpoint = broker.endpoint(&caller.listener)?;
    Some(NodeEndpoint {
        node_id: id,
        host: &endpoint.host,
        port: endpoint.port.into(),
        rack: broker.rack.as_deref(),
    })
}

fn said(found: &Found) -> Said {
    Said {
        error: found.error,
        has_records: found.bytes > 0 || found.preferred >= 0,
        diverges: found.diverging.is_some(),
        high_watermark: found.high_watermark,
        log_start_offset: found.log_start_offset,
    }
}

fn partition_answer(index: i32, found: &Found) -> FetchAnswer<'_> {
    FetchAnswer {
        error_code: found.error,
        high_watermark: found.high_watermark,
        last_stable_offset: found.last_stable_offset,
        log_start_offset: found.log_start_offset,
        diverging_epoch: found
            .diverging
            .map(|it| EpochEndOffset { epoch: it.epoch, end_offset: it.end_offset }),
        preferred_read_replica: found.preferred,
        // Kafka: an empty list where nothing was to be read, null where the log itself refused.
        aborted_transactions: found.aborted.as_deref(),
        ..FetchAnswer::error(index, found.error)
    }
}

//! The group coordinator's state machine for one partition of `__consumer_offsets`.
//!
//! It holds groups, their members and their committed offsets. Membership is derived from the log. Parked
//! requests, session deadlines and rebalances in progress exist only in memory.

pub mod assignment;
pub mod assignor;
mod classic;
mod command;
mod consumer;
pub mod consumer_protocol;
mod context;
mod deletion;
mod group;
mod limits;
mod listing;
mod members;
pub mod metadata_hash;
mod name;
mod offsets;
mod record;
mod settings;
mod string_limits;
pub mod subscription;
mod sweep;
mod taken_names;
#[cfg(test)]
mod tests;
mod timers;
mod transient;
mod unreplicated;
mod unserved;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use protocol::error_code::ErrorCode;
use protocol::messages::offset_fetch_response::OffsetFetchResponseGroup;
use protocol::messages::{
    OffsetCommitKey, OffsetCommitRequest, OffsetCommitResponse, OffsetCommitValue, OffsetDeleteRequest,
    OffsetDeleteResponse,
};
use protocol::primitives::EncodeError;

pub use crate::compat::groups::*;
use crate::machine::{Decision, KeyValue, Machine, Moment, ProducerEpoch, Uptime, Write};
use crate::metadata::Image;
pub use command::{Client, Command, FetchOffsets, IncomingRequest, Reply, TicketReply, TransactionalCommit};
use consumer::ConsumerGroup;
use context::DecisionContext;
pub use context::Tally;
use deletion::Deletions;
use group::{Group, Kind};
use name::Name;
use offsets::{commit, delete, fetch};
pub use record::{GroupRecord, KeyedRecord, RecordError};
pub use settings::{Bounds, ConsumerTimes, GroupSettings, MigrationPolicy};
use sweep::Sweep;
use timers::{Timer, Timers};
use transient::TransientState;
use unreplicated::Unreplicated;
use unserved::UnservedGroups;

/// The groups of one partition.
#[derive(Debug)]
pub struct Groups {
    settings: Arc<GroupSettings>,
    groups: BTreeMap<Name, Group>,
    timers: Timers,
    transient: TransientState,
    sweep: Sweep,
    deletions: Deletions,
    offsets: usize,
    /// For each producer id with an open transaction, the groups in which it has pending offsets.
    in_transaction: BTreeMap<i64, BTreeSet<Name>>,
    tally: Tally,
    unreplicated: Unreplicated,
    unserved: UnservedGroups,
}

/// Gauges and counters for metrics.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Counts {
    /// Group counts by type and state, named as in ListGroups.
    pub groups: BTreeMap<(&'static str, &'static str), usize>,
    pub members: usize,
    pub offsets: usize,
    pub tally: Tally,
}

/// An item of [`Groups::committed`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CommittedOffset<'a> {
    pub group: &'a str,
    pub topic: &'a str,
    pub partition: i32,
    pub offset: i64,
}

/// A tick stops at this many records, so that they fit in one batch. The next tick continues.
const TICK_RECORDS_MAX: usize = 500;

/// Builds a `DecisionContext` that borrows the state machine's fields other than its groups.
macro_rules! context {
    ($machine:ident, $image:expr, $now:expr) => {
        DecisionContext {
            settings: &$machine.settings,
            image: $image,
            now: $now.uptime,
            wall: $now.wall,
            timers: &mut $machine.timers,
            transient: &mut $machine.transient,
            tally: &mut $machine.tally,
            unserved: &$machine.unserved,
            records: Vec::new(),
            replies: Vec::new(),
        }
    };
}

impl Machine for Groups {
    type Settings = GroupSettings;
    type Command = Command;
    type Record = GroupRecord;
    type Reply = Reply;
    type Damage = RecordError;

    const SUBJECT: &'static str = "groups";

    fn new(settings: Arc<GroupSettings>) -> Self {
        Self {
            settings,
            groups: BTreeMap::new(),
            timers: Timers::default(),
            transient: TransientState::default(),
            sweep: Sweep::default(),
            deletions: Deletions::default(),
            offsets: 0,
            in_transaction: BTreeMap::new(),
            tally: Tally::default(),
            unreplicated: Unreplicated::default(),
            unserved: UnservedGroups::default(),
        }
    }

    fn decide(
        &mut self,
        command: Command,
        image: &Image,
        now: Moment,
    ) -> Decision<GroupRecord, Vec<TicketReply>> {
        if let Some(rejection) = taken_names::rejection(&self.unserved, &command) {
            return Decision::reply_only(vec![rejection]);
        }
        let released = if command == Command::Tick { self.deletions.release() } else { None };
        match released.or_else(|| self.deletions.hold(command)) {
            Some(command) => self.decide_now(command, image, now),
            None => Decision::reply_only(Vec::new()),
        }
    }

    fn apply(&mut self, record: &GroupRecord) {
        match record {
            GroupRecord::OffsetCommit(entry) => self.apply_offset(&entry.key, entry.value.as_ref()),
            GroupRecord::GroupMetadata(entry) => match &entry.value {
                Some(value) => {
                    // A group that took this name before names were protected continues to be served.
                    self.unserved.release(&entry.key.group);
                    let group = get_or_create(&mut self.groups, &entry.key.group);
                    match &mut group.kind {
                        Kind::Classic(classic) => classic.apply(value),
                        // A consumer group's tombstones always precede the classic group's record.
                        Kind::Consumer(_) => (),
                    }
                }
                None => self.remove_classic(&entry.key.group),
            },
            record => self.apply_consumer(record),
        }
    }

    fn apply_pending(&mut self, record: &GroupRecord, producer_id: i64) {
        if let GroupRecord::OffsetCommit(KeyedRecord { key, value: Some(value) }) = record {
            let group = get_or_create(&mut self.groups, &key.group);
            group.offsets.set_pending(producer_id, &key.topic, key.partition, value.clone());
            let groups = self.in_transaction.entry(producer_id).or_default();
            groups.insert(Name::from(&*key.group));
        }
    }

    fn end_transaction(&mut self, producer_id: i64, is_committed: bool) {
        for group in self.in_transaction.remove(&producer_id).unwrap_or_default() {
            if let Some(group) = self.groups.get_mut(&group) {
                let before = group.offsets.len();
                group.offsets.end_transaction(producer_id, is_committed);
                self.offsets = self.offsets + group.offsets.len() - before;
            }
        }
    }

    fn apply_unknown(&mut self, key: &[u8], is_tombstone: bool) {
        self.unserved.apply(key, is_tombstone);
    }

    fn warning(&self) -> Option<String> {
        self.unserved.warning()
    }

    fn note_unreplicated(&mut self, write: &Write<'_, GroupRecord>) {
        self.track(write);
    }

    fn note_high_watermark(&mut self, high_watermark: i64) {
        self.unreplicated.advance(high_watermark);
    }

    fn depends_on(&self, command: &Command) -> Option<i64> {
        self.unreplicated.depends_on(command)
    }

    fn needs_replicas(command: &Command) -> bool {
        match command {
            // A heartbeat of an existing member must be processed, or its session would expire.
            Command::ConsumerGroupHeartbeat(incoming) => incoming.request.member_epoch <= 0,
            Command::TopicsDeleted(_) | Command::Tick => false,
            command => Self::may_write(command),
        }
    }

    fn loaded(&mut self, image: &Image, now: Moment) -> Decision<GroupRecord, Vec<TicketReply>> {
        let Self { groups, sweep, .. } = self;
        let mut ctx = context!(self, image, now);
        for group in groups.values_mut() {
            match &mut group.kind {
                Kind::Classic(classic) => classic.loaded(&mut ctx),
                Kind::Consumer(group) => group.loaded(&mut ctx),
            }
        }
        sweep.schedule_next_round(&mut ctx);
        ctx.finish()
    }

    fn deadline(&self) -> Option<Uptime> {
        self.timers.deadline().into_iter().chain(self.deletions.deadline()).min()
    }

    fn tick() -> Command {
        Command::Tick
    }

    fn may_write(command: &Command) -> bool {
        !matches!(
            command,
            Command::Heartbeat(_)
                | Command::OffsetFetch(_)
                | Command::ListGroups(_)
                | Command::DescribeGroup(_)
                | Command::DescribeConsumerGroup(_)
        )
    }

    fn transaction_of(command: &Command) -> Option<ProducerEpoch> {
        match command {
            Command::TxnOffsetCommit(incoming) => Some(incoming.request.producer),
            _ => None,
        }
    }

    fn to_bytes(record: &GroupRecord) -> Result<KeyValue, EncodeError> {
        record.to_bytes()
    }

    fn from_bytes(key: &[u8], value: Option<&[u8]>) -> Result<Option<GroupRecord>, RecordError> {
        match GroupRecord::from_bytes(key, value) {
            Ok(record) => Ok(Some(record)),
            Err(RecordError::Kind(_)) => Ok(None),
            Err(corruption) => Err(corruption),
        }
    }
}

/// These methods of [`Machine`] can also be called without importing the trait.
impl Groups {
    /// See [`Machine::apply_pending`].
    pub fn apply_pending(&mut self, record: &GroupRecord, producer_id: i64) {
        Machine::apply_pending(self, record, producer_id);
    }

    /// See [`Machine::end_transaction`].
    pub fn end_transaction(&mut self, producer_id: i64, is_committed: bool) {
        Machine::end_transaction(self, producer_id, is_committed);
    }

    /// See [`Machine::loaded`].
    pub fn loaded(&mut self, image: &Image, now: Moment) -> Decision<GroupRecord, Vec<TicketReply>> {
        Machine::loaded(self, image, now)
    }

    /// See [`Machine::deadline`].
    pub fn deadline(&self) -> Option<Uptime> {
        Machine::deadline(self)
    }
}

impl Groups {
    fn decide_now(
        &mut self,
        command: Command,
        image: &Image,
        now: Moment,
    ) -> Decision<GroupRecord, Vec<TicketReply>> {
        let Self { groups, sweep, deletions, .. } = self;
        let mut ctx = context!(self, image, now);
        if string_limits::reject_long_strings(&command, &mut ctx) {
            return ctx.finish();
        }
        match command {
            Command::JoinGroup(incoming) => members::join(groups, &incoming, &mut ctx),
            Command::SyncGroup(incoming) => members::sync(groups, &incoming, &mut ctx),
            Command::Heartbeat(incoming) => members::heartbeat(groups, &incoming, &mut ctx),
            Command::LeaveGroup(incoming) => members::leave(groups, &incoming, &mut ctx),
            Command::ConsumerGroupHeartbeat(incoming) => {
                let response = consumer::heartbeat::decide(groups, &incoming, &mut ctx);
                ctx.respond(incoming.ticket, Reply::ConsumerGroupHeartbeat(response));
            }
            Command::OffsetCommit(incoming) => {
                let response = commit_offsets(groups, &incoming, &mut ctx);
                ctx.respond(incoming.ticket, Reply::OffsetCommit(response));
            }
            Command::TxnOffsetCommit(incoming) => {
                let response = commit_in_transaction(groups, &incoming.request.offsets, &mut ctx);
                ctx.respond(incoming.ticket, Reply::TxnOffsetCommit(response));
            }
            Command::OffsetFetch(incoming) => {
                let response = fetch_offsets(groups, &self.unreplicated, &incoming.request, ctx.image);
                ctx.respond(incoming.ticket, Reply::OffsetFetch(response));
            }
            Command::OffsetDelete(incoming) => {
                let response = delete_offsets(groups, &incoming.request, &mut ctx);
                ctx.respond(incoming.ticket, Reply::OffsetDelete(response));
            }
            Command::ListGroups(incoming) => {
                let listed = |(id, group): (&Name, &Group)| listing::listed(id, group, &incoming.request);
                let served = groups.iter().filter(|(id, _)| !ctx.unserved.contains(id));
                let listed = served.filter_map(listed).collect();
                ctx.respond(incoming.ticket, Reply::ListGroups(listed));
            }
            Command::DescribeGroup(incoming) => {
                let id = &incoming.request;
                let described = listing::described(id, groups.get(&**id), incoming.version);
                ctx.respond(incoming.ticket, Reply::DescribeGroup(described));
            }
            Command::DescribeConsumerGroup(incoming) => {
                let id = &incoming.request;
                let described = match groups.get(&**id) {
                    Some(Group { kind: Kind::Consumer(group), .. }) => group.described(image, &self.settings),
                    other => listing::describe_consumer_error(id, other),
                };
                ctx.respond(incoming.ticket, Reply::DescribeConsumerGroup(described));
            }
            Command::DeleteGroup(incoming) => match listing::validate_delete(groups, &incoming.request) {
                Ok((name, group)) => deletions.start(name, group, incoming.ticket, &mut ctx),
                Err(error) => ctx.respond(incoming.ticket, Reply::DeleteGroup(error)),
            },
            Command::TopicsDeleted(topics) => sweep.on_topics_deleted(topics, groups, &mut ctx),
            Command::Tick => tick(groups, sweep, deletions, &mut ctx),
        }
        ctx.finish()
    }

    pub fn counts(&self) -> Counts {
        let mut counts = Counts { offsets: self.offsets, tally: self.tally, ..Counts::default() };
        for group_type in self.unserved.types() {
            *counts.groups.entry((group_type, "Unserved")).or_default() += 1;
        }
        for (_, group) in self.groups.iter().filter(|(id, _)| !self.unserved.contains(id)) {
            *counts.groups.entry((group.type_name(), group.state_name())).or_default() += 1;
            counts.members += match &group.kind {
                Kind::Classic(classic) => classic.members().len(),
                Kind::Consumer(group) => group.member_count(),
            };
        }
        counts
    }

    pub fn committed(&self) -> impl Iterator<Item = CommittedOffset<'_>> {
        self.groups.iter().flat_map(|(group, it)| {
            it.offsets.iter().map(move |(topic, offset)| CommittedOffset {
                group,
                topic,
                partition: offset.partition(),
                offset: offset.offset(),
            })
        })
    }

    fn apply_offset(&mut self, key: &OffsetCommitKey, value: Option<&OffsetCommitValue>) {
        let group = match value {
            // Kafka: committing an offset creates the group, even without members.
            Some(_) => get_or_create(&mut self.groups, &key.group),
            None => match self.groups.get_mut(&*key.group) {
                Some(group) => group,
                None => return,
            },
        };
        let before = group.offsets.len();
        match value {
            Some(value) => group.offsets.set(&key.topic, key.partition, value),
            None => group.offsets.remove(&key.topic, key.partition),
        }
        self.offsets = self.offsets + group.offsets.len() - before;
    }

    fn apply_consumer(&mut self, record: &GroupRecord) {
        let Some((id, has_value)) = consumer::group_of_record(record) else { return };
        if has_value {
            self.unserved.release(id);
        }
        let kind = match self.groups.get_mut(id) {
            Some(group) => &mut group.kind,
            None if has_value => &mut get_or_create(&mut self.groups, id).kind,
            None => return,
        };
        if has_value && matches!(kind, Kind::Classic(_)) {
            *kind = Kind::Consumer(Box::new(ConsumerGroup::new(&Name::from(id))));
        }
        let Kind::Consumer(group) = kind else { return };
        if matches!(record, GroupRecord::ConsumerGroupMetadata(KeyedRecord { value: None, .. })) {
            self.remove(id);
        } else {
            group.apply(record);
        }
    }

    fn remove_classic(&mut self, id: &str) {
        if matches!(self.groups.get(id), Some(Group { kind: Kind::Classic(_), .. })) {
            self.remove(id);
        }
    }

    fn remove(&mut self, id: &str) {
        let Some((name, group)) = self.groups.remove_entry(id) else { return };
        // Offsets are removed by their own tombstones, so keep them.
        if !group.offsets.is_empty() || group.offsets.has_pending() {
            let group = Group { offsets: group.offsets, ..Group::new(&name) };
            self.groups.insert(name, group);
        }
    }
}

fn get_or_create<'a>(groups: &'a mut BTreeMap<Name, Group>, id: &str) -> &'a mut Group {
    if !groups.contains_key(id) {
        let name = Name::from(id);
        groups.insert(name.clone(), Group::new(&name));
    }
    groups.get_mut(id).expect("the group was just inserted")
}

fn commit_offsets(
    groups: &mut BTreeMap<Name, Group>,
    incoming: &IncomingRequest<OffsetCommitRequest>,
    ctx: &mut DecisionContext<'_>,
) -> OffsetCommitResponse {
    let request = &incoming.request;
    let admitted = match groups.get_mut(&*request.group_id) {
        Some(group) => group.validate_commit(request, incoming.version, ctx),
        None if request.generation_id_or_member_epoch < 0 => Ok(()),
        None if incoming.version >= 9 => Err(ErrorCode::GROUP_ID_NOT_FOUND),
        None => Err(ErrorCode::ILLEGAL_GENERATION),
    };
    match admitted {
        Ok(()) => commit::write_offsets(request, ctx),
        Err(error) => commit::error_response(request, error),
    }
}

/// As `commit_offsets`. Kafka: a request without member information skips the membership check, and a
/// rebalance in progress is not an error.
fn commit_in_transaction(
    groups: &mut BTreeMap<Name, Group>,
    request: &OffsetCommitRequest,
    ctx: &mut DecisionContext<'_>,
) -> OffsetCommitResponse {
    const WITH_EPOCHS: i16 = 9;
    let is_without_member = request.generation_id_or_member_epoch < 0
        && request.member_id.is_empty()
        && request.group_instance_id.is_none();
    let admitted = match groups.get_mut(&*request.group_id) {
        _ if is_without_member => Ok(()),
        Some(group) => group.validate_commit(request, WITH_EPOCHS, ctx),
        None if request.generation_id_or_member_epoch < 0 => Ok(()),
        None => Err(ErrorCode::ILLEGAL_GENERATION),
    };
    match admitted {
        Ok(()) | Err(ErrorCode::REBALANCE_IN_PROGRESS) => commit::write_offsets(request, ctx),
        Err(ErrorCode::STALE_MEMBER_EPOCH) => commit::error_response(request, ErrorCode::ILLEGAL_GENERATION),
        Err(error) => commit::error_response(request, error),
    }
}

fn fetch_offsets(
    groups: &BTreeMap<Name, Group>,
    unreplicated: &Unreplicated,
    incoming: &FetchOffsets,
    image: &Image,
) -> OffsetFetchResponseGroup {
    let group = groups.get(&*incoming.group.group_id);
    let admitted = group.map_or(Ok(()), |group| {
        group.validate_fetch(incoming.group.member_id.as_deref(), incoming.group.member_epoch)
    });
    if let Err(error) = admitted {
        return fetch::error_response(incoming, error);
    }
    let current = group.map(|group| &group.offsets);
    let replicated = unreplicated.replicated_offsets(&incoming.group.group_id, current);
    fetch::response(replicated.as_ref().or(current), incoming, image)
}

fn delete_offsets(
    groups: &BTreeMap<Name, Group>,
    request: &OffsetDeleteRequest,
    ctx: &mut DecisionContext<'_>,
) -> OffsetDeleteResponse {
    let Some(group) = groups.get(&*request.group_id) else {
        return delete::error_response(ErrorCode::GROUP_ID_NOT_FOUND);
    };
    match group.validate_offset_delete() {
        Ok(()) => delete::delete_offsets(group, request, ctx),
        Err(error) => delete::error_response(error),
    }
}

fn tick(
    groups: &mut BTreeMap<Name, Group>,
    sweep: &mut Sweep,
    deletions: &mut Deletions,
    ctx: &mut DecisionContext<'_>,
) {
    while ctx.records.len() < TICK_RECORDS_MAX {
        let Some((at, timer)) = ctx.timers.pop(ctx.now) else { return };
        match timer {
            Timer::Session { group, member } => {
                if let Some(Kind::Classic(group)) = groups.get_mut(&group).map(|group| &mut group.kind) {
                    group.on_session_timer(&member, at, ctx);
                }
            }
            Timer::Join(group) => {
                if let Some(Kind::Classic(group)) = groups.get_mut(&group).map(|group| &mut group.kind) {
                    group.on_join_timer(at, ctx);
                }
            }
            Timer::Sync(group) => {
                if let Some(Kind::Classic(group)) = groups.get_mut(&group).map(|group| &mut group.kind) {
                    group.on_sync_timer(at, ctx);
                }
            }
            Timer::Member { group, member, wait } => {
                match groups.get(&group).map(|group| &group.kind) {
                    Some(Kind::Consumer(group)) => group.on_timer(&member, wait, at, ctx),
                    _ => ctx.transient.forget_group(&group),
                }
                // The next timer may concern the same group, to which these records have not been applied
                // yet.
                if !ctx.records.is_empty() {
                    return;
                }
            }
            Timer::Resolve(group) => {
                if let Some(Kind::Consumer(group)) = groups.get(&group).map(|group| &group.kind) {
                    return group.resolve_patterns(ctx);
                }
            }
            Timer::Downgraded { group, rebalance } => {
                if let Some(Kind::Classic(group)) = groups.get_mut(&group).map(|group| &mut group.kind) {
                    group.on_downgraded(rebalance, ctx);
                }
            }
            Timer::Delete(group) => return deletions.resume(&group, groups, ctx),
            Timer::Sweep => return sweep.resume(groups, ctx),
        }
    }
}

//! The group coordinator's state machine for one partition of `__consumer_offsets`.
//!
//! It holds classic, consumer, share and streams groups, their members and their committed offsets.
//! Membership is derived from the log. Parked requests, session deadlines and rebalances in progress exist
//! only in memory.

mod apply;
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
mod member_epoch;
mod member_error;
mod members;
pub(crate) mod metadata_hash;
mod name;
mod offsets;
mod record;
mod settings;
mod share;
mod streams;
mod string_limits;
pub mod subscription;
mod sweep;
#[cfg(test)]
mod tests;
mod tick;
mod timers;
mod transient;
mod unreplicated;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use protocol::error_code::ErrorCode;
use protocol::messages::offset_fetch_response::OffsetFetchResponseGroup;
use protocol::messages::{
    OffsetCommitRequest, OffsetCommitResponse, OffsetDeleteRequest, OffsetDeleteResponse,
};
use protocol::primitives::EncodeError;

use crate::machine::{KeyValue, Machine, Moment, ProducerEpoch, Uptime, Write};
use crate::metadata::Image;
pub use command::{
    Client, Command, CoordinatorCommand, CoordinatorReply, FetchOffsets, IncomingRequest, Reply,
    ShareCommand, ShareReply, StateAction, StateChange, StateChangeOutcome, StreamsCommand, StreamsReply,
    TicketReply, TransactionalCommit,
};
pub use context::Tally;
use context::{CoordinatorDecision, DecisionContext};
use deletion::Deletions;
use group::{Group, Kind};
use name::Name;
use offsets::{commit, delete, fetch};
pub use record::{CoordinatorRecord, GroupRecord, KeyedRecord, RecordError, ShareRecord, StreamsRecord};
pub use settings::{Bounds, CoordinatorSettings, GroupSettings, MigrationPolicy};
use share::admin::AdminRequest;
use share::state_changes::StateChanges;
pub use streams::status::StreamsHeartbeatReply;
use sweep::Sweep;
use timers::Timers;
use transient::TransientState;
use unreplicated::Unreplicated;

/// The groups of one partition.
#[derive(Debug)]
pub struct GroupCoordinator {
    settings: Arc<CoordinatorSettings>,
    groups: BTreeMap<Name, Group>,
    timers: Timers,
    transient: TransientState,
    sweep: Sweep,
    deletions: Deletions,
    offsets: usize,
    /// For each producer id with an open transaction, the groups in which it has pending offsets.
    in_transaction: BTreeMap<i64, BTreeSet<Name>>,
    tally: Tally,
    /// Epoch bumps of share and streams groups.
    rebalances: u64,
    unreplicated: Unreplicated,
    state_changes: StateChanges,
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

/// An item of [`GroupCoordinator::committed`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CommittedOffset<'a> {
    pub group: &'a str,
    pub topic: &'a str,
    pub partition: i32,
    pub offset: i64,
}

/// Builds a `DecisionContext` that borrows the state machine's fields other than its groups.
macro_rules! context {
    ($machine:ident, $image:expr, $now:expr) => {
        DecisionContext {
            settings: &$machine.settings.groups,
            defaults: &$machine.settings.defaults,
            image: $image,
            now: $now.uptime,
            wall: $now.wall,
            timers: &mut $machine.timers,
            transient: &mut $machine.transient,
            tally: &mut $machine.tally,
            rebalances: &mut $machine.rebalances,
            records: Vec::new(),
            replies: Vec::new(),
        }
    };
}

impl Machine for GroupCoordinator {
    type Settings = CoordinatorSettings;
    type Command = CoordinatorCommand;
    type Record = CoordinatorRecord;
    type Reply = CoordinatorReply;
    type Damage = RecordError;

    const SUBJECT: &'static str = "groups";

    fn new(settings: Arc<CoordinatorSettings>) -> Self {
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
            rebalances: 0,
            unreplicated: Unreplicated::default(),
            state_changes: StateChanges::default(),
        }
    }

    fn decide(&mut self, command: CoordinatorCommand, image: &Image, now: Moment) -> CoordinatorDecision {
        let is_tick = matches!(command, CoordinatorCommand::Group(Command::Tick));
        let released = if is_tick { self.deletions.release() } else { None };
        let mut ctx = context!(self, image, now);
        match released.or_else(|| self.deletions.hold(command)) {
            Some(CoordinatorCommand::Group(command)) => return self.decide_group(command, image, now),
            Some(CoordinatorCommand::Share(command)) => {
                share::dispatch::decide(&self.groups, &mut self.state_changes, command, &mut ctx);
            }
            Some(CoordinatorCommand::Streams(command)) => {
                streams::dispatch::decide(&mut self.groups, command, &mut ctx);
            }
            None => (),
        }
        ctx.finish()
    }

    fn apply(&mut self, record: &CoordinatorRecord) {
        match record {
            CoordinatorRecord::Group(record) => self.apply_group(record),
            CoordinatorRecord::Share(record) => self.apply_share(record),
            CoordinatorRecord::Streams(record) => self.apply_streams(record),
        }
    }

    fn apply_pending(&mut self, record: &CoordinatorRecord, producer_id: i64) {
        if let CoordinatorRecord::Group(GroupRecord::OffsetCommit(KeyedRecord { key, value: Some(value) })) =
            record
        {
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

    fn note_unreplicated(&mut self, write: &Write<'_, CoordinatorRecord>) {
        self.track(write);
    }

    fn note_high_watermark(&mut self, high_watermark: i64) {
        self.unreplicated.advance(high_watermark);
    }

    fn depends_on(&self, command: &CoordinatorCommand) -> Option<i64> {
        self.unreplicated.depends_on(command)
    }

    fn needs_replicas(command: &CoordinatorCommand) -> bool {
        match command {
            CoordinatorCommand::Group(command) => command.needs_replicas(),
            CoordinatorCommand::Share(command) => command.needs_replicas(),
            CoordinatorCommand::Streams(command) => command.needs_replicas(),
        }
    }

    fn loaded(&mut self, image: &Image, now: Moment) -> CoordinatorDecision {
        let Self { groups, sweep, .. } = self;
        let mut ctx = context!(self, image, now);
        for group in groups.values_mut() {
            match &mut group.kind {
                Kind::Classic(classic) => classic.loaded(&mut ctx),
                Kind::Consumer(group) => group.loaded(&mut ctx),
                Kind::Share(group) => {
                    group.loaded(&mut ctx);
                    self.state_changes.resume(group, &mut ctx);
                }
                Kind::Streams(group) => group.loaded(&mut ctx),
            }
        }
        sweep.schedule_next_round(&mut ctx);
        ctx.finish()
    }

    fn deadline(&self) -> Option<Uptime> {
        self.timers.deadline().into_iter().chain(self.deletions.deadline()).min()
    }

    fn tick() -> CoordinatorCommand {
        Command::Tick.into()
    }

    fn may_write(command: &CoordinatorCommand) -> bool {
        match command {
            CoordinatorCommand::Group(command) => command.may_write(),
            CoordinatorCommand::Share(command) => command.may_write(),
            CoordinatorCommand::Streams(command) => command.may_write(),
        }
    }

    fn transaction_of(command: &CoordinatorCommand) -> Option<ProducerEpoch> {
        match command {
            CoordinatorCommand::Group(command) => command.transaction(),
            _ => None,
        }
    }

    fn to_bytes(record: &CoordinatorRecord) -> Result<KeyValue, EncodeError> {
        record.to_bytes()
    }

    fn from_bytes(key: &[u8], value: Option<&[u8]>) -> Result<Option<CoordinatorRecord>, RecordError> {
        record::if_known(CoordinatorRecord::from_bytes(key, value))
    }
}

impl GroupCoordinator {
    fn decide_group(&mut self, command: Command, image: &Image, now: Moment) -> CoordinatorDecision {
        let Self { groups, sweep, deletions, state_changes, .. } = self;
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
                let response = commit_in_transaction(groups, &incoming, &mut ctx);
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
                let listed = groups.iter().filter_map(listed).collect();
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
                    Some(Group { kind: Kind::Consumer(group), .. }) => group.described(image, ctx.settings),
                    other => listing::describe_consumer_error(id, other),
                };
                ctx.respond(incoming.ticket, Reply::DescribeConsumerGroup(described));
            }
            Command::DeleteGroup(incoming) => match listing::validate_delete(groups, &incoming.request) {
                Ok((name, Group { kind: Kind::Share(_), .. })) => {
                    state_changes.submit(name, groups, incoming.ticket, AdminRequest::DeleteGroup, &mut ctx);
                }
                Ok((name, group)) => deletions.start(name, group, incoming.ticket, &mut ctx),
                Err(error) => ctx.respond(incoming.ticket, Reply::DeleteGroup(error)),
            },
            Command::TopicsDeleted(topics) => sweep.on_topics_deleted(topics, groups, &mut ctx),
            Command::Tick => tick::tick(groups, sweep, deletions, state_changes, &mut ctx),
        }
        ctx.finish()
    }

    pub fn counts(&self) -> Counts {
        let mut counts = Counts { offsets: self.offsets, tally: self.tally, ..Counts::default() };
        for group in self.groups.values() {
            *counts.groups.entry((group.type_name(), group.state_name())).or_default() += 1;
            counts.members += group.member_count();
        }
        counts
    }

    /// Rebalances of all types of group since the state machine was created.
    pub fn rebalances(&self) -> u64 {
        self.tally.classic_rebalances + self.tally.consumer_rebalances + self.rebalances
    }

    pub fn is_share_group(&self, id: &str) -> bool {
        matches!(self.groups.get(id), Some(Group { kind: Kind::Share(_), .. }))
    }

    /// Whether a [`ShareCommand::NextStateChanges`] is parked.
    pub fn has_state_change_waiter(&self) -> bool {
        self.state_changes.has_waiter()
    }

    /// The groups that have committed offsets.
    pub fn activity(&self) -> impl Iterator<Item = GroupActivity<'_>> {
        self.groups.iter().filter_map(|(group, it)| {
            let last_commit_ms = it.offsets.iter().map(|(_, offset)| offset.commit_timestamp()).max()?;
            Some(GroupActivity {
                group,
                has_members: it.member_count() > 0,
                last_commit_ms,
                offsets: it.offsets.len(),
            })
        })
    }

    pub fn committed(&self) -> impl Iterator<Item = CommittedOffset<'_>> {
        self.groups.keys().flat_map(|group| self.committed_by(group))
    }

    pub fn committed_by(&self, id: &str) -> impl Iterator<Item = CommittedOffset<'_>> {
        self.groups.get_key_value(id).into_iter().flat_map(|(group, it)| {
            it.offsets.iter().map(move |(topic, offset)| CommittedOffset {
                group,
                topic,
                partition: offset.partition(),
                offset: offset.offset(),
            })
        })
    }
}

#[derive(Clone, Copy, Debug)]
pub struct GroupActivity<'a> {
    pub group: &'a str,
    pub has_members: bool,
    pub last_commit_ms: i64,
    pub offsets: usize,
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
    incoming: &IncomingRequest<TransactionalCommit>,
    ctx: &mut DecisionContext<'_>,
) -> OffsetCommitResponse {
    /// Older clients know only ILLEGAL_GENERATION for a missing group or a stale member epoch.
    const PRECISE_ERRORS_SINCE: i16 = 6;
    let has_precise_errors = incoming.version >= PRECISE_ERRORS_SINCE;
    let request = &incoming.request.offsets;
    let is_without_member = request.generation_id_or_member_epoch < 0
        && request.member_id.is_empty()
        && request.group_instance_id.is_none();
    let admitted = match groups.get_mut(&*request.group_id) {
        Some(Group { kind: Kind::Share(_), .. }) => Err(ErrorCode::GROUP_ID_NOT_FOUND),
        _ if is_without_member => Ok(()),
        Some(group) => group.validate_commit(request, member_epoch::IN_COMMITS_SINCE, ctx),
        None if request.generation_id_or_member_epoch < 0 => Ok(()),
        None if has_precise_errors => Err(ErrorCode::GROUP_ID_NOT_FOUND),
        None => Err(ErrorCode::ILLEGAL_GENERATION),
    };
    match admitted {
        Ok(()) | Err(ErrorCode::REBALANCE_IN_PROGRESS) => commit::write_offsets(request, ctx),
        Err(ErrorCode::STALE_MEMBER_EPOCH) if !has_precise_errors => {
            commit::error_response(request, ErrorCode::ILLEGAL_GENERATION)
        }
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

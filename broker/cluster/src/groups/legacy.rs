//! [`Groups`], which is kept for users of this crate. The broker runs [`GroupCoordinator`].

use std::sync::Arc;

use protocol::primitives::EncodeError;

use super::context::CoordinatorDecision;
use super::record::if_known;
use super::{
    Command, CommittedOffset, CoordinatorRecord, CoordinatorReply, CoordinatorSettings, Counts,
    GroupCoordinator, GroupRecord, GroupSettings, RecordError, Reply, TicketReply,
};
use crate::machine::{Change, Decision, KeyValue, Machine, Moment, ProducerEpoch, Uptime, Write};
use crate::metadata::Image;

/// A [`GroupCoordinator`] that serves only classic and consumer groups, because its commands, replies and
/// records are exhaustive enums. It skips the records of other groups.
#[derive(Debug)]
pub struct Groups {
    pub(super) coordinator: GroupCoordinator,
}

impl Machine for Groups {
    type Settings = GroupSettings;
    type Command = Command;
    type Record = GroupRecord;
    type Reply = Reply;
    type Damage = RecordError;

    const SUBJECT: &'static str = GroupCoordinator::SUBJECT;

    fn new(settings: Arc<GroupSettings>) -> Self {
        let settings = CoordinatorSettings { groups: Arc::unwrap_or_clone(settings), ..Default::default() };
        Self { coordinator: GroupCoordinator::new(Arc::new(settings)) }
    }

    fn decide(
        &mut self,
        command: Command,
        image: &Image,
        now: Moment,
    ) -> Decision<GroupRecord, Vec<TicketReply>> {
        narrowed(self.coordinator.decide(command.into(), image, now))
    }

    fn apply(&mut self, record: &GroupRecord) {
        self.coordinator.apply_group(record);
    }

    fn apply_pending(&mut self, record: &GroupRecord, producer_id: i64) {
        self.coordinator.apply_pending(&record.clone().into(), producer_id);
    }

    fn end_transaction(&mut self, producer_id: i64, is_committed: bool) {
        self.coordinator.end_transaction(producer_id, is_committed);
    }

    fn note_unreplicated(&mut self, write: &Write<'_, GroupRecord>) {
        let Write { end_offset, is_inherited, .. } = *write;
        let change = match write.change {
            Change::Record(record) => Change::Record(&record.clone().into()),
            Change::Marker { producer_id } => Change::Marker { producer_id },
        };
        self.coordinator.note_unreplicated(&Write { change, end_offset, is_inherited });
    }

    fn note_high_watermark(&mut self, high_watermark: i64) {
        self.coordinator.note_high_watermark(high_watermark);
    }

    fn depends_on(&self, command: &Command) -> Option<i64> {
        self.coordinator.unreplicated.group_command_depends_on(command)
    }

    fn needs_replicas(command: &Command) -> bool {
        command.needs_replicas()
    }

    fn loaded(&mut self, image: &Image, now: Moment) -> Decision<GroupRecord, Vec<TicketReply>> {
        narrowed(self.coordinator.loaded(image, now))
    }

    fn deadline(&self) -> Option<Uptime> {
        self.coordinator.deadline()
    }

    fn tick() -> Command {
        Command::Tick
    }

    fn may_write(command: &Command) -> bool {
        command.may_write()
    }

    fn transaction_of(command: &Command) -> Option<ProducerEpoch> {
        command.transaction()
    }

    fn to_bytes(record: &GroupRecord) -> Result<KeyValue, EncodeError> {
        record.to_bytes()
    }

    fn from_bytes(key: &[u8], value: Option<&[u8]>) -> Result<Option<GroupRecord>, RecordError> {
        if_known(GroupRecord::from_bytes(key, value))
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
    pub fn counts(&self) -> Counts {
        self.coordinator.counts()
    }

    pub fn committed(&self) -> impl Iterator<Item = CommittedOffset<'_>> {
        self.coordinator.committed()
    }
}

fn narrowed(decision: CoordinatorDecision) -> Decision<GroupRecord, Vec<TicketReply>> {
    let records = decision.records.into_iter().filter_map(|record| match record {
        CoordinatorRecord::Group(record) => Some(record),
        _ => None,
    });
    let replies = decision.reply.into_iter().filter_map(|it| {
        let CoordinatorReply::Group(reply) = it.reply else { return None };
        Some(TicketReply { ticket: it.ticket, reply })
    });
    Decision { records: records.collect(), reply: replies.collect() }
}

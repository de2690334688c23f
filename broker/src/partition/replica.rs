//! What a partition is to a cluster that has more than one copy of it: led here, or followed. Up to its high watermark all copies that
//! count have it; a partition that only this broker has needs none of this, and its high watermark is what is on stable storage.

use std::cell::{Cell, RefCell};
use std::rc::Rc;

use cluster::data_dirs::member::is_suspended;
use cluster::metadata::{Image, Partition as Registered};
use cluster::replication::{Fetched, Leadership, Limits, Proposal, Verdict};
use protocol::error_code::ErrorCode;
use storage::Error;
use storage::disk::LocalFuture;
use storage::log::Log;

use super::waiters::{Wait, Waiters};
use super::{Partition, error_code};
use crate::patience::now_ms;

/// Of a partition that has, or may get, other copies.
pub(crate) struct Replica {
    role: RefCell<Role>,
    high_watermark: Cell<i64>,
    waiters: Rc<Waiters>,
    /// As last seen, to report changes.
    isr: RefCell<Vec<i32>>,
    /// Who may join the replicas in sync.
    image: Rc<RefCell<Image>>,
    lag_max_ms: i64,
}

enum Role {
    /// With what is known of the others, once the log is open.
    Leader(Option<Box<Leadership>>),
    Follower {
        /// The high watermark, as the leader last said.
        leaders: i64,
    },
}

impl Replica {
    fn proposed_isr(&self) -> Option<Vec<i32>> {
        let Role::Leader(Some(leadership)) = &*self.role.borrow() else { return None };
        leadership.proposed().map(<[i32]>::to_vec)
    }

    /// Whether a broker is there and is still the one that fetched.
    fn may_join(&self) -> impl Fn(i32, i64) -> bool {
        let image = self.image.borrow();
        move |id, epoch| {
            let broker = image.brokers.get(&id).filter(|broker| broker.is_active());
            broker.is_some_and(|broker| epoch == -1 || broker.epoch == epoch)
        }
    }
}

impl Partition {
    /// What a partition is that was just made.
    pub(crate) fn take_role(
        &self,
        registered: &Registered,
        node_id: i32,
        image: &Rc<RefCell<Image>>,
        lag_max_ms: i64,
    ) {
        self.is_led.set(registered.leader == node_id);
        self.follower.follow_metadata(registered, node_id);
        if !self.is_led.get() || registered.replicas.len() > 1 {
            self.replicate(registered, image, lag_max_ms);
        }
    }

    /// The metadata says something new of who has the partition, and who leads.
    pub(crate) fn follow(
        self: &Rc<Self>,
        registered: &Registered,
        node_id: i32,
        image: &Rc<RefCell<Image>>,
        lag_max_ms: i64,
    ) {
        let is_new_epoch = self.leader_epoch.replace(registered.leader_epoch) != registered.leader_epoch;
        let is_led = registered.leader == node_id;
        let was_led = self.is_led.replace(is_led);
        self.follower.follow_metadata(registered, node_id);
        if is_led
            && is_new_epoch
            && let Some(log) = self.log()
        {
            // Kafka: a leader's epoch begins with its leadership, not with its first batch.
            log.assign_epoch(registered.leader_epoch);
        }
        let replica = self.replica.borrow().clone();
        let Some(replica) = replica else {
            if !is_led || registered.replicas.len() > 1 {
                self.replicate(registered, image, lag_max_ms);
                self.configure_log();
            }
            return;
        };
        self.configure_log();
        let proposed = replica.proposed_isr();
        if !is_led {
            // What the leader has said still holds, and it says so only once.
            if was_led {
                *replica.role.borrow_mut() = Role::Follower { leaders: -1 };
            }
        } else if is_new_epoch || !was_led {
            let log = self.log();
            let leadership = log.map(|log| self.leadership(&log, registered, node_id));
            *replica.role.borrow_mut() = Role::Leader(leadership);
        } else if let Role::Leader(Some(leadership)) = &mut *replica.role.borrow_mut() {
            leadership.follow(registered, now_ms());
        }
        if was_led && (!is_led || is_new_epoch) {
            replica.waiters.fail(ErrorCode::NOT_LEADER_OR_FOLLOWER);
        }
        self.note_isr(&replica, &registered.isr, proposed.as_deref());
        self.advance();
    }

    /// A leader goes by its own view, which the controller's response may have put ahead of the metadata.
    fn note_isr(&self, replica: &Replica, registered: &[i32], proposed: Option<&[i32]>) {
        let isr = match &*replica.role.borrow() {
            Role::Leader(Some(leadership)) => leadership.isr().to_vec(),
            Role::Leader(None) | Role::Follower { .. } => registered.to_vec(),
        };
        let before = replica.isr.replace(isr);
        if self.is_led.get() {
            self.report_isr_change(&before, &replica.isr.borrow(), proposed);
        }
    }

    /// It has other copies from now on.
    fn replicate(&self, registered: &Registered, image: &Rc<RefCell<Image>>, lag_max_ms: i64) {
        let log = self.log();
        let role = match (self.is_led.get(), &log) {
            (false, _) => Role::Follower { leaders: -1 },
            (true, None) => Role::Leader(None),
            (true, Some(log)) => Role::Leader(Some(self.leadership(log, registered, registered.leader))),
        };
        // What was alone until now had everything that counts.
        let high_watermark = log.map_or(0, |log| log.durable_offset());
        *self.replica.borrow_mut() = Some(Rc::new(Replica {
            role: RefCell::new(role),
            high_watermark: Cell::new(high_watermark),
            waiters: Rc::default(),
            isr: RefCell::new(registered.isr.to_vec()),
            image: image.clone(),
            lag_max_ms,
        }));
    }

    fn leadership(&self, log: &Log, registered: &Registered, node_id: i32) -> Box<Leadership> {
        // Followers may have its pending records from the previous leader, and their fetch offsets will count.
        log.keep_appended();
        Box::new(Leadership::begin(registered, node_id, log.end_offset(), now_ms()))
    }

    /// The log is open: whoever leads begins to do so.
    pub(super) fn begin_replica(&self, log: &Rc<Log>) {
        let Some(replica) = self.replica.borrow().clone() else { return };
        // Its role may have changed while it was opened.
        self.configure_log();
        let noted = self.home().high_watermarks.borrow().get(&self.dir.folder()).copied().unwrap_or(0);
        let known = replica.high_watermark.get().max(noted);
        replica.high_watermark.set(known.clamp(log.start_offset(), log.durable_offset()));
        let has_begun = !matches!(&*replica.role.borrow(), Role::Leader(None));
        if !has_begun {
            self.begin_to_lead(log);
        }
    }

    /// From the log's end on, and with nothing known of the others.
    pub(super) fn begin_to_lead(&self, log: &Log) {
        log.assign_epoch(self.leader_epoch.get());
        let Some(replica) = self.replica.borrow().clone() else { return };
        let image = replica.image.borrow();
        let registered = image.topics.by_id(self.dir.topic_id).and_then(|topic| topic.partition(self.index));
        let leadership = registered.map(|registered| self.leadership(log, registered, registered.leader));
        if let Role::Leader(leading) = &mut *replica.role.borrow_mut() {
            *leading = leadership;
        }
    }

    /// Up to where everybody has it who counts: what consumers may see.
    pub(crate) fn high_watermark(&self, log: &Log) -> i64 {
        match &*self.replica.borrow() {
            None => log.durable_offset(),
            Some(replica) => replica.high_watermark.get().max(log.start_offset()).min(log.durable_offset()),
        }
    }

    /// Below it no copy has records any more, of brokers that are there.
    pub(crate) fn low_watermark(&self, log: &Log) -> i64 {
        let Some(replica) = self.replica.borrow().clone() else { return log.start_offset() };
        let (role, image) = (replica.role.borrow(), replica.image.borrow());
        let Role::Leader(Some(leadership)) = &*role else { return -1 };
        let is_there = |id| image.brokers.get(&id).is_some_and(|broker| !broker.is_fenced);
        leadership.low_watermark(log.saved_start_offset(), is_there)
    }

    /// It is followed, and has all that its leader last said everybody has.
    pub(crate) fn has_caught_up(&self) -> bool {
        let (Some(replica), Some(log)) = (self.replica.borrow().clone(), self.log()) else { return false };
        let role = replica.role.borrow();
        matches!(&*role, Role::Follower { leaders } if (0..=log.durable_offset()).contains(leaders))
    }

    /// Something could not be read. Unless nobody else is in sync: then what is sound of this copy is the best there is.
    pub(crate) fn repair_if_damaged(self: &Rc<Self>, error: &Error) {
        if matches!(error, Error::Corrupt { .. }) || self.log().is_some_and(|log| log.has_lost_file(error)) {
            self.repair();
        }
    }

    /// Has the log replaced by what other replicas have, unless no other one is in sync.
    pub(crate) fn repair(self: &Rc<Self>) {
        let Some(replica) = self.replica.borrow().clone() else { return };
        let is_only = matches!(&*replica.role.borrow(), Role::Leader(Some(it)) if it.isr().len() < 2);
        if !is_only {
            (self.home().cluster.repair)(self.clone());
        }
    }

    /// Nobody else has it, and nobody is waited for.
    pub(crate) fn is_alone(&self) -> bool {
        self.replica.borrow().is_none()
    }

    /// Led by this broker, or refused as Kafka does.
    pub(crate) fn check_led(&self) -> Result<(), ErrorCode> {
        if self.is_led.get() && !self.is_cut.get() { Ok(()) } else { Err(ErrorCode::NOT_LEADER_OR_FOLLOWER) }
    }

    /// Whether enough replicas are in sync for what all of them are to have.
    pub(crate) fn has_enough_in_sync(&self) -> bool {
        let Some(replica) = self.replica.borrow().clone() else { return true };
        let role = replica.role.borrow();
        match &*role {
            Role::Leader(Some(leadership)) => leadership.has_enough(self.limits_of(&replica)),
            Role::Leader(None) => true,
            Role::Follower { .. } => false,
        }
    }

    fn limits_of(&self, replica: &Replica) -> Limits {
        let isr_min = self.settings.borrow().config.min_insync_replicas;
        Limits { isr_min: usize::try_from(isr_min).unwrap_or(1), lag_max_ms: replica.lag_max_ms }
    }

    /// The wait for the high watermark to reach an offset. None if it has, or if there is no other replica.
    pub(super) fn replica_wait(&self, log: &Log, next_offset: i64) -> Option<Wait> {
        let replica = self.replica.borrow().clone()?;
        (self.high_watermark(log) < next_offset).then(|| replica.waiters.wait(next_offset))
    }

    /// Resolves when all who count have everything below an offset that is durable here, or will be.
    pub(crate) fn replicated(
        self: &Rc<Self>,
        log: &Rc<Log>,
        next_offset: i64,
    ) -> LocalFuture<'static, Result<(), ErrorCode>> {
        let replica = self.replica.borrow().clone();
        match replica {
            Some(replica) if self.high_watermark(log) < next_offset => {
                Box::pin(replica.waiters.wait(next_offset))
            }
            Some(_) => Box::pin(std::future::ready(Ok(()))),
            None => {
                let durable = log.durable(next_offset);
                Box::pin(async move { durable.await.map_err(|error| error_code(&error)) })
            }
        }
    }

    /// As [`Log::durable`], on all copies that count. Ask in the turn of the append.
    pub(crate) fn kept(
        self: &Rc<Self>,
        log: &Rc<Log>,
        next_offset: i64,
    ) -> LocalFuture<'static, Result<(), Error>> {
        let durable = log.durable(next_offset);
        if self.is_alone() {
            return Box::pin(durable);
        }
        let replicated = self.replicated(log, next_offset);
        Box::pin(async move {
            durable.await?;
            replicated.await.map_err(|error| Error::Fenced(error.name().to_owned()))
        })
    }

    /// Followers, or this log, have come further.
    pub(crate) fn advance(&self) {
        let Some(log) = self.log() else { return };
        let end = log.durable_offset();
        // Else what it knows of ended transactions would pile up until somebody reads.
        let Some(replica) = self.replica.borrow().clone() else {
            log.replicated_up_to(end);
            return self.notify_offsets();
        };
        let before = replica.high_watermark.get();
        let now = match &*replica.role.borrow() {
            Role::Leader(Some(leadership)) => {
                let (limits, now_ms) = (self.limits_of(&replica), now_ms());
                let may_join = replica.may_join();
                let is_awaited = |id, epoch| may_join(id, epoch) && !self.is_suspended_on(&replica, id);
                leadership.high_watermark(before, end, limits, now_ms, is_awaited)
            }
            Role::Leader(None) => before,
            Role::Follower { leaders } => (*leaders).min(end).max(before),
        };
        // Invariant: consumers see only what is on stable storage here, however far ahead followers are.
        assert!(now >= before, "the high watermark of {} fell from {before} to {now}", self.dir);
        assert!(
            now <= end || self.check_led().is_err(),
            "the high watermark of {} is {now}, above the durable offset {end}",
            self.dir
        );
        replica.high_watermark.set(now);
        if now > before {
            log.replicated_up_to(now);
            replica.waiters.advance(now);
        }
        self.follow_leader_start(&log);
        self.notify_offsets();
    }

    /// The leader says up to where all have it.
    pub(super) fn hear_high_watermark(&self, high_watermark: i64) {
        if let Some(replica) = &*self.replica.borrow()
            && let Role::Follower { leaders } = &mut *replica.role.borrow_mut()
        {
            *leaders = high_watermark;
        }
        self.advance();
    }

    /// The log was cut, or begins elsewhere.
    pub(super) fn lower_high_watermark(&self, end_offset: i64) {
        if let Some(replica) = &*self.replica.borrow() {
            let start_offset = self.log().map_or(0, |log| log.start_offset());
            replica.high_watermark.set(replica.high_watermark.get().min(end_offset).max(start_offset));
            if let Role::Follower { leaders } = &mut *replica.role.borrow_mut() {
                // Without a log nothing has caught up with anything.
                *leaders = if self.log().is_some() { (*leaders).min(end_offset) } else { -1 };
            }
        }
    }

    /// Another broker fetches what it does not have yet. Some: it is to be taken in.
    pub(crate) fn fetched_by(&self, log: &Log, fetched: Fetched) -> Result<Option<Proposal>, ErrorCode> {
        let Some(replica) = self.replica.borrow().clone() else {
            return Err(ErrorCode::UNKNOWN_LEADER_EPOCH);
        };
        // Kafka: it was on its way while that broker started again.
        let epoch = replica.image.borrow().brokers.get(&fetched.replica_id).map_or(-1, |it| it.epoch);
        if (0..epoch).contains(&fetched.broker_epoch) {
            return Err(ErrorCode::NOT_LEADER_OR_FOLLOWER);
        }
        let proposal = {
            let mut role = replica.role.borrow_mut();
            let Role::Leader(Some(leadership)) = &mut *role else {
                return Err(ErrorCode::NOT_LEADER_OR_FOLLOWER);
            };
            // Kafka: who is no replica is told that it knows more than the leader.
            if !leadership.fetched(fetched, log.durable_offset(), now_ms()) {
                return Err(ErrorCode::UNKNOWN_LEADER_EPOCH);
            }
            // One whose disk is full joins only if it has nothing left to write.
            let (may_join, has_all) = (replica.may_join(), fetched.offset >= log.end_offset());
            // Elected, one that missed a DeleteRecords would serve the deleted records.
            let has_start = !(0..log.saved_start_offset()).contains(&fetched.log_start_offset);
            let may_join = |id, epoch| {
                has_start && may_join(id, epoch) && (has_all || !self.is_suspended_on(&replica, id))
            };
            leadership.expand(fetched.replica_id, replica.high_watermark.get(), may_join)
        };
        self.advance();
        Ok(proposal)
    }

    /// A follower had the whole log at each of its fetches until `fetched_ms`, none of which came here.
    pub(super) fn follower_was_idle(&self, fetched: Fetched, fetched_ms: i64) {
        if let Some(replica) = &*self.replica.borrow()
            && let Role::Leader(Some(leadership)) = &mut *replica.role.borrow_mut()
        {
            leadership.was_idle(fetched, fetched_ms);
        }
    }

    /// Whether a follower is in the ISR and stays there, as far as this leader knows.
    pub(crate) fn is_settled_in_isr(&self, replica_id: i32) -> bool {
        let Some(replica) = &*self.replica.borrow() else { return false };
        matches!(&*replica.role.borrow(), Role::Leader(Some(it))
            if it.proposed().is_none() && it.isr().contains(&replica_id))
    }

    /// Whether a broker has reported that the disk with its replica is full.
    fn is_suspended_on(&self, replica: &Replica, broker_id: i32) -> bool {
        let image = replica.image.borrow();
        let registered = || image.topics.by_id(self.dir.topic_id)?.partition(self.index);
        registered().is_some_and(|registered| is_suspended(&image, registered, broker_id))
    }

    /// Whether a replica in sync has what a consumer would read next.
    pub(crate) fn has_follower_at(&self, replica_id: i32, offset: i64) -> bool {
        let Some(replica) = self.replica.borrow().clone() else { return false };
        let role = replica.role.borrow();
        matches!(&*role, Role::Leader(Some(leadership)) if leadership.has_at(replica_id, offset))
    }

    /// Those that are behind for too long are to leave the replicas in sync.
    pub(crate) fn shrink(&self) -> Option<Proposal> {
        let (replica, log) = (self.replica.borrow().clone()?, self.log()?);
        // Order: followers that were idle until the log grew are credited with that time first.
        self.notify_offsets();
        let mut role = replica.role.borrow_mut();
        let Role::Leader(Some(leadership)) = &mut *role else { return None };
        leadership.shrink(log.durable_offset(), self.limits_of(&replica), now_ms())
    }

    /// What the controller said to a proposal.
    pub(crate) fn conclude(&self, proposal: &Proposal, verdict: Verdict) {
        let Some(replica) = self.replica.borrow().clone() else { return };
        let (proposed, before) = (replica.proposed_isr(), replica.isr.borrow().clone());
        if let Role::Leader(Some(leadership)) = &mut *replica.role.borrow_mut() {
            leadership.conclude(proposal, verdict);
        }
        self.note_isr(&replica, &before, proposed.as_deref());
        self.advance();
    }

    /// Where this leadership began: until all who count have that, nobody can say where the log ends for consumers.
    pub(crate) fn knows_its_end(&self, log: &Log) -> bool {
        let Some(replica) = self.replica.borrow().clone() else { return true };
        let role = replica.role.borrow();
        match &*role {
            Role::Leader(Some(leadership)) => self.high_watermark(log) >= leadership.epoch_start(),
            Role::Leader(None) | Role::Follower { .. } => true,
        }
    }

    /// The broker stops, or the partition goes.
    pub(crate) fn end_replica(&self) {
        if let Some(replica) = &*self.replica.borrow() {
            replica.waiters.fail(ErrorCode::NOT_LEADER_OR_FOLLOWER);
        }
    }
}

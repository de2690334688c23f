//! One replica on this core: its log, opened when first asked for, and what Kafka adds to a log.
//!
//! A core owns its partitions alone. A closed partition costs no file and next to no memory; whoever
//! asks first has it opened, and those who ask meanwhile are served in the order they asked.

use std::cell::{Cell, RefCell};
use std::collections::VecDeque;
use std::rc::Rc;
use std::time::Duration;

use protocol::error_code::ErrorCode;
use protocol::ids::Uuid;
use reactor::host;
use storage::disk::{Class, LocalFuture};
use storage::format::Damage;
use storage::log::{GivenUp, Log, LogConfig, LogDir, Removal};
use storage::{Error, catalogue, folder, retention};

pub(crate) mod append;
pub(crate) mod cuts;
pub(crate) mod decision;
mod flush;
pub(crate) mod follow;
pub(crate) mod home;
mod isr_changes;
pub(crate) mod late;
pub(crate) mod leftovers;
pub(crate) mod moving;
pub(crate) mod noted;
pub(crate) mod read;
pub(crate) mod records;
pub(crate) mod replica;
pub(crate) mod settings;
pub(crate) mod subscribers;
pub(crate) mod transactions;
pub(crate) mod truncation;
mod waiters;

use crate::promise::{Promise, promise};
use decision::Decision;
use follow::FollowerState;
use home::Home;
use moving::Moving;
use replica::Replica;
use settings::TopicSettings;

/// Called once the log is open, or cannot be opened.
type Opened = Box<dyn FnOnce(&Result<Rc<Log>, Error>)>;

enum State {
    Closed(Option<catalogue::Entry>),
    Opening(Vec<Opened>),
    Open(Rc<Log>),
    /// Damaged or unreadable; the broker stays up. Until restart.
    Offline(Error),
}

/// The longest sleep before it is asked again whether room is short, so that a delay is cut short.
const SWEEP_EVERY: Duration = Duration::from_secs(1);

/// This broker's copy of a partition.
pub(crate) struct Partition {
    pub(crate) topic: Rc<str>,
    pub(crate) index: i32,
    pub(crate) leader_epoch: Cell<i32>,
    is_led: Cell<bool>,
    /// The log is being cut to what another leader has.
    is_cut: Cell<bool>,
    /// Counts truncations and replacements of the log. What was learned of it under another count is void.
    generation: Cell<u64>,
    /// A checkpoint file may hold an offset beyond the log's end. Nothing is fetched until it is rewritten.
    has_stale_checkpoints: Cell<bool>,
    follower: FollowerState,
    /// The log is damaged and about to be made anew: nothing is fetched for it.
    pub(crate) is_given_up: Cell<bool>,
    /// None as long as nobody else has it.
    replica: RefCell<Option<Rc<Replica>>>,
    pub(crate) settings: RefCell<Rc<TopicSettings>>,
    dir: LogDir,
    /// Another one when it has moved.
    home: RefCell<Rc<Home>>,
    moving: Moving,
    /// Of one that is waited for.
    decision: RefCell<Option<Promise<Decision>>>,
    state: RefCell<State>,
    queued: RefCell<VecDeque<append::Queued>>,
    late_markers: transactions::LateMarkers,
    subscribers: subscribers::Subscribers,
    flush_began_ns: Cell<u64>,
    sweeping: Cell<bool>,
}

impl Partition {
    pub(crate) fn new(
        dir: LogDir,
        leader_epoch: i32,
        settings: Rc<TopicSettings>,
        known: Option<catalogue::Entry>,
        home: Rc<Home>,
    ) -> Self {
        Self {
            topic: Rc::from(dir.topic.as_str()),
            index: dir.partition,
            leader_epoch: Cell::new(leader_epoch),
            is_led: Cell::new(true),
            is_cut: Cell::new(false),
            generation: Cell::new(0),
            has_stale_checkpoints: Cell::new(false),
            follower: FollowerState::default(),
            is_given_up: Cell::new(false),
            replica: RefCell::default(),
            settings: RefCell::new(settings),
            dir,
            home: RefCell::new(home),
            moving: Moving::default(),
            decision: RefCell::default(),
            state: RefCell::new(State::Closed(known)),
            queued: RefCell::default(),
            late_markers: transactions::LateMarkers::default(),
            subscribers: subscribers::Subscribers::default(),
            flush_began_ns: Cell::new(0),
            sweeping: Cell::new(false),
        }
    }

    /// The log, if it is open.
    pub(crate) fn log(&self) -> Option<Rc<Log>> {
        match &*self.state.borrow() {
            State::Open(log) => Some(log.clone()),
            _ => None,
        }
    }

    /// Where consumers can read to, without opening the log for it.
    pub(crate) fn known_end_offset(&self) -> Option<i64> {
        match &*self.state.borrow() {
            State::Open(log) => Some(self.high_watermark(log)),
            State::Closed(known) => Some(known.as_ref().map_or(0, |known| known.recovery.offset)),
            State::Opening(_) | State::Offline(_) => None,
        }
    }

    /// Runs `then` as soon as the log is open: at once if it is, else in the order asked.
    pub(crate) fn when_open(self: &Rc<Self>, then: impl FnOnce(&Result<Rc<Log>, Error>) + 'static) {
        let ready = match &mut *self.state.borrow_mut() {
            State::Open(log) => Ok(log.clone()),
            State::Offline(error) => Err(error.clone()),
            State::Opening(waiting) => return waiting.push(Box::new(then)),
            state @ State::Closed(_) => {
                let State::Closed(known) = std::mem::replace(state, State::Opening(vec![Box::new(then)]))
                else {
                    unreachable!("just matched")
                };
                let this = self.clone();
                return host().spawn(Class::Append, Box::pin(async move { this.open(known).await }));
            }
        };
        then(&ready);
    }

    /// The log, opened if need be.
    pub(crate) fn opened(self: &Rc<Self>) -> LocalFuture<'static, Result<Rc<Log>, Error>> {
        if let Some(log) = self.log() {
            return Box::pin(std::future::ready(Ok(log)));
        }
        let (promise, promised) = promise();
        self.when_open(move |opened| promise.fulfil(opened.clone()));
        Box::pin(promised)
    }

    async fn open(self: Rc<Self>, known: Option<catalogue::Entry>) {
        let opened = self.open_log(known).await;
        let state = match &opened {
            Ok(log) => {
                log.watch_room(self.home().is_full.clone());
                self.tell_of_fence(log);
                self.lower_checkpoints(log.end_offset());
                State::Open(log.clone())
            }
            Err(error) if error.passes() => {
                if self.home().may_tell_of_shortage() {
                    tracing::error!(partition = %self.dir, %error, "log cannot be opened now");
                }
                State::Closed(self.home().known.borrow().get(&self.dir.folder()).cloned())
            }
            Err(error) => {
                tracing::error!(partition = %self.dir, %error, "log cannot be opened; the partition is offline");
                let is_damage = matches!(error, Error::Corrupt { .. } | Error::Io { .. });
                if !self.is_alone() && is_damage && !self.home().fails().await {
                    (self.home().cluster.repair)(self.clone());
                }
                State::Offline(error.clone())
            }
        };
        self.serve(state, &opened);
    }

    /// Those who wait for the log go on.
    fn serve(&self, state: State, opened: &Result<Rc<Log>, Error>) {
        self.moving.rests.set(false);
        let State::Opening(waiting) = self.state.replace(state) else { unreachable!("opened once") };
        if let Ok(log) = opened {
            self.begin_replica(log);
        }
        self.notify_all();
        for then in waiting {
            then(opened);
        }
    }

    async fn open_log(self: &Rc<Self>, known: Option<catalogue::Entry>) -> Result<Rc<Log>, Error> {
        let known_end = known.as_ref().map_or(0, |known| known.recovery.offset);
        let home = self.home();
        let config = self.log_config();
        let (disk, cache) = (home.disk.clone(), home.cache.clone());
        let mut known = known;
        if known.as_ref().is_none_or(|known| known.topic_id != self.dir.topic_id.0)
            && !leftovers::set_stale_aside(&*disk, &self.dir).await?
        {
            known = self.checkpointed_entry().await?;
        }
        let is_trusted = known.as_ref().is_some_and(|known| known.is_clean);
        let start_max = known.as_ref().and_then(|known| self.start_after_retention(known));
        let log = Log::open(disk, self.dir.clone(), config, known, cache, host().wall_ms()).await?;
        if is_trusted && !self.is_alone() {
            // A replica that is not read never touches its files, and would vouch for what is gone.
            log.check_files().await?;
        }
        self.follower.opened(start_max.is_some_and(|start_max| log.start_offset() > start_max));
        let given_up = self.take_left(&log).await?;
        let ends_early = cuts::tell(&log);
        if given_up || ends_early {
            // Order: before others get those offsets, and before commit log and catalogue forget who had them.
            (home.cluster.start_leader_epoch)(self.clone()).await?;
        }
        home.left.borrow_mut().remove(&(self.dir.topic_id, self.dir.partition));
        if let Some(commit_log) = &*home.commit_log.borrow() {
            log.commit_with(commit_log.clone());
        }
        if home.discarded.borrow().contains(&(self.dir.topic_id, self.dir.partition)) {
            // Order: before the first append, or a crash would replay the old replica's records into this one.
            log.disown_left().await?;
            home.discarded.borrow_mut().remove(&(self.dir.topic_id, self.dir.partition));
            // The catalogue's file may still describe the old replica's segments.
            self.has_stale_checkpoints.set(true);
        }
        if given_up && let Err(error) = log.disown_left().await {
            tracing::warn!(partition = %self.dir, %error, "what was given up may come back after a crash");
        }
        if self.is_led.get() {
            // Kafka: a leader's epoch begins with its leadership, not with its first batch.
            log.assign_epoch(self.leader_epoch.get());
        }
        if log.end_offset() != known_end {
            home.recovered.set(true);
        }
        Ok(log)
    }

    /// What Kafka's checkpoint files say of a log that no catalogue describes. They name no topic id, so
    /// a replica without a directory ignores them: it would start at an offset that it never reached.
    /// If they tell of records and it may lead, it is damaged: as leader it would truncate the other replicas.
    async fn checkpointed_entry(&self) -> Result<Option<catalogue::Entry>, Error> {
        let home = self.home();
        let entry = home.noted.borrow().get(&self.dir.folder()).map(|noted| noted.entry(&self.dir));
        let Some(entry) = entry else { return Ok(None) };
        if self.is_alone() || leftovers::holds_segments(&*home.disk, &self.dir).await? {
            return Ok(Some(entry));
        }
        if self.is_electable() && entry.recovery.offset > entry.log_start_offset {
            let found = format!("no segment file, but the log ended at offset {}", entry.recovery.offset);
            return Err(Damage::new(0, found).at(&self.dir.folder()));
        }
        Ok(None)
    }

    /// How far retention can have moved the log start offset since the entry was written.
    fn start_after_retention(&self, known: &catalogue::Entry) -> Option<i64> {
        let segments: Vec<_> = known.segment_infos().collect();
        let (limits, now_ms) = (self.settings.borrow().limits(), host().wall_ms());
        let due = retention::due(&segments, known.log_start_offset, i64::MAX, &limits, now_ms);
        (!segments.is_empty()).then_some(due.start_offset)
    }

    /// Gives the log what commit logs of earlier runs have of it. Says whether it could not take all.
    async fn take_left(&self, log: &Rc<Log>) -> Result<bool, Error> {
        let id = (self.dir.topic_id, self.dir.partition);
        let Some(frames) = self.home().left.borrow().get(&id).cloned() else { return Ok(false) };
        let given_up = log.replay(frames, host().wall_ms()).await?;
        for GivenUp { first_offset, last_offset, why } in &given_up {
            tracing::error!(partition = %self.dir, first_offset, last_offset, "acknowledged records are given up: {why}");
        }
        Ok(!given_up.is_empty())
    }

    /// One line when the log takes nothing more because something failed, whoever meets it first.
    fn tell_of_fence(self: &Rc<Self>, log: &Rc<Log>) {
        let (failed, this, home) = (log.failed(), self.clone(), self.home());
        let telling = async move {
            // Of a directory that fails, one line tells of all its logs.
            if let Some(error) = failed.await
                && !home.fails().await
            {
                tracing::error!(partition = %this.dir, %error, "records are refused until the broker is started again");
                if !this.is_alone() {
                    (home.cluster.repair)(this);
                }
            }
        };
        host().spawn(Class::Background, Box::pin(telling));
    }

    /// Work of the log that can wait: room ahead of the content, sealing, removing.
    pub(crate) fn upkeep(self: &Rc<Self>, log: &Rc<Log>) {
        if !log.wants_upkeep() && (log.next_sweep_ms().is_none() || self.sweeping.get()) {
            return;
        }
        let (this, log) = (self.clone(), log.clone());
        host().spawn(
            Class::Background,
            Box::pin(async move {
                log.upkeep().await;
                late::tell(&log);
                this.sweep(log).await;
            }),
        );
    }

    /// Gives back the room of removed segments when its time has come.
    async fn sweep(&self, log: Rc<Log>) {
        if log.next_sweep_ms().is_none() || self.sweeping.replace(true) {
            return;
        }
        while let Some(due_ms) = log.next_sweep_ms() {
            let wait_ms = u64::try_from(due_ms.saturating_sub(host().wall_ms())).unwrap_or(0);
            if wait_ms > 0 {
                host().sleep(Duration::from_millis(wait_ms).min(SWEEP_EVERY)).await;
            } else if let Err(error) = log.sweep(host().wall_ms()).await {
                tracing::warn!(partition = %self.dir, %error, "files of removed segments stay until the next start");
                break;
            }
        }
        self.sweeping.set(false);
    }

    /// Lets go what retention wants gone by now.
    pub(crate) async fn expire(self: &Rc<Self>) {
        let Ok(log) = self.opened().await else { return };
        let limits = self.settings.borrow().limits();
        let expired = log.expire_below(self.high_watermark(&log), limits, host().wall_ms()).await;
        self.notify_offsets();
        match expired {
            Ok(due) if due.segments > 0 => {
                tracing::info!(
                    partition = %self.dir,
                    segments = due.segments,
                    bytes = due.bytes,
                    log_start_offset = due.start_offset,
                    "old segments are deleted"
                );
                self.home().metrics.deleted_segments.add(due.segments as u64);
                self.home().metrics.deleted_bytes.add(due.bytes);
                self.upkeep(&log);
            }
            Ok(_) => {}
            Err(error) => tracing::warn!(partition = %self.dir, %error, "old segments cannot be deleted"),
        }
    }

    pub(crate) fn dir(&self) -> &LogDir {
        &self.dir
    }

    /// Where it lies.
    pub(crate) fn home(&self) -> Rc<Home> {
        self.home.borrow().clone()
    }

    pub(crate) fn is_at(&self, home: &Rc<Home>) -> bool {
        Rc::ptr_eq(&self.home.borrow(), home)
    }

    /// The topic's settings changed.
    pub(crate) fn apply_settings(&self, settings: Rc<TopicSettings>) {
        *self.settings.borrow_mut() = settings;
        self.configure_log();
    }

    fn configure_log(&self) {
        if let Some(log) = self.log() {
            log.set_config(self.log_config());
        }
    }

    fn log_config(&self) -> LogConfig {
        let settings = self.settings.borrow();
        settings.log_config(&self.home(), settings.is_read_as_it_grows(self.is_led.get(), self.is_alone()))
    }

    /// Closes the log, if it was ever opened; what to remember of it then.
    pub(crate) async fn close(self: &Rc<Self>) -> Result<Option<catalogue::Entry>, Error> {
        self.end_move().await;
        match self.log() {
            Some(log) => Ok(Some(log.close().await?)),
            None => Ok(None),
        }
    }

    /// The catalogue is to say nothing of it any more.
    pub(crate) fn forget(&self) {
        self.home().forget(&self.dir);
    }

    /// The topic is gone: the folder is set aside, durably. It is emptied in small steps in the background.
    pub(crate) async fn delete(self: Rc<Self>) {
        self.forget_move();
        self.end_replica();
        self.tell_decision(Err(decision::topic_is_deleted()));
        match self.set_aside().await {
            Ok(Some(removal)) => host().spawn(Class::Background, Box::pin(leftovers::remove(removal))),
            Ok(None) => {}
            Err(error) => tracing::error!(partition = %self.dir, %error, "log cannot be deleted"),
        }
    }

    /// The log begins anew, empty; what it had is out of the way.
    pub(crate) async fn begin_anew(self: &Rc<Self>) -> Result<(), Error> {
        let removal = match self.set_aside().await {
            // `partition.metadata` is unreadable, which may be the very damage that is being repaired.
            Err(Error::Corrupt { .. }) => {
                Some(folder::delete(&self.home().disk, &self.dir.folder(), self.aside()).await?)
            }
            set_aside => set_aside?,
        };
        if let Some(removal) = removal {
            host().spawn(Class::Background, Box::pin(leftovers::remove(removal)));
        }
        self.forget_offsets_from(0);
        self.home().discard(&self.dir);
        *self.state.borrow_mut() = State::Closed(None);
        Ok(())
    }

    /// Sets the folder aside under a name that no start takes for a partition.
    async fn set_aside(self: &Rc<Self>) -> Result<Option<Removal>, Error> {
        let was_open = match &*self.state.borrow() {
            State::Opening(_) | State::Open(_) => true,
            State::Closed(_) | State::Offline(_) => false,
        };
        let log = if was_open { self.opened().await.ok() } else { None };
        *self.state.borrow_mut() = State::Offline(decision::topic_is_deleted());
        self.generation.set(self.generation.get() + 1);
        self.notify_all();
        let id = Uuid::from_u64_pair(host().random(), host().random());
        match log {
            Some(log) => log.delete(id).await.map(Some),
            // Never opened, or damaged.
            None => leftovers::set_deleted_aside(&self.home().disk, &self.dir, id).await,
        }
    }
}

/// The one place where a medium's fault becomes Kafka's error code.
pub(crate) fn error_code(error: &Error) -> ErrorCode {
    match error {
        Error::OutOfRange { .. } => ErrorCode::OFFSET_OUT_OF_RANGE,
        Error::Io { .. } | Error::Short { .. } | Error::Corrupt { .. } | Error::Full | Error::Fenced(_) => {
            ErrorCode::KAFKA_STORAGE_ERROR
        }
    }
}

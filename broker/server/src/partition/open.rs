//! Opens a partition's log on first use, and recovers it. Requests that arrive meanwhile are served in order.

use std::io::ErrorKind;
use std::rc::Rc;

use reactor::host;
use storage::Error;
use storage::catalogue::Entry;
use storage::disk::{Class, LocalFuture};
use storage::format::Corruption;
use storage::log::Log;

use super::history::Replaced;
use super::log_dir::LogDir;
use super::log_dir::checkpoints::Checkpoint;
use super::{Partition, State, leftovers, recovery_report};
use crate::promise::{Promise, promise, spawn_task};

/// A callback that runs once the log is open or has failed to open.
type OpenCallback = Box<dyn FnOnce(&Result<Rc<Log>, Error>)>;

/// The controller's reply to a command for which a log waits.
pub(crate) type Decision = Result<(), Error>;

/// What waits while a log is being opened, or is closed for a move.
#[derive(Default)]
pub(super) struct Opening {
    callbacks: Vec<OpenCallback>,
    /// Receives the controller decision that the log itself is waiting for, if any.
    decision: Option<Promise<Decision>>,
    /// The replica is deleted, so the log must wait for nothing.
    is_abandoned: bool,
}

impl Opening {
    fn push(&mut self, callback: OpenCallback) {
        self.callbacks.push(callback);
    }
}

pub(crate) fn topic_is_deleted() -> Error {
    Error::Fenced("the topic is deleted".to_owned())
}

impl Partition {
    /// Runs `then` once the log is open: immediately if it is, otherwise in the order of the calls.
    pub(crate) fn when_open(self: &Rc<Self>, then: impl FnOnce(&Result<Rc<Log>, Error>) + 'static) {
        let ready = match &mut *self.state.borrow_mut() {
            State::Open(log) => Ok(log.clone()),
            State::Offline(error) => Err(error.clone()),
            State::Opening(opening) => return opening.push(Box::new(then)),
            state @ State::Closed(_) => {
                self.log_dir().commit_logs.leftovers.start_loading(self.id());
                let opening =
                    State::Opening(Opening { callbacks: vec![Box::new(then)], ..Opening::default() });
                let State::Closed(known) = std::mem::replace(state, opening) else {
                    unreachable!("the state was just matched as closed")
                };
                let this = self.clone();
                return host().spawn(Class::Append, Box::pin(async move { this.open(known).await }));
            }
        };
        then(&ready);
    }

    /// Whether the log is being opened or moved. The subscribers are notified when that ends.
    pub(crate) fn is_opening(&self) -> bool {
        matches!(&*self.state.borrow(), State::Opening(_))
    }

    /// Returns the log, opening it if necessary.
    pub(crate) fn opened(self: &Rc<Self>) -> LocalFuture<'static, Result<Rc<Log>, Error>> {
        if let Some(log) = self.log() {
            return Box::pin(std::future::ready(Ok(log)));
        }
        let (promise, promised) = promise();
        self.when_open(move |opened| promise.fulfil(opened.clone()));
        Box::pin(async move { promised.await? })
    }

    /// Lets a log that is being opened wait for the controller. Only deleting the topic ends the wait early,
    /// because the deletion blocks the controller while it waits for the log.
    pub(crate) fn expect_decision(&self) -> impl Future<Output = Decision> + use<> {
        let (promise, promised) = promise();
        match &mut *self.state.borrow_mut() {
            State::Opening(opening) if !opening.is_abandoned => opening.decision = Some(promise),
            _ => promise.fulfil(Err(topic_is_deleted())),
        }
        async move { promised.await? }
    }

    /// Ends the present wait and all later ones.
    pub(super) fn abandon_opening(&self) {
        if let State::Opening(opening) = &mut *self.state.borrow_mut() {
            opening.is_abandoned = true;
        }
        self.complete_decision(Err(topic_is_deleted()));
    }

    /// Completes the wait. Only the first result counts.
    pub(crate) fn complete_decision(&self, decided: Decision) {
        let promise = match &mut *self.state.borrow_mut() {
            State::Opening(opening) => opening.decision.take(),
            _ => None,
        };
        if let Some(promise) = promise {
            promise.fulfil(decided);
        }
    }

    pub(super) async fn open(self: Rc<Self>, known: Option<Entry>) {
        let (opened, log_dir) = (self.open_log(known).await, self.log_dir());
        // The shutdown waits only for a log that a move has paused.
        if log_dir.catalogue.is_closing() && !self.move_state.is_paused() {
            // Nothing would close this log, and a late marker would invalidate its clean catalogue entry.
            let error = Error::Fenced("the broker is shutting down".to_owned());
            return self.finish_opening(State::Offline(error.clone()), &Err(error));
        }
        let state = match &opened {
            Ok((log, _)) => {
                self.start_using(&log_dir, log);
                State::Open(log.clone())
            }
            Err(error) if matches!(&*self.state.borrow(), State::Opening(it) if it.is_abandoned) => {
                State::Offline(error.clone())
            }
            Err(error) if error.is_transient() => {
                if log_dir.health.should_log_shortage() {
                    tracing::error!(partition = %self.dir, %error, "log cannot be opened now; the next request will retry");
                }
                State::Closed(log_dir.catalogue.entry(&self.dir))
            }
            Err(error) => {
                tracing::error!(partition = %self.dir, %error, "log cannot be opened; the partition is offline");
                let is_corruption = matches!(error, Error::Corrupt { .. } | Error::Io { .. });
                if !self.is_sole_replica() && is_corruption && !log_dir.probe_failed().await {
                    log_dir.cluster().replace(self.clone(), Replaced::Unusable);
                }
                State::Offline(error.clone())
            }
        };
        let has_lost_records = matches!(opened, Ok((_, true)));
        self.finish_opening(state, &opened.map(|(log, _)| log));
        // Any other replica fetches what it lacks before it can be elected.
        if has_lost_records && self.is_electable() && self.is_replaceable() {
            self.replace(Replaced::Unusable);
        }
    }

    fn start_using(self: &Rc<Self>, log_dir: &LogDir, log: &Rc<Log>) {
        if log_dir.catalogue.record_opened(&self.dir) {
            self.history.invalidate_checkpoints();
        }
        if !self.settings.borrow().is_tier_metadata {
            log_dir.health.protect_reserve_from(log);
        }
        self.report_when_fenced(log);
        if self.cleaner_checkpoint() == 0 {
            log.holes().into_iter().for_each(|base_offset| self.suspect(base_offset));
        }
        if self.lacks_segments() {
            log_dir.cluster().resolve_missing_start(self.clone(), log.clone());
        }
        self.lower_checkpoints(log.end_offset());
        self.apply_tiering(log);
        self.update_write_cache(log);
    }

    /// Leaves the `Opening` state and runs the callbacks that waited for the log.
    pub(super) fn finish_opening(self: &Rc<Self>, state: State, opened: &Result<Rc<Log>, Error>) {
        self.move_state.set_paused(false);
        self.log_dir().commit_logs.leftovers.stop_loading(self.id());
        let State::Opening(opening) = self.state.replace(state) else {
            unreachable!("the log was being opened")
        };
        if let Ok(log) = opened {
            self.settle_lost_cache(log);
            self.start_replication(log);
        }
        self.notify_all();
        for then in opening.callbacks {
            then(opened);
        }
    }

    /// Also returns whether the log may have lost acknowledged records.
    async fn open_log(self: &Rc<Self>, known: Option<Entry>) -> Result<(Rc<Log>, bool), Error> {
        let (log_dir, known_end) = (self.log_dir(), known.as_ref().map_or(0, |known| known.recovery.offset));
        let accepted_end = self.history.take_accepted_end_offset();
        let stored = self.find_stored_prefix().await?;
        let has_frames = log_dir.commit_logs.leftovers.has_frames(self.id());
        let (mut known, lacks_files) = match known {
            // The store has at least as much as the missing files had.
            Some(entry)
                if !has_frames
                    && (entry.is_clean || self.is_sole_replica())
                    && stored.as_ref().is_some_and(|it| known_end <= it.offsets.end) =>
            {
                log_dir.discard(&self.dir);
                self.prepare_uncatalogued(&log_dir).await?
            }
            Some(known) if known.segments.is_empty() && !has_frames => {
                leftovers::verify_owner(&*log_dir.disk, &self.dir).await?;
                (Some(known), false)
            }
            Some(known) => (Some(known), false),
            None => self.prepare_uncatalogued(&log_dir).await?,
        };
        // Earlier versions sealed the outdated entry of a log that had failed to close.
        known.iter_mut().for_each(|known| known.is_clean &= !has_frames);
        let is_trusted = known.as_ref().is_some_and(|known| known.is_clean);
        let expected = if self.follower.has_peers() { known.clone() } else { None };
        let log = self.open_files(&log_dir, known).await?;
        // As a leader, such a replica would truncate the others.
        let is_accepted = accepted_end == Some(log.end_offset());
        let is_trusted = match log.take_shortfall() {
            Some(error) if self.follower.has_peers() && !is_accepted => {
                return Err(error);
            }
            shortfall => is_trusted && shortfall.is_none(),
        };
        let missing_end = self.hold_log_start(&log, expected).await?;
        if is_trusted && !self.is_sole_replica() || missing_end.is_some() {
            // A replica that is never read never touches its files, and would claim records whose files are
            // gone.
            self.check_files(&log).await?;
        }
        self.follower.on_open(missing_end);
        log_dir.commit_logs.current().into_iter().for_each(|commit_log| log.commit_with(commit_log));
        let has_lost_records = !is_trusted && self.replay(&log_dir, &log, lacks_files).await?;
        if let Some(prefix) = stored.filter(|it| self.can_continue_after(&log, it)) {
            self.report_continuation(&prefix);
            log.restart_after(prefix).await?;
        }
        if self.is_leader() {
            // Kafka: a leader epoch starts with the leadership, not with its first batch.
            log.assign_epoch(self.leader_epoch.get());
        }
        if log.end_offset() != known_end {
            log_dir.catalogue.hasten();
        }
        Ok((log, has_lost_records))
    }

    async fn open_files(&self, log_dir: &LogDir, known: Option<Entry>) -> Result<Rc<Log>, Error> {
        let (dir, config, cache) = (self.dir.clone(), self.log_config(), log_dir.cache.clone());
        // The broker's own topics must not wait behind thousands of others.
        if self.settings.borrow().is_brokers_own() {
            return Log::open(log_dir.disk.clone(), dir, config, known, cache, host().wall_ms()).await;
        }
        let queue = log_dir.bulk_queue().clone();
        Log::open_in_bulk(queue, self.is_tiered(), dir, config, known, cache, host().wall_ms()).await
    }

    /// Replays the commit logs of earlier runs. Returns whether acknowledged records may be lost.
    async fn replay(
        self: &Rc<Self>,
        log_dir: &LogDir,
        log: &Rc<Log>,
        lacks_files: bool,
    ) -> Result<bool, Error> {
        let (leftovers, dir) = (&log_dir.commit_logs.leftovers, log_dir.location.index);
        let losses = leftovers.replay(log, dir).await?;
        let has_lost_durable = recovery_report::report(log, &losses) || lacks_files;
        log_dir.metrics.log_losses.add(has_lost_durable.into());
        let has_lost_cache = log.write_cache().may_have_lost();
        if has_lost_cache && !self.is_leader() {
            // It counts as a loss only if this replica comes to lead without the records.
            tracing::warn!(partition = %self.dir, first_offset = log.end_offset(), "the write cache did not survive; fetching what the other replicas have of it");
        }
        let has_lost_records = has_lost_durable || has_lost_cache;
        if has_lost_records {
            // Order: raise the epoch before the lost offsets are reused, and before the lease and the
            // catalogue forget that they were used.
            log_dir.cluster().start_leader_epoch(self.clone()).await?;
            log.release_earlier_lease().await?;
        }
        log.retire_legacy_frames(&leftovers.of(self.id()), dir).await?;
        leftovers.drop_frames(self.id());
        Ok(has_lost_records)
    }

    /// Prepares a log that no catalogue describes. Returns an entry from Kafka's checkpoint files if they are
    /// about this replica, and whether its records are missing.
    async fn prepare_uncatalogued(&self, log_dir: &LogDir) -> Result<(Option<Entry>, bool), Error> {
        let checkpoint = log_dir.checkpoints.get(self.id());
        let has_checkpoint = checkpoint != Checkpoint::default();
        if !has_checkpoint {
            // Order: before the directory is read, which may be that of a log whose deletion is pending.
            self.claim_name(log_dir).await?;
            if log_dir
                .disk
                .list(&self.dir.directory())
                .await
                .is_err_and(|it| it.kind() == ErrorKind::NotFound)
            {
                return Ok((None, false));
            }
        }
        // An empty leader would truncate the others. A repair waits until another broker leads.
        if !self.is_sole_replica() {
            leftovers::require_owner(&*log_dir.disk, &self.dir).await?;
        }
        let has_lost_owner = leftovers::has_lost_owner(&*log_dir.disk, &self.dir).await?;
        if has_lost_owner {
            tracing::error!(partition = %self.dir, first_offset = 0, "acknowledged records may be lost: the directory has no partition.metadata and is set aside");
        }
        if has_checkpoint && !leftovers::rename_if_stray(&*log_dir.disk, &self.dir).await? {
            let entry = checkpoint.entry(&self.dir);
            if leftovers::holds_segments(&*log_dir.disk, &self.dir).await? {
                return Ok((entry, false));
            }
            let (start, end) = entry.as_ref().map_or((0, 0), |it| (it.log_start_offset, it.recovery.offset));
            let found = format!("no segment file, but the log ended at offset {end}");
            if self.is_sole_replica() && entry.is_some() {
                if start < end {
                    tracing::error!(partition = %self.dir, first_offset = start, last_offset = end - 1, "acknowledged records are given up: {found}");
                }
                return Ok((entry, start < end));
            }
            // As leader this replica would truncate the others. If it cannot be elected, it starts from
            // scratch, because it would otherwise start at an offset that it never reached.
            if self.is_electable() && start < end {
                return Err(Corruption::new(0, found).at(&self.dir.directory()));
            }
        }
        if has_checkpoint {
            self.claim_name(log_dir).await?;
        }
        leftovers::rename_if_stray(&*log_dir.disk, &self.dir).await?;
        Ok((None, has_lost_owner))
    }

    /// Call before the first append, or a crash would apply an earlier log's checkpoints to this one.
    async fn claim_name(&self, log_dir: &LogDir) -> Result<(), Error> {
        log_dir.checkpoints.forget(self.id());
        // The claim waits for the deletions of this name, and this replica's own waits for the log.
        // A separate task, because its writes must not be cancelled.
        let claiming = spawn_task(log_dir.cluster().claim_name(log_dir.location.index, &self.dir));
        let claimed = tokio::select! {
            biased;
            abandoned = self.expect_decision() => abandoned,
            claimed = claiming => claimed,
        };
        self.complete_decision(Ok(()));
        match claimed {
            // Nothing is wrong with the log itself.
            Err(Error::Io { path, source }) if !log_dir.probe_failed().await => {
                Err(Error::Short { path, source })
            }
            claimed => claimed,
        }
    }

    /// Logs one line when a failure fences the log, whichever operation hit it, and starts a repair if other
    /// replicas exist.
    fn report_when_fenced(self: &Rc<Self>, log: &Rc<Log>) {
        let (failed, this, log_dir) = (log.failed(), self.clone(), self.log_dir());
        let reporting = async move {
            // If the entire log directory has failed, one line covers all its logs.
            if let Some(error) = failed.await
                && !log_dir.probe_failed().await
            {
                tracing::error!(partition = %this.dir, %error, "the log has failed; records are refused until the broker is started again");
                if !this.is_sole_replica() {
                    log_dir.cluster().replace(this, Replaced::Unusable);
                }
            }
        };
        host().spawn(Class::Background, Box::pin(reporting));
    }
}

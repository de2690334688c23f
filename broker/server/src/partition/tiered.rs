//! The local side of a tiered replica: enabling and disabling tiering, local retention, and continuing
//! after the copies of a lost log.

use std::io;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use reactor::host;
use storage::Error;
use storage::disk::Class;
use storage::log::{Log, RemotePrefix};
use storage::retention::{Limits, deletable_segments};
use tiering::segment::RemotePartition;

use super::truncation::Truncation;
use super::{Partition, leftovers};

impl Partition {
    /// The partition as object keys and metadata records name it.
    pub(crate) fn remote_id(&self) -> RemotePartition {
        RemotePartition {
            topic_id: self.dir.topic_id,
            index: self.dir.partition,
            topic: self.dir.topic.as_str().into(),
        }
    }

    pub(crate) fn is_tiered(&self) -> bool {
        self.settings.borrow().tiering.is_enabled
    }

    /// Brings the log in line with the topic's config. Remote records are given up only with the consent of
    /// `remote.log.delete.on.disable`, because a config that is merely absent may not have been applied yet.
    pub(super) fn apply_tiering(self: &Rc<Self>, log: &Rc<Log>) {
        let tiering = self.settings.borrow().tiering;
        if tiering.is_enabled {
            log.enable_tiering();
            self.maintain(log);
        } else if tiering.deletes_on_disable {
            self.end_tiering(log);
        }
    }

    /// If the topic is no longer tiered, ends the log's tiering. Remote records are given up only by the
    /// leader, whose log start offset the followers adopt. Theirs could pass records that the leader keeps.
    pub(super) fn end_tiering(self: &Rc<Self>, log: &Rc<Log>) {
        if !log.is_tiered() || self.is_tiered() {
            return;
        }
        if !log.is_remote(log.start_offset()) {
            return self.give_up_remote_records(log);
        }
        log.cancel_local_retention();
        self.notify_offsets();
        if self.is_leader() {
            self.log_dir().cluster().confirm_end_of_tiering(self.clone());
        }
    }

    /// Advances the log start offset to the local one.
    pub(crate) fn give_up_remote_records(self: &Rc<Self>, log: &Rc<Log>) {
        if log.is_tiered() && !self.is_tiered() && !self.history.is_truncating() {
            log.disable_tiering();
            tracing::info!(partition = %self.dir, log_start_offset = log.start_offset(), "the log is no longer tiered");
            self.notify_offsets();
            self.maintain(log);
        }
    }

    pub(crate) fn report_kept_remote_records(&self) {
        tracing::warn!(partition = %self.dir, "the topic is not tiered, but has remote records; set remote.storage.enable=true, or remote.log.delete.on.disable=true to delete them");
    }

    /// The log start offset that a follower reports. Once tiering is disabled, its remote records are being
    /// deleted, and the leader must not redirect consumers to it for them.
    pub(super) fn reported_start_offset(&self, log: &Log) -> i64 {
        let is_ending = log.is_tiered() && !self.is_tiered() && log.is_remote(log.start_offset());
        if is_ending { log.local_start_offset() } else { log.saved_start_offset() }
    }

    /// Unless both broker and topic are tiered, nothing dates the remote records. They expire with the first
    /// local segment, so that they do not suspend retention forever.
    pub(super) fn expire_unreachable_records(&self, log: &Log, limits: &Limits) {
        if !log.is_remote(log.start_offset())
            || (self.log_dir().tier().is_some() && self.is_tiered())
            || self.check_leader().is_err()
        {
            return;
        }
        let (mut segments, offset, now_ms) = (log.segments(), log.local_start_offset(), host().wall_ms());
        segments.iter_mut().filter(|it| it.max_timestamp < 0).for_each(|it| it.max_timestamp = now_ms);
        let due = deletable_segments(&segments, offset, self.high_watermark(log), limits, now_ms);
        if due.start_offset > offset && !self.history.is_truncating() {
            log.delete_before(offset, now_ms).expect("the offset is below the high watermark");
        }
    }

    /// What the store has of a log that this leader is about to open without any files. Requests wait for it,
    /// or they would reuse those offsets. A partition in its first leader epoch is merely new.
    pub(super) async fn find_stored_prefix(self: &Rc<Self>) -> Result<Option<RemotePrefix>, Error> {
        let (log_dir, may_be_lost) = (self.log_dir(), self.is_tiered() && self.leader_epoch.get() > 0);
        let Some(tier) = log_dir.tier().filter(|_| may_be_lost && self.is_leader()) else { return Ok(None) };
        if leftovers::holds_segments(&*log_dir.disk, &self.dir).await? {
            return Ok(None);
        }
        let found = tokio::select! {
            biased;
            abandoned = self.expect_decision() => return abandoned.map(|()| None),
            found = tier.stored_prefix(self) => found,
        };
        self.complete_decision(Ok(()));
        let unavailable = |why: String| Error::Short {
            path: self.dir.directory(),
            source: Arc::new(io::Error::other(format!("the log is lost, and {why}"))),
        };
        let found =
            found.map_err(|error| unavailable(format!("its remote segments cannot be read: {error}")))?;
        // The metadata may be a backup too, whose next leader epochs the segments already have.
        let stored_epoch = found.as_ref().and_then(last_epoch).unwrap_or(-1);
        for _ in (self.leader_epoch.get()..=stored_epoch).take(SKIPPED_EPOCHS_MAX) {
            log_dir.cluster().start_leader_epoch(self.clone()).await?;
        }
        if self.leader_epoch.get() <= stored_epoch {
            return Err(unavailable(format!(
                "its leader epoch is still to pass {stored_epoch}, that of its remote segments"
            )));
        }
        Ok(found)
    }

    /// Like [`Self::find_stored_prefix`], for an open log that is elected without another in-sync replica.
    /// Requests get a retriable error meanwhile.
    pub(super) fn await_store_if_empty(self: &Rc<Self>, log: Rc<Log>) {
        let Some(tier) = self.log_dir().tier() else { return };
        if !self.is_tiered() || log.end_offset() > 0 || !self.history.start_awaiting_store() {
            return;
        }
        let this = self.clone();
        let continuing = async move {
            let is_due = || {
                let is_open = !this.is_log_replaced(&log) && !this.log_dir().catalogue.is_closing();
                is_open && this.is_leader() && this.is_tiered()
            };
            let mut found = tier.stored_prefix(&this).await;
            if let Err(error) = &found {
                tracing::error!(partition = %this.dir, %error, "the log is lost, and its remote segments cannot be read; retrying");
            }
            while found.is_err() && is_due() {
                host().sleep(STORE_RETRY_DELAY).await;
                found = tier.stored_prefix(&this).await;
            }
            // Order: no await before the truncation starts, or an append could come first.
            this.history.finish_awaiting_store();
            if let Some(prefix) = found.ok().flatten().filter(|_| is_due())
                && let Err(error) = this.continue_if_empty(&log, prefix).await
            {
                tracing::error!(partition = %this.dir, %error, "failed to continue after the remote segments");
            }
            this.notify_all();
        };
        host().spawn(Class::Append, Box::pin(continuing));
    }

    pub(crate) async fn continue_if_empty(
        self: &Rc<Self>,
        log: &Rc<Log>,
        prefix: RemotePrefix,
    ) -> Result<(), Error> {
        if log.end_offset() > 0 || !self.can_continue_after(log, &prefix) {
            return Ok(());
        }
        let _guard = self.stay();
        self.report_continuation(&prefix);
        self.truncate(log, Truncation::RestartAfter(prefix)).await
    }

    /// Whether the log would lose no record by that, and issue no leader epoch again.
    pub(super) fn can_continue_after(&self, log: &Log, prefix: &RemotePrefix) -> bool {
        self.check_leader().is_ok()
            && log.local_start_offset() == log.end_offset()
            && log.end_offset() < prefix.offsets.end
            && last_epoch(prefix) < Some(self.leader_epoch.get())
    }

    pub(super) fn report_continuation(&self, prefix: &RemotePrefix) {
        tracing::error!(partition = %self.dir, first_offset = prefix.offsets.end, "acknowledged records may be lost: the log has no files, and continues after its remote segments");
        self.log_dir().metrics.log_losses.add(1);
    }

    /// Deletes the segments below `copied_offset` that are past the local retention limits.
    pub(crate) async fn enforce_local_retention(
        self: &Rc<Self>,
        log: &Rc<Log>,
        copied_offset: i64,
    ) -> Result<(), Error> {
        // The config may have changed while a move had paused the log.
        self.apply_tiering(log);
        let limits = self.settings.borrow().local_retention_limits();
        let expired = log.expire_local(copied_offset, limits, host().wall_ms()).await;
        self.maintain(log);
        let due = expired?;
        if due.segments > 0 {
            tracing::info!(
                partition = %self.dir,
                segments = due.segments,
                bytes = due.bytes,
                local_log_start_offset = due.start_offset,
                "deleted local segments that are in the object store"
            );
            self.log_dir().metrics.deleted_segments.add(due.segments as u64);
            self.log_dir().metrics.deleted_bytes.add(due.bytes);
        }
        Ok(())
    }
}

fn last_epoch(prefix: &RemotePrefix) -> Option<i32> {
    prefix.epochs.epoch_at(prefix.offsets.end - 1)
}

const STORE_RETRY_DELAY: Duration = Duration::from_secs(1);
/// For one attempt to open a log.
const SKIPPED_EPOCHS_MAX: usize = 100;

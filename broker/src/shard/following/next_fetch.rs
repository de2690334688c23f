//! Builds a follower's next fetch. Only partitions in [`ReplicaFetcher::changed`] are visited.
//!
//! A partition enters that set when a response or a metadata change names it. It stays as long as its
//! position can change without either: while it is left out of the session, failing or not settled.

use std::rc::Rc;
use std::time::Duration;

use reactor::host;

use super::failures::FetchError;
use super::session::Session;
use super::{Followed, Leader};
use crate::partition::follow::Wanted;
use crate::patience::before;
use crate::peer::Peer;
use crate::shard::Shard;
use crate::shard::throttles::Side;

impl Followed {
    fn is_due(&self, now_ns: u64) -> bool {
        self.rests_until_ns.get() <= now_ns
    }
}

impl Shard {
    /// Waits until the last response's records are durable, then passes the new positions to the session.
    /// Returns the partitions that are being retried after a failure.
    pub(super) async fn update_session(
        self: &Rc<Self>,
        from: &Leader,
        session: &mut Session,
        peer: &mut Peer,
    ) -> Result<Vec<(Rc<Followed>, Wanted)>, FetchError> {
        if !session.is_incremental() {
            session.clear();
            from.changed.borrow_mut().extend(from.partitions.borrow().keys());
        }
        let now_ns = host().now_ns();
        self.prepare_changed(from, peer, now_ns).await?;
        // Order: after the last await, so that each partition is fetched from the leader of the epoch that
        // the request names.
        let (partitions, mut changed) = (from.partitions.borrow(), from.changed.borrow_mut());
        tracing::trace!(leader = from.id, visited = changed.len(), "building a replica fetch");
        let mut failing = Vec::new();
        changed.retain(|&id| {
            let Some(followed) = partitions.get(&id) else {
                session.update(id, None);
                return false;
            };
            let partition = &followed.partition;
            followed.is_slow.set(followed.is_slow.get() && partition.is_opening_or_writing());
            let is_due =
                followed.is_due(now_ns) && !self.is_throttled(Side::Follower, id, self.config.node_id);
            let wanted = is_due.then(|| partition.begin_fetch()).flatten();
            session.update(id, wanted);
            followed.reported.set(wanted);
            let is_failing = followed.health.borrow().is_failing();
            failing.extend(wanted.filter(|_| is_failing).map(|wanted| (followed.clone(), wanted)));
            wanted.is_none() || is_failing || !partition.is_settled_follower()
        });
        Ok(failing)
    }

    /// Prepares the changed partitions for their next fetch, with one deadline for all.
    async fn prepare_changed(
        self: &Rc<Self>,
        from: &Leader,
        peer: &mut Peer,
        now_ns: u64,
    ) -> Result<(), FetchError> {
        let busy: Vec<Rc<Followed>> = {
            let (partitions, changed) = (from.partitions.borrow(), from.changed.borrow());
            let changed = changed.iter().filter_map(|id| partitions.get(id));
            changed.filter(|it| it.is_due(now_ns) && it.partition.wanted().is_none()).cloned().collect()
        };
        let deadline_ns = now_ns + WRITE_WAIT_MAX.as_nanos() as u64;
        if before(deadline_ns, self.until_written(from, &busy)).await.is_none() {
            busy.iter().for_each(|it| it.is_slow.set(it.partition.is_opening_or_writing()));
        }
        for followed in busy.iter().take_while(|_| !self.is_closing()) {
            let partition = &followed.partition;
            if !followed.is_due(now_ns) || partition.position().is_none() {
                continue;
            }
            if partition.has_stale_checkpoints() {
                let health = followed.health.borrow();
                self.following.reporter.failed(&health, partition, from.id, &FetchError::StaleCheckpoints);
            } else if partition.has_doubtful_start() && host().now_ns() < deadline_ns {
                let checked = self.check_start(partition, peer).await;
                self.back_off_after(checked, from, followed)?;
            }
        }
        if busy.iter().any(|it| it.partition.has_stale_checkpoints()) {
            self.save_stale_checkpoints();
        }
        Ok(())
    }

    /// Waits for the partitions' writes. One group commit makes all of them durable, so the loop effectively
    /// waits once.
    async fn until_written(&self, from: &Leader, busy: &[Rc<Followed>]) {
        for followed in busy.iter().take_while(|_| !self.is_closing()) {
            let partition = &followed.partition;
            if partition.is_given_up.get() {
                self.back_off(from, followed, &FetchError::Damaged);
            } else if followed.is_slow.get() {
                let health = followed.health.borrow();
                self.following.reporter.failed(&health, partition, from.id, &FetchError::SlowDisk);
            } else if let Err(error) = partition.until_written().await {
                self.back_off(from, followed, &FetchError::Storage(error));
            }
        }
    }
}

/// How long a fetch waits for logs to open or sync before it proceeds without them.
const WRITE_WAIT_MAX: Duration = Duration::from_secs(1);

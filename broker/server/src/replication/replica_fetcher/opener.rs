//! Opens a fetcher's logs in a task of its own, so that the other partitions keep replicating.

use std::cell::{Cell, RefCell};
use std::rc::Rc;

use reactor::timeout::with_timeout;
use reactor::{budget, host};
use storage::disk::Class;

use super::failures::FetchError;
use super::{FollowerState, ReplicaFetcher, WRITE_WAIT_MAX};
use crate::replication::Replication;

/// Opening a log takes several round trips to the file threads, so a broker with many opens them in groups.
const CONCURRENT_OPENS: usize = 16;

#[derive(Default)]
pub(super) struct Opener {
    /// The latest go first, so that a log which has only moved does not wait for thousands of new ones.
    waiting: RefCell<Vec<Rc<FollowerState>>>,
    is_running: Cell<bool>,
}

impl Opener {
    fn next_group(&self) -> Option<Vec<Rc<FollowerState>>> {
        let mut waiting = self.waiting.borrow_mut();
        let rest = waiting.len().saturating_sub(CONCURRENT_OPENS);
        (!waiting.is_empty()).then(|| waiting.split_off(rest))
    }
}

impl Replication {
    /// The fetcher ignores the partition until its log is open, has failed or is overdue.
    pub(super) fn open_later(self: &Rc<Self>, fetcher: &ReplicaFetcher, follower: Rc<FollowerState>) {
        follower.awaits_opener.set(true);
        fetcher.opener.waiting.borrow_mut().push(follower);
        if !fetcher.opener.is_running.replace(true) {
            let fetcher = self.replica_fetchers.fetchers.borrow()[&(fetcher.leader_id, fetcher.lane)].clone();
            host().spawn(Class::Append, Box::pin(self.clone().run_opener(fetcher)));
        }
    }

    async fn run_opener(self: Rc<Self>, fetcher: Rc<ReplicaFetcher>) {
        while let Some(mut group) = fetcher.opener.next_group().filter(|_| !self.context.is_closing()) {
            group.retain(|follower| {
                fetcher
                    .partitions
                    .borrow()
                    .get(&follower.partition.id())
                    .is_some_and(|it| Rc::ptr_eq(it, follower))
            });
            with_timeout(WRITE_WAIT_MAX, self.open_group(&fetcher, &group)).await;
            for follower in &group {
                follower.awaits_opener.set(false);
                follower.is_slow.set(follower.partition.is_opening_or_writing());
                fetcher.changed.borrow_mut().insert(follower.partition.id());
            }
            if group.iter().any(|it| it.partition.log().is_some()) {
                fetcher.handover.start();
            }
            budget::yield_if_spent().await;
        }
        fetcher.opener.is_running.set(false);
    }

    async fn open_group(&self, fetcher: &ReplicaFetcher, group: &[Rc<FollowerState>]) {
        let intact = group.iter().filter(|it| !it.partition.history.is_awaiting_repair());
        let started: Vec<_> = intact.map(|it| (it, it.partition.opened())).collect();
        for (follower, opened) in started {
            if let Err(error) = opened.await {
                self.back_off(fetcher, follower, &FetchError::Storage(error));
            }
        }
    }
}

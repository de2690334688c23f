//! Moves a partition to another core while it is in use. Core 0 coordinates one move at a time:
//!
//! 1. The old core writes out most of the log's tail, while requests continue.
//! 2. Every core starts to hold its work for the partition, and sends the old core a barrier. That stays
//!    behind the clients' work, so the old core then has all the work that it will get.
//! 3. The old core completes that work and closes the log, which releases its lease on the commit log.
//! 4. The new core takes over the replica's state and opens the log. The old core forgets the replica.
//! 5. Every core updates its placement table and sends the held work to the owner, in order.
//! 6. The new core rewrites its catalogue, and then the old one.
//!
//! Only steps 1 to 3 can fail. The held work then goes to the old core.
//!
//! Invariant: from step 2 to step 5 no core applies metadata, and core 0 collects no checkpoint. So both
//! cores have the same image, and no checkpoint lists the partition twice or not at all.
//!
//! Fetches are not held. A watch on the old core reports where the partition has gone (`fetch/watch.rs`).
//! The locks of share groups move with the replica, and share fetches visit it again after step 5.
//!
//! `cargo test -p simulator --lib a_thousand_moves -- --nocapture` measures the pause in virtual time, with
//! up to 0.3 ms per disk operation or packet and 0.5 ms more per fsync. The longest is 6 ms, and the slowest
//! write with `acks=all` takes 9 ms on one broker and 24 ms on three.

use std::cell::Cell;
use std::future::ready;
use std::rc::Rc;

use cluster::controller::is_internal_topic;
use reactor::host;
use reactor::timeout::with_deadline;
use storage::disk::{Class, LocalFuture};
use storage::wait::Lock;

use crate::context::CoreContext;
use crate::maintenance::Maintenance;
use crate::partition::partitions::Partitions;
use crate::placement::{PartitionId, PlacementReason};
use crate::promise::{Assured, Promise, promise};
use crate::replication::Replication;
use crate::share::deliveries::Deliveries;

mod error;
mod steps;

pub(crate) use error::MoveError;

/// How many moves may run or wait for their turn.
const PENDING_MAX: usize = 64;

/// One core's part in moving partitions. Get it with `mailbox::local`.
pub(crate) struct Mover {
    context: Rc<CoreContext>,
    partitions: Rc<Partitions>,
    maintenance: Rc<Maintenance>,
    replication: Rc<Replication>,
    deliveries: Rc<Deliveries>,
    /// Core 0 only: held for the whole of a move.
    turn: Lock,
    pending: Cell<usize>,
}

/// A completed move.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Moved {
    pub(crate) previous_core: usize,
    /// How long requests for the partition were held; 0 if it was on the requested core already.
    pub(crate) pause_ns: u64,
}

#[derive(Clone, Copy)]
struct Move {
    id: PartitionId,
    core: usize,
    reason: PlacementReason,
    deadline_ns: u64,
}

impl Mover {
    pub(crate) fn new(
        context: Rc<CoreContext>,
        partitions: Rc<Partitions>,
        maintenance: Rc<Maintenance>,
        replication: Rc<Replication>,
        deliveries: Rc<Deliveries>,
    ) -> Self {
        let (turn, pending) = Default::default();
        Self { context, partitions, maintenance, replication, deliveries, turn, pending }
    }

    /// Moves this broker's replica to `core` until the next restart. Can be called on any core. To undo a
    /// move, pass the core and the reason that `Placement::configured` returns.
    pub(crate) async fn move_partition(
        &self,
        id: PartitionId,
        core: usize,
        reason: PlacementReason,
        deadline_ns: u64,
    ) -> Result<Moved, MoveError> {
        let requested = Move { id, core, reason, deadline_ns };
        let moving = self.context.mailbox.on(0, move |mover: &Rc<Self>| {
            let (result, promised) = promise();
            // A task of its own, because a move that has started must not be cancelled.
            host().spawn(Class::Append, Box::pin(mover.clone().run(requested, result)));
            Box::pin(Assured(promised))
        });
        with_deadline(deadline_ns, moving).await.unwrap_or(Err(MoveError::TimedOut))
    }

    /// Core 0 only, during shutdown: waits for the move in progress. No other starts afterwards.
    pub(crate) async fn finish(&self) {
        debug_assert!(self.context.is_closing());
        drop(self.turn.lock().await);
    }

    async fn run(self: Rc<Self>, requested: Move, result: Promise<Result<Moved, MoveError>>) {
        if self.pending.get() == PENDING_MAX {
            return result.fulfil(Err(MoveError::Busy("too many moves are waiting")));
        }
        self.pending.set(self.pending.get() + 1);
        let turn = with_deadline(requested.deadline_ns, self.turn.lock()).await;
        let moved = if turn.is_some() { self.coordinate(requested).await } else { Err(MoveError::TimedOut) };
        let previous = moved.as_ref().ok().map(|it| it.previous_core).filter(|it| *it != requested.core);
        result.fulfil(moved);
        // Order: the new core first, so that some catalogue describes the log at all times.
        for core in previous.into_iter().flat_map(|previous| [requested.core, previous]) {
            self.on(core, async move |it| it.checkpoint(requested.id).await).await;
        }
        self.pending.set(self.pending.get() - 1);
    }

    /// Does not spin: each attempt checks the deadline, and first waits for a bounded time while a handover lasts.
    async fn coordinate(&self, requested: Move) -> Result<Moved, MoveError> {
        loop {
            match self.attempt(requested).await {
                Err(MoveError::HandingOver) => {}
                moved => return moved,
            }
        }
    }

    async fn attempt(&self, requested: Move) -> Result<Moved, MoveError> {
        let Move { id, core, reason, deadline_ns } = requested;
        self.check(requested)?;
        let previous_core = self.context.owner(id);
        if previous_core != core {
            self.on(previous_core, async move |it| it.prepare(id, deadline_ns).await).await?;
        }
        let locks = with_deadline(deadline_ns, self.lock()).await.ok_or(MoveError::TimedOut)?;
        self.check(requested)?;
        if previous_core == core {
            self.on_every_core(move |it| it.context.placement.set_moved(id, core, reason)).await;
            return Ok(Moved { previous_core, pause_ns: 0 });
        }
        let started_ns = host().now_ns();
        self.transfer(requested, previous_core).await?;
        let pause_ns = host().now_ns() - started_ns;
        if let Some(partition) = self.context.log_identity(id) {
            let pause_us = pause_ns / 1000;
            tracing::info!(%partition, from = previous_core, to = core, pause_us, "moved the partition to another core");
        }
        drop(locks);
        self.on(core, async move |it| it.context.metrics.record_partition_move(pause_ns)).await;
        Ok(Moved { previous_core, pause_ns })
    }

    async fn lock(&self) -> impl Sized {
        // Order: the metadata lock first, because applying metadata may write a checkpoint.
        (self.context.metadata_lock.lock().await, self.maintenance.lock_collection().await)
    }

    fn check(&self, Move { id, core, reason, deadline_ns }: Move) -> Result<(), MoveError> {
        let context = &self.context;
        context.partition_state(id).ok_or(MoveError::UnknownPartition)?;
        let is_placed_by_operator =
            matches!(context.placement.reason(id), PlacementReason::Pinned | PlacementReason::Moved);
        if core >= context.cores {
            Err(MoveError::NoSuchCore { cores: context.cores })
        } else if context.topic_name(id.topic).is_some_and(|name| is_internal_topic(&name)) {
            Err(MoveError::CoordinatorPartition)
        } else if context.is_cluster_member() && !context.has_replica(id) {
            Err(MoveError::NoReplica)
        } else if context.is_closing() {
            Err(MoveError::ShuttingDown)
        } else if host().now_ns() >= deadline_ns {
            Err(MoveError::TimedOut)
        } else if reason == PlacementReason::Balanced && is_placed_by_operator {
            Err(MoveError::Busy("an operator has chosen its core"))
        } else {
            Ok(())
        }
    }

    /// Steps 2 to 5.
    async fn transfer(&self, Move { id, core, reason, .. }: Move, from: usize) -> Result<(), MoveError> {
        let holding = self.context.mailbox.on_every_core(move |it: &Rc<Self>| {
            it.context.placement.pause(id);
            it.context.mailbox.on_for_client(from, |_: &Rc<Self>| Box::pin(ready(())))
        });
        holding.await;
        let departed = self.on(from, async move |it| it.depart(id).await).await;
        let is_moved = departed.is_ok();
        let result = match departed {
            Ok(transfer) => {
                // Order: the old core redirects fetches only once the new one serves them.
                self.on(core, async move |it| it.arrive(id, reason, transfer).await).await;
                self.on(from, async move |it| it.retire(id, core, reason)).await;
                Ok(())
            }
            Err(error) => Err(error),
        };
        let releasing = self.on_every_core(move |it| {
            if is_moved {
                it.context.placement.set_moved(id, core, reason);
            }
            it.context.mailbox.release_held();
        });
        releasing.await;
        result
    }

    fn on<R: Send + 'static>(
        &self,
        core: usize,
        step: impl AsyncFnOnce(Rc<Self>) -> R + Send + 'static,
    ) -> LocalFuture<'static, R> {
        self.context.mailbox.on(core, move |mover: &Rc<Self>| {
            let mover = mover.clone();
            Box::pin(async move { step(mover).await })
        })
    }

    async fn on_every_core(&self, step: impl Fn(&Self) + Clone + Send + 'static) {
        let running = self.context.mailbox.on_every_core(move |mover: &Rc<Self>| {
            step(mover);
            Box::pin(ready(()))
        });
        running.await;
    }
}

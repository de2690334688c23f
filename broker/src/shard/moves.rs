//! Moves logs to another log directory (AlterReplicaLogDirs) by building a future replica there. Each core
//! moves one log at a time, by the steps described in the `partition` module.

use std::cell::{Cell, RefCell};
use std::collections::VecDeque;
use std::rc::Rc;
use std::time::Duration;

use cluster::controller::{Command, Reply};
use cluster::data_dirs::Assignment;
use protocol::error_code::ErrorCode;
use protocol::ids::Uuid;
use protocol::messages::AssignReplicasToDirsRequest;
use reactor::host;
use storage::Error;
use storage::catalogue::Entry;
use storage::copy::Copy;
use storage::data_dir::{FolderState, list_partitions};
use storage::disk::Class;
use storage::log::Log;

use super::coordinators::rest;
use super::publish::by_directory;
use super::{PartitionId, Shard};
use crate::partition::Partition;
use crate::partition::home::Home;
use crate::partition::moving::Move;
use crate::promise::promise;

/// How often to check whether the catalogue has been written.
const PATIENCE: Duration = Duration::from_millis(5);

type Wanted = (PartitionId, Rc<Partition>, Rc<Move>);

/// This core's log moves.
#[derive(Default)]
pub(crate) struct Moves {
    /// The queued moves, at most one per partition.
    wanted: RefCell<VecDeque<Wanted>>,
    is_at_work: Cell<bool>,
}

impl Shard {
    /// Queues a partition of this core for a move to another log directory. Returns before the move is
    /// attempted.
    pub(crate) fn move_to(self: &Rc<Self>, id: PartitionId, to: &Rc<Home>) -> Result<(), ErrorCode> {
        let partition = self.partition(id)?;
        let mut lies_there = partition.is_at(to);
        if let Some(before) = partition.moving() {
            if Rc::ptr_eq(&before.to, to) && !before.is_called_off() {
                return Ok(());
            }
            before.call_off();
            self.moves.wanted.borrow_mut().retain(|(_, _, wanted)| !Rc::ptr_eq(wanted, &before));
            partition.move_is_over(&before);
            lies_there &= !before.is_decided();
        }
        if lies_there {
            return Ok(());
        }
        let wanted = partition.want_move(to.clone());
        self.moves.wanted.borrow_mut().push_back((id, partition, wanted));
        if !self.moves.is_at_work.replace(true) {
            host().spawn(Class::Background, Box::pin(self.clone().carry_all()));
        }
        Ok(())
    }

    /// At startup, resumes the moves that the last shutdown interrupted.
    pub(crate) async fn resume_moves(self: Rc<Self>) {
        for home in self.homes.iter().filter(|home| home.place.is_log_dir) {
            let listing = match list_partitions(&*home.disk).await {
                Ok(listing) => listing,
                Err(error) => {
                    tracing::warn!(%error, "failed to list the data directory; its interrupted log moves are not resumed");
                    continue;
                }
            };
            for (_, folder) in listing.set_aside {
                if folder.state == FolderState::Future
                    && let Ok(id) = self.partition_id(&folder.topic, folder.partition)
                    && self.owner(id) == self.core
                {
                    // If the partition is offline, that has already been logged.
                    let _ = self.move_to(id, home);
                }
            }
        }
    }

    async fn carry_all(self: Rc<Self>) {
        loop {
            let next = self.moves.wanted.borrow_mut().pop_front();
            let Some((id, partition, it)) = next.filter(|_| !self.is_closing()) else { break };
            let (log, to) = (partition.dir(), it.to.place.path.display());
            match self.carry(id, &partition, &it).await {
                Ok(()) => tracing::info!(partition = %log, %to, "log has moved to another data directory"),
                Err(error) if it.is_called_off() => {
                    tracing::info!(partition = %log, %to, %error, "move was canceled; the log stays in its data directory")
                }
                Err(error) => tracing::error!(partition = %log, %to, %error, "log cannot be moved; it stays in its data directory"),
            }
            partition.move_is_over(&it);
        }
        self.moves.is_at_work.set(false);
    }

    async fn carry(
        self: &Rc<Self>,
        id: PartitionId,
        partition: &Rc<Partition>,
        it: &Rc<Move>,
    ) -> Result<(), Error> {
        if partition.is_at(&it.to) {
            return Ok(());
        }
        let copy = match partition.copy(it).await {
            Ok(copy) => copy,
            Err(error) => {
                // If this fails, the next startup finds the rest of the future replica.
                let _ = partition.discard(it).await;
                return Err(error);
            }
        };
        // Clients wait from here on, so continue in a task of higher priority.
        let (promise, promised) = promise();
        let (shard, partition, it) = (self.clone(), partition.clone(), it.clone());
        let changing = async move {
            let (groups, transactions) = (shard.groups.get(id), shard.transactions.get(id));
            rest(groups.as_ref()).await;
            rest(transactions.as_ref()).await;
            let changed = shard.change_places(id, &partition, &it, copy).await;
            if let Some(groups) = &groups {
                groups.go_on().await;
            }
            if let Some(transactions) = &transactions {
                transactions.go_on().await;
            }
            promise.fulfil(changed);
        };
        host().spawn(Class::Append, Box::pin(changing));
        promised.await
    }

    async fn change_places(
        self: &Rc<Self>,
        id: PartitionId,
        partition: &Rc<Partition>,
        it: &Rc<Move>,
        copy: Copy,
    ) -> Result<(), Error> {
        let old = partition.home();
        let (log, entry) = match partition.rest(it).await {
            Ok(closed) => closed,
            Err(error) => {
                let _ = partition.discard(it).await;
                return Err(error);
            }
        };
        match self.settle_in(id, partition, it, copy, &log, &entry).await {
            Ok(()) => {
                partition.go_on(it.to.clone(), entry).await;
                Ok(())
            }
            Err(Failed { error, is_lost: false }) => {
                it.to.forget(partition.dir());
                partition.go_on(old, entry).await;
                Err(error)
            }
            Err(Failed { error, is_lost: true }) => {
                tracing::error!(partition = %partition.dir(), %error, "failed to switch to the future replica; the partition is offline until the next start");
                partition.stay_away(&error);
                Err(error)
            }
        }
    }

    /// With the log closed, performs all steps that make the future replica the current log.
    async fn settle_in(
        self: &Rc<Self>,
        id: PartitionId,
        partition: &Rc<Partition>,
        it: &Rc<Move>,
        mut copy: Copy,
        log: &Log,
        entry: &Entry,
    ) -> Result<(), Failed> {
        let (old, new) = (partition.home().directory_id.get(), it.to.directory_id.get());
        let has_folder = match copy.complete(log).await {
            Ok(has_folder) => has_folder,
            Err(error) => {
                let _ = partition.discard(it).await;
                return Err(Failed { error, is_lost: false });
            }
        };
        it.to.know(entry.clone());
        if entry.segments.first().is_some_and(|first| entry.log_start_offset > first.base_offset) {
            // Order: save the log start offset first, so that deleted records stay deleted when the future
            // replica is opened.
            self.until_noted(&it.to).await;
        }
        it.decide();
        let mut failed =
            self.say_place(id, partition, new).await.err().map(|error| Failed { error, is_lost: false });
        if failed.is_none() && has_folder {
            let changed = partition.change_places(it).await;
            failed = changed.err().map(|(error, is_lost)| Failed { error, is_lost });
        }
        match failed {
            None => Ok(()),
            Some(failed) if failed.is_lost => Err(failed),
            Some(Failed { error, .. }) => {
                // Order: at least one of these two must succeed before anything is appended.
                let is_away = partition.discard(it).await.is_ok();
                let is_said = self.say_place(id, partition, old).await.is_ok();
                Err(Failed { error, is_lost: !is_away && !is_said })
            }
        }
    }

    /// Waits until a log directory's catalogue and checkpoint files are up to date.
    async fn until_noted(&self, home: &Home) {
        // Wait for two rounds, because one may have started before the change.
        for _ in 0..2 {
            let rounds = self.checkpoints.get();
            home.changed.set(true);
            home.recovered.set(true);
            while self.checkpoints.get() == rounds && !self.is_closing() {
                host().sleep(PATIENCE).await;
            }
        }
    }

    /// Assigns the replica to `directory` in the metadata.
    async fn say_place(
        self: &Rc<Self>,
        id: PartitionId,
        partition: &Rc<Partition>,
        directory: Uuid,
    ) -> Result<(), Error> {
        let assigned = self.registered(id).and_then(|it| it.directory_of(self.config.node_id));
        let in_repair = cluster::metadata::topics::directory::in_repair(partition.home().directory_id.get());
        if partition.is_given_up.get() || assigned == Some(in_repair) {
            // The assignment would make an incomplete replica electable.
            return Err(Error::Fenced(
                "the replica is being repaired; move it once it is in sync".to_owned(),
            ));
        }
        let assignment = Assignment { topic_id: id.topic, partition: id.index, directory };
        let request = AssignReplicasToDirsRequest {
            broker_id: self.config.node_id,
            broker_epoch: self.broker_epoch(),
            directories: by_directory(&[assignment]),
        };
        let deciding = self.decide_for(partition, Command::AssignReplicasToDirs(request));
        let Reply::AssignReplicasToDirs(reply) = deciding.await? else {
            unreachable!("unexpected reply to AssignReplicasToDirs")
        };
        let partitions = reply.directories.iter().flat_map(|it| &it.topics).flat_map(|it| &it.partitions);
        let mut codes = partitions.map(|it| it.error_code).chain([reply.error_code]);
        codes.find(|code| *code != 0).map_or(Ok(()), |code| {
            Err(Error::Fenced(format!("the controller rejected the replica's directory assignment: {}", ErrorCode(code))))
        })
    }
}

/// Why the future replica could not replace the log.
struct Failed {
    error: Error,
    /// It is unknown which of the two directories holds the current log.
    is_lost: bool,
}

//! Liveness checks. Within a bounded time after faults stop: clients finish, every request gets a response,
//! every replica is in the ISR and byte-identical, every transaction is complete, no deleted record
//! reappears, every controller is a voter, and every node has the same metadata.

use std::rc::Rc;
use std::time::Duration;

use cluster::share_state::SHARE_STATE_TOPIC;
use storage::data_dir::partition_dir_name;

use super::Run;
use crate::events::EVENTS;
use crate::network::Teardown;
use crate::node::{Crash, Node};
use crate::process::Process;
use crate::stored_log::{Cleanup, SEGMENT_WRITE_DELAY, StoredLog};
use crate::tier::TIERED_TOPICS;
use crate::users::USERS;

/// The timeout for each condition. Long enough for sessions, backoffs and TCP retransmissions to expire.
const RECOVERY_TIMEOUT: Duration = Duration::from_secs(120);

impl Run {
    /// Clears all faults and checks everything, then checks again after all brokers have crashed.
    pub(super) fn finish_and_check(&mut self) {
        self.heal();
        // A node that is shutting down would exit in the middle of the checks.
        self.all_nodes_mut().filter(|node| node.is_stopping).for_each(|node| node.crash(Crash::Killed));
        self.tier.iter().for_each(|tier| tier.end_faults(&mut self.nodes));
        self.clients.finish();
        self.world.trace(format_args!("all faults are cleared"));
        self.eventually(|run| {
            run.start_all();
            run.restore_replicas();
            let missing = run.metadata().missing_replica(run.nodes.len());
            missing.or_else(|| (!run.clients.are_done()).then(|| "clients are stuck".to_owned()))
        });
        self.eventually(|run| {
            run.start_all();
            run.restore_voters()
        });
        self.check();
        self.eventually(|run| {
            let waiting = |process: &Rc<Process>| run.world.network().peer_without_response(process.number);
            let node = waiting(&run.clients.process).or_else(|| waiting(&run.operator.process))?;
            Some(format!("a request to {node} never got a response"))
        });
        self.all_nodes().for_each(Node::check_memory_is_returned);
        let crash = if self.random.one_in(2) { Crash::Killed } else { Crash::PowerLoss };
        self.nodes.iter_mut().for_each(|node| node.crash(crash));
        if self.random.one_in(2) {
            self.controllers.iter_mut().for_each(|node| node.crash(crash));
        }
        self.check();
        self.tier.iter_mut().for_each(|tier| tier.finish(&self.clients, &mut self.nodes));
        self.clients.process.kill(Teardown::Closed);
        self.operator.process.kill(Teardown::Closed);
        self.all_nodes_mut().for_each(|node| node.crash(Crash::Killed));
    }

    fn check(&mut self) {
        self.start_all();
        self.wait_for_all();
        // A topic whose creation timed out may appear late.
        self.eventually(|run| {
            run.restore_replicas();
            run.metadata().missing_replica(run.nodes.len()).or_else(|| run.metadata().replica_out_of_sync())
        });
        // Until then the segments of all replicas may lack the same records.
        self.world.run_for(SEGMENT_WRITE_DELAY);
        self.eventually(|run| run.difference_between_replicas());
        // An open transaction blocks these consumers.
        self.nodes.iter().for_each(|node| self.clients.check(node.address));
        self.queue.iter_mut().for_each(|queue| queue.check(&self.clients));
        self.tier.iter().for_each(|tier| tier.check(&self.clients, &self.nodes));
        let unclean_epoch = |topic| self.unclean_epochs.get(topic).copied().unwrap_or(0);
        self.clients.check_events(unclean_epoch(EVENTS));
        let end_offset = StoredLog::read(&self.nodes[0].disk, &format!("{USERS}-0")).end_offset;
        self.clients.check_users(end_offset, unclean_epoch(USERS));
        self.eventually(|run| run.all_nodes().find_map(|node| run.metadata().difference_at(node)));
        self.check_metadata_logs();
        self.topic_changes.check(self.metadata().image());
    }

    pub(super) fn check_metadata_logs(&self) {
        self.all_nodes().for_each(|node| self.metadata_history.check_log(node));
    }

    /// Runs the simulation until `problem` returns `None`. Fails after [`RECOVERY_TIMEOUT`].
    pub(super) fn eventually(&mut self, mut problem: impl FnMut(&mut Self) -> Option<String>) {
        let until_ns = self.world.now_ns() + RECOVERY_TIMEOUT.as_nanos() as u64;
        while let Some(problem) = problem(self) {
            assert!(self.world.now_ns() < until_ns, "{problem}");
            self.world.run_for(Duration::from_millis(200));
        }
    }

    /// Waits until every broker accepts clients.
    pub(super) fn wait_for_all(&mut self) {
        self.eventually(|run| {
            run.start_all();
            let at = run.nodes.iter().position(|node| !Node::is_open(node))?;
            Some(format!("broker {} did not become ready", at + 1))
        });
    }

    #[cfg(test)]
    pub(super) fn wait_for_full_isr(&self) {
        let until_ns = self.world.now_ns() + RECOVERY_TIMEOUT.as_nanos() as u64;
        loop {
            let Some(problem) = self.metadata().replica_out_of_sync() else { return };
            assert!(self.world.now_ns() < until_ns, "{problem}");
            self.world.run_for(Duration::from_millis(100));
        }
    }

    fn difference_between_replicas(&self) -> Option<String> {
        self.metadata().partitions().find_map(|(topic, partition)| {
            let name = &partition_dir_name(&topic.name, partition.index);
            let cleanup = match &*topic.name {
                EVENTS | SHARE_STATE_TOPIC => Cleanup::Delete,
                USERS => Cleanup::Compact,
                name if self.tier.is_some() && TIERED_TOPICS.contains(&name) => Cleanup::Delete,
                _ => Cleanup::None,
            };
            let read = |id: &i32| (*id, StoredLog::read(&self.nodes[*id as usize - 1].disk, name));
            let logs: Vec<(i32, StoredLog)> = partition.replicas.iter().map(read).collect();
            logs.iter().zip(logs.iter().cycle().skip(1)).find_map(|((one, log), (other, other_log))| {
                let difference = log.difference(other_log, cleanup)?;
                Some(format!("replicas {one} and {other} of {name} are in sync, but {difference}"))
            })
        })
    }
}

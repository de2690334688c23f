//! Puts a cluster into exact states, which requests would reach slowly or which only Apache Kafka's
//! controllers write.

use cluster::metadata::{Partition, Topic};

use super::*;

impl Run {
    /// Runs `work` on a node's first core.
    pub(crate) fn on<T: 'static>(&self, node: &Node, work: impl Future<Output = T> + 'static) -> T {
        let result = Rc::new(RefCell::new(None));
        let slot = result.clone();
        node.spawn(async move { drop(slot.replace(Some(work.await))) });
        assert!(self.world.run_until(Duration::from_secs(5), || result.borrow().is_some()), "no response");
        result.take().unwrap()
    }

    /// Has the active controller commit records as they are.
    pub(super) fn commit(&self, records: Vec<MetadataRecord>) {
        let active = &self.quorum()[self.active_controller().unwrap()];
        self.on(active, server::simulated::commit(|_, _| records)).unwrap();
    }

    pub(super) fn change_all(&self, change: &PartitionChangeRecord) {
        self.change_some(|_, _, _| Some(change.clone()));
    }

    pub(super) fn change_some(
        &self,
        change: impl Fn(&Metadata, &Topic, &Partition) -> Option<PartitionChangeRecord>,
    ) {
        let metadata = self.metadata();
        let records = metadata.partitions().filter_map(|(topic, partition)| {
            let change = change(&metadata, topic, partition)?;
            let change =
                PartitionChangeRecord { topic_id: topic.id, partition_id: partition.index, ..change };
            Some(MetadataRecord::PartitionChange(change))
        });
        self.commit(records.collect());
    }

    /// Restarts the only controller with settings that replace its log by a snapshot, and then without them.
    pub(super) fn take_snapshot(&mut self) {
        let (last_offset, usual) = (self.metadata().image().offset, self.controllers[0].settings.clone());
        // Only a second snapshot replaces the log, so there have to be new records.
        let settings = FREQUENT_SNAPSHOTS.into_iter().chain(["metadata.max.idle.interval.ms=500"]);
        self.restart_controller(usual.iter().cloned().chain(settings.map(str::to_owned)).collect());
        self.eventually(|run| {
            let oldest = run.controllers[0].snapshots().first().map(|(end_offset, _)| *end_offset);
            (oldest <= Some(last_offset + 1)).then(|| format!("the oldest snapshot ends at {oldest:?}"))
        });
        self.restart_controller(usual);
    }

    /// Keeps metadata from a broker until it can only catch up with a snapshot.
    pub(super) fn leave_behind_a_snapshot(&mut self, at: usize) {
        self.world.separate(CONTROLLER.ip(), self.nodes[at].address.ip());
        self.elect_random_leaders();
        self.take_snapshot();
        self.world.heal_network();
    }

    fn restart_controller(&mut self, settings: Vec<String>) {
        self.controllers[0].crash(Crash::Killed);
        self.controllers[0].settings = settings;
        self.start_controllers();
        assert!(self.world.run_until(TIMEOUT, || self.active_controller().is_some()));
    }
}

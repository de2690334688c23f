//! Damage to the files of three replicas, beside crashes and elections.
//!
//! Each round damages any files of a partition, but leaves every batch intact on some replica. Without an operator,
//! and in half of the rounds without a reader, all replicas must become whole again.

mod plan;
mod surplus;
mod workload;

use std::cell::Cell;
use std::rc::Rc;
use std::time::Duration;

use reactor::host;
use storage::disk::Disk;
use storage::disk::memory::Executor;

use self::plan::{Blow, DIRECTORY, Plan};
use self::workload::Workload;
use super::{Run, SHORT_SESSIONS};
use crate::client::Client;
use crate::clients::{TOPIC, create_topic, retry_until_ok, topic};
use crate::network::Teardown;
use crate::node::{Crash, Node};
use crate::stored_log::{Cleanup, StoredLog};
use crate::topology::{Layout, Topology, Voters};
use crate::trace;
use crate::world::World;

const ROUNDS: usize = 2;
const STOP_TIMEOUT: Duration = Duration::from_secs(20);

/// Runs one seed. Returns a digest of the run, which is always the same for the same seed.
///
/// # Panics
/// If an invariant is violated.
pub fn run(seed: u64, is_verbose: bool) -> u64 {
    trace::with_logging_if(is_verbose, || {
        let world = World::scrubbed(seed, is_verbose);
        let workload = Workload::new(world.below(5) == 0);
        let mut run = start_cluster(world, workload.is_compacted);
        run.clients.spawn(workload.clone().write(run.clients.brokers.clone()));
        for _ in 0..ROUNDS {
            // Catalogues are written every five seconds.
            run.world.run_for(Duration::from_millis(1000 + run.random.below(6000)));
            run.damage_and_heal(&workload);
            run.add_surplus_and_heal();
        }
        run.check_all_replicas(&workload);
        run.world.digest()
    })
}

fn start_cluster(world: World, is_compacted: bool) -> Run {
    let layout = [Layout::Combined, Layout::Separate(1), Layout::Separate(1)][world.below(3) as usize];
    let settings = [
        "metadata.max.idle.interval.ms=0",
        "log.initial.task.delay.ms=100",
        "log.cleaner.backoff.ms=2000",
        "log.cleaner.dedupe.buffer.size=1048576",
        "transaction.partition.verification.enable=false",
    ];
    let mut run =
        Run::of(world, Topology::new(layout, Voters::Dynamic), &[&SHORT_SESSIONS[..], &settings].concat());
    run.wait_for_all();
    let configs = [
        ("min.insync.replicas", "2"),
        ("segment.ms", ["700", "2000", "100000"][run.random.below(3) as usize]),
        ("cleanup.policy", if is_compacted { "compact" } else { "delete" }),
        // Simulated files date from 1970, so an emptied segment would expire at once.
        ("retention.ms", "-1"),
        ("min.cleanable.dirty.ratio", "0.01"),
    ];
    run.clients.wait_for(TOPIC, create_topic(run.nodes[0].address, topic(TOPIC, 1, 3, &configs)));
    run
}

impl Run {
    fn damage_and_heal(&mut self, workload: &Rc<Workload>) {
        self.interrupt_some();
        self.world.record_damage();
        let plan = Plan::choose(&self.nodes, workload.is_compacted, workload.end_offset(), &mut self.random);
        plan.blows.iter().for_each(|blow| self.strike(blow));
        let is_reading = Rc::new(Cell::new(self.random.one_in(2)));
        self.start_reader(workload.clone(), is_reading.clone());
        for _ in 0..self.random.below(3) {
            self.start_all();
            self.world.run_for(Duration::from_millis(self.random.below(2000)));
            self.world.run_steps(self.random.below(1000));
            match self.random.below(3) {
                0 => self.elect_random_leaders(),
                1 => self.crash_during_repair(),
                _ => self.interrupt_some(),
            }
        }
        workload.is_paused.set(self.random.one_in(2));
        self.eventually(|run| {
            run.start_all();
            let left = plan.blows.iter().find(|blow| blow.is_left(&run.nodes[blow.node].disk));
            let left = left.map(|it| format!("{it:?} is not healed"));
            let reported = || run.nodes.iter().find_map(Node::reported_damage);
            left.or_else(reported).or_else(|| run.metadata().replica_out_of_sync())
        });
        is_reading.set(false);
        workload.is_paused.set(false);
    }

    fn start_reader(&self, workload: Rc<Workload>, is_reading: Rc<Cell<bool>>) {
        let brokers = self.clients.brokers.clone();
        self.clients.spawn(retry_until_ok(async move || {
            while is_reading.get() {
                let mut client = Client::connect_to_leader(&brokers, (TOPIC, 0), &mut 0, "reader").await?;
                workload.read(&mut client, 0, i64::MAX).await?;
                host().sleep(Duration::from_secs(1)).await;
            }
            Ok(())
        }));
    }

    /// Every replica must serve all records, and have the same batches as the others.
    fn check_all_replicas(&mut self, workload: &Rc<Workload>) {
        workload.is_stopping.set(true);
        self.eventually(|run| (!run.clients.are_done()).then(|| "the clients are stuck".to_owned()));
        let cleanup = if workload.is_compacted { Cleanup::Compact } else { Cleanup::None };
        self.eventually(|run| {
            let logs: Vec<_> = run.nodes.iter().map(|it| StoredLog::read(&it.disk, DIRECTORY)).collect();
            logs.windows(2).find_map(|it| it[0].difference(&it[1], cleanup))
        });
        for broker in self.nodes.iter().map(|it| it.address) {
            let (workload, end_offset) = (workload.clone(), workload.end_offset());
            let reading = retry_until_ok(async move || {
                let reached =
                    workload.read(&mut Client::connect(broker, "reader").await?, 0, end_offset).await?;
                if reached >= end_offset { Ok(()) } else { Err(std::io::ErrorKind::UnexpectedEof.into()) }
            });
            self.clients.wait_for(&format!("the records at {broker}"), reading);
        }
        self.clients.process.kill(Teardown::Closed);
        self.operator.process.kill(Teardown::Closed);
        self.all_nodes_mut().for_each(|node| node.crash(Crash::Killed));
    }

    /// Stops or crashes none, some or all of the brokers.
    fn interrupt_some(&mut self) {
        let (how, chosen) =
            (self.random.below(3), [0, 7, 7, self.random.below(8)][self.random.below(4) as usize]);
        for node in self.nodes.iter_mut().filter(|it| chosen >> (it.id - 1) & 1 == 1) {
            if how == 0 {
                node.stop(STOP_TIMEOUT);
            }
            node.crash(if how == 2 { Crash::PowerLoss } else { Crash::Killed });
        }
    }

    /// Cuts the power of a broker at some step of a repair, if one begins soon.
    fn crash_during_repair(&mut self) {
        let is_repairing = |node: &Node| node.disk.paths().iter().any(|it| it.contains("millstream-repair-"));
        for _ in 0..400 {
            if let Some(at) = self.nodes.iter().position(is_repairing) {
                self.world.run_steps(self.random.below(300));
                return self.nodes[at].crash(Crash::PowerLoss);
            }
            self.world.run_for(Duration::from_millis(5));
        }
    }

    fn strike(&self, blow: &Blow) {
        self.world.trace(format_args!("node {}: {} suffers {:?}", blow.node + 1, blow.path, blow.damage));
        let (disk, path) = (self.nodes[blow.node].disk.clone(), blow.path.clone());
        match blow.damage {
            Some(damage) => disk.damage(&path, damage),
            None => Executor::new(0).block_on(async move {
                disk.remove(&path).await.expect("the file exists");
                disk.sync_dir(path.rsplit_once('/').map_or("", |it| it.0)).await.expect("the disk works");
            }),
        }
    }
}

//! Automatic balancing by load, with producers whose rates vary at random.

use cluster::metadata::Partition;
use protocol::messages::create_topics_request::{CreatableReplicaAssignment, CreatableTopic};
use reactor::host;
use storage::disk::Disk;
use test_support::seeds::multiplied;

use super::*;
use crate::client::check_error_code;
use crate::clients::{create_topic, retry_until_ok, topic};

const WINDOW: Duration = Duration::from_secs(10);
const SETTINGS: [&str; 7] = [
    "auto_balance_load=true",
    "auto_balance_load_window_ms=10000",
    "auto_balance_load_excess_rate=1000",
    "leader.imbalance.check.interval.seconds=3",
    "metadata.max.idle.interval.ms=5000",
    "log.segment.delete.delay.ms=1000",
    "commit_log_bytes=131072",
];
/// The partitions that the first broker leads at the start.
const OF_FIRST_BROKER: [i32; 3] = [0, 3, 6];

struct Trial {
    run: Run,
    seed: u64,
}

impl Trial {
    /// Nine partitions with even counts. Odd seeds have dedicated controllers.
    fn start(seed: u64, replicas: i32) -> Self {
        let layout = [Layout::Combined, Layout::Separate(3)][seed as usize % 2];
        let mut run = Run::of(World::new(seed, false), Topology::new(layout, Voters::Static), &SETTINGS);
        run.start_first_nodes();
        let assign = |partition_index: i32| {
            let broker_ids = (0..replicas).map(|at| 1 + (partition_index + at) % 3).collect();
            CreatableReplicaAssignment { partition_index, broker_ids }
        };
        let topic = CreatableTopic { assignments: (0..9).map(assign).collect(), ..topic(TOPIC, -1, -1, &[]) };
        run.clients.wait_for(TOPIC, create_topic(run.nodes[0].address, topic));
        Self { run, seed }
    }

    /// Writes 1,400 to 2,600 bytes a second to each partition.
    fn start_producers(&mut self, partitions: &[i32]) {
        for &partition in partitions {
            let (brokers, mut random) = (self.run.clients.brokers.clone(), self.run.random.fork());
            self.run.clients.process.spawn(0, async move {
                loop {
                    write(&brokers, partition, 1400 + random.below(1200) as usize).await;
                    host().sleep(Duration::from_secs(1)).await;
                }
            });
        }
    }

    fn partitions(&self) -> Vec<Partition> {
        self.run.metadata().image().topics.by_name(TOPIC).unwrap().partitions().to_vec()
    }

    fn assignment(&self) -> Vec<Vec<i32>> {
        self.partitions().iter().map(|it| it.replicas.to_vec()).collect()
    }

    fn wait_until(&self, is_done: impl Fn(&[Partition]) -> bool) {
        for _ in 0..1200 {
            if is_done(&self.partitions()) {
                return;
            }
            self.run.world.run_for(Duration::from_millis(100));
        }
        panic!("seed {}: {:?}", self.seed, self.partitions());
    }

    /// Waits until each broker leads one of the partitions that the first one had.
    fn wait_for_relief(&self) {
        self.wait_until(|all| {
            let leads = |id: i32| OF_FIRST_BROKER.iter().any(|at| all[*at as usize].leader == id);
            (1..=3).all(leads)
                && all.iter().all(|it| !it.is_being_reassigned() && it.leader == it.replicas[0])
        });
    }

    fn assert_nothing_moves(&self) {
        let before = self.assignment();
        for _ in 0..40 {
            self.run.world.run_for(WINDOW / 10);
            assert_eq!(self.assignment(), before, "seed {}", self.seed);
        }
        let metadata = self.run.metadata();
        let mut configs = metadata.image().configs.iter().flat_map(|(_, _, set)| set.iter());
        assert!(!configs.any(|(name, _)| name.contains("throttled")), "seed {}", self.seed);
        let led = [1, 2, 3].map(|id| self.partitions().iter().filter(|it| it.leader == id).count());
        assert_eq!(led, [3; 3], "seed {}", self.seed);
    }
}

async fn write(brokers: &[SocketAddr], partition: i32, bytes: usize) {
    let mut batch = BatchBuilder::new(BatchHeader::default());
    batch.append(-1, None, Some(&vec![b'.'; bytes]), &[]).unwrap();
    let request = produce_request((TOPIC, partition), batch.build().unwrap().into());
    retry_until_ok(async || {
        let mut client = Client::connect_to_leader(brokers, (TOPIC, partition), &mut 0, "producer").await?;
        let response: ProduceResponse = client.call(9, &request).await?;
        check_error_code(response.responses[0].partition_responses[0].error_code)
    })
    .await;
}

#[test]
#[ignore = "slow"]
fn a_hot_broker_hands_over_leaders_and_then_nothing_moves() {
    for seed in multiplied(2) {
        let mut trial = Trial::start(seed, 3);
        trial.start_producers(&OF_FIRST_BROKER);
        trial.wait_for_relief();
        trial.assert_nothing_moves();
    }
}

#[test]
#[ignore = "slow"]
fn a_hot_broker_hands_over_replicas_although_the_controller_fails() {
    for seed in multiplied(4) {
        let mut trial = Trial::start(seed, 1);
        trial.start_producers(&OF_FIRST_BROKER);
        if seed % 4 < 2 {
            trial.wait_until(|all| OF_FIRST_BROKER.iter().any(|at| *all[*at as usize].replicas != [1]));
        } else {
            trial.run.world.run_for(2 * WINDOW);
        }
        let active = trial.run.active_controller().unwrap();
        trial.run.quorum_mut()[active].crash(Crash::PowerLoss);
        trial.run.world.run_for(Duration::from_secs(3));
        trial.run.wait_for_all();
        trial.wait_for_relief();
        trial.assert_nothing_moves();
    }
}

#[test]
#[ignore = "slow"]
fn a_nearly_full_broker_is_relieved_and_then_nothing_moves() {
    for seed in multiplied(2) {
        let trial = Trial::start(seed, 1);
        for partition in OF_FIRST_BROKER.repeat(8) {
            let brokers = trial.run.clients.brokers.clone();
            trial.run.clients.wait_for(TOPIC, async move { write(&brokers, partition, 500_000).await });
        }
        trial.run.world.run_for(WINDOW);
        let used = |node: &Node| node.disk.space().map(|it| it.total_bytes - it.free_bytes).unwrap();
        let before = trial.assignment();
        // Logs release preallocated space, so the capacity follows the usage until a partition moves.
        trial.wait_until(|_| {
            let has_moved = trial.assignment() != before;
            if !has_moved {
                let capacity = used(&trial.run.nodes[0]) * 100 / 85;
                trial.run.nodes.iter().for_each(|node| node.disk.set_capacity(capacity));
            }
            has_moved
        });
        let capacity = trial.run.nodes[0].disk.space().unwrap().total_bytes;
        trial.wait_until(|all| {
            used(&trial.run.nodes[0]) < capacity * 3 / 4 && !all.iter().any(Partition::is_being_reassigned)
        });
        trial.assert_nothing_moves();
        assert!(trial.run.nodes.iter().all(|node| used(node) < capacity * 3 / 4), "seed {seed}");
    }
}

#[test]
#[ignore = "slow"]
fn a_single_hot_partition_stays() {
    for seed in multiplied(2) {
        let mut trial = Trial::start(seed, 2);
        trial.start_producers(&[0]);
        trial.assert_nothing_moves();
    }
}

#[test]
#[ignore = "slow"]
fn nothing_moves_while_a_broker_does_not_report() {
    let mut trial = Trial::start(0, 3);
    let at = (trial.run.active_controller().unwrap() + 1) % 3;
    assert!(trial.run.nodes[at].stop(TIMEOUT));
    trial.run.nodes[at].settings.retain(|it| it != SETTINGS[0]);
    trial.run.wait_for_all();
    trial.start_producers(&OF_FIRST_BROKER);
    trial.assert_nothing_moves();
}

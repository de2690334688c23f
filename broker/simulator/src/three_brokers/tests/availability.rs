//! How long partitions are unavailable when nodes fail, with the default timeouts.

use std::cell::Cell;
use std::io;

use protocol::messages::{CreateTopicsRequest, CreateTopicsResponse};
use reactor::host;
use test_support::seeds::seeds;

use super::followers::{count, logged};
use super::*;
use crate::client::{check_error_code, with_timeout};
use crate::clients::{create_topic, topic};
use crate::node::host_of;

const COMBINED: Topology = Topology::new(Layout::Combined, Voters::Dynamic);
const SEPARATE: Topology = Topology::new(Layout::Separate(3), Voters::Static);
const PROBED: &str = "probed";
const SESSION_MS: u64 = 9000;
const HEARTBEAT_MS: u64 = 2000;

/// Per partition, the time of the last acknowledged write; and the longest time between two of them.
#[derive(Default)]
struct Writes {
    last_ns: RefCell<BTreeMap<i32, u64>>,
    pause_ns_max: Cell<u64>,
    is_stopping: Cell<bool>,
}

impl Run {
    /// A cluster that is not running yet, with disks that never hang.
    fn with_defaults(seed: u64, topology: Topology) -> Self {
        let mut run = Self::of(World::new(seed, false), topology, &[]);
        run.use_default_timeouts();
        run.all_nodes_mut().for_each(|node| node.disk_us_max = 0);
        run
    }

    /// A running cluster in which every broker leads one partition.
    fn probed(seed: u64, topology: Topology) -> Self {
        Self::probed_with(seed, topology, &[])
    }

    fn probed_with(seed: u64, topology: Topology, settings: &[&str]) -> Self {
        let mut run = Self::with_defaults(seed, topology);
        run.all_nodes_mut().for_each(|node| node.settings.extend(settings.iter().map(ToString::to_string)));
        run.wait_for_all();
        let topic = topic(PROBED, 3, 3, &[("min.insync.replicas", "2")]);
        run.clients.wait_for(PROBED, create_topic(run.nodes[0].address, topic));
        // The seed decides how long ago the last heartbeats were.
        run.world.run_for(Duration::from_millis(2000 + run.world.below(HEARTBEAT_MS)));
        assert_eq!(run.leaders().iter().map(|(leader, _)| leader).sum::<i32>(), 1 + 2 + 3);
        run
    }

    /// The leader and the leader epoch of each partition.
    fn leaders(&self) -> Vec<(i32, i32)> {
        self.metadata().partitions().map(|(_, it)| (it.leader, it.leader_epoch)).collect()
    }

    /// The index of a broker that is the active controller, or of one that is not.
    fn broker_index(&self, is_active: bool) -> usize {
        (self.active_controller().unwrap() + usize::from(!is_active)) % 3
    }

    /// The longest time for which a partition accepts no write, when `fault` hits the broker at `at`.
    fn pause_ms(&mut self, at: usize, fault: impl FnOnce(&mut Self)) -> u64 {
        let others: Rc<[_]> = [1, 2].map(|next| self.nodes[(at + next) % 3].address).into();
        let writes = Rc::new(Writes::default());
        for partition in 0..3 {
            self.operator.process.spawn(0, keep_writing(others.clone(), partition, writes.clone()));
        }
        assert!(self.world.run_until(TIMEOUT, || writes.last_ns.borrow().len() == 3));
        fault(self);
        let settled_ns = self.world.now_ns() + 300_000_000;
        let has_resumed = || writes.last_ns.borrow().values().all(|last_ns| *last_ns > settled_ns);
        assert!(self.world.run_until(Duration::from_secs(60), has_resumed), "writes do not resume");
        writes.is_stopping.set(true);
        writes.pause_ns_max.get() / 1_000_000
    }

    fn ms_until(&self, condition: impl Fn() -> bool) -> u64 {
        let started_ns = self.world.now_ns();
        assert!(self.world.run_until(TIMEOUT, condition));
        (self.world.now_ns() - started_ns) / 1_000_000
    }

    fn can_create(&self, at: usize, name: &str) -> bool {
        let topics = vec![topic(name, 1, 1, &[])];
        let request = CreateTopicsRequest { topics, timeout_ms: 2500, ..Default::default() };
        let response: Option<CreateTopicsResponse> = self.operator.call(self.nodes[at].address, 7, request);
        response.unwrap().topics[0].error_code == 0
    }
}

/// Writes to a partition with `acks=all` every 20 ms, and finds its leader again after every failure.
async fn keep_writing(brokers: Rc<[SocketAddr]>, partition: i32, writes: Rc<Writes>) {
    let (mut connected, mut epoch) = (None, 0);
    while !writes.is_stopping.get() {
        let writing = async {
            let mut client = match connected.take() {
                Some(client) => client,
                None => Client::connect_to_leader(&brokers, (PROBED, partition), &mut epoch, "probe").await?,
            };
            let mut batch = BatchBuilder::new(BatchHeader::default());
            batch.append(host().wall_ms(), None, Some(b"probe"), &[]).unwrap();
            let request = produce_request((PROBED, partition), batch.build().unwrap().into());
            let response: ProduceResponse = client.call(9, &request).await?;
            check_error_code(response.responses[0].partition_responses[0].error_code)?;
            io::Result::Ok(client)
        };
        connected = with_timeout(Duration::from_millis(500), writing).await.and_then(|it| it).ok();
        let now_ns = host().now_ns();
        if connected.is_some() {
            let last_ns = writes.last_ns.borrow_mut().insert(partition, now_ns).unwrap_or(now_ns);
            writes.pause_ns_max.update(|longest| longest.max(now_ns - last_ns));
        }
        host().sleep(Duration::from_millis(20)).await;
    }
}

#[test]
fn the_partitions_of_a_killed_broker_accept_writes_within_a_second() {
    for seed in seeds(12) {
        let mut run = Run::probed(seed, if seed < 8 { COMBINED } else { SEPARATE });
        let is_active = seed % 2 == 0;
        let at = run.broker_index(is_active);
        let pause_ms = run.pause_ms(at, |run| {
            run.nodes[at].crash(Crash::Killed);
            run.quorum_mut()[at].crash(Crash::Killed);
        });
        assert!(pause_ms < 1000, "seed {seed}, active controller {is_active}: {pause_ms} ms");
    }
}

#[test]
#[ignore = "slow"]
fn dropped_connections_cause_no_failover() {
    for (seed, topology) in (0..).zip([COMBINED, SEPARATE]) {
        let run = Run::probed(seed, topology);
        let before = (run.leaders(), run.active_controller(), run.metadata().image().brokers.clone());
        let lines = logged(|| {
            for node in run.all_nodes().collect::<Vec<_>>().repeat(2) {
                run.world.break_connections(node.address.ip());
                run.world.run_for(Duration::from_millis(run.world.below(HEARTBEAT_MS)));
            }
            run.world.run_for(Duration::from_millis(SESSION_MS));
        });
        let after = (run.leaders(), run.active_controller(), run.metadata().image().brokers.clone());
        assert_eq!(before, after, "{lines}");
    }
}

#[test]
#[ignore = "slow"]
fn without_fast_failover_a_silent_broker_leads_until_its_session_expires() {
    for seed in seeds(4) {
        let [is_frozen, is_active] = [1, 2].map(|bit| seed & bit != 0);
        let mut run = Run::probed_with(seed, COMBINED, &["fast_failover=false"]);
        let at = run.broker_index(is_active);
        let pause_ms = run.pause_ms(at, |run| match is_frozen {
            true => run.nodes[at].set_frozen(true),
            false => run.nodes[at].crash(Crash::PowerLoss),
        });
        // A new active controller starts new sessions, after the fetch timeout and an election.
        let election_ms = if is_active { 3000 } else { 0 };
        let expected = SESSION_MS - HEARTBEAT_MS..SESSION_MS + election_ms + 700;
        assert!(expected.contains(&pause_ms), "seed {seed}: {pause_ms} ms");
    }
}

#[test]
fn a_restarted_broker_does_not_wait_for_its_old_session() {
    for seed in seeds(8) {
        let mut run = Run::probed(seed, if seed < 4 { COMBINED } else { SEPARATE });
        let at = run.broker_index(seed % 2 == 0);
        assert!(seed & 2 == 0 || run.nodes[at].stop(TIMEOUT));
        run.nodes[at].crash(Crash::Killed);
        run.start(at);
        let took_ms = run.ms_until(|| run.nodes[at].is_open());
        assert!(took_ms < 1500, "seed {seed}: {took_ms} ms");
    }
}

#[test]
#[ignore = "slow"]
fn a_second_process_with_the_id_of_a_live_broker_is_refused() {
    for has_copied_disk in [false, true] {
        let run = Run::probed(1, SEPARATE);
        let before = (run.leaders(), run.metadata().image().brokers.clone());
        let own = ["listeners=PLAINTEXT://10.0.0.9:9092", "initial.broker.registration.timeout.ms=12000"];
        let settings = [run.nodes[0].settings.clone(), own.map(str::to_owned).into()].concat();
        let mut second = Node::on_host(&run.world, 1, host_of(9), &settings);
        if has_copied_disk {
            second.disk.put("meta.properties", &run.nodes[0].disk.contents("meta.properties").unwrap());
        }
        let lines = logged(|| {
            second.start(1);
            run.world.run_for(Duration::from_secs(18));
        });
        assert!(count(&lines, &["WARN", "DUPLICATE_BROKER_REGISTRATION"]) > 0, "{lines}");
        second.reap();
        assert!(!second.is_running());
        assert_eq!((run.leaders(), run.metadata().image().brokers.clone()), before);
    }
}

#[test]
#[ignore = "slow"]
fn a_shutdown_pauses_no_partition_for_more_than_300_ms() {
    for seed in seeds(8) {
        let mut run = Run::probed(seed, if seed < 6 { COMBINED } else { SEPARATE });
        let at = run.broker_index(seed % 2 == 0);
        let pause_ms = run.pause_ms(at, |run| assert!(run.nodes[at].stop(Duration::from_secs(5))));
        assert!(pause_ms < 300, "seed {seed}: {pause_ms} ms");
    }
}

#[test]
#[ignore = "slow"]
fn without_a_majority_partitions_keep_working_and_metadata_waits() {
    let mut run = Run::probed(1, SEPARATE);
    let (survivor, leaders) = (run.active_controller().unwrap(), run.leaders());
    let pause_ms = run.pause_ms(0, |run| {
        [1, 2].into_iter().for_each(|next| run.controllers[(survivor + next) % 3].crash(Crash::PowerLoss));
        assert!(!run.can_create(0, "without"));
        run.world.run_for(Duration::from_millis(SESSION_MS));
        assert_eq!(run.active_controller(), None);
        run.controllers[(survivor + 1) % 3].start(1);
        assert!(run.ms_until(|| run.active_controller().is_some()) < 5000);
    });
    assert!(pause_ms < 300, "{pause_ms} ms");
    assert!(run.can_create(0, "with"));
    assert!(leaders.iter().all(|leader| run.leaders().contains(leader)));
}

#[test]
#[ignore = "slow"]
fn five_controllers_survive_the_loss_of_two() {
    let mut run = Run::with_defaults(1, Topology::new(Layout::Separate(5), Voters::Dynamic));
    run.start_workload();
    for (crash, name, survives) in
        [(Crash::Killed, "four", true), (Crash::PowerLoss, "three", true), (Crash::Killed, "two", false)]
    {
        let active = run.active_controller().unwrap();
        run.controllers[active].crash(crash);
        run.world.run_for(Duration::from_secs(5));
        assert_eq!(run.can_create(0, name), survives, "with {name} controllers");
    }
    run.finish_and_check();
}

/// Two sites have two brokers and a controller each. The third controller is elsewhere.
#[test]
#[ignore = "slow"]
fn a_cluster_that_is_stretched_over_two_sites_survives_the_loss_of_one() {
    for site in 0..2 {
        let mut run = Run::with_defaults(site as u64, Topology { brokers: 4, ..SEPARATE });
        for (at, node) in run.nodes.iter_mut().enumerate() {
            node.settings.push(format!("broker.rack=site-{}", at / 2));
        }
        run.wait_for_all();
        run.clients.wait_for(PROBED, create_topic(run.nodes[0].address, topic(PROBED, 3, 2, &[])));
        run.clients.create_topics(run.nodes[0].address, 4, &[("min.insync.replicas", "2")]);
        run.clients.start(&mut run.random);
        run.world.run_for(Duration::from_secs(2));
        let active = run.active_controller().unwrap();
        run.controllers[active].crash(Crash::PowerLoss);
        run.nodes[2 * site..][..2].iter_mut().for_each(|node| node.crash(Crash::PowerLoss));
        run.world.run_for(Duration::from_millis(SESSION_MS + 4000));
        let is_left = |leader: i32| leader > 0 && (leader as usize - 1) / 2 != site;
        assert!(run.leaders().iter().all(|(leader, _)| is_left(*leader)), "{:?}", run.leaders());
        let survivors = [0, 1].map(|next| run.nodes[2 * (1 - site) + next].address);
        let writes = Rc::new(Writes::default());
        (0..3)
            .for_each(|it| run.operator.process.spawn(0, keep_writing(survivors.into(), it, writes.clone())));
        assert!(run.ms_until(|| writes.last_ns.borrow().len() == 3) < 1000);
        writes.is_stopping.set(true);
        run.finish_and_check();
    }
}

#[test]
#[ignore = "slow"]
fn a_single_node_grows_to_three_under_load_and_can_then_be_lost() {
    for (seed, voters) in (0..).zip([Voters::Dynamic, Voters::AutoJoin]) {
        let mut run = Run::with_defaults(seed, Topology::new(Layout::Growing, voters));
        run.start_workload();
        run.world.run_for(Duration::from_secs(3));
        let incarnation = |run: &Run| run.metadata().image().brokers[&1].incarnation_id;
        let first = incarnation(&run);
        run.wait_for_all();
        run.eventually(|run| {
            run.restore_replicas();
            let metadata = run.metadata();
            run.restore_voters()
                .or_else(|| metadata.missing_replica(3))
                .or_else(|| metadata.replica_out_of_sync())
        });
        assert_eq!(incarnation(&run), first, "the first node has not restarted");
        run.replace_controller_disk(0);
        assert_eq!(run.nodes[0].directory_id(), None);
        assert!(run.leaders().iter().all(|(leader, _)| *leader > 1), "{:?}", run.leaders());
        run.finish_and_check();
    }
}

#[test]
#[ignore = "slow"]
fn no_broker_is_fenced_when_two_of_five_controllers_become_unreachable() {
    for seed in seeds(8) {
        let topology = Topology::new(Layout::Separate(5), Voters::Static);
        let settings = ["broker.session.timeout.ms=3000", "broker.heartbeat.interval.ms=300"];
        let mut run = Run::of(World::new(seed, false), topology, &settings);
        run.all_nodes_mut().for_each(|node| node.disk_us_max = 0);
        run.wait_for_all();
        run.clients.wait_for(PROBED, create_topic(run.nodes[0].address, topic(PROBED, 3, 3, &[])));
        run.world.run_for(Duration::from_secs(1));
        let (leaders, active) = (run.leaders(), run.active_controller().unwrap());
        for at in [active, (active + 1) % 5] {
            run.quorum()[at].set_frozen(true);
        }
        run.world.run_for(Duration::from_secs(12));
        // The new topic shows that there is a new controller, and that the metadata is current.
        run.clients.wait_for("later", create_topic(run.nodes[0].address, topic("later", 1, 3, &[])));
        let metadata = run.metadata();
        let probed = metadata.partitions().filter(|(topic, _)| &*topic.name == PROBED);
        assert_eq!(probed.map(|(_, it)| (it.leader, it.leader_epoch)).collect::<Vec<_>>(), leaders, "{seed}");
    }
}

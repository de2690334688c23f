//! The metrics of the quorum and the controller, and the duties whose effects they show.

use super::*;
use crate::three_brokers::gray_faults::{BROKER_PORT, GrayFault, links};
use crate::three_brokers::tests::followers::{count, logged};

impl Cluster {
    /// Three combined nodes that are not running yet, with the default timeouts.
    fn stopped(layout: Layout, settings: &[&str]) -> Self {
        let topology = Topology::new(layout, Voters::Dynamic);
        let mut run = Run::of(World::new(1, false), topology, &[SETTINGS, settings].concat());
        run.all_nodes_mut().for_each(|node| node.disk_us_max = 0);
        Self(run)
    }

    fn combined(settings: &[&str]) -> Self {
        let mut cluster = Self::stopped(Layout::Combined, settings);
        cluster.0.wait_for_all();
        cluster.run_seconds(3);
        cluster
    }

    /// The ids of the active controller and of the two others.
    fn by_role(&self) -> [usize; 3] {
        [0, 1, 2].map(|next| (self.0.active_controller().unwrap() + next) % 3 + 1)
    }

    /// Creates a topic with one partition.
    fn create_on(&self, replicas: &[usize], settings: &[(&str, &str)]) {
        let broker_ids = replicas.iter().map(|id| *id as i32).collect();
        let assignments = vec![CreatableReplicaAssignment { partition_index: 0, broker_ids }];
        let topic = CreatableTopic { assignments, ..topic(TOPIC, -1, -1, settings) };
        self.0.clients.wait_for(TOPIC, create_topic(self.0.nodes[0].address, topic));
        self.run_seconds(2);
    }

    fn end_offset(&self) -> usize {
        (self.0.metadata().image().offset + 1) as usize
    }
}

#[test]
fn quorum_metrics_follow_commits_and_an_election() {
    let mut cluster = Cluster::combined(&["metadata.max.idle.interval.ms=0"]);
    let [leader, follower, other] = cluster.by_role();
    let epoch = |cluster: &Cluster, id: usize| {
        cluster.0.nodes[id - 1].inspect(server::simulated::active_epoch).flatten().unwrap() as usize
    };
    let common = [
        ("quorum_leader_id", leader),
        ("quorum_epoch", epoch(&cluster, leader)),
        ("quorum_elections_total", 1),
        ("quorum_voters", 3),
        ("quorum_log_end_offset", cluster.end_offset()),
        ("quorum_high_watermark", cluster.end_offset()),
    ];
    let (before, standby) = (cluster.scrape(leader), cluster.scrape(follower));
    [&before, &standby].into_iter().for_each(|page| page.assert_values(&common));
    before.assert_values(&[
        ("quorum_role role=leader", 1),
        ("controller_active", 1),
        ("quorum_voter_lag", 0),
    ]);
    standby.assert_values(&[("quorum_role role=follower", 1), ("controller_active", 0)]);
    standby.assert_absent("quorum_voter_lag");

    // A topic and its partition are two records of one commit, which waits for the slow follower.
    cluster.node(other).set_frozen(true);
    cluster.node(follower).sync_delay.set(Duration::from_millis(200));
    let assignments =
        vec![CreatableReplicaAssignment { partition_index: 0, broker_ids: vec![leader as i32] }];
    let topic = CreatableTopic { assignments, ..topic(TOPIC, -1, -1, &[]) };
    cluster.0.clients.wait_for(TOPIC, create_topic(cluster.0.nodes[leader - 1].address, topic));
    let counted = cluster.scrape(leader).since(&before);
    counted.assert_values(&[
        ("quorum_commit_seconds_count", 1),
        (&*format!("quorum_voter_lag voter={follower}"), 0),
        (&*format!("quorum_voter_lag voter={other}"), 2),
    ]);
    counted.assert_within("quorum_commit_seconds_sum", 0.2..=0.25);
    cluster.node(other).set_frozen(false);
    cluster.node(follower).sync_delay.take();
    cluster.run_seconds(2);

    cluster.node(leader).crash(Crash::Killed);
    cluster.run_seconds(2);
    let successor = cluster.by_role()[0];
    cluster.scrape(follower).assert_values(&[
        ("quorum_leader_id", successor),
        ("quorum_epoch", epoch(&cluster, successor)),
        ("quorum_elections_total", 2),
    ]);
    cluster.node(other).crash(Crash::Killed);
    cluster.run_seconds(5);
    assert_eq!(cluster.scrape(follower).get("quorum_leader_id"), -1.0);
    let lines = logged(|| assert!(cluster.node(follower).stop(Duration::from_secs(7))));
    assert_eq!(count(&lines, &["WARN", "no controller is available"]), 1, "{lines}");
}

#[test]
#[ignore = "slow"]
fn failovers_and_unclean_elections_are_counted_by_cause() {
    // With an explicit session timeout, a frozen broker is not fenced early.
    let settings = ["leader.imbalance.check.interval.seconds=5", "broker.session.timeout.ms=9000"];
    let mut cluster = Cluster::combined(&settings);
    let [active, first, second] = cluster.by_role();
    cluster.create_on(&[first, second], &[("unclean.leader.election.enable", "true")]);
    let check = |cluster: &Cluster, [fenced, fast, expired, unclean]: [usize; 4], leader: Option<usize>| {
        cluster.scrape(active).assert_values(&[
            ("controller_active_brokers", 3 - fenced),
            ("controller_fenced_brokers", fenced),
            ("controller_fast_failovers_total", fast),
            ("controller_session_expirations_total", expired),
            ("controller_unclean_elections_total", unclean),
        ]);
        assert_eq!(cluster.0.metadata().leader_of(TOPIC), leader.map_or(-1, |id| id as i32));
    };
    assert!(cluster.node(first).stop(Duration::from_millis(500)), "the others confirm the handover at once");
    check(&cluster, [1, 0, 0, 0], Some(second));
    cluster.0.wait_for_all();
    cluster.run_seconds(7);
    check(&cluster, [0, 0, 0, 0], Some(first));
    cluster.node(first).set_frozen(true);
    cluster.run_seconds(10);
    check(&cluster, [1, 0, 1, 0], Some(second));
    // The first broker returns, but cannot catch up.
    cluster.drop_packets(first, second);
    cluster.node(first).set_frozen(false);
    cluster.run_seconds(3);
    check(&cluster, [0, 0, 1, 0], Some(second));
    let lines = logged(|| {
        cluster.node(second).crash(Crash::Killed);
        cluster.run_seconds(1);
    });
    check(&cluster, [1, 1, 1, 1], Some(first));
    assert_eq!(count(&lines, &["WARN", "not known to have all", "orders-0"]), 1, "{lines}");
}

#[test]
fn a_dedicated_controller_counts_the_clusters_partitions_by_their_leaders() {
    let mut cluster = Cluster::stopped(Layout::Separate(1), &[]);
    cluster.0.wait_for_all();
    let assignment =
        |(partition_index, broker_ids)| CreatableReplicaAssignment { partition_index, broker_ids };
    let assignments = (0..).zip([vec![1, 3], vec![3, 1], vec![3, 1]]).map(assignment).collect();
    let topic = CreatableTopic { assignments, ..topic("pairs", -1, -1, &[]) };
    cluster.0.clients.wait_for("pairs", create_topic(cluster.0.nodes[0].address, topic));
    cluster.create_on(&[3], &[]);
    assert!(cluster.node(3).stop(TIMEOUT));
    cluster.run_seconds(1);
    let page = MetricsPage::parse(&cluster.0.on(&cluster.0.controllers[0], server::simulated::metrics()));
    page.assert_values(&[
        ("controller_topics", 2),
        ("controller_partitions", 4),
        ("controller_offline_partitions", 1),
        ("controller_non_preferred_leaders", 3),
        ("node_role process_role=controller", 1),
        ("node_role", 1),
    ]);
    cluster.scrape(1).assert_values(&[
        ("non_preferred_leaders", 2),
        ("node_role process_role=broker", 1),
        ("node_role", 1),
    ]);
}

#[test]
fn a_controller_counts_each_partition_once_in_a_scan_of_several_steps() {
    let mut cluster = Cluster::stopped(Layout::Separate(1), &[]);
    cluster.0.wait_for_all();
    assert!(cluster.node(3).stop(TIMEOUT));
    for (name, partitions) in [("a", 1030), ("b", 2), ("c", 1)] {
        let assignment =
            |partition_index| CreatableReplicaAssignment { partition_index, broker_ids: vec![3, 1] };
        let assignments = (0..partitions).map(assignment).collect();
        let topic = CreatableTopic { assignments, ..topic(name, -1, -1, &[]) };
        cluster.0.clients.wait_for(name, create_topic(cluster.0.nodes[0].address, topic));
    }
    let page = MetricsPage::parse(&cluster.0.on(&cluster.0.controllers[0], server::simulated::metrics()));
    page.assert_values(&[("controller_partitions", 1033), ("controller_non_preferred_leaders", 1033)]);
}

#[test]
fn a_broken_link_is_named_until_it_is_repaired() {
    let mut cluster = Cluster::combined(&[]);
    let [active, from, to] = cluster.by_role();
    let fault = GrayFault::Cut(links(&[from as i32], &[to as i32], BROKER_PORT));
    cluster.0.inject(&fault);
    cluster.run_seconds(4);
    let link = format!("health_findings node_id={to} witness={from} cause=unreachable");
    cluster.scrape(active).assert_values(&[(&link, 1), ("health_findings", 1)]);
    cluster.0.repair(&fault);
    cluster.run_seconds(10);
    cluster.scrape(active).assert_values(&[("health_findings", 0)]);
}

#[test]
fn a_controller_that_was_frozen_fences_nobody() {
    let mut cluster = Cluster::stopped(Layout::Separate(1), &[]);
    cluster.0.wait_for_all();
    cluster.run_seconds(3);
    cluster.0.controllers[0].set_frozen(true);
    cluster.run_seconds(30);
    cluster.0.controllers[0].set_frozen(false);
    cluster.run_seconds(15);
    for broker in 1..=3 {
        let page = cluster.scrape(broker);
        page.assert_values(&[("broker_fencings_total", 0)]);
        page.assert_absent("quorum_epoch");
    }
}

#[test]
fn a_single_node_writes_nothing_until_it_grows() {
    let mut cluster = Cluster::stopped(Layout::Growing, &[]);
    cluster.0.start(0);
    cluster.run_seconds(2);
    let started = cluster.end_offset();
    cluster.run_seconds(30);
    assert_eq!((cluster.end_offset(), cluster.0.metadata().image().controllers.len()), (started, 0));
    cluster.0.wait_for_all();
    cluster.run_seconds(5);
    cluster.scrape(2).assert_values(&[("quorum_role role=observer", 1), ("quorum_voters", 1)]);
    let grown = cluster.end_offset();
    cluster.run_seconds(20);
    assert!(cluster.0.metadata().image().controllers.keys().eq(&[1, 2, 3]));
    assert!((39..=40).contains(&(cluster.end_offset() - grown)), "two no-op records a second");
    cluster.scrape(1).assert_values(&[("controller_active_brokers", 3), ("broker_fencings_total", 0)]);
}

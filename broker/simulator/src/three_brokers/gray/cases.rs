//! Scripted gray failures with the default timeouts: how long each may pause an ideal client, and what must
//! cause no failover. A case runs on several shapes of cluster, under names such as `freeze/active`.

pub use super::trial::Outcome;
use super::trial::Shape::{self, Active, Dedicated, Five, Three};
use super::trial::Trial;
use crate::node::Crash;
use crate::slow_disk::Hang;
use crate::three_brokers::gray_faults::GrayFault::{
    BusyCpu, Cut, Delay, Down, Freeze, HungDisk, OneWay, SlowSync, StallingDisk,
};
use crate::three_brokers::gray_faults::{ALL_PORTS, BROKER_PORT, CONTROLLER_PORT, between, links};
use crate::trace;
use crate::world::World;

/// The names of all cases.
pub fn names() -> Vec<String> {
    GROUPS.into_iter().flat_map(variants).map(|(name, ..)| name).collect()
}

/// Runs the case with one of the [`names`].
///
/// # Panics
/// If a record is lost or duplicated, or the cluster does not recover.
pub fn run(name: &str, seed: u64, is_verbose: bool) -> Outcome {
    let (_, case, shape) =
        GROUPS.into_iter().flat_map(variants).find(|it| it.0 == name).expect("a known case");
    trace::with_logging_if(is_verbose, || {
        let world = World::new(seed, is_verbose);
        let mut trial = Trial::start(world, shape, case.setting.as_slice(), case.distance_ms);
        (case.script)(&mut trial);
        trial.finish()
    })
}

fn variants(cases: &[Case]) -> impl Iterator<Item = (String, &Case, Shape)> {
    cases.iter().flat_map(|case| {
        case.shapes.iter().map(move |shape| (format!("{}/{shape:?}", case.name).to_lowercase(), case, *shape))
    })
}

struct Case {
    name: &'static str,
    shapes: &'static [Shape],
    script: fn(&mut Trial),
    setting: Option<&'static str>,
    distance_ms: u64,
}

const fn case(name: &'static str, shapes: &'static [Shape], script: fn(&mut Trial)) -> Case {
    Case { name, shapes, script, setting: None, distance_ms: 0 }
}

impl Case {
    const fn with(self, setting: &'static str) -> Self {
        Self { setting: Some(setting), ..self }
    }

    const fn at_distance(self, distance_ms: u64) -> Self {
        Self { distance_ms, ..self }
    }
}

const GROUPS: [&[Case]; 10] = [
    HANDOVERS,
    MANY_PARTITIONS,
    STOPPED_NODES,
    PAUSED_LEADERS,
    BROKEN_LINKS,
    SLOW_NODES,
    DEMOTIONS,
    FALSE_ALARMS,
    FLAPPING,
    SETTINGS,
];
const ALL: &[Shape] = &[Three, Active, Dedicated, Five];

const HANDOVERS: &[Case] = &[
    case("handover", &[Three, Active, Dedicated], Trial::hands_over_acks_1),
    case("restarts", &[Three], |it| it.restarts_each_node(1000, 1, 500)),
    case("late-leader", &[Dedicated], Trial::follows_until_it_stops),
    case("failed-handover", &[Dedicated], Trial::truncates_in_bulk),
];

/// One request creates at most 9,999 partitions. The cluster has a few more.
const MANY_PARTITIONS: &[Case] = &[
    case("restarts-wide", &[Three], |it| it.restarts_each_node(9_999, 50, 1000)),
    case("slow-bystander", &[Dedicated], Trial::hands_over_beside_a_slow_broker),
    case("freeze-wide", &[Active], |it| it.survives_a_freeze(9_999, 50, 2000)),
    case("first-writes", &[Three], Trial::ignores_first_writes),
    case("hung-disk-in-bulk", &[Three], Trial::leaves_a_hung_disk_during_creation),
];

const STOPPED_NODES: &[Case] = &[
    case("freeze-coordinator", &[Three, Active], Trial::coordinates_during_a_freeze),
    case("freeze", ALL, |it| it.pauses_at_most(&Freeze(vec![it.victim]), 1000, 500)),
    case("power-cut", &[Three, Active], |it| {
        it.pauses_at_most(&Down(vec![it.victim], Crash::PowerLoss), 1000, 500)
    }),
    case("kill-busy", ALL, |it| {
        it.suffers(&BusyCpu(it.all.clone(), 8));
        it.pauses_at_most(&Down(vec![it.victim], Crash::Killed), 500, 500);
    }),
    case("hung-disk", ALL, |it| it.pauses_at_most(&HungDisk(vec![it.victim], Hang::Writes), 3000, 500)),
    case("dead-disk", &[Three], |it| it.pauses_at_most(&HungDisk(vec![it.victim], Hang::All), 3000, 500)),
    case("freeze-controller", &[Dedicated], |it| it.elects_after(..=1500)),
];

const PAUSED_LEADERS: &[Case] = &[
    case("acks-1-hiccup", &[Three], |it| it.keeps_acks_1(450)),
    case("acks-1-fencing", &[Dedicated], Trial::keeps_acks_1_during_fencing)
        .with("metadata.max.idle.interval.ms=0"),
    case("acks-1-replaced", &[Three, Active], |it| it.keeps_acks_1(2200)),
    case("acks-1-cached", &[Three], Trial::keeps_cached_acks_1),
    case("acks-1-expired", &[Three], |it| it.keeps_acks_1(11_000)).with("fast_failover=false"),
    case("acks-1-in-flight", &[Three], Trial::keeps_acks_1_in_flight),
    case("acks-1-no-news", &[Three], Trial::keeps_acks_1_without_news).with("fast_failover=false"),
    case("acks-1-no-controller", &[Dedicated], Trial::resumes_acks_1_without_controllers),
    case("acks-1-all-pause", &[Three], |it| it.resumes_acks_1(15_000)),
    case("acks-1-lone-replica", &[Three], |it| it.resumes_acks_1_without_peer(1)),
    case("acks-1-last-in-sync", &[Three], |it| it.resumes_acks_1_without_peer(2)),
    case("acks-1-below-min-isr", &[Three], |it| it.resumes_acks_1_without_peer(3))
        .with("min.insync.replicas=3"),
];

const BROKEN_LINKS: &[Case] = &[
    case("isolate", &[Three, Active], |it| it.bypasses(&Cut(between(&[it.victim], &it.all, ALL_PORTS)))),
    case("cut-peer", &[Three, Active], |it| it.bypasses(&Cut(between(&[it.victim], &[it.peer], ALL_PORTS)))),
    case("cut-controller", &[Three, Dedicated, Five], |it| {
        it.bypasses(&Cut(between(&[it.victim], &[it.controller], ALL_PORTS)))
    }),
    case("cut-inbound", ALL, |it| it.bypasses(&Cut(links(&it.all, &[it.victim], ALL_PORTS)))),
    case("cut-outbound", ALL, |it| it.bypasses(&Cut(links(&[it.victim], &it.all, ALL_PORTS)))),
    case("cut-broker-port", &[Three, Active], |it| {
        it.bypasses(&Cut(links(&it.all, &[it.victim], BROKER_PORT)))
    }),
    case("cut-controller-port", &[Three, Active], |it| {
        it.bypasses(&Cut(between(&[it.victim], &it.all, CONTROLLER_PORT)))
    }),
    case("one-way", &[Three], |it| it.bypasses(&OneWay(it.victim, it.peer))),
];

const SLOW_NODES: &[Case] = &[
    case("slow-link", ALL, |it| {
        it.regains_its_latency(&Delay(between(&[it.victim], &it.all, ALL_PORTS), 200))
    }),
    case("slow-peer", &[Three], |it| {
        it.regains_its_latency(&Delay(between(&[it.victim], &[it.peer], ALL_PORTS), 60))
    }),
    case("slow-disk", &[Three, Active], |it| it.regains_its_latency(&StallingDisk(vec![it.victim], 300))),
    case("slow-sync", &[Three, Active], |it| it.regains_its_latency(&SlowSync(vec![it.victim], 60))),
    case("backlog", &[Three, Dedicated], Trial::copies_a_backlog),
    case("backlog-below-min-isr", &[Three], Trial::rejoins_after_its_backlog),
    case("throttled", &[Three, Active], Trial::demotes_a_throttled_leader),
];

/// From a round trip of half a second, the victim first looks silent.
const DEMOTIONS: &[Case] = &[
    case("acks-1-link-50", &[Three], |it| it.hands_over_on_a_slow_link(50, 1)),
    case("acks-1-link-200", &[Three, Active, Five], |it| it.hands_over_on_a_slow_link(200, 1)),
    case("acks-1-link-600", &[Three, Active], |it| it.hands_over_on_a_slow_link(600, 1)),
    case("acks-1-link-1000", &[Active, Dedicated], |it| it.hands_over_on_a_slow_link(1000, 1)),
    case("acks-1-link-2000", &[Three], |it| it.hands_over_on_a_slow_link(2000, 1)),
    case("acks-1-link-wide", &[Three], |it| it.hands_over_on_a_slow_link(400, 2500)),
    case("acks-1-slow-sync", &[Three], |it| it.hands_over_under(&SlowSync(vec![it.victim], 60), 3)),
    case("acks-1-slow-disk", &[Three], |it| {
        it.suffers(&Delay(links(&[it.victim], &it.all, CONTROLLER_PORT), 300));
        it.hands_over_under(&SlowSync(vec![it.victim], 60), 3);
    })
    .with("broker.session.timeout.ms=9000"),
    case("acks-1-cut-controller", &[Dedicated], |it| {
        it.hands_over_under(&Cut(between(&[it.victim], &[it.controller], ALL_PORTS)), 1)
    }),
    case("acks-1-cut-outbound", &[Three], |it| {
        it.hands_over_under(&Cut(links(&[it.victim], &it.all, ALL_PORTS)), 1)
    }),
    case("acks-1-freeze", &[Three, Active], Trial::replaces_a_frozen_leader_of_acks_1),
];

const FALSE_ALARMS: &[Case] = &[
    case("rolls", &[Three], Trial::acknowledges_during_rolls).at_distance(20),
    case("hiccup", &[Three, Active], |it| it.changes_nothing(&Freeze(vec![it.victim]), 300, 5)),
    case("all-pause", &[Three, Five], |it| it.changes_nothing(&Freeze(it.all.clone()), 1200, 3)),
    case("all-pause-long", &[Three, Dedicated], |it| it.changes_nothing(&Freeze(it.all.clone()), 15_000, 2)),
    case("all-busy", &[Three, Five], |it| it.moves_no_leader(&BusyCpu(it.all.clone(), 60), 10_000, 1)),
    case("all-slow-disks", &[Three], |it| it.moves_no_leader(&StallingDisk(it.all.clone(), 700), 10_000, 1)),
    case("all-hung-disks", &[Three, Dedicated], |it| {
        it.changes_nothing(&HungDisk(it.all.clone(), Hang::Writes), 4000, 1)
    }),
    // Long enough for the controller to report its stall, and too short for the fetch timeout.
    case("all-paused-disks", &[Three, Dedicated], |it| {
        it.keeps_the_controller(&HungDisk(it.all.clone(), Hang::Writes), 1400, 3)
    }),
    case("all-slow-links", &[Three, Five], |it| {
        it.changes_nothing(&Delay(links(&it.all, &it.all, ALL_PORTS), 200), 8000, 1)
    }),
    case("all-cut", &[Three, Dedicated], |it| {
        it.moves_no_leader(&Cut(links(&it.all, &it.all, ALL_PORTS)), 1000, 2)
    }),
    case("distant", &[Three, Dedicated], |it| {
        it.waits_for_the_victim(&Delay(between(&[it.victim], &it.all, ALL_PORTS), 90), 80)
    })
    .at_distance(80),
];

const FLAPPING: &[Case] = &[
    case("flapping-node", &[Three], |it| it.damps(&Freeze(vec![it.victim]))),
    case("flapping-link", &[Three], |it| it.damps(&Cut(between(&[it.victim], &[it.peer], ALL_PORTS)))),
];

const SETTINGS: &[Case] = &[
    case("off-freeze", &[Three], |it| it.pauses(&Freeze(vec![it.victim]), 7000..10_000, 7000..10_000))
        .with("fast_failover=false"),
    case("off-slow", &[Three], |it| it.waits_for_the_victim(&SlowSync(vec![it.victim], 600), 600))
        .with("fast_failover=false"),
    case("off-election", &[Dedicated], |it| it.elects_after(1500..5000)).with("fast_failover=false"),
    case("set-lag", &[Three], |it| it.waits_for_the_victim(&SlowSync(vec![it.victim], 600), 600))
        .with("replica.lag.time.max.ms=30000"),
    case("set-session", &[Three], |it| it.pauses(&Freeze(vec![it.victim]), 7000..10_000, ..=500))
        .with("broker.session.timeout.ms=9000"),
    case("set-fetch-timeout", &[Dedicated], |it| it.elects_after(3500..7000))
        .with("controller.quorum.fetch.timeout.ms=4000"),
    case("set-disk-timeout", &[Three], |it| {
        it.moves_no_leader(&HungDisk(vec![it.victim], Hang::Writes), 5000, 1)
    })
    .with("disk_timeout_ms=30000"),
    case("set-tolerance", &[Three], |it| {
        it.waits_for_the_victim(&Delay(between(&[it.victim], &it.all, ALL_PORTS), 80), 80)
    })
    .with("replica_latency_tolerance_ms=200"),
    case("set-min-isr", &[Three], |it| it.waits_for_the_victim(&SlowSync(vec![it.victim], 600), 600))
        .with("min.insync.replicas=3"),
];

#[cfg(test)]
mod tests {
    use super::*;

    fn check(cases: &[Case]) {
        let failure = |name: String| {
            let command = format!("cargo simulate case {name} 0");
            println!("{command}");
            let outcome = run(&name, 0, false);
            let figures = outcome.figures.join(", ");
            println!("{figures}");
            outcome.has_failed.then(|| format!("{command}: {figures}"))
        };
        let failures: Vec<_> = variants(cases).filter_map(|(name, ..)| failure(name)).collect();
        assert!(failures.is_empty(), "{failures:#?}");
    }

    #[test]
    #[ignore = "slow"]
    fn a_planned_handover_is_brief_and_truncates_nothing() {
        check(HANDOVERS);
    }

    #[test]
    #[ignore = "slow"]
    fn many_partitions_prolong_no_pause() {
        check(MANY_PARTITIONS);
    }

    #[test]
    #[ignore = "slow"]
    fn a_stopped_node_or_disk_pauses_writes_briefly() {
        check(STOPPED_NODES);
    }

    #[test]
    #[ignore = "slow"]
    fn a_leader_that_wakes_acknowledges_only_what_survives() {
        check(PAUSED_LEADERS);
    }

    #[test]
    #[ignore = "slow"]
    fn a_broken_link_pauses_writes_briefly() {
        check(BROKEN_LINKS);
    }

    #[test]
    #[ignore = "slow"]
    fn a_slow_node_does_not_set_the_latency() {
        check(SLOW_NODES);
    }

    #[test]
    #[ignore = "slow"]
    fn a_leader_that_runs_is_replaced_without_loss() {
        check(DEMOTIONS);
    }

    #[test]
    #[ignore = "slow"]
    fn hiccups_distance_and_shared_faults_cause_no_failover() {
        check(FALSE_ALARMS);
    }

    #[test]
    #[ignore = "slow"]
    fn flapping_is_damped() {
        check(FLAPPING);
    }

    #[test]
    #[ignore = "slow"]
    fn explicit_settings_keep_their_meaning() {
        check(SETTINGS);
    }
}

//! Runs one seed of each scenario, or hundreds together with the slow tests.
//!
//! `MILLSTREAM_SEED=n` reruns one seed and prints its trace. [`test_support::seeds`] has the other variables.

use std::panic::catch_unwind;

use test_support::seeds::{chosen, explored, half_from, rerun};

use crate::{pressure, quorum, recovery, single_broker, three_brokers};

/// Takes a seed and whether to print a trace; returns the run's digest.
type Scenario = fn(u64, bool) -> u64;

const SINGLE_BROKER_SEEDS: u64 = 150;
const THREE_BROKERS_SEEDS: u64 = 40;
const SINGLE_BROKER_QUEUE_SEEDS: u64 = 20;
const THREE_BROKERS_QUEUE_SEEDS: u64 = 6;
const SINGLE_BROKER_TIER_SEEDS: u64 = 12;
const THREE_BROKERS_TIER_SEEDS: u64 = 4;
const TIER_EVENTS_SEEDS: u64 = 4;
const GRAY_SEEDS: u64 = 40;
const MISTAKES_SEEDS: u64 = 32;
const TIER_MISTAKES_SEEDS: u64 = 60;
const RECOVERY_SEEDS: u64 = 150;
const SHARING_SEEDS: u64 = 30;
const CACHING_SEEDS: u64 = 12;
const DAMAGE_SEEDS: u64 = 12;
const PRESSURE_SEEDS: u64 = 30;
const QUORUM_SEEDS: u64 = 200;

/// Runs the even or the odd seeds, so that two cores share the work.
fn run_seeds(run: Scenario, seeds: u64, half: u64) {
    if let Some(seed) = chosen() {
        if seed % 2 == half {
            run(seed, true);
        }
        return;
    }
    for seed in explored(seeds).filter(|seed| seed % 2 == half) {
        if catch_unwind(|| run(seed, false)).is_err() {
            // Rerun the seed with its trace.
            let _ = catch_unwind(|| run(seed, true));
            panic!("{}", rerun(seed));
        }
    }
}

#[test]
fn one_broker_invariants_hold_for_even_seeds() {
    run_seeds(single_broker::run, SINGLE_BROKER_SEEDS, 0);
}

#[test]
#[ignore = "slow"]
fn one_broker_invariants_hold_for_odd_seeds() {
    run_seeds(single_broker::run, SINGLE_BROKER_SEEDS, 1);
}

#[test]
fn three_broker_invariants_hold_for_even_seeds() {
    run_seeds(three_brokers::run, THREE_BROKERS_SEEDS, 0);
}

#[test]
#[ignore = "slow"]
fn three_broker_invariants_hold_for_odd_seeds() {
    run_seeds(three_brokers::run, THREE_BROKERS_SEEDS, 1);
}

#[test]
fn gray_failures_lose_nothing_and_leave_nothing_behind() {
    (0..2).for_each(|half| run_seeds(three_brokers::gray::run, GRAY_SEEDS, half));
}

#[test]
fn share_group_invariants_hold_on_one_broker() {
    (0..2).for_each(|half| run_seeds(single_broker::run_with_queue, SINGLE_BROKER_QUEUE_SEEDS, half));
}

#[test]
fn share_group_invariants_hold_on_three_brokers() {
    (0..2).for_each(|half| run_seeds(three_brokers::run_with_queue, THREE_BROKERS_QUEUE_SEEDS, half));
}

#[test]
fn tiering_invariants_hold_on_one_broker() {
    (0..2).for_each(|half| run_seeds(single_broker::run_with_tier, SINGLE_BROKER_TIER_SEEDS, half));
}

#[test]
fn tiering_invariants_hold_on_three_brokers() {
    (0..2).for_each(|half| run_seeds(three_brokers::run_with_tier, THREE_BROKERS_TIER_SEEDS, half));
}

#[test]
fn the_tier_needs_no_operator_after_ordinary_events() {
    (0..2).for_each(|half| run_seeds(three_brokers::tier_events::run, TIER_EVENTS_SEEDS, half));
}

#[test]
fn mistakes_of_an_operator_destroy_nothing() {
    (0..2).for_each(|half| run_seeds(three_brokers::mistakes::run, MISTAKES_SEEDS, half));
}

#[test]
fn mistakes_of_an_operator_destroy_no_remote_record() {
    (0..2).for_each(|half| run_seeds(three_brokers::tier_mistakes::run, TIER_MISTAKES_SEEDS, half));
}

#[test]
fn recovery_invariants_hold_for_even_seeds() {
    run_seeds(recovery::run, RECOVERY_SEEDS, 0);
}

#[test]
#[ignore = "slow"]
fn recovery_invariants_hold_for_odd_seeds() {
    run_seeds(recovery::run, RECOVERY_SEEDS, 1);
}

#[test]
#[ignore = "slow"]
fn recovery_seeds_are_deterministic_and_reach_replay_and_corruption() {
    let runs = || (0..RECOVERY_SEEDS).map(|seed| recovery::explore(seed, false));
    assert!(runs().any(|run| run.replays > 0), "no record depended on a commit log");
    assert!(runs().any(|run| run.corrupted_files > 0), "no file was corrupted");
    for seed in 0..4 {
        assert_eq!(recovery::run(seed, false), recovery::run(seed, false), "seed {seed}");
    }
}

#[test]
#[ignore = "slow"]
fn recovery_and_sharing_seeds_reach_commits_that_complete_out_of_order() {
    assert!((0..RECOVERY_SEEDS).any(|seed| recovery::explore(seed, false).overtaking_commits > 0));
    assert!((0..SHARING_SEEDS).any(|seed| recovery::sharing::explore(seed, false).overtaking_commits > 0));
}

#[test]
fn shared_commit_logs_keep_what_was_acknowledged() {
    (0..2).for_each(|half| run_seeds(recovery::sharing::run, SHARING_SEEDS, half));
}

#[test]
fn write_caching_loses_no_more_than_its_limits() {
    (0..2).for_each(|half| run_seeds(three_brokers::write_caching::run, CACHING_SEEDS, half));
}

#[test]
fn damaged_replicas_heal_while_any_copy_survives() {
    (0..2).for_each(|half| run_seeds(three_brokers::damage::run, DAMAGE_SEEDS, half));
}

#[test]
fn slow_and_stuck_clients_do_not_delay_a_bystander() {
    (0..2).for_each(|half| run_seeds(pressure::run, PRESSURE_SEEDS, half));
}

#[test]
fn half_of_the_seeds_derive_from_the_given_number() {
    assert!(half_from(0, 4).eq(0..4));
    assert!(half_from(10, 4).eq([0, 1, 602, 603]));
    assert!(half_from(10, 1).eq([0]));
}

#[test]
fn quorum_invariants_hold_for_even_seeds() {
    run_seeds(quorum::run, QUORUM_SEEDS, 0);
}

#[test]
#[ignore = "slow"]
fn quorum_invariants_hold_for_odd_seeds() {
    run_seeds(quorum::run, QUORUM_SEEDS, 1);
}

/// Without pre-votes, a voter that lacks the latest voters record stands against an absent one only.
#[test]
fn a_candidate_that_cannot_win_does_not_outrun_one_that_can() {
    quorum::run(33305, false);
}

#[test]
#[ignore = "slow"]
fn quorum_seeds_reach_every_fault_and_transition() {
    let mut coverage = quorum::Coverage::default();
    (0..100).for_each(|seed| coverage.add(&quorum::explore(seed, false)));
    assert!(coverage.gaps().is_empty(), "never reached: {:?}", coverage.gaps());
}

#[test]
#[ignore = "slow"]
fn runs_are_deterministic() {
    for seed in 0..4 {
        assert_eq!(quorum::run(seed, false), quorum::run(seed, false), "seed {seed}");
        assert_eq!(single_broker::run(seed, false), single_broker::run(seed, false), "seed {seed}");
        assert_eq!(three_brokers::run(seed, false), three_brokers::run(seed, false), "seed {seed}");
        let gray = || three_brokers::gray::run(seed, false);
        assert_eq!(gray(), gray(), "seed {seed}");
        let with_queue = || three_brokers::run_with_queue(seed, false);
        assert_eq!(with_queue(), with_queue(), "seed {seed}");
    }
    assert_eq!(pressure::run(1, false), pressure::run(1, false));
    assert_eq!(three_brokers::run_with_tier(1, false), three_brokers::run_with_tier(1, false));
}

//! Runs hundreds of simulation seeds. CI runs ten times as many.
//!
//! `MILLSTREAM_SEED=n` reruns one seed and prints its trace. `MILLSTREAM_SEEDS_TIMES=n` multiplies the number
//! of seeds.

use std::panic::catch_unwind;

use crate::{quorum, single_broker, three_brokers};

/// Takes a seed and whether to print a trace; returns the run's digest.
type Scenario = fn(u64, bool) -> u64;

const SINGLE_BROKER_SEEDS: u64 = 150;
const THREE_BROKERS_SEEDS: u64 = 40;
const SINGLE_BROKER_QUEUE_SEEDS: u64 = 20;
const THREE_BROKERS_QUEUE_SEEDS: u64 = 6;
const SINGLE_BROKER_TIER_SEEDS: u64 = 3;
const THREE_BROKERS_TIER_SEEDS: u64 = 2;
const QUORUM_SEEDS: u64 = 200;

fn number(variable: &str) -> Option<u64> {
    std::env::var(variable).ok().and_then(|text| text.parse().ok())
}

/// Runs the even or the odd seeds, so that two cores share the work.
fn run_seeds(run: Scenario, seeds: u64, half: u64) {
    if let Some(seed) = number("MILLSTREAM_SEED") {
        if seed % 2 == half {
            run(seed, true);
        }
        return;
    }
    for seed in (half..seeds * number("MILLSTREAM_SEEDS_TIMES").unwrap_or(1)).step_by(2) {
        if catch_unwind(|| run(seed, false)).is_err() {
            // Rerun the seed with its trace.
            let _ = catch_unwind(|| run(seed, true));
            panic!("run it again with MILLSTREAM_SEED={seed}");
        }
    }
}

#[test]
fn one_broker_invariants_hold_for_even_seeds() {
    run_seeds(single_broker::run, SINGLE_BROKER_SEEDS, 0);
}

#[test]
fn one_broker_invariants_hold_for_odd_seeds() {
    run_seeds(single_broker::run, SINGLE_BROKER_SEEDS, 1);
}

#[test]
fn three_broker_invariants_hold_for_even_seeds() {
    run_seeds(three_brokers::run, THREE_BROKERS_SEEDS, 0);
}

#[test]
fn three_broker_invariants_hold_for_odd_seeds() {
    run_seeds(three_brokers::run, THREE_BROKERS_SEEDS, 1);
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
fn quorum_invariants_hold_for_even_seeds() {
    run_seeds(quorum::run, QUORUM_SEEDS, 0);
}

#[test]
fn quorum_invariants_hold_for_odd_seeds() {
    run_seeds(quorum::run, QUORUM_SEEDS, 1);
}

#[test]
fn quorum_seeds_reach_every_fault_and_transition() {
    let mut coverage = quorum::Coverage::default();
    (0..100).for_each(|seed| coverage.add(&quorum::explore(seed, false)));
    assert!(coverage.gaps().is_empty(), "never reached: {:?}", coverage.gaps());
}

#[test]
fn runs_are_deterministic() {
    for seed in 0..4 {
        assert_eq!(quorum::run(seed, false), quorum::run(seed, false), "seed {seed}");
        assert_eq!(single_broker::run(seed, false), single_broker::run(seed, false), "seed {seed}");
        assert_eq!(three_brokers::run(seed, false), three_brokers::run(seed, false), "seed {seed}");
        let with_queue = || three_brokers::run_with_queue(seed, false);
        assert_eq!(with_queue(), with_queue(), "seed {seed}");
    }
    assert_eq!(three_brokers::run_with_tier(1, false), three_brokers::run_with_tier(1, false));
}

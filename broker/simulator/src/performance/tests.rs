//! Checks the model against arithmetic, and the broker's scaling in the model.

use super::device::{CLOUD_VOLUME, NVME};
use super::load::{KEYED, STICKY};
use super::*;

const PEAK: Phase = Phase { mb_per_s: None, requests: 4000 };

#[test]
#[ignore = "slow"]
fn a_saturated_core_delivers_what_its_costs_allow() {
    let (measured, work) = Model::start(1, NVME, KEYED).measure(PEAK);
    assert_eq!((work.requests, work.batches, work.message_ends), (4000, 64_000, 0));
    let busy_share = measured.mb_per_s * work.cpu_ns() as f64 / (4000.0 * 16_384.0 * 1e3);
    assert!((0.97..1.03).contains(&busy_share), "{busy_share}");
}

#[test]
#[ignore = "slow"]
fn cores_run_in_parallel() {
    let [one, four] = [1, 4].map(|cores| {
        let model = Model::start(cores, NVME, STICKY);
        // Four cores need a tenth of a second to adapt from the light load before.
        model.measure(PEAK);
        model.measure(PEAK).0.mb_per_s
    });
    assert!(four > 2.8 * one, "{one} {four}");
}

/// Reclaiming the shared commit log writes the tails of all cores.
#[test]
#[ignore = "slow"]
fn background_writes_delay_commits_no_more_with_many_cores() {
    let phase = Phase { mb_per_s: Some(25.0), requests: 10_000 };
    let [two, many] = [2, 32].map(|cores| Model::start(cores, CLOUD_VOLUME, STICKY).measure(phase).0.p99_ms);
    assert!(many < 1.5 * two, "{two} {many}");
}

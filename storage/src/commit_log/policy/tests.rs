//! Runs the policy against models of devices. A model maps the start of a write to its end.

use super::*;
use crate::disk::memory::Random;

const US: u64 = 1000;
const MS: u64 = 1000 * US;
const SECOND: u64 = 1000 * MS;

/// Grants 300 writes every 100 ms, as a cgroup's limit of 3,000 per second does.
fn quota() -> impl FnMut(u64) -> u64 {
    let (mut period, mut used) = (0, 0);
    move |now_ns| {
        if now_ns / (100 * MS) > period || used == 300 {
            (period, used) = ((now_ns / (100 * MS)).max(period + 1), 0);
        }
        used += 1;
        now_ns.max(period * 100 * MS) + 200 * US
    }
}

/// A core that always has a small group to write.
#[derive(Default)]
struct Core {
    policy: Policy,
    start_ns: u64,
    delays: u64,
}

/// Returns the number of writes.
fn run(cores: &mut [Core], until_ns: u64, batches: usize, mut device: impl FnMut(u64) -> u64) -> u64 {
    let mut writes = 0;
    while let Some(core) = cores.iter_mut().filter(|it| it.start_ns < until_ns).min_by_key(|it| it.start_ns) {
        let end_ns = device(core.start_ns);
        core.policy.record_group(core.start_ns..end_ns, 4096, batches);
        core.start_ns = end_ns.max(core.policy.next_start_ns().unwrap_or(0));
        core.delays += u64::from(core.start_ns > end_ns);
        writes += 1;
    }
    writes
}

#[test]
fn the_cores_together_leave_a_third_of_a_quota() {
    for count in [1, 2, 6] {
        let mut cores: Vec<_> = (0..count).map(|_| Core::default()).collect();
        let rate = run(&mut cores, 40 * SECOND, 3, quota()) / 40;
        assert!((1900..2100).contains(&rate), "{rate} writes per second on {count} cores");
    }
}

#[test]
fn a_fixed_mode_holds_on_any_device() {
    let rate = |mode, device: &mut dyn FnMut(u64) -> u64| {
        let mut cores = [Core::default()];
        cores[0].policy = Policy::new(Some(mode));
        let writes = run(&mut cores, 10 * SECOND, 3, device);
        assert_eq!(cores[0].policy.mode(), mode);
        assert_eq!(cores[0].policy.overlaps(), mode == CommitMode::Overlapped);
        writes / 10
    };
    assert_eq!(rate(CommitMode::Serial, &mut quota()), 3000);
    assert_eq!(rate(CommitMode::Overlapped, &mut quota()), 3000);
    assert_eq!(rate(CommitMode::Spaced, &mut quota()), 1000);
    assert_eq!(rate(CommitMode::Spaced, &mut |now_ns| now_ns + 200 * US), 1000);
}

#[test]
fn spacing_and_the_later_bypass_end_with_the_quota() {
    let limits = |core: &Core| [100 << 10, 1 << 20].map(|load| core.policy.frame_bytes_max(load));
    let mut cores = [Core::default()];
    run(&mut cores, SECOND, 3, quota());
    assert_eq!(limits(&cores[0]), [usize::MAX, 64 << 10]);
    run(&mut cores, 31 * SECOND, 3, |now_ns| now_ns + 200 * US);
    assert_eq!(run(&mut cores, 32 * SECOND, 3, |now_ns| now_ns + 200 * US), 5000);
    assert_eq!(limits(&cores[0]), [usize::MAX, 24 << 10]);
}

#[test]
fn small_flushes_bypass_the_commit_log_only_on_a_fast_device_without_a_quota() {
    let limit_kib = |device: &mut dyn FnMut(u64) -> u64| {
        let mut cores = [Core::default()];
        run(&mut cores, SECOND, 3, device);
        cores[0].policy.frame_bytes_max(4 << 20) >> 10
    };
    assert_eq!(limit_kib(&mut |now_ns| now_ns + 50 * US), 8);
    assert_eq!(limit_kib(&mut |now_ns| now_ns + 700 * US), 24);
    assert_eq!(limit_kib(&mut quota()), 64);
}

#[test]
fn hiccups_slow_devices_and_synchronous_producers_cause_no_spacing() {
    let delays = |batches, device: &mut dyn FnMut(u64) -> u64| {
        let mut cores = [Core::default()];
        run(&mut cores, 20 * SECOND, batches, device);
        (cores[0].delays, cores[0].policy.next_start_ns())
    };
    let mut random = Random::new(1);
    let mut hiccups = |now_ns| now_ns + if random.one_in(500) { random.below(50 * MS) } else { 200 * US };
    assert_eq!(delays(3, &mut hiccups), (0, None));
    let mut write_back = |now_ns| now_ns + if now_ns % (500 * MS) < MS { 20 * MS } else { 200 * US };
    assert_eq!(delays(3, &mut write_back), (0, None));
    assert_eq!(delays(3, &mut |now_ns| now_ns + 8 * MS), (0, None));
    assert_eq!(delays(1, &mut quota()), (0, None));
}

#[test]
fn stalls_that_spacing_does_not_cure_widen_it_only_twofold() {
    // Pauses for 15 of every 100 ms, and otherwise allows 4,250 writes per second.
    let pausing = |now_ns: u64| now_ns.max(now_ns - now_ns % (100 * MS) + 15 * MS) + 200 * US;
    let mut cores = [Core::default()];
    run(&mut cores, 5 * SECOND, 3, pausing);
    let rate = run(&mut cores, 6 * SECOND, 3, pausing);
    assert!(rate > 1100, "{rate} writes per second");
}

#[test]
fn groups_overlap_only_if_they_are_large_and_frequent_and_the_device_is_parallel() {
    // A write takes 300 µs alone.
    let overlapping_samples = |bytes, pause_us: u64, overlapped_us: u64| {
        let (mut policy, mut end_ns, mut overlapped) = (Policy::default(), 0, 0);
        for _ in 0..32 * SAMPLE_GROUPS {
            let (duration_us, depth) = if policy.overlaps() { (overlapped_us, 2) } else { (300, 1) };
            overlapped += usize::from(policy.overlaps());
            end_ns += (pause_us + duration_us / depth) * US;
            policy.record_group(end_ns - duration_us * US..end_ns, bytes, 2);
        }
        overlapped / SAMPLE_GROUPS
    };
    assert_eq!(overlapping_samples(32 << 10, 0, 320), 30);
    assert_eq!(overlapping_samples(32 << 10, 0, 600), 2, "only the trials");
    assert_eq!(overlapping_samples(32 << 10, 500, 320), 0);
    assert_eq!(overlapping_samples(4 << 10, 0, 320), 0);
}

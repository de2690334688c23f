//! Tests of the bare-disk baseline, on a simulated disk with known timing and by reading the files back.

use std::fs;
use std::os::fd::AsRawFd;

use test_support::prerequisites::has_direct_io;

use super::group_commit::{CHUNK_BYTES, COMMIT_SLOT};
use super::*;
use crate::raw::has_io_uring;

/// Runs on a disk that takes `commit_ns(n)` for the n-th commit, and no time for anything else.
fn simulate(scheduler: &mut GroupCommit, commit_ns: impl Fn(usize) -> i64) -> Vec<Operation> {
    let (mut all, mut now_ns, mut commits) = (Vec::new(), 0, 0);
    let mut commit_ends_ns = None;
    while !scheduler.is_done() {
        let before = all.len();
        scheduler.schedule(now_ns, &mut all);
        for Operation::Write { slot, .. } | Operation::Fsync { slot, .. } in &all[before..] {
            if *slot == COMMIT_SLOT {
                commit_ends_ns = Some(now_ns + commit_ns(commits));
                commits += 1;
            } else {
                scheduler.complete(*slot, now_ns);
            }
        }
        if all.len() == before {
            now_ns = commit_ends_ns.or(scheduler.wake_ns()).unwrap();
            if commit_ends_ns.take().is_some() {
                scheduler.complete(COMMIT_SLOT, now_ns);
            }
        }
    }
    all
}

fn commits(operations: &[Operation]) -> usize {
    operations.iter().filter(|it| matches!(it, Operation::Write { fsync: true, .. })).count()
}

#[test]
fn one_fsync_serves_all_due_records_whatever_the_partition_count() {
    for partitions in [8, 100, 10_000] {
        let mut scheduler = GroupCommit::new(partitions, 1024, 10_000.0, 1.0);
        let operations = simulate(&mut scheduler, |_| NS_PER_MS);
        // The first record alone, then ten for each millisecond.
        assert_eq!(commits(&operations), 1 + 1000);
        assert!(!operations.iter().any(|it| matches!(it, Operation::Fsync { .. })));
        // Those ten records waited 0, 0.1, ... 0.9 ms for their commit to start.
        let times = Times::of(scheduler.latencies());
        assert_eq!(
            (times.count, (times.p50_us / 100.0).round(), (times.max_us / 100.0).round()),
            (10_000, 14.0, 19.0)
        );
    }
}

#[test]
fn a_stall_counts_for_every_record_that_was_due_during_it() {
    let mut scheduler = GroupCommit::new(8, 1024, 1000.0, 2.0);
    simulate(&mut scheduler, |commit| if commit == 100 { 500 * NS_PER_MS } else { 0 });
    let latencies = scheduler.latencies();
    assert_eq!(latencies.count_between(NS_PER_MS as u64 / 2, u64::MAX), 500);
    assert_eq!((Times::of(latencies).p99_us / 1e3).round(), 480.0, "20 of 2,000 records waited longer");
}

#[test]
fn each_half_of_the_commit_log_has_every_partition_written_and_fsynced() {
    // 195 MiB fill three halves.
    let mut scheduler = GroupCommit::new(1000, 1024, 100_000.0, 2.0);
    let (mut written, mut fsynced) = (vec![0; 1000], vec![Vec::new(); 1000]);
    let mut committed = 0;
    for operation in simulate(&mut scheduler, |_| NS_PER_MS) {
        match operation {
            Operation::Write { file: 1000, base, records, .. } => {
                assert!(base + records.blocks().end <= COMMIT_LOG_BYTES);
                assert_eq!(records.first_number, committed);
                committed += records.range.end;
            }
            Operation::Write { file, records, .. } => {
                assert_eq!(records.range.start, written[file]);
                written[file] = records.range.end;
            }
            Operation::Fsync { file, .. } => fsynced[file].push(written[file]),
        }
    }
    assert_eq!(committed, 200_000);
    for at_fsync in fsynced {
        let halves: Vec<u64> = at_fsync.iter().map(|records| records / 65).collect();
        assert_eq!(halves, [1, 2, 3], "a half holds 65.5 records of each partition: {at_fsync:?}");
    }
}

/// A directory under target/, because /tmp may be a tmpfs without direct I/O.
fn directory() -> PathBuf {
    std::env::current_exe().unwrap().parent().unwrap().to_owned()
}

fn read(device: &Device, file: usize) -> Vec<u8> {
    fs::read(format!("/proc/self/fd/{}", device.files[file].as_raw_fd())).unwrap()
}

fn number_at(bytes: &[u8], position: usize) -> Option<u64> {
    Some(u64::from_le_bytes(bytes.get(position..position + 8)?.try_into().unwrap()))
}

/// How many records a partition's file holds, in order from its start.
fn records_in(device: &Device, file: usize, appends: Appends) -> u64 {
    let (bytes, size) = (read(device, file), appends.record_bytes as usize);
    let is_there = |index: &usize| {
        number_at(&bytes, index * size) == Some((file + index * appends.partitions as usize) as u64)
    };
    (0..).take_while(is_there).count() as u64
}

#[test]
fn every_paced_record_is_on_disk_and_the_counts_are_those_of_the_files() {
    if !has_io_uring() || !has_direct_io() {
        return;
    }
    // Records and their numbers straddle blocks.
    let appends = Appends { partitions: 3, record_bytes: 1023, rate: Some(10_000.0), duration_s: 0.3 };
    let (floor, device) = paced(&directory(), appends, 10_000.0).unwrap();
    assert_eq!((floor.counts.records, floor.latency.unwrap().count), (3000, 3000));
    let commit_log = read(&device, 3);
    let (mut position, mut next, mut commits) = (0, 0, 0);
    while next < 3000 {
        assert_eq!(number_at(&commit_log, position), Some(next), "commit {commits}");
        while number_at(&commit_log, position) == Some(next) {
            (position, next) = (position + 1023, next + 1);
        }
        (position, commits) = (position.next_multiple_of(4096), commits + 1);
    }
    assert_eq!((next, floor.counts.fsyncs), (3000, commits));
    let in_partitions: Vec<u64> = (0..3).map(|file| records_in(&device, file, appends)).collect();
    let counts = device.counts();
    let chunks = counts.writes - commits;
    let (chunk_bytes, record_bytes) =
        (counts.written_bytes - position as u64, in_partitions.iter().sum::<u64>() * 1023);
    assert!(chunks >= 2 && record_bytes >= chunks * CHUNK_BYTES, "{chunks} chunks hold {in_partitions:?}");
    assert!((record_bytes..record_bytes + chunks * 2 * 4096).contains(&chunk_bytes), "{counts:?}");
}

#[test]
fn the_peak_counts_the_records_that_are_in_its_files() {
    if !has_io_uring() || !has_direct_io() {
        return;
    }
    let appends = Appends { partitions: 2, record_bytes: 1024, rate: None, duration_s: 60.0 };
    let (floor, device) = peak(&directory(), appends, 10 << 20).unwrap();
    let in_files = [0, 1].map(|file| records_in(&device, file, appends));
    assert!(in_files.contains(&(10 << 10)), "it ends when a file is full: {in_files:?}");
    let records = in_files.iter().sum::<u64>();
    let writes = in_files.iter().map(|records| records.div_ceil(Records::per_write(1024))).sum();
    assert_eq!(floor.counts, Counts { records, writes, written_bytes: records * 1024, fsyncs: writes });
}

#[test]
fn invalid_appends_and_a_missing_directory_are_rejected() {
    let good = Appends { partitions: 1, record_bytes: 1, rate: Some(1.0), duration_s: 1.0 };
    for bad in [
        Appends { partitions: 0, ..good },
        Appends { record_bytes: 0, ..good },
        Appends { record_bytes: 5 << 20, ..good },
        Appends { rate: Some(f64::NAN), ..good },
        Appends { duration_s: 0.0, ..good },
    ] {
        assert!(matches!(measure(&directory(), bad), Err(Failure::Usage(_))), "{bad:?}");
    }
    if has_io_uring() {
        let why = measure(&directory().join("missing"), good).unwrap_err().to_string();
        assert!(why.contains("missing: failed to create a file"), "{why}");
    }
}

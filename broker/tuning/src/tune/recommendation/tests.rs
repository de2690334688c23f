use test_support::machine::Fixture;

use super::*;
use crate::measure::Throughput;
use crate::system::{Cpu, System, format_cpu_list};
use crate::tune::measurements::WRITE_SIZES;

fn latency(micros: u64) -> Latency {
    let median = Duration::from_micros(micros);
    Latency { samples: 500, median, p99: median * 3, max: median * 9 }
}

fn disk(fsync_us: u64, mib_per_second: [u64; 4]) -> DiskMeasurement {
    let rate = |(write_bytes, rate)| Throughput {
        write_bytes,
        bytes_per_second: rate * MIB,
        peak_bytes_per_second: rate * MIB,
    };
    DiskMeasurement {
        dirs: vec!["/disk".into()],
        capacity_bytes: Some(2000 * GIB),
        is_direct: true,
        fsync: latency(fsync_us),
        throughput: WRITE_SIZES.into_iter().zip(mib_per_second).map(rate).collect(),
    }
}

fn nvme() -> Measurements {
    Measurements { disks: vec![disk(30, [1500, 2600, 3000, 3000])], wakeup: latency(22) }
}

fn current(tenancy: Tenancy) -> Current {
    Current {
        tenancy,
        has_io_uring: true,
        has_core_nodes: false,
        keeps_commit_log: false,
        cores: Vec::new(),
        helper_cpus: Vec::new(),
        has_napi: false,
    }
}

fn read(fixture: &Fixture) -> Machine {
    Machine::read(&System::new(&fixture.root)).unwrap()
}

/// A machine whose CPU `n` is a thread of physical core `n % physical`.
fn machine(physical: usize, threads: usize, nodes: usize, memory_bytes: u64) -> Machine {
    let cpu = |id| Cpu {
        id,
        node: Some(id % physical * nodes / physical),
        siblings: (0..threads).map(|thread| id % physical + thread * physical).collect(),
        ..Cpu::default()
    };
    let cpus: Vec<Cpu> = (0..physical * threads).map(cpu).collect();
    Machine {
        online_cpus: cpus.len(),
        cpus,
        outside: Vec::new(),
        is_set_aside: false,
        quota_millis: None,
        memory_bytes,
        is_memory_limited: false,
    }
}

/// The values in their order, then the CPUs.
fn summary(machine: &Machine, measurements: &Measurements, current: &Current) -> String {
    let recommendation = Recommendation::of(machine, measurements, current);
    let values = recommendation.settings.iter().map(|it| it.value.to_string().replace(['"', ' '], ""));
    let cpus: Vec<usize> = recommendation.cores.iter().filter_map(|core| core.cpu).collect();
    format!("{} [{}]", values.collect::<Vec<_>>().join(" "), format_cpu_list(&cpus))
}

/// The number of cores, the pinning, the polling time and the CPUs.
fn layout(machine: &Machine, current: &Current) -> String {
    let summary = summary(machine, &nvme(), current);
    let words: Vec<&str> = summary.split(' ').collect();
    [words[0], words[1], words[2], words[words.len() - 1]].join(" ")
}

fn with_listeners(tenancy: Tenancy, count: usize) -> Current {
    let core = CurrentCore { cpu: None, settings: vec!["listener"] };
    Current { cores: vec![core; count], ..current(tenancy) }
}

#[test]
fn a_dedicated_server_has_a_reason_for_every_value() {
    let it = Recommendation::of(&read(&Fixture::bare_metal()), &nvme(), &current(Tenancy::Dedicated));
    let lines: Vec<_> =
        it.settings.iter().map(|it| format!("{} {} {}", it.name, it.value, it.reason)).collect();
    let expected = [
        "cores 6 8 physical cores, less 2 for interrupts and helper threads",
        "pinning \"on\" the CPUs are dedicated, have no quota, and the backend is io_uring",
        "spin_us 50 a wakeup takes 22 µs; poll for twice that, up to 100 µs",
        "memory_bytes \"96 GiB\" three quarters of the 128 GiB of memory",
        "registered_buffer_bytes \"128 MiB\" direct writes reach 2.9 GiB/s, 500 MiB/s per core",
        "segment_write_bytes \"1 MiB\" up to 2.9 GiB/s in writes of 1 MiB, 2.9 GiB/s in 2 MiB",
    ];
    assert_eq!(lines, expected);
    assert_eq!(it.cores.iter().map(|core| core.cpu.unwrap()).collect::<Vec<_>>(), [1, 2, 3, 5, 6, 7]);
    assert_eq!(it.cores[3].reason.as_deref(), Some("NUMA node 1; SMT sibling 13 has no core"));
}

#[test]
fn cores_are_pinned_only_to_dedicated_cpus() {
    let (server, dedicated) = (machine(16, 2, 1, 128 * GIB), current(Tenancy::Dedicated));
    assert_eq!(layout(&server, &dedicated), "14 on 50 [2-15]");
    assert_eq!(layout(&server, &current(Tenancy::Unknown)), "32 auto 0 []");
    assert_eq!(layout(&server, &current(Tenancy::Shared)), "24 off 0 []");
    assert_eq!(layout(&server, &Current { has_io_uring: false, ..dedicated.clone() }), "32 auto 0 []");
    assert_eq!(layout(&read(&Fixture::container()), &dedicated), "2 auto 0 []");
    assert_eq!(layout(&read(&Fixture::virtual_machine()), &dedicated), "4 on 0 [0-3]");
    assert_eq!(layout(&machine(1, 1, 1, GIB), &dedicated), "1 on 0 [0]");
    assert_eq!(layout(&machine(96, 2, 2, 512 * GIB), &dedicated), "84 on 50 [6-47,54-95]");
    assert_eq!(layout(&machine(4, 1, 4, 8 * GIB), &dedicated), "3 on 50 [1-3]");
}

#[test]
fn offline_cpus_and_those_outside_the_affinity_mask_get_no_core() {
    let (fixture, dedicated) = (Fixture::bare_metal(), current(Tenancy::Dedicated));
    fixture.write("/sys/devices/system/cpu/online", "0-1,3-6,8-14");
    assert_eq!(layout(&read(&fixture), &dedicated), "5 on 50 [1,3,5-6,10]");
    fixture.replace("/proc/self/status", "0-15", "3-7,12");
    assert_eq!(layout(&read(&fixture), &dedicated), "4 on 50 [3-6]");
}

#[test]
fn isolated_cpus_get_the_cores_and_no_helper_thread() {
    let (fixture, dedicated) = (Fixture::isolated_server(), current(Tenancy::Dedicated));
    let recommend = |current: &Current| Recommendation::of(&read(&fixture), &nvme(), current);
    assert_eq!(layout(&read(&fixture), &dedicated), "7 on 50 [1-7]");
    assert!(!recommend(&dedicated).decides("helper_cpus"));
    assert!(recommend(&current(Tenancy::Unknown)).notes[1].starts_with("isolated CPUs: 1-7,9-15; no core"));
    fixture.replace("/proc/self/status", "0,8", "4-7");
    assert_eq!(layout(&read(&fixture), &dedicated), "4 on 50 [4-7]");
    assert_eq!(recommend(&dedicated).settings.pop().unwrap().value, Value::Word("0,8".into()));
    fixture.write("/sys/fs/cgroup/user.slice/cpuset.cpus.effective", "4-7");
    assert_eq!(layout(&read(&fixture), &dedicated), "3 on 50 [5-7]");
    assert!(!recommend(&dedicated).decides("helper_cpus"));
}

#[test]
fn a_few_isolated_cpus_get_the_cores_only_if_they_are_named() {
    let (fixture, dedicated) = (Fixture::bare_metal(), current(Tenancy::Dedicated));
    fixture.write("/sys/devices/system/cpu/isolated", "7,15");
    fixture.replace("/proc/self/status", "0-15", "0-6,8-14");
    assert_eq!(layout(&read(&fixture), &dedicated), "5 on 50 [1-3,5-6]");
    let cores = vec![CurrentCore { cpu: Some(7), settings: vec!["cpu"] }];
    assert_eq!(layout(&read(&fixture), &Current { cores, ..dedicated.clone() }), "1 on 50 [7]");
    fixture.replace("/proc/self/status", "0-6,8-14", "7,15");
    assert_eq!(layout(&read(&fixture), &dedicated), "1 on 50 [7]");
    fixture.replace("/proc/self/status", "7,15", "1-15");
    assert_eq!(layout(&read(&fixture), &dedicated), "8 on 50 [1-8]");
    let cores = (1..=8).map(|cpu| CurrentCore { cpu: Some(cpu), settings: vec!["cpu"] }).collect();
    assert_eq!(layout(&read(&fixture), &Current { cores, ..dedicated }), "8 on 50 [1-8]");
}

#[test]
fn helper_threads_get_efficiency_cores_or_the_configured_cpus() {
    let (hybrid, dedicated) = (read(&Fixture::hybrid()), current(Tenancy::Dedicated));
    assert_eq!(layout(&hybrid, &dedicated), "10 on 50 [0,2,4,6,10-15]");
    let configured = Current { helper_cpus: (9..16).collect(), has_napi: true, ..dedicated };
    assert_eq!(layout(&hybrid, &configured), "5 on 0 [0,2,4,6,8]");
}

#[test]
fn the_broker_sizes_the_commit_log_itself() {
    let it = Recommendation::of(&machine(16, 1, 1, 64 * GIB), &nvme(), &current(Tenancy::Dedicated));
    for name in ["commit_log_bytes", "unwritten_bytes"] {
        assert!(it.removed.contains(&name) && it.settings.iter().all(|it| it.name != name), "{name}");
    }
}

#[test]
fn cores_with_settings_of_their_own_are_kept() {
    let server = machine(4, 2, 1, 16 * GIB);
    assert_eq!(layout(&server, &with_listeners(Tenancy::Dedicated, 2)), "3 on 50 [1-3]");
    assert_eq!(layout(&server, &with_listeners(Tenancy::Dedicated, 5)), "5 on 0 [0-4]");
    assert_eq!(layout(&server, &with_listeners(Tenancy::Dedicated, 9)), "9 auto 0 []");
    let core_nodes = Current { has_core_nodes: true, ..with_listeners(Tenancy::Dedicated, 2) };
    assert_eq!(layout(&server, &core_nodes), "2 on 50 [1-2]");

    let on = |cpus: &[usize]| {
        let core = |cpu: &usize| CurrentCore { cpu: Some(*cpu), settings: vec!["cpu"] };
        Current { cores: cpus.iter().map(core).collect(), ..current(Tenancy::Unknown) }
    };
    assert_eq!(layout(&server, &on(&[2, 6])), "2 auto 0 [2,6]");
    assert_eq!(layout(&server, &on(&[2, 60])), "8 auto 0 []");
}

#[test]
fn the_slowest_disk_decides() {
    let check = |disks: Vec<DiskMeasurement>, expected: &str| {
        let measurements = Measurements { disks, wakeup: latency(900) };
        let found = summary(&machine(4, 1, 1, 16 * GIB), &measurements, &current(Tenancy::Dedicated));
        assert_eq!(found, format!("3 on 100 {expected} [1-3]"));
    };
    let (fast, network) = (disk(30, [1500, 2600, 3000, 3000]), disk(900, [60, 125, 125, 125]));
    check(vec![fast.clone()], "12GiB 256MiB 1MiB");
    check(vec![network], "12GiB 64MiB 1MiB");
    let mut busy = disk(900, [60, 70, 90, 125]);
    busy.throughput[1..3].iter_mut().for_each(|it| it.peak_bytes_per_second = 120 * MIB);
    check(vec![busy], "12GiB 64MiB 1MiB");
    check(vec![fast, disk(8000, [8, 30, 80, 110])], "12GiB 256MiB 2MiB");
}

#[test]
fn a_disabled_commit_log_stays_disabled() {
    let current = Current { keeps_commit_log: true, ..current(Tenancy::Unknown) };
    let it = Recommendation::of(&machine(2, 1, 1, 8 * GIB), &nvme(), &current);
    for name in ["commit_log_bytes", "segment_write_bytes", "unwritten_bytes", "durability"] {
        assert!(!it.decides(name), "{name}");
    }
}

#[test]
fn huge_pages_are_not_usable_memory() {
    let fixture = Fixture::virtual_machine();
    fixture.replace("/proc/meminfo", "MemTotal:", "Hugetlb: 12582912 kB\nMemTotal:");
    assert_eq!(read(&fixture).memory_bytes, 4 * GIB);
}

#[test]
fn every_machine_gets_distinct_cpus_and_at_most_three_quarters_of_its_memory() {
    let tenancies = [Tenancy::Dedicated, Tenancy::Shared, Tenancy::Unknown];
    for (physical, threads, nodes) in [(1, 1, 1), (1, 2, 1), (3, 1, 1), (6, 2, 2), (72, 4, 8), (640, 2, 4)] {
        for (memory, tenancy) in
            [64 * MIB, GIB, 4096 * GIB].into_iter().flat_map(|it| tenancies.map(|t| (it, t)))
        {
            let current = current(tenancy);
            let it = Recommendation::of(&machine(physical, threads, nodes, memory), &nvme(), &current);
            let (mut core_bytes, mut limit) = (0, 0);
            for setting in &it.settings {
                assert!(
                    is_tuned(setting.name, &current)
                        || ["cores", "pinning", "memory_bytes"].contains(&setting.name)
                );
                let Value::Bytes(bytes) = setting.value else { continue };
                assert!(bytes >= MIB && bytes.is_multiple_of(MIB), "{it:?}");
                if setting.name == "memory_bytes" {
                    limit = bytes;
                } else if setting.name != "segment_write_bytes" {
                    core_bytes += bytes;
                }
            }
            assert!((1..=1024).contains(&it.cores.len()), "{it:?}");
            assert!(
                core_bytes * it.cores.len() as u64 <= limit / 4 && limit <= memory / 4 * 3,
                "{memory}: {it:?}"
            );
            assert!(it.cores.windows(2).all(|two| two[0].cpu.is_none() || two[0].cpu < two[1].cpu), "{it:?}");
        }
    }
}

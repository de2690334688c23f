use super::*;
use crate::CommandLine;
use crate::tests::load_all;

fn fitted(file: &str, usable_mib: u64, dev: bool) -> Config {
    let mut config = load_all(file, &[], &CommandLine { dev, ..CommandLine::default() }).unwrap();
    config.fit_memory(Some(usable_mib << 20));
    config
}

#[test]
fn the_default_limit_follows_the_machine_and_the_configured_sizes() {
    for (file, usable_mib, expected_mib, with_dev_mib) in [
        ("", 65_536, 16_384, 512),
        ("", 1024, 512, 512),
        ("", 256, 192, 192),
        ("cores = 64", 4096, 2048, 512),
        ("tail_cache_bytes = '1 MiB'", 8192, 2048, 512),
        ("tail_cache_bytes = '1 GiB'\ncore = [{}, { unwritten_bytes = '2 GiB' }]", 8192, 6144, 6144),
        ("cores = 9\ntail_cache_bytes = '8000 PiB'", 8192, 7168, 7168),
        ("queued.max.request.bytes = '384 MiB'", 8192, 3072, 3072),
        ("log.cleaner.dedupe.buffer.size = '1 GiB'", 8192, 4096, 4096),
        ("memory_bytes = '1 GiB'\ntail_cache_bytes = '1 GiB'", 8192, 1024, 1024),
    ] {
        let limits = [false, true].map(|dev| fitted(file, usable_mib, dev).memory.limit_bytes / MIB);
        assert_eq!(limits, [expected_mib, with_dev_mib], "{file}, {usable_mib} MiB");
    }
}

#[test]
fn buffers_shrink_with_the_limit_and_configured_ones_only_with_a_warning() {
    for (file, usable_mib, expected_mib, warnings) in [
        ("", 65_536, [24, 64, 10, 256], 0),
        ("", 1024, [4, 4, 2, 128], 0),
        ("unwritten_bytes = '16 MiB'\ngateway_memory_bytes = '1 MiB'", 1024, [16, 4, 2, 1], 0),
        ("memory_bytes = '512 MiB'\nunwritten_bytes = '64 MiB'", 65_536, [16, 4, 2, 128], 1),
        ("memory_bytes = '512 MiB'\ntail_cache_bytes = '64 MiB'", 65_536, [4, 4, 2, 128], 1),
        ("memory_bytes = '512 MiB'\nqueued.max.request.bytes = '65 MiB'", 65_536, [4, 4, 2, 128], 1),
    ] {
        let config = fitted(&format!("cores = 16\nrest_listen = '127.0.0.1:1'\n{file}"), usable_mib, false);
        let sizes = [
            config.cores[15].commit_log.unwritten_bytes,
            config.cores[15].plan.registered_bytes,
            config.replication.fetch_response_max_bytes as usize,
            config.gateways[0].limits.memory_bytes,
        ];
        assert_eq!((sizes.map(|it| it / MIB), config.warnings.len()), (expected_mib, warnings), "{file}");
    }
}

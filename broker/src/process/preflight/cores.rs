//! Compares the per-core settings with the host's CPUs and memory.

use std::io;
use std::path::Path;

use config::{Config, CoreCountSource};
use indicatif::HumanBytes;
use reactor::network_card::probe_napi;
use reactor::runtime::{Memory, Options, isolation_warning, plan_affinity, usable_bytes};
use reactor::topology::{Topology, name_cpus};
use reactor::{Environment, Kind, Pin};

use super::Findings;

/// The share of the memory above which too little is left for short peaks and the kernel.
const MEMORY_PERCENT_MAX: u128 = 90;

pub(super) fn check(config: &Config, host: &Environment, findings: &mut Findings) {
    let total_bytes = usable_bytes().unwrap_or(0);
    let limit_bytes = host.memory.limit_bytes.filter(|it| *it <= total_bytes);
    findings.warnings.extend(memory_warning(config, Memory { total_bytes, limit_bytes }));
    findings.warnings.extend(config.excess_cores_warning());
    // With pinning, a missing CPU has already failed the start.
    if !host.pinned {
        findings.warnings.extend(cpu_warnings(config, &host.allowed.cpus, &host.pinning));
        let topology = Topology::read_cpus(Path::new("/"));
        findings.warnings.extend(isolation_warning(host.cores, &host.allowed.cpus, &topology));
    }
    let (cores, cpus) = (config.cores.len(), host.allowed.cores());
    if cores < cpus && config.core_count_source == CoreCountSource::Tables {
        findings.notes.push(format!(
            "the broker uses {cores} of {cpus} CPUs, because it has one core per `[[core]]` table; an empty \
             table adds a core with the default settings"
        ));
    } else if cores < cpus && config.core_count_source == CoreCountSource::Cpus {
        findings.notes.push(format!("the broker uses {cores} of {cpus} CPUs: no more fit `memory_bytes`"));
    }
}

/// Resolves `helper_cpus` and `napi_busy_poll_us` for this host, and leaves the values in effect in `config`.
pub(super) fn resolve_options(
    config: &mut Config,
    host: &Environment,
    findings: &mut Findings,
) -> io::Result<Options> {
    let affinity = plan_affinity(&config.runtime_plan(), host, &config.helper_cpus)?;
    if host.pinned {
        findings.notes.extend(interrupt_note(&Topology::read(Path::new("/")), affinity.cores()));
    } else if !config.helper_cpus.is_empty() {
        let reason = &host.pinning;
        findings
            .warnings
            .push(format!("`helper_cpus` has no effect, because the cores are not pinned: {reason}"));
    }
    config.helper_cpus = affinity.helpers().to_vec();
    if config.cores.iter().any(|core| core.napi_busy_poll_us > 0)
        && let Some(obstacle) = napi_obstacle(host.kind)
    {
        findings.warnings.push(format!("`napi_busy_poll_us` has no effect: it needs {obstacle}"));
        config.cores.iter_mut().for_each(|core| core.napi_busy_poll_us = 0);
    }
    let napi_busy_poll_us = config.cores.iter().map(|core| core.napi_busy_poll_us).collect();
    Ok(Options { affinity, napi_busy_poll_us })
}

fn interrupt_note(topology: &Topology, cores: &[usize]) -> Option<String> {
    let spare = topology.interrupt_cpus(cores);
    (!spare.is_empty() && !topology.irqs_on(cores).is_empty()).then(|| {
        format!(
            "devices interrupt the pinned cores instead of {}: see `millstream doctor`",
            name_cpus(&spare)
        )
    })
}

fn napi_obstacle(kind: Kind) -> Option<String> {
    if kind != Kind::Ring {
        return Some("the io_uring backend".to_owned());
    }
    probe_napi().err().map(|error| format!("Linux 6.9 or newer with CONFIG_NET_RX_BUSY_POLL ({error})"))
}

fn memory_warning(config: &Config, memory: Memory) -> Option<String> {
    let (mut caches, mut buffers) = (0_u64, 0_u64);
    for (index, core) in config.cores.iter().enumerate() {
        let unwritten = config.commit_log_limits(index).map_or(0, |limits| limits.unwritten_bytes);
        caches = caches.saturating_add(core.tail_cache_bytes.unwrap_or(0) as u64);
        buffers = buffers.saturating_add(core.plan.registered_bytes as u64).saturating_add(unwritten as u64);
    }
    let (available, owner) = match memory.limit_bytes {
        Some(limit) => (limit, "the cgroup's memory limit is"),
        None => (memory.total_bytes, "this machine's memory is"),
    };
    let is_excessive =
        |bytes: u64| available > 0 && u128::from(bytes) * 100 > u128::from(available) * MEMORY_PERCENT_MAX;
    if let Some(limit) = config.configured_memory_bytes().map(|it| it as u64) {
        return is_excessive(limit).then(|| {
            let (limit, available) = (HumanBytes(limit), HumanBytes(available));
            format!("`memory_bytes` is {limit}, but {owner} {available}: leave at least a tenth free")
        });
    }
    let needed = caches.saturating_add(buffers);
    is_excessive(needed).then(|| {
        format!(
            "the cores may use {} of memory, but {owner} {}: lower `tail_cache_bytes` ({} for all cores), or \
             `registered_buffer_bytes` and `unwritten_bytes` ({}). Each applies per core, and `cores` is {}",
            HumanBytes(needed),
            HumanBytes(available),
            HumanBytes(caches),
            HumanBytes(buffers),
            config.cores.len()
        )
    })
}

/// Returns the warnings about `cpu` settings on a host that does not pin, for the given reason.
fn cpu_warnings(config: &Config, allowed: &[usize], reason: &str) -> Vec<String> {
    let cpus: Vec<usize> = config.cores.iter().filter_map(|core| core.plan.cpu).collect();
    let mut warnings = Vec::new();
    if !cpus.is_empty() && config.pinning == Pin::Auto {
        warnings.push(format!("`cpu` has no effect without `pinning = \"on\"`, because {reason}"));
    }
    let missing: Vec<usize> = cpus.into_iter().filter(|cpu| !allowed.contains(cpu)).collect();
    if !missing.is_empty() {
        warnings.push(format!("`cpu` names the CPUs {missing:?}, but the allowed CPUs are {allowed:?}"));
    }
    warnings
}

#[cfg(test)]
mod tests {
    use super::*;
    use config::{CommandLine, Sources};

    fn load(file: &str) -> Config {
        let sources = Sources {
            file: (!file.is_empty()).then_some(("broker.toml", file.as_bytes())),
            environment: Vec::new(),
            command_line: &CommandLine::default(),
            cpus: 2,
            host_name: "here",
            read: |_| Err("there are no files".to_owned()),
            resolve: |_| None,
        };
        Config::load(&sources).unwrap()
    }

    #[test]
    fn memory_of_all_cores_is_compared_with_the_host_and_the_cgroup() {
        let config = load("tail_cache_bytes = '1G'\n[[core]]\n[[core]]\ntail_cache_bytes = '2G'");
        let warning = |total_bytes, limit_bytes| memory_warning(&config, Memory { total_bytes, limit_bytes });
        assert_eq!((warning(4 << 30, None), warning(0, None)), (None, None));
        assert_eq!(
            warning(4 << 30, Some(3 << 30)).unwrap(),
            "the cores may use 3.17 GiB of memory, but the cgroup's memory limit is 3.00 GiB: lower \
             `tail_cache_bytes` (3.00 GiB for all cores), or `registered_buffer_bytes` and `unwritten_bytes` \
             (176.00 MiB). Each applies per core, and `cores` is 2"
        );
        assert!(warning(3400 << 20, None).unwrap().contains("this machine's memory is 3.32 GiB"));
        let huge = load("cores = 9\ntail_cache_bytes = '8000 PiB'");
        assert!(memory_warning(&huge, Memory { total_bytes: 1 << 40, limit_bytes: None }).is_some());
    }

    #[test]
    fn defaults_fit_a_small_cgroup_and_a_configured_limit_is_compared_with_it() {
        let warning = |file| {
            let mut config = load(file);
            config.fit_memory(Some(256 << 20));
            memory_warning(&config, Memory { total_bytes: 4 << 30, limit_bytes: Some(256 << 20) })
        };
        assert_eq!([warning("cores = 16"), warning("memory_bytes = '230 MiB'")], [None, None]);
        assert!(
            warning("memory_bytes = '231 MiB'").unwrap().starts_with("`memory_bytes` is 231.00 MiB, but")
        );
    }

    #[test]
    fn cpu_settings_without_pinning_are_reported() {
        assert_eq!(cpu_warnings(&load(""), &[0, 1], "why"), [""; 0]);
        assert_eq!(
            cpu_warnings(&load("core = [{ cpu = 1 }, { cpu = 7 }]"), &[0, 1], "why"),
            [
                "`cpu` has no effect without `pinning = \"on\"`, because why",
                "`cpu` names the CPUs [7], but the allowed CPUs are [0, 1]"
            ]
        );
    }
}

//! The banner that `start` prints on standard output: the detected hardware, the settings in effect, the
//! listeners and a command to try.

use std::io::{self, Write};
use std::net::{IpAddr, SocketAddr};

use cluster::metadata::SecurityProtocol;
use config::tiering::TieringConfig;
use config::{Config, Durability};
use indicatif::HumanBytes;
use reactor::topology::name_cpus;
use reactor::{Kind, Layout, Runtime};
use server::startup::BoundListener;
use server::version::{IS_OPTIMIZED, VERSION};

/// Where the parts of the HTTP server are served.
#[derive(Clone, Copy, Default)]
pub(super) struct Http {
    pub(super) metrics: Option<SocketAddr>,
    pub(super) console: Option<SocketAddr>,
    pub(super) registry: Option<SocketAddr>,
    pub(super) rest: Option<SocketAddr>,
}

/// Logs the warnings about the host, and returns the banner.
pub(super) fn compose(config: &Config, runtime: &Runtime, listening: &[BoundListener], http: Http) -> String {
    let found = runtime.environment();
    for complaint in found.warnings() {
        tracing::warn!("{complaint}");
    }
    let found = found.to_string() + &settings(config, &runtime.layout());
    text(config, &found, listening, http)
}

/// Called once clients are accepted.
pub(super) fn print(banner: &str) {
    // Ignore errors: a closed pipe or a full disk is no reason to exit.
    let _ = io::stdout().write_all(banner.as_bytes());
}

/// Returns a line for the node's main settings, and one for each run of cores with the same settings.
fn settings(config: &Config, layout: &Layout) -> String {
    let durability = match config.durability {
        Durability::Synced => "synced",
        Durability::Written => "written",
    };
    let (reserve, memory) = (size(config.reserve_bytes), size(config.memory.limit_bytes as u64));
    let mut lines =
        vec![format!("settings  durability {durability}, reserve_bytes {reserve}, memory_bytes {memory}")];
    lines.extend(config.describe_roles().map(|roles| format!("node      {roles}")));
    lines.extend(config.tiering.iter().map(tier_settings));
    let cores = (0..config.cores.len()).map(|core| (core, core_settings(config, layout.kind, core)));
    for run in cores.collect::<Vec<_>>().chunk_by(|a, b| a.1 == b.1) {
        let (first, last, settings) = (run[0].0, run[run.len() - 1].0, &run[0].1);
        let label = if first == last { format!("core {first}") } else { format!("cores {first}-{last}") };
        let cpus = layout
            .pinned_cpus
            .get(first..=last)
            .map(|cpus| format!("cpu {}, ", cpus.iter().map(usize::to_string).collect::<Vec<_>>().join(" ")));
        lines.push(format!("{label:<9} {}{settings}", cpus.unwrap_or_default()));
    }
    if !layout.pinned_cpus.is_empty() && !config.helper_cpus.is_empty() {
        let is_shared = config.helper_cpus.iter().any(|cpu| layout.pinned_cpus.contains(cpu));
        let shared = if is_shared { ", shared with the cores" } else { "" };
        lines.push(format!("helpers   {}{shared}", name_cpus(&config.helper_cpus)));
    }
    lines.join("\n") + "\n"
}

fn tier_settings(tiering: &TieringConfig) -> String {
    let memory = [tiering.chunk_cache_bytes, tiering.index_cache_bytes, tiering.upload_bytes];
    let [chunks, indexes, uploads] = memory.map(|bytes| size(bytes as u64));
    let prefix = &tiering.store.key_prefix;
    let prefix = if prefix.is_empty() { String::new() } else { format!(", key prefix {prefix}") };
    format!(
        "tier      {}{prefix}, chunk cache {chunks}, index cache {indexes}, uploads {uploads}",
        tiering.store.location
    )
}

fn core_settings(config: &Config, kind: Kind, core: usize) -> String {
    let own = &config.cores[core];
    let commit_log = config.commit_log_limits(core);
    let cache_bytes = own.tail_cache_bytes.unwrap_or(config.memory_bytes_per_core());
    let mut settings = vec![
        format!("tail_cache_bytes {}", size(cache_bytes as u64)),
        format!("commit_log_bytes {}", size(commit_log.map_or(0, |it| it.file_bytes))),
    ];
    settings.extend(commit_log.map(|it| format!("unwritten_bytes {}", size(it.unwritten_bytes as u64))));
    if kind == Kind::Ring && !own.plan.spin.is_zero() {
        settings.push(format!("spin_us {}", own.plan.spin.as_micros()));
    }
    if kind == Kind::Ring && own.napi_busy_poll_us > 0 {
        settings.push(format!("napi_busy_poll_us {}", own.napi_busy_poll_us));
    }
    settings.join(", ")
}

fn size(bytes: u64) -> String {
    HumanBytes(bytes).to_string().replace(".00 ", " ")
}

/// `found` has one line per property of the host or the configuration.
fn text(config: &Config, found: &str, listening: &[BoundListener], http: Http) -> String {
    let advice = if IS_OPTIMIZED { "" } else { ": for measurements and production, build with --release" };
    let mut lines = vec![format!("Millstream {VERSION}{advice}")];
    lines.extend(found.lines().map(|line| format!("  {line}")));
    for (listening, listener) in listening.iter().zip(&config.listeners) {
        let core = listening.core.map_or_else(String::new, |core| format!(", core {core} alone"));
        for address in &listening.addresses {
            lines.push(format!("  listening {address} ({}{core})", listener.name));
        }
    }
    let scheme = if config.http_tls { "https" } else { "http" };
    lines.extend(http.metrics.map(|http| format!("  metrics   {scheme}://{http}/metrics")));
    let access = if config.console.allows_writes { "" } else { " (read-only; see `console_writes`)" };
    lines.extend(http.console.map(|http| format!("  console   {scheme}://{http}/{access}")));
    lines.extend(http.registry.map(|http| format!("  registry  {scheme}://{http}")));
    lines.extend(http.rest.map(|http| format!("  rest      {scheme}://{http}")));
    if let (Some(first), Some(listener)) = (listening.first(), config.listeners.first()) {
        let port = match listener.advertised_port {
            0 => first.addresses[0].port(),
            port => port,
        };
        let address = match listener.advertised_host.parse::<IpAddr>() {
            Ok(address) => SocketAddr::new(address, port).to_string(),
            Err(_) => format!("{}:{port}", listener.advertised_host),
        };
        lines.push(match listener.protocol {
            _ if listener.is_controller => "Try:  millstream cluster quorum -b BROKER".to_owned(),
            SecurityProtocol::Plaintext => format!(
                "Try:  echo hello | kcat -P -b {address} -t greetings && kcat -C -b {address} -t greetings -e"
            ),
            _ => format!("Try:  millstream topic list -b {address} --command-config client.properties"),
        });
    }
    lines.join("\n") + "\n"
}

#[cfg(test)]
mod tests {
    use super::*;
    use config::{CommandLine, Sources};

    fn load(file: &str, settings: &[&str]) -> Config {
        let settings = settings.iter().map(|it| (*it).to_owned()).collect();
        let command_line = CommandLine { settings, ..CommandLine::default() };
        let sources = Sources {
            file: (!file.is_empty()).then_some(("broker.toml", file.as_bytes())),
            environment: Vec::new(),
            command_line: &command_line,
            cpus: 2,
            host_name: "here",
            read: |_| Err("there are no files".to_owned()),
            resolve: |_| None,
        };
        Config::load(&sources).unwrap()
    }

    fn banner(settings: &[&str], listening: &[BoundListener]) -> String {
        let config = load("", settings);
        let http = Http { metrics: Some(([127, 0, 0, 1], 80).into()), ..Http::default() };
        text(&config, "machine   Linux\nreactor   ring\n", listening, http)
    }

    #[test]
    fn consecutive_cores_with_the_same_settings_share_a_line() {
        let file = "durability = 'written'\nspin_us = 50\n[[core]]\n[[core]]\n[[core]]\n\
                    tail_cache_bytes = 1572864\nsegment_write_bytes = 0\n";
        let config = load(file, &[]);
        assert_eq!(
            settings(&config, &Layout { kind: Kind::Ring, pinned_cpus: vec![4, 6, 2] }),
            "settings  durability written, reserve_bytes 256 MiB, memory_bytes 4 GiB\n\
             cores 0-1 cpu 4 6, tail_cache_bytes 1.33 GiB, commit_log_bytes 128 MiB, unwritten_bytes 24 MiB, \
             spin_us 50\n\
             core 2    cpu 2, tail_cache_bytes 1.50 MiB, commit_log_bytes 0 B, spin_us 50\n"
        );
        let portable = settings(&config, &Layout { kind: Kind::Portable, pinned_cpus: Vec::new() });
        assert!(portable.ends_with("\ncore 2    tail_cache_bytes 1.50 MiB, commit_log_bytes 0 B\n"));
    }

    #[test]
    fn banner_shows_host_listeners_and_a_command_to_try() {
        let listening = BoundListener { addresses: vec![([0, 0, 0, 0], 4711).into()], core: None };
        let output = banner(&["listeners=PLAINTEXT://:0"], &[listening]);
        let lines: Vec<_> = output.lines().skip(1).collect();
        assert_eq!(lines[..2], ["  machine   Linux", "  reactor   ring"]);
        assert_eq!(
            lines[2..4],
            ["  listening 0.0.0.0:4711 (PLAINTEXT)", "  metrics   http://127.0.0.1:80/metrics"]
        );
        assert!(lines[4].starts_with("Try:  echo hello | kcat -P -b here:4711 -t greetings"), "{output}");

        let own = BoundListener { addresses: vec!["[::1]:4712".parse().unwrap()], core: Some(1) };
        let output = banner(&["advertised.listeners=PLAINTEXT://[::1]:7"], &[own]);
        assert!(output.contains("  listening [::1]:4712 (PLAINTEXT, core 1 alone)\n"), "{output}");
        assert!(output.contains("-b [::1]:7 -t"), "{output}");
    }
}

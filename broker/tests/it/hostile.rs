//! Malicious or broken clients. Whatever they send, the broker survives, its memory stays within a budget,
//! every request gets a response or its connection is closed, and other clients are unaffected.
//!
//! Each test has its own broker, and tests run one at a time, because they need much memory. The simulator
//! bounds the work that a core does between two yields.

mod bodies;
mod frames;
mod large_requests;
mod many_connections;
mod records;
mod share_ranges;
mod tiny_elements;
mod topics;

use test_broker::healthy_client::HealthyClient;
use test_broker::server::Server;
use test_support::isolation::run_alone;

const MIB: u64 = 1 << 20;

/// The broker's baseline memory, plus what a few ordinary clients need.
const QUIET_BYTES_MAX: u64 = 160 * MIB;

/// Runs an attack on a fresh broker while a healthy client works. `peak_bytes_max` bounds the broker's memory
/// during the attack.
fn under_attack(name: &str, peak_bytes_max: u64, attack: impl FnOnce(&mut Server)) {
    under_attack_with(name, &[], &[], peak_bytes_max, attack);
}

/// Like `under_attack`, with a wrapper as in `Server::start_wrapped`, and broker settings.
fn under_attack_with(
    name: &str,
    wrapper: &[String],
    settings: &[&str],
    peak_bytes_max: u64,
    attack: impl FnOnce(&mut Server),
) {
    run_alone();
    let arguments = [&["--shards", "2"], settings].concat();
    let mut server = Server::start_wrapped(&format!("hostile-{name}"), wrapper, &arguments);
    let healthy = HealthyClient::start(server.address());
    let before = server.resident_bytes();
    server.reset_peak();
    attack(&mut server);
    server.assert_alive();
    let peak = server.peak_bytes();
    println!("{name}: memory {} MiB before, at most {} MiB", before / MIB, peak / MIB);
    healthy.stop();
    assert!(peak <= peak_bytes_max, "{name}: {} MiB, {} MiB allowed", peak / MIB, peak_bytes_max / MIB);
    let status = server.stop();
    assert!(status.success(), "{name}: the shutdown after the attack failed: {status}");
}

#[test]
fn malformed_frames_close_the_connection_and_unusual_ones_are_served() {
    under_attack("frames", QUIET_BYTES_MAX, |server| frames::check(server.address()));
}

#[test]
#[ignore = "slow"]
fn garbage_bodies_get_a_response_or_a_disconnect() {
    under_attack("bodies", QUIET_BYTES_MAX + 128 * MIB, bodies::check);
}

#[test]
#[ignore = "slow"]
fn requests_of_tiny_elements_stay_within_the_budget() {
    under_attack("heavy", large_requests::PEAK_BYTES_MAX, large_requests::check);
}

#[test]
fn bad_batches_are_rejected_with_kafkas_codes() {
    under_attack("records", QUIET_BYTES_MAX + 64 * MIB, |server| records::bad_batches(server.address()));
}

#[test]
#[ignore = "slow"]
fn compression_bombs_stay_within_the_budget() {
    // Freed buffers otherwise stay resident for up to a second, and their number depends on the host's speed.
    let purge_at_once = ["sh", "-c", "MIMALLOC_PURGE_DELAY=0 exec \"$@\""].map(str::to_owned);
    under_attack_with("bombs", &purge_at_once, &[], QUIET_BYTES_MAX + 96 * MIB, |server| {
        records::bombs(server.address())
    });
}

#[test]
#[ignore = "slow"]
fn huge_share_requests_are_rejected_quickly_and_change_nothing() {
    under_attack("share", QUIET_BYTES_MAX + 128 * MIB, |server| {
        share_ranges::check(server.address());
        // Work that is quadratic in the ranges would take minutes.
        let cpu_seconds = crate::core_usage::cpu_seconds(server.pid());
        assert!(cpu_seconds < 20.0, "{cpu_seconds} s of CPU time");
    });
}

#[test]
#[ignore = "slow"]
fn topic_creation_is_limited() {
    under_attack("topics", QUIET_BYTES_MAX + 128 * MIB, |server| topics::check(server.address()));
}

#[test]
#[ignore = "slow"]
fn idle_connections_cost_little() {
    // The connections arrive at once. With Kafka's default backlog of 50, the kernel drops most and they
    // retry a second later.
    let backlog = ["--set", "socket.listen.backlog.size=4096"];
    under_attack_with(
        "idle",
        &[],
        &backlog,
        QUIET_BYTES_MAX + many_connections::IDLE_BYTES_MAX,
        many_connections::idle,
    );
}

#[test]
#[ignore = "slow"]
fn clients_that_do_not_read_get_backpressure() {
    under_attack("deaf", many_connections::NON_READING_PEAK_BYTES_MAX, many_connections::non_reading);
}

#[test]
fn announced_bytes_cost_nothing() {
    under_attack("announced", QUIET_BYTES_MAX, many_connections::announced);
}

#[test]
#[ignore = "slow"]
fn stalled_connections_are_closed() {
    under_attack("stalled", many_connections::STALLED_PEAK_BYTES_MAX, many_connections::stalled);
}

//! The number of series with many cores, users and kinds of clients.

use test_support::metrics_page::MetricsPage;

use super::*;

const CORES: usize = 64;

#[test]
fn a_nodes_series_do_not_multiply_with_its_cores() {
    let node_series = |cores| {
        let text = encode(&scrape_of((0..cores).map(|_| Some(busy_snapshot())).collect()));
        let lines: Vec<_> = text.lines().filter(|it| !it.starts_with('#') && !it.contains("core=")).collect();
        MetricsPage::parse(&lines.join("\n")).assert_values(&[
            ("request_phase_seconds_count request=FetchConsumer phase=total", 2 * cores),
            ("follower_lag_records follower=2", 8),
        ]);
        lines.len()
    };
    assert_eq!(node_series(CORES), node_series(1));
}

#[test]
fn the_most_common_software_and_the_first_users_are_named() {
    let snapshot = |core| {
        let mut state = CoreState { users: UserTraffic::new(1000), ..CoreState::default() };
        let bytes = UserBytes { received: 1, sent: 2 };
        state.software.count(Some("sarama 1.0"), 1);
        state.software.count(Some(&"long".repeat(100)), 10);
        state.users.count("zoe", bytes, 1);
        state.users.count("(other)", bytes, 1);
        for number in 0..20 {
            state.software.count(Some(&format!("a {core}.{number}")), 2);
            state.users.count(&format!("a{core}.{number}"), bytes, 2);
        }
        Some(Metrics::default().snapshot(state))
    };
    let node = scrape_of((0..CORES).map(snapshot).collect()).node;
    let text = encode(&Scrape { node, ..Scrape::default() });
    MetricsPage::parse(&text).assert_values(&[
        ("client_connections software=sarama version=1.0", CORES),
        ("client_connections software=a", 99 * 2),
        ("client_connections", 51 * CORES),
        ("user_sent_bytes_total user=zoe", 2 * CORES),
        ("user_received_bytes_total", 22 * CORES),
    ]);
    let series = ["client_connections{", "user_sent_bytes_total{"].map(|it| text.matches(it).count());
    assert_eq!(series, [101, 1001]);
}

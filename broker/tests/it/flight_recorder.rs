//! The causes that only a real kernel has, through `millstream top`. The simulator checks the others.

use std::process::Command;
use std::thread::sleep;
use std::time::Duration;

use protocol::messages::{ApiVersionsRequest, ApiVersionsResponse};
use serde_json::Value;
use test_broker::server::Server;
use test_support::polling::wait_until;
use test_support::prerequisites::skip;
use test_support::wire::Wire;

fn slowest(broker: &Server, api: &str) -> Value {
    let printed = broker.stdout_of(&["top", "slow", "--api", api, "--json"], "");
    serde_json::from_str::<Value>(&printed).unwrap()["requests"][0].clone()
}

#[test]
fn a_request_to_a_stopped_process_is_blamed_on_the_missing_cpu() {
    if let Err(obstacle) = reactor::probe::io_uring(1) {
        return skip(format!("the portable reactor misses a pause while it is idle: {obstacle}"));
    }
    let broker = Server::start("recorder-stopped", &["--shards", "1"]);
    let mut wire = Wire::connect(broker.address());
    let signal = |name: &str| {
        assert!(Command::new("kill").args([name, &broker.pid().to_string()]).status().unwrap().success())
    };
    // On a busy machine, the broker may read the request before it stops, or too long after.
    wait_until(Duration::from_secs(60), "a slow request", || {
        wire.call::<_, ApiVersionsResponse>(0, &ApiVersionsRequest::default());
        signal("-STOP");
        std::thread::scope(|scope| {
            scope.spawn(|| wire.call::<_, ApiVersionsResponse>(0, &ApiVersionsRequest::default()));
            sleep(Duration::from_millis(1600));
            signal("-CONT");
        });
        slowest(&broker, "apiversions")["duration_us"].as_i64() > Some(1_000_000)
    });
    assert_eq!(slowest(&broker, "ApiVersions")["cause_kind"], "descheduled");
    assert!(broker.stdout_of(&["top", "slow", "--once"], "").contains("core 0 was off its CPU for"));
    assert_eq!(slowest(&broker, "Produce"), Value::Null);

    let listed: Value = serde_json::from_str(&broker.stdout_of(&["top", "events", "--json"], "")).unwrap();
    let is_pause = |it: &Value| it["kind"] == "descheduled" && it["duration_us"].as_i64() > Some(500_000);
    assert!(listed["events"].as_array().unwrap().iter().any(is_pause), "{listed}");
    assert!(broker.stdout_of(&["top", "events"], "").contains("\t0\tdescheduled\tcore 0 was off its CPU"));
}

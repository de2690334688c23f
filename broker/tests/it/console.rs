//! The console's server: its address, and the routes of the cluster, compared with true values.

pub(crate) mod access;
pub(crate) mod calls;
pub(crate) mod cluster;
mod exports;
mod groups;
mod guards;
mod messages;
mod notations;
mod outage;
mod partial;
mod reading;
mod restricted;
mod tiering;
mod topics;
mod writing;

use std::time::Duration;

use serde_json::{Value, json};
use test_broker::http::{Http, escape};
use test_broker::ports::free_address;
use test_broker::server::Server;
use test_support::polling::wait_until;

const TIMEOUT: Duration = Duration::from_secs(60);
const WRITES: &str = "console_writes=true";

/// Starts a broker with two cores, whose console is on a port of its own.
pub(crate) fn start(name: &str, settings: &[&str]) -> (Server, Http) {
    let settings = settings.iter().flat_map(|it| ["--set", it]);
    let arguments: Vec<&str> =
        ["--shards", "2", "--http", "127.0.0.1:0"].into_iter().chain(settings).collect();
    let mut server = Server::start(name, &arguments);
    let http = Http::of(&mut server);
    (server, http)
}

/// One field of each element of an array.
pub(crate) fn column(rows: &Value, field: &str) -> Value {
    rows.as_array().unwrap().iter().map(|row| row[field].clone()).collect()
}

#[test]
fn dev_mode_serves_the_console_on_a_free_loopback_port_without_metrics() {
    let mut servers = ["console-dev-1", "console-dev-2"].map(|name| Server::start(name, &["--shards", "1"]));
    for server in &mut servers {
        let http = Http::of(server);
        let banner = server.banner();
        assert!(
            banner.contains("\n  console   http://127.0.0.1:") && !banner.contains("/metrics"),
            "{banner}"
        );
        assert_eq!(http.get("/v1/cluster").json()["brokers"][0]["address"], server.bootstrap());
        assert_eq!(http.get("/metrics").error(), "404 not_found");
        let session = http.get("/v1/session").json();
        let fields = ["user", "needs_sign_in", "allows_writes"].map(|it| session[it].clone());
        assert_eq!(fields, [json!("ANONYMOUS"), json!(false), json!(true)]);
    }
    let mut without = Server::start("console-off", &["--shards", "1", "--set", "console=false"]);
    without.until_banner();
    assert!(!without.banner().contains("  console "));
}

#[test]
fn a_broker_is_reached_although_its_advertised_port_is_mapped_elsewhere() {
    let unused = free_address();
    let (_server, http) = start("console-mapped", &[&format!("advertised.listeners=PLAINTEXT://{unused}")]);
    let broker = &http.get("/v1/cluster").json()["brokers"][0];
    assert_eq!((&broker["address"], &broker["state"]), (&json!(unused.to_string()), &json!("up")));
}

#[test]
fn the_overview_agrees_with_the_commands() {
    let (server, http) = start("console-overview", &[]);
    server.stdout_of(&["topic", "create", "orders", "--partitions", "5"], "");
    server.stdout_of(&["topic", "create", "clicks", "--partitions", "2"], "");
    let status: Value =
        serde_json::from_str(&server.stdout_of(&["cluster", "status", "--json"], "")).unwrap();
    let cluster = http.get("/v1/cluster").json();
    assert_eq!(cluster["cluster_id"], status["cluster_id"]);
    assert_eq!(cluster["quorum"]["leader"], status["controllers"]["leader"]);
    assert_eq!((&cluster["counts"]["topics"], &cluster["counts"]["partitions"]), (&json!(2), &json!(7)));
    let broker = &cluster["brokers"][0];
    assert_eq!((&broker["leaders"], &broker["replicas"]), (&json!(7), &json!(7)));
    let disk = rustix::fs::statvfs(server.data()).unwrap();
    assert_eq!(broker["disks"][0]["total_bytes"], disk.f_blocks * disk.f_frsize);

    let configs = http.get(&format!("/v1/brokers/{}/configs?q=PINNING", broker["id"])).json();
    let pinning = &configs["items"][0];
    assert_eq!((&configs["total"], &pinning["value"]), (&json!(1), &json!("off")));
    assert_eq!(pinning["source"], "broker, static");
    assert_eq!(http.get("/v1/brokers/77/configs").error(), "404 not_found");
}

#[test]
fn a_disk_below_its_reserve_is_a_problem() {
    let (_server, http) = start("console-full", &["reserve_bytes=4000000000000000000"]);
    assert_eq!(column(&http.get("/v1/cluster").json()["problems"], "code"), json!(["disk_full"]));
}

#[test]
fn events_are_filtered_by_core_and_time() {
    let (server, http) = start("console-events", &[]);
    let cores = |query: &str| column(&http.get(&format!("/v1/core-events?{query}")).json()["events"], "core");
    server.stdout_of(&["topic", "create", "orders", "--partitions", "2"], "");
    let records = format!("{:50000}\n", "").repeat(40);
    for core in 0..2 {
        wait_until(TIMEOUT, "a stall or a slow write", || {
            for partition in ["0", "1"] {
                server.stdout_of(&["produce", "orders", "--partition", partition], &records);
            }
            cores(&format!("core={core}&limit=1")) == json!([core])
        });
    }
    assert_eq!(cores(&format!("since_ms={}", i64::MAX)), json!([]));
}

#[test]
fn memory_has_the_limit_and_every_core() {
    let (_server, http) = start("console-memory", &["memory_bytes=300MiB"]);
    let broker = &http.get("/v1/memory").json()["brokers"][0];
    assert_eq!(
        (&broker["limit_bytes"], column(&broker["cores"], "core")),
        (&json!(300 << 20), json!([0, 1]))
    );
    assert_eq!(broker["cores"][1]["used_bytes"]["produce"], 0);
}

#[test]
fn activity_names_the_busy_partition_and_history_has_its_records() {
    let (server, http) = start("console-activity", &[]);
    server.stdout_of(&["topic", "create", "orders", "--partitions", "4"], "");
    let mut activity = Value::Null;
    wait_until(TIMEOUT, "a partition is busy", || {
        server.stdout_of(&["produce", "orders", "-p", "2"], &"record\n".repeat(100));
        activity = http.get("/v1/activity").json();
        activity["partitions"][0]["records_in_rate"].as_f64() > Some(0.0)
    });
    let busiest = &activity["partitions"][0];
    assert_eq!((&busiest["topic"], &busiest["partition"]), (&json!("orders"), &json!(2)));
    assert_eq!(column(&activity["cores"], "core"), json!([0, 1]));
    assert!(column(&activity["clients"], "client_id").as_array().unwrap().contains(&json!("millstream")));

    let mut newest = Value::Null;
    wait_until(TIMEOUT, "the history has the records", || {
        let history = http.get("/v1/history").json();
        let samples = history["samples"].as_array().unwrap();
        newest = samples.last().map(|it| it["timestamp_ms"].clone()).unwrap_or_default();
        samples.iter().any(|it| it["records_in_rate"].as_f64() > Some(0.0))
    });
    let later =
        column(&http.get(&format!("/v1/history?since_ms={newest}")).json()["samples"], "timestamp_ms");
    assert!(later.as_array().unwrap().iter().all(|it| it.as_i64() > newest.as_i64()), "{later}");
}

#[test]
fn a_partition_moves_to_another_core_and_back() {
    let (server, http) = start("console-move", &[WRITES]);
    server.stdout_of(&["produce", "orders"], "a\n");
    let move_to = |core: Value| http.post("/v1/topics/orders/partitions/0/core", &json!({"core": core}));
    let hashed = move_to(json!(0)).json()["previous_core"].clone();
    let moved = move_to(json!(1)).json();
    assert_eq!((&moved["previous_core"], &moved["core"]), (&json!(0), &json!(1)));
    assert_eq!(move_to(json!(2)).status, 400);
    assert_eq!(move_to(Value::Null).json()["core"], hashed);
    assert_eq!(server.stdout_of(&["consume", "orders", "-e"], ""), "a\n");
}

#[test]
fn users_acls_and_quotas_are_created_listed_and_deleted() {
    let (server, http) =
        start("console-security", &[WRITES, access::AUTHORIZER, "super.users=User:ANONYMOUS"]);
    let listed = |path: &str, total: usize| {
        wait_until(TIMEOUT, path, || http.get(path).json()["total"] == total);
        http.get(path).json()["items"].clone()
    };
    let name = "=cmd|' /c ../x'!A1";
    http.post("/v1/users", &json!({"name": name, "password": "secret"})).json();
    assert_eq!(
        listed("/v1/users", 1),
        json!([{"name": name, "mechanisms": ["SCRAM-SHA-256", "SCRAM-SHA-512"]}])
    );
    assert!(server.stdout_of(&["user", "list"], "").contains(name));
    let csv = http.get("/v1/users?format=csv");
    assert_eq!(csv.header("content-disposition"), Some("attachment; filename=\"users.csv\""));
    assert!(
        csv.text().starts_with(&format!("name,mechanisms,escaped_columns\r\n'{name},")),
        "{}",
        csv.text()
    );
    http.delete(&format!("/v1/users?name={}", escape(name))).json();
    listed("/v1/users", 0);

    let acl = "principal=User:a&resource_type=topic&resource_name=t&permission_type=allow&operation=";
    for operation in ["read", "write"] {
        http.post(&format!("/v1/acls?{acl}{operation}"), &json!({})).json();
    }
    assert_eq!(column(&listed("/v1/acls", 2), "operation"), json!(["READ", "WRITE"]));
    assert_eq!(http.delete(&format!("/v1/acls?{acl}any")).error(), "400 bad_request");
    http.delete(&format!("/v1/acls?{acl}read")).json();
    assert_eq!(column(&listed("/v1/acls", 1), "operation"), json!(["WRITE"]));
    assert_eq!(http.delete(&format!("/v1/acls?{acl}read")).error(), "404 not_found");

    let quota =
        json!({"user": "", "client_id": "app", "ip": null, "name": "producer_byte_rate", "value": 1024.0});
    http.post("/v1/quotas", &quota).json();
    assert_eq!(listed("/v1/quotas", 1), json!([quota]));
    http.delete("/v1/quotas?user=&client_id=app&name=producer_byte_rate").json();
    listed("/v1/quotas", 0);
}

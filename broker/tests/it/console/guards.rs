//! Requests from other sites, malformed and slow requests, and overload.

use std::fs;
use std::io::{Read, Write};

use serde_json::json;
use test_broker::http::{Http, Response};
use test_broker::server::Server;
use test_support::polling::wait_until;
use test_support::test_dir::TestDir;

use super::{TIMEOUT, WRITES, start};

#[test]
fn cross_site_and_rebound_requests_change_nothing() {
    let (_server, http) = start("console-cross-site", &[WRITES, "console_hosts=kafka.example"]);
    let user = json!({"name": "mallory", "password": "x"});
    let rebound = http.with("Host", "other.example").with("Origin", "http://other.example");
    for (client, error) in [
        (&http.with("X-Millstream-Request", ""), "403 missing_request_header"),
        (&http.with("Origin", "http://other.example"), "403 cross_site"),
        (&http.with("Sec-Fetch-Site", "same-site"), "403 cross_site"),
        (&rebound, "403 unknown_host"),
    ] {
        assert_eq!(client.post("/v1/users", &user).error(), error);
    }
    assert_eq!(["/", "/v1/cluster"].map(|path| rebound.get(path).status), [403, 403]);
    let preflight = http.with("Origin", "http://other.example").send("OPTIONS", "/v1/users", &json!(null));
    assert_eq!((preflight.status, preflight.header("access-control-allow-origin")), (403, None));

    let own = http.with("Host", "kafka.example:80").with("Origin", "http://kafka.example:80");
    assert_eq!(own.get("/v1/users").json()["total"], 0);
    own.post("/v1/users", &user).json();
}

#[test]
fn metrics_are_refused_to_a_rebound_browser_but_not_to_scrapers_and_probes() {
    let (_server, http) = start("console-rebound-metrics", &["console_hosts=kafka.example"]);
    let language = ("Accept-Language", "en");
    for (host, headers, status) in [
        ("other.example:9644", &[("User-Agent", "Mozilla/5.0"), language][..], 403),
        ("other.example", &[("User-Agent", "Prometheus/3.0"), language], 403),
        ("other.example", &[("Origin", "http://other.example")], 403),
        ("kafka.example", &[language], 200),
        ("broker-0", &[language], 200),
        ("10.0.0.1:9644", &[language], 200),
        ("broker-0.kafka.svc:9644", &[("User-Agent", "Prometheus/3.0")], 200),
        ("probe.example", &[("User-Agent", "Mozilla/5.0 (compatible; a monitor)")], 200),
        ("probe.example", &[("Accept-Language", "*"), ("Sec-Fetch-Mode", "cors")], 200),
    ] {
        let client = headers.iter().fold(http.with("Host", host), |http, (name, it)| http.with(name, it));
        let statuses = ["/metrics", "/readyz", "/livez"].map(|path| client.get(path).status);
        assert_eq!(statuses, [status, status, 200], "{host} {headers:?}");
    }
}

#[test]
fn responses_have_security_headers_and_only_files_are_cached() {
    let (_server, http) = start("console-headers", &[]);
    for (path, caching) in [("/", "no-cache"), ("/v1/cluster", "no-store"), ("/v1/nothing", "no-store")] {
        let response = http.get(path);
        let policy = response.header("content-security-policy").unwrap();
        assert!(policy.starts_with("default-src 'none'") && !policy.contains("unsafe"), "{policy}");
        assert_eq!(response.header("x-content-type-options"), Some("nosniff"));
        assert_eq!(response.header("cache-control"), Some(caching));
    }
    let linked = http.with("Sec-Fetch-Site", "cross-site").get("/");
    assert!(linked.header("content-type").unwrap().starts_with("text/html"));
    assert_eq!(http.with("If-None-Match", linked.header("etag").unwrap()).get("/").status, 304);
}

#[test]
fn invalid_large_and_unfinished_requests_are_refused() {
    let (_server, http) = start("console-invalid", &[WRITES]);
    for path in ["/v1/users?limit=-1", "/v1/users?limit=1001", "/v1/users?limt=1", "/v1/brokers/%FF/configs"]
    {
        assert_eq!(http.get(path).error(), "400 bad_request", "{path}");
    }
    assert_eq!(http.post("/v1/users", &json!({"name": 1})).error(), "400 bad_request");
    let too_long = json!({"name": "x".repeat(40_000), "password": "x"});
    assert_eq!(http.post("/v1/users", &too_long).error(), "400 bad_request");
    assert_eq!(http.post("/v1/cluster", &json!({})).error(), "405 method_not_allowed");
    for (body_bytes, error) in [(5 << 20, "413 body_too_large"), (10, "408 body_timed_out")] {
        let mut stream = http.connect();
        stream.write_all(http.head("POST", "/v1/users", body_bytes).as_bytes()).unwrap();
        assert_eq!(Response::read(stream).error(), error);
    }
}

#[test]
fn connections_of_browsers_do_not_evict_that_of_a_scraper() {
    let (_server, http) = start("console-eviction", &[]);
    let scraper = http.connect();
    let browse = |_| {
        let mut stream = http.connect();
        stream.write_all(b"HEAD / HTTP/1.1\r\nHost: localhost\r\n\r\n").unwrap();
        stream.read_exact(&mut [0]).unwrap();
        stream
    };
    let mut browsers: Vec<_> = (0..100).map(browse).collect();
    assert_eq!(http.send_on(scraper, "GET", "/metrics", &json!(null)).status, 200);
    browsers[0].read_to_end(&mut Vec::new()).expect("the oldest connection of a browser is closed");
}

#[test]
fn health_checks_respond_while_all_workers_are_blocked() {
    // The listener makes every connection wait.
    let settings = "listeners = 'PLAINTEXT://127.0.0.1:0'\nhttp_listen = '127.0.0.1:0'\ncores = 2\n\
                    'listener.name.plaintext.max.connections' = 0";
    let mut server = Server::with_config(&TestDir::new("console-blocked"), settings);
    let http = Http::of(&mut server);
    let tasks = format!("/proc/{}/task", server.pid());
    let workers = || {
        let name = |task: fs::DirEntry| fs::read_to_string(task.path().join("comm")).unwrap_or_default();
        fs::read_dir(&tasks).unwrap().flatten().map(name).filter(|name| name == "http-worker\n").count()
    };
    let send = |_| {
        let mut stream = http.connect();
        stream.write_all(http.head("GET", "/v1/cluster", 0).as_bytes()).unwrap();
        stream
    };
    let _waiting: Vec<_> = (0..45).map(send).collect();
    wait_until(TIMEOUT, "all workers are blocked", || workers() == 8);
    assert_eq!(http.get("/v1/cluster").error(), "503 busy");
    for path in ["/livez", "/readyz", "/metrics", "/", "/v1/session"] {
        assert_eq!(http.get(path).status, 200, "{path}");
    }
    assert!(server.stop().success());
}

//! DescribeActivity on a real broker: the measured load, permissions and limits. The simulator checks the
//! rates and times.

use std::net::Ipv4Addr;
use std::thread::sleep;
use std::time::{Duration, Instant};

use protocol::api_key::ApiKey;
use protocol::error_code::ErrorCode;
use protocol::messages::create_acls_request::AclCreation;
use protocol::messages::{
    ApiVersionsRequest, ApiVersionsResponse, CreateAclsRequest, CreateAclsResponse, DescribeActivityRequest,
    DescribeActivityResponse, DescribeSlowRequestsRequest, DescribeSlowRequestsResponse,
};
use protocol::records::compression::Codec;
use test_broker::server::Server;
use test_support::polling::wait_until;
use test_support::prerequisites::skip;
use test_support::test_dir::TestDir;
use test_support::wire::{Wire, batch_of};

use crate::core_usage::cpu_seconds;

const TIMEOUT: Duration = Duration::from_secs(60);

fn busiest() -> DescribeActivityRequest {
    DescribeActivityRequest { max_partitions: 10, max_clients: 10, ..Default::default() }
}

/// Polls a broker with one core until it has used 0.5 s of CPU time. Returns the time that its windows report
/// as load, the CPU time of the process meanwhile, and that of its startup.
fn reported_and_used_seconds(settings: &str, pause: Duration) -> (f64, f64, f64) {
    let settings = format!("listeners = 'PLAINTEXT://127.0.0.1:0'\n{settings}\n[[core]]\n");
    let broker = Server::with_config(&TestDir::new("activity-load"), &settings);
    let (mut wire, before, started) =
        (Wire::connect(broker.address()), cpu_seconds(broker.pid()), Instant::now());
    let (mut last_window, mut reported, mut later_windows) = (None, 0.0, 0);
    while later_windows < 2 {
        assert!(started.elapsed() < TIMEOUT, "the broker uses too little CPU time");
        let is_done = cpu_seconds(broker.pid()) - before >= 0.5;
        let activity: DescribeActivityResponse = wire.call(0, &busiest());
        let window = (activity.cores[0].load, activity.cores[0].request_rate);
        if last_window.replace(window) != Some(window) {
            reported += window.0 * f64::from(activity.window_ms) / 1000.0;
            later_windows += usize::from(is_done);
        }
        sleep(if is_done { Duration::from_millis(20) } else { pause });
    }
    (reported, cpu_seconds(broker.pid()) - before, before)
}

#[test]
#[ignore = "slow"]
fn the_load_is_the_cpu_time_on_both_reactors() {
    for reactor in ["auto", "portable"] {
        let (reported, used, before) =
            reported_and_used_seconds(&format!("reactor = '{reactor}'"), Duration::ZERO);
        assert!(
            reported > used * 0.6 && reported < used + before + 0.05,
            "{reactor}: {reported} of {used} s"
        );
    }
}

#[test]
fn spinning_is_not_load() {
    if let Err(obstacle) = reactor::probe::io_uring(1) {
        return skip(format!("the portable reactor does not spin: {obstacle}"));
    }
    let (reported, used, _) = reported_and_used_seconds("spin_us = 10000", Duration::from_millis(20));
    assert!(reported > 0.0 && reported < used / 3.0, "{reported} of {used} s");
}

#[test]
fn a_user_sees_only_what_it_may_describe() {
    const SETTINGS: &str = "listeners = 'PLAINTEXT://127.0.0.1:0'\naudit_log = 'denied'\n\
        'authorizer.class.name' = 'org.apache.kafka.metadata.authorizer.StandardAuthorizer'\n\
        'allow.everyone.if.no.acl.found' = true\n";
    let [admin, reader, monitor, nobody] = [1, 2, 3, 4].map(|last| Ipv4Addr::new(127, 0, 0, last));
    let broker = Server::with_config(&TestDir::new("activity-acls"), SETTINGS);
    let mut wire = Wire::connect(broker.address());
    ["public", "secret"].iter().for_each(|topic| wire.create_topic(topic, 1));
    let (topic, cluster, all, describe) = (2, 4, 2, 8);
    let allow = |host: Ipv4Addr, operation, resource_type, name: &str| AclCreation {
        resource_type,
        resource_name: name.to_owned(),
        principal: "User:*".to_owned(),
        host: host.to_string(),
        operation,
        permission_type: 3,
        ..AclCreation::default()
    };
    let creations = vec![
        allow(admin, all, topic, "*"),
        allow(admin, all, cluster, "kafka-cluster"),
        allow(reader, describe, topic, "public"),
        allow(monitor, describe, cluster, "kafka-cluster"),
    ];
    let created: CreateAclsResponse = wire.call(3, &CreateAclsRequest { creations });
    assert!(created.results.iter().all(|result| result.error_code == 0), "{created:?}");

    let named = Some(["secret", "public", "public", "unknown"].map(str::to_owned).to_vec());
    let requests = [
        DescribeActivityRequest { topics: None, ..busiest() },
        DescribeActivityRequest { topics: None, partition_topics: None, ..busiest() },
        DescribeActivityRequest { topics: named.clone(), partition_topics: named, ..busiest() },
    ];
    let cases: [(_, &[&str], _); 4] = [
        (admin, &["public", "secret"], true),
        (reader, &["public"], false),
        (monitor, &[], true),
        (nobody, &[], false),
    ];
    for (host, topics, sees_cluster) in cases {
        let mut user = Wire::connect_from(host, broker.address());
        for request in &requests {
            let request = DescribeActivityRequest { history_since_ms: 0, ..request.clone() };
            // Everything exists if the administrator sees it before and after.
            let mut is_complete = || {
                ["public", "secret"]
                    .iter()
                    .for_each(|topic| _ = wire.produce(topic, 0, &batch_of(Codec::None, b"x")));
                let seen: DescribeActivityResponse = wire.call(0, &request);
                seen.partitions.iter().filter(|it| it.load > 0.0).count() == 2 && !seen.history.is_empty()
            };
            let mut seen = DescribeActivityResponse::default();
            wait_until(TIMEOUT, "activity and a history", || {
                let was_complete = is_complete();
                seen = user.call(0, &request);
                was_complete && is_complete()
            });
            let mut of_partitions: Vec<_> = seen.partitions.iter().map(|it| &*it.topic).collect();
            of_partitions.sort_unstable();
            assert_eq!((seen.error_code, &of_partitions[..]), (0, topics), "{host}");
            assert_eq!(seen.topics.iter().map(|it| &*it.name).collect::<Vec<_>>(), topics, "{host}");
            let is_shown = [seen.cores.len(), seen.clients.len(), seen.history.len()].map(|count| count > 0);
            assert_eq!(is_shown, [sees_cluster; 3], "{host}");
        }
        check_slow_requests(&mut user, sees_cluster, host == admin);
    }
    assert!(!broker.log().contains("is Denied"), "{}", broker.log());
}

/// At least the requests that created the logs were slow.
fn check_slow_requests(user: &mut Wire, sees_cluster: bool, sees_topics: bool) {
    let request = DescribeSlowRequestsRequest { max_requests: 100, ..Default::default() };
    let slow: DescribeSlowRequestsResponse = user.call(0, &request);
    let text = format!("{slow:?}");
    assert_eq!(slow.error_code == 0, sees_cluster, "{text}");
    assert_eq!(slow.requests.iter().any(|it| it.partition_core >= 0), sees_cluster, "{text}");
    assert_eq!(text.contains("public") || text.contains("secret"), sees_topics, "{text}");
}

#[test]
fn fsyncs_are_counted_and_idle_partitions_are_listed_on_request() {
    let broker = Server::start("activity-fsyncs", &["--shards", "2"]);
    let mut wire = Wire::connect(broker.address());
    wire.create_topic("orders", 600);
    let request = DescribeActivityRequest { partition_topics: None, ..Default::default() };
    wait_until(TIMEOUT, "a window with fsyncs", || {
        wire.produce("orders", 7, &batch_of(Codec::None, b"x"));
        let activity: DescribeActivityResponse = wire.call(0, &request);
        assert_eq!(activity.partitions.len(), 600);
        assert_eq!(activity.cores.iter().map(|it| it.partition_count).collect::<Vec<_>>(), [300, 300]);
        let (first, core) = (&activity.partitions[0], &activity.cores[activity.partitions[0].core as usize]);
        // Each append is acknowledged before the next is sent, so it has an fsync of its own.
        first.partition == 7 && first.records_in_rate > 0.0 && core.fsync_rate >= first.records_in_rate * 0.9
    });
}

#[test]
fn invalid_requests_are_rejected() {
    let broker = Server::start("activity-limits", &[]);
    let mut wire = Wire::connect(broker.address());
    let names = |count| Some(vec!["orders".to_owned(); count]);
    for (request, error) in [
        (DescribeActivityRequest { max_clients: -1, ..busiest() }, ErrorCode::INVALID_REQUEST),
        (DescribeActivityRequest { max_partitions: i32::MIN, ..busiest() }, ErrorCode::INVALID_REQUEST),
        (DescribeActivityRequest { topics: names(10_001), ..busiest() }, ErrorCode::INVALID_REQUEST),
        (
            DescribeActivityRequest { partition_topics: names(10_001), ..busiest() },
            ErrorCode::INVALID_REQUEST,
        ),
        (
            DescribeActivityRequest { topics: names(10_000), max_clients: i32::MAX, ..busiest() },
            ErrorCode::NONE,
        ),
    ] {
        let response: DescribeActivityResponse = wire.call(0, &request);
        assert_eq!(
            (ErrorCode(response.error_code), response.error_message.is_some()),
            (error, error.is_err())
        );
    }
}

#[test]
fn only_millstreams_client_is_offered_the_private_apis() {
    let broker = Server::start("activity-versions", &[]);
    let private_keys = |version, request: &ApiVersionsRequest| {
        let response: ApiVersionsResponse = Wire::connect(broker.address()).call(version, request);
        assert_eq!(response.error_code, 0);
        let keys = response.api_keys.into_iter().filter_map(|api| ApiKey::from_i16(api.api_key));
        keys.filter(|key| key.is_private()).collect::<Vec<_>>()
    };
    let own = client::connection::api_versions_request();
    assert!(private_keys(3, &own).contains(&ApiKey::DescribeActivity));
    assert_eq!(
        private_keys(3, &ApiVersionsRequest { client_software_name: "librdkafka".to_owned(), ..own }),
        []
    );
    assert_eq!(private_keys(0, &ApiVersionsRequest::default()), []);
}

//! Injects each cause of a slow request, and checks the flight recorder's diagnosis and times.

mod commits;
mod fetches;

use protocol::api_key::ApiKey;
use protocol::messages::alter_client_quotas_request::{EntityData, EntryData, OpData};
use protocol::messages::describe_slow_requests_response::DescribedSlowRequest;
use protocol::messages::{
    AlterClientQuotasRequest, AlterClientQuotasResponse, DescribeSlowRequestsRequest,
    DescribeSlowRequestsResponse, FetchRequest, FetchResponse,
};
use reactor::host;
use reactor::stalls::{self, Stall, Work};

use super::*;
use crate::activity::{assert_near, request_to, start_producer};
use crate::consumer::fetch_request;
use crate::slow_disk::Hang;

/// Long enough to dwarf the network's delays.
const DELAY: Duration = Duration::from_millis(900);
const DELAY_US: f64 = 900_000.0;

/// The first broker leads two partitions, one on each core.
struct Recorded(Cluster);

impl Recorded {
    fn new(settings: &[(&str, &str)]) -> Self {
        Self::on(Cluster::new(&[]), settings)
    }

    fn on(cluster: Cluster, settings: &[(&str, &str)]) -> Self {
        let this = Self(cluster);
        this.0.create(TOPIC, &[&[1, 2, 3], &[1, 2, 3]], settings);
        this.produce(request_to(TOPIC, &[0, 1]), (3, 1));
        this.0.run_seconds(3);
        this
    }

    fn node(&self, broker: usize) -> &Node {
        &self.0.0.nodes[broker - 1]
    }

    fn produce(&self, request: ProduceRequest, pace: (u64, u64)) {
        let request = ProduceRequest { acks: -1, timeout_ms: 60_000, ..request };
        start_producer(&self.0.0.clients, (self.node(1).address, "producer"), request, pace);
    }

    /// The requests that `inject` has made slow, slowest first.
    fn slowest(&self, api: ApiKey, inject: impl FnOnce()) -> Vec<DescribedSlowRequest> {
        self.0.run_seconds(10);
        let since_ms = self.node(1).inspect(|| host().wall_ms()).unwrap();
        inject();
        self.0.run_seconds(8);
        let request =
            DescribeSlowRequestsRequest { max_requests: 10, since_ms, api_key: api as i16, core: -1 };
        let response: DescribeSlowRequestsResponse = self.0.0.call(0, 0, request);
        for request in &response.requests {
            let sum_us: i64 = request.stages.iter().map(|it| it.duration_us).sum();
            assert!((0..10).contains(&(request.duration_us - sum_us)), "{request:?}");
        }
        response.requests
    }

    /// Stops core 0 while requests arrive, and reports that, as the runtime would.
    fn hold_core(&self, cpu_ns: Option<u64>) {
        self.produce(request_to(TOPIC, &[0, 1]), (100, 2));
        self.0.0.world.run_for(DELAY);
        let started_ns = self.node(1).inspect(|| host().now_ns()).unwrap();
        self.node(1).set_stuck(0, true);
        self.0.0.world.run_for(DELAY);
        if let Some(cpu_ns) = cpu_ns {
            let stall = Stall {
                work: Work::Named("sorting"),
                started_ns,
                duration_ns: DELAY.as_nanos() as u64,
                cpu_ns,
            };
            self.node(1).inspect(|| stalls::report(stall));
        }
        self.node(1).set_stuck(0, false);
    }
}

#[track_caller]
fn check(request: &DescribedSlowRequest, cause_kind: &str, cause: &str) {
    assert!(request.cause_kind == cause_kind && request.cause.contains(cause), "{request:#?}");
}

fn stage_us(request: &DescribedSlowRequest, name: &str) -> f64 {
    request.stages.iter().find(|it| it.name == name).map_or(0.0, |it| it.duration_us as f64)
}

#[test]
fn a_slow_device_and_the_wait_for_an_earlier_write_are_distinguished() {
    let run = Recorded::new(&[]);
    for partition in 0..2 {
        let slowest = run.slowest(ApiKey::Produce, || {
            run.node(1).sync_delay.set(DELAY);
            run.produce(request_to(TOPIC, &[partition]), (1, 1));
            run.0.0.world.run_for(DELAY / 3);
            run.node(1).sync_delay.set(Duration::ZERO);
            run.produce(request_to(TOPIC, &[partition]), (1, 1));
        });
        check(&slowest[0], "device", "took 90");
        assert_near(stage_us(&slowest[0], "device"), DELAY_US);
        check(&slowest[1], "commit_log", "earlier writes");
        assert_near(stage_us(&slowest[1], "commit_log"), DELAY_US * 2.0 / 3.0);
        for it in &slowest[..2] {
            assert_eq!(
                (it.topic.as_deref(), it.partition, &*it.client_id),
                (Some(TOPIC), partition, "producer")
            );
            assert_eq!(it.events.iter().map(|it| &*it.kind).collect::<Vec<_>>(), ["slow_write"]);
        }
    }
}

#[test]
#[ignore = "slow"]
fn a_write_that_an_unseen_pause_could_explain_is_not_blamed_on_the_disk() {
    let run = Recorded::new(&[]);
    run.0.0.world.end_outliers();
    for (delay_ms, start) in [(8, "the disk or a short pause"), (12, "the write to")] {
        run.node(1).sync_delay.set(Duration::from_millis(delay_ms));
        let slowest = run.slowest(ApiKey::Produce, || run.produce(request_to(TOPIC, &[0]), (1, 1)));
        check(&slowest[0], "device", "the write to");
        assert!(slowest[0].cause.starts_with(start), "{slowest:?}");
    }
}

#[test]
#[ignore = "slow"]
fn a_slow_write_names_the_background_writes_of_its_core() {
    let run = Recorded::new(&[]);
    run.0.0.world.end_outliers();
    run.node(1).sync_delay.set(DELAY);
    let is_named = || {
        let slowest = run.slowest(ApiKey::Produce, || run.produce(request_to(TOPIC, &[0]), (3, 1)));
        assert_eq!(slowest.len(), 3);
        slowest.iter().any(|it| it.cause.contains(", beside background writes of core "))
    };
    assert!(!is_named());
    // After 64 flushes, the core fills its new commit log with zeros.
    assert!((0..64).any(|_| is_named()));
}

#[test]
#[ignore = "slow"]
fn a_slow_or_lost_follower_is_named() {
    let run = Recorded::new(&[]);
    run.node(2).sync_delay.set(DELAY / 2);
    run.node(3).sync_delay.set(DELAY);
    let lone = &run.slowest(ApiKey::Produce, || run.produce(request_to(TOPIC, &[0]), (1, 1)))[0];
    check(lone, "replication", "follower 3 took");
    assert_near(lone.followers[0].duration_us as f64, DELAY_US / 2.0);
    assert_near(lone.followers[1].duration_us as f64, DELAY_US);

    run.node(2).sync_delay.set(Duration::ZERO);
    for partitions in [&[0][..], &[1], &[0, 1]] {
        let pipelined = run.slowest(ApiKey::Produce, || run.produce(request_to(TOPIC, partitions), (20, 3)));
        pipelined[..3].iter().for_each(|it| check(it, "replication", "follower 3 took"));
    }

    let lost = run.slowest(ApiKey::Produce, || {
        run.node(3).set_frozen(true);
        run.produce(request_to(TOPIC, &[0]), (1, 1));
        run.0.run_seconds(30);
    });
    check(&lost[0], "replication", "follower 3 did not replicate");
}

#[test]
#[ignore = "slow"]
fn a_stall_is_named_counted_and_distinguished_from_a_descheduled_thread() {
    let run = Recorded::new(&[]);
    let lines = followers::logged(|| {
        for (cpu_ns, kind, cause) in [
            (DELAY.as_nanos() as u64, "stall", "core 0 was held for 900.0 ms by sorting"),
            (0, "descheduled", "core 0 was off its CPU for 900.0 ms"),
        ] {
            let slowest = run.slowest(ApiKey::Produce, || {
                // The two connections are on different cores.
                run.produce(request_to(TOPIC, &[0, 1]), (100, 2));
                run.hold_core(Some(cpu_ns));
            });
            for core in 0..2 {
                let request = slowest.iter().find(|it| it.core == core).expect("a request of each core");
                check(request, kind, cause);
                assert_near(request.duration_us as f64, DELAY_US);
                // The slowest may have been in flight already, and is then held in a later stage.
                let stage = ["queue", "other_core"][core as usize];
                let waits = slowest.iter().filter(|it| it.core == core).map(|it| stage_us(it, stage));
                assert_near(waits.fold(0.0, f64::max), DELAY_US);
            }
        }
    });
    assert_eq!(followers::count(&lines, &["WARN", "core stalled", "sorting"]), 1, "{lines}");
    let page = run.0.scrape(1);
    page.assert_within("core_stall_seconds_sum", 0.9..=0.9);
    page.assert_within("core_descheduled_seconds_sum", 0.9..=0.9);
}

#[test]
#[ignore = "slow"]
fn a_core_that_is_behind_with_its_messages_is_named() {
    let run = Recorded::new(&[]);
    let slowest = run.slowest(ApiKey::Produce, || {
        run.produce(request_to(TOPIC, &[0, 1]), (100, 2));
        run.hold_core(None);
    });
    let request =
        slowest.iter().find(|it| it.cause_kind == "other_core").expect("a request that waited for it");
    check(request, "other_core", "core 0");
    assert_near(stage_us(request, "other_core"), DELAY_US);
}

#[test]
#[ignore = "slow"]
fn a_segment_roll_and_the_opening_of_a_log_are_named() {
    let mut run = Recorded::new(&[("segment.ms", "5000")]);
    let on_slow_disk = |run: &Recorded, topic| {
        run.slowest(ApiKey::Produce, || {
            run.node(1).hang_disk(0, Hang::All);
            run.produce(request_to(topic, &[0]), (1, 1));
            run.0.0.world.run_for(DELAY);
            run.node(1).release_disks();
        })
    };
    check(&on_slow_disk(&run, TOPIC)[0], "segment_roll", "starting a new segment");

    run.0.create("closed", &[&[1]], &[]);
    run.0.0.call::<_, ProduceResponse>(0, 9, request_to("closed", &[0]));
    assert!(run.0.node(1).stop(Duration::from_secs(60)));
    run.0.node(1).start(2);
    check(&on_slow_disk(&run, "closed")[0], "append", "opening the log");
}

#[test]
#[ignore = "slow"]
fn a_slow_or_throttled_client_is_named_and_a_waiting_fetch_is_not_slow() {
    let run = Recorded::new(&[]);
    let (clients, address) = (&run.0.0.clients, run.node(1).address);
    let trickle = async move {
        let mut client = Client::connect(address, "slow").await.unwrap();
        let mut frame = client.start_request(9, &request_to(TOPIC, &[0]));
        client.write(frame.split_to(20)).await.unwrap();
        host().sleep(DELAY).await;
        client.write(frame).await.unwrap();
        client.receive::<ProduceResponse>(DELAY).await.unwrap();
    };
    let trickled = &run.slowest(ApiKey::Produce, || clients.wait_for("the request", trickle))[0];
    check(trickled, "receive", "to arrive from the client");
    assert_near(stage_us(trickled, "receive"), DELAY_US);

    let fetches = run.slowest(ApiKey::Fetch, || {
        _ = run.0.0.call::<_, FetchResponse>(0, 12, fetch_request((TOPIC, 0), 20, 900))
    });
    assert!(fetches.iter().all(|it| it.duration_us < 100_000), "{fetches:?}");

    for partition in 0..2 {
        let behind_a_fetch = async move {
            let mut client = Client::connect(address, "both").await.unwrap();
            let fetch = FetchRequest { min_bytes: i32::MAX, ..fetch_request((TOPIC, 0), 20, 900) };
            client.send(12, &fetch).await.unwrap();
            client.send(9, &ProduceRequest { acks: -1, ..request_to(TOPIC, &[partition]) }).await.unwrap();
            client.receive::<FetchResponse>(2 * DELAY).await.unwrap();
            client.receive::<ProduceResponse>(DELAY).await.unwrap();
        };
        let slowest = run.slowest(ApiKey::Produce, || clients.wait_for("both requests", behind_a_fetch));
        check(&slowest[0], "earlier_requests", "of its connection");
    }

    let entity = vec![EntityData { entity_type: "client-id".to_owned(), entity_name: None }];
    let ops = vec![OpData { key: "producer_byte_rate".to_owned(), value: 50.0, remove: false }];
    let quota = AlterClientQuotasRequest { entries: vec![EntryData { entity, ops }], validate_only: false };
    run.0.0.call::<_, AlterClientQuotasResponse>(0, 1, quota);
    let mut response = ProduceResponse::default();
    let throttled =
        &run.slowest(ApiKey::Produce, || response = run.0.0.call(0, 9, request_to(TOPIC, &[0])))[0];
    check(throttled, "throttle", "quota");
    assert_near(stage_us(throttled, "throttle"), f64::from(response.throttle_time_ms) * 1000.0);
}

#[test]
#[ignore = "slow"]
fn waits_for_memory_for_the_disk_and_for_a_slow_reader_are_named() {
    let mut run = Recorded::on(Cluster::new(&["queued.max.request.bytes=262144"]), &[]);
    run.0.0.world.end_outliers();

    let mut batch = BatchBuilder::new(BatchHeader::default());
    batch.append(-1, None, Some(&vec![b'.'; 900_000]), &[]).unwrap();
    let large = produce_request((TOPIC, 0), batch.build().unwrap().into());
    let address = run.node(1).address;

    let behind_an_incomplete_request = run.slowest(ApiKey::Produce, || {
        let (clients, request) = (&run.0.0.clients, large.clone());
        let holder = clients.wait_for("an incomplete request", async move {
            let mut client = Client::connect(address, "holder").await.unwrap();
            let frame = client.start_request(9, &request);
            client.write(frame.slice(..frame.len() - 1)).await.unwrap();
            client
        });
        // One of them is on the same core.
        (0..3).for_each(|_| run.produce(large.clone(), (1, 1)));
        run.0.0.world.run_for(DELAY);
        clients.wait_for("the disconnection", async move { drop(holder) });
    });
    behind_an_incomplete_request[..3].iter().for_each(|it| check(it, "memory", "queued.max.request.bytes"));
    // The two slower ones have also waited for this one. Free memory is found within a retry interval of 64 ms.
    let waited_us = stage_us(&behind_an_incomplete_request[2], "memory");
    assert!((0.95 * DELAY_US..DELAY_US + 70_000.0).contains(&waited_us), "{waited_us}");

    let fetch = move |offset| async move {
        let mut client = Client::connect(address, "reader").await.unwrap();
        client.send(12, &fetch_request((TOPIC, 0), offset, 0)).await.unwrap();
        host().sleep(DELAY).await;
        client.receive::<FetchResponse>(2 * DELAY).await.unwrap();
    };
    let offset =
        run.0.0.call::<_, ProduceResponse>(0, 9, large).responses[0].partition_responses[0].base_offset;
    let unread = &run.slowest(ApiKey::Fetch, || run.0.0.clients.wait_for("the fetch", fetch(offset)))[0];
    check(unread, "send", "the client");
    assert_near(stage_us(unread, "send"), DELAY_US);

    run.0.create("closed", &[&[1]], &[]);
    run.0.0.call::<_, ProduceResponse>(0, 9, request_to("closed", &[0]));
    assert!(run.0.node(1).stop(Duration::from_secs(60)));
    run.0.node(1).start(2);
    let from_disk = run.slowest(ApiKey::Fetch, || {
        run.node(1).hang_disk(0, Hang::All);
        let mut client = run.0.0.clients.wait_for("the request", async move {
            let mut client = Client::connect(address, "reader").await.unwrap();
            client.send(12, &fetch_request(("closed", 0), 0, 5000)).await.unwrap();
            host().sleep(DELAY).await;
            client
        });
        run.node(1).release_disks();
        run.0.0.clients.wait_for("the response", async move {
            client.receive::<FetchResponse>(DELAY).await.unwrap();
        });
    });
    check(&from_disk[0], "disk_read", "reading the records");
    assert_near(stage_us(&from_disk[0], "disk_read"), DELAY_US);
    assert_eq!((from_disk[0].topic.as_deref(), from_disk[0].partition), (Some("closed"), 0));
}

//! Requests that need the controller, with and without one.

use std::collections::BTreeSet;

use protocol::messages::metadata_request::MetadataRequestTopic;
use protocol::messages::{
    CreateTopicsRequest, CreateTopicsResponse, DeleteTopicsRequest, DeleteTopicsResponse,
    FindCoordinatorRequest, FindCoordinatorResponse, InitProducerIdRequest, InitProducerIdResponse,
    MetadataRequest, MetadataResponse,
};
use reactor::host;
use test_support::metrics_page::MetricsPage;
use test_support::seeds::seeds;

use super::*;
use crate::clients::topic;

impl Run {
    fn started_with(seed: u64, settings: &[&str]) -> Self {
        let mut run = Self::with_settings(World::new(seed, false), settings);
        run.start_all();
        run.wait_for_all();
        run.world.run_for(Duration::from_secs(1));
        run
    }

    /// Creates a topic through the first broker, which thereby connects to the controller.
    fn create_by_client(&self, name: &str) {
        let request = CreateTopicsRequest { topics: vec![topic(name, 1, 1, &[])], ..Default::default() };
        assert_eq!(self.call::<_, CreateTopicsResponse>(0, 7, request).topics[0].error_code, 0);
    }

    /// The topic's partition count and the replica count of its first partition.
    fn shape_of(&self, name: &str) -> Option<(usize, usize)> {
        let controller = self.metadata();
        let partitions = controller.image().topics.by_name(name)?.partitions();
        Some((partitions.len(), partitions[0].replicas.len()))
    }

    fn timed<T>(&self, work: impl FnOnce() -> T) -> (T, Duration) {
        let started_ns = self.world.now_ns();
        (work(), Duration::from_nanos(self.world.now_ns() - started_ns))
    }

    /// Sends all requests before it reads a response.
    fn pipeline<Q: Message + 'static, A: Message + 'static>(&self, version: i16, requests: Vec<Q>) -> Vec<A> {
        let address = self.nodes[0].address;
        self.clients.wait_for(Q::NAME, async move {
            let mut client = Client::connect(address, "test").await.unwrap();
            for request in &requests {
                client.send(version, request).await.unwrap();
            }
            let mut responses = Vec::new();
            for _ in &requests {
                responses.push(client.receive(TIMEOUT).await.unwrap());
            }
            responses
        })
    }

    fn recover(&mut self) {
        self.heal();
        self.world.run_for(Duration::from_secs(40));
    }
}

fn deletion(name: &str, timeout_ms: i32) -> DeleteTopicsRequest {
    DeleteTopicsRequest { topic_names: vec![name.to_owned()], timeout_ms, ..Default::default() }
}

fn auto_create_request(name: &str) -> MetadataRequest {
    let topic = MetadataRequestTopic { name: Some(name.to_owned()), ..Default::default() };
    MetadataRequest { topics: Some(vec![topic]), allow_auto_topic_creation: true, ..Default::default() }
}

#[test]
fn a_request_fails_at_its_timeout_and_is_not_carried_out_later() {
    for seed in seeds(4) {
        let mut run = Run::started_with(seed, &[]);
        run.create_by_client("kept");
        // A partitioned controller still receives what was written to its connection once the network heals.
        if seed % 2 == 0 {
            run.stop_controller()
        } else {
            run.silence_controller()
        }
        let (responses, took) = run.timed(|| run.pipeline(5, vec![deletion("kept", 3000); 10]));
        let is_timed_out =
            |it: &DeleteTopicsResponse| it.responses[0].error_code == ErrorCode::REQUEST_TIMED_OUT.0;
        assert!(responses.iter().all(is_timed_out), "seed {seed}: {responses:?}");
        assert_eq!(took.as_secs(), 3, "seed {seed}");
        run.recover();
        assert!(run.shape_of("kept").is_some(), "seed {seed}");
    }
}

#[test]
#[ignore = "slow"]
fn a_request_outlasts_an_outage_only_if_its_client_stays() {
    for seed in seeds(4) {
        let mut run = Run::started_with(seed, &[]);
        ["kept", "deleted"].into_iter().for_each(|name| run.create_by_client(name));
        run.stop_controller();
        let address = run.nodes[0].address;
        let staying = run.clients.wait_for("two deletions", async move {
            let mut leaving = Client::connect(address, "leaves").await.unwrap();
            let mut staying = Client::connect(address, "stays").await.unwrap();
            for _ in 0..3 {
                leaving.send(5, &deletion("kept", 30_000)).await.unwrap();
            }
            staying.send(5, &deletion("deleted", 30_000)).await.unwrap();
            host().sleep(Duration::from_secs(2)).await;
            staying
        });
        run.world.run_for(Duration::from_millis(500));
        run.recover();
        assert_eq!(
            ["kept", "deleted"].map(|name| run.shape_of(name).is_some()),
            [true, false],
            "seed {seed}"
        );
        run.clients.wait_for("the connection to close", async move { drop(staying) });
    }
}

#[test]
fn requests_beyond_the_queues_limit_fail_at_once() {
    let mut run = Run::started_with(1, &[]);
    run.stop_controller();
    let address = run.nodes[0].address;
    let rejected = run.clients.wait_for("a full queue", async move {
        let mut clients = Vec::new();
        for _ in 0..20 {
            let mut client = Client::connect(address, "test").await.unwrap();
            for _ in 0..100 {
                client.send(5, &deletion("any", 30_000)).await.unwrap();
            }
            clients.push(client);
        }
        host().sleep(Duration::from_millis(500)).await;
        let mut client = Client::connect(address, "test").await.unwrap();
        client.call::<_, DeleteTopicsResponse>(5, &deletion("any", 30_000)).await.unwrap()
    });
    assert_eq!(ErrorCode(rejected.responses[0].error_code), ErrorCode::REQUEST_TIMED_OUT);
}

#[test]
fn a_member_on_which_deletion_is_disabled_does_not_forward_it() {
    let run = Run::started_with(1, &["delete.topic.enable=false"]);
    run.create_by_client("kept");
    let response: DeleteTopicsResponse = run.call(0, 5, deletion("kept", 3000));
    assert_eq!(ErrorCode(response.responses[0].error_code), ErrorCode::TOPIC_DELETION_DISABLED);
    assert!(run.shape_of("kept").is_some());
}

#[test]
fn an_auto_created_topic_uses_broker_settings_then_controller_defaults() {
    for (setting, shape) in [("num.partitions=4", (4, 3)), ("default.replication.factor=1", (1, 1))] {
        let run = Run::started_with(1, &[setting]);
        let _: MetadataResponse = run.call(0, 9, auto_create_request("new"));
        run.world.run_for(Duration::from_secs(1));
        assert_eq!(run.shape_of("new"), Some(shape), "{setting}");
    }
}

#[test]
#[ignore = "slow"]
fn auto_creation_is_forwarded_once() {
    let mut run = Run::started_with(1, &[]);
    run.silence_controller();
    let _: Vec<MetadataResponse> = run.pipeline(9, vec![auto_create_request("new"); 20]);
    run.recover();
    assert!(run.shape_of("new").is_some());
    let page = MetricsPage::parse(&run.on(&run.controllers[0], server::simulated::metrics()));
    page.assert_values(&[("requests_total request=Envelope", 1)]);
}

#[test]
fn auto_creation_times_out_without_a_controller() {
    let mut run = Run::started_with(1, &[]);
    run.stop_controller();
    let _: MetadataResponse = run.call(0, 9, auto_create_request("new"));
    let request = FindCoordinatorRequest { key: "group".to_owned(), ..Default::default() };
    let (response, took): (FindCoordinatorResponse, _) = run.timed(|| run.call(0, 3, request));
    assert_eq!((ErrorCode(response.error_code), took.as_secs()), (ErrorCode::COORDINATOR_NOT_AVAILABLE, 5));
    run.world.run_for(Duration::from_secs(1));
    run.recover();
    assert_eq!(["new", "__consumer_offsets"].map(|name| run.shape_of(name)), [None, None]);
}

#[test]
#[ignore = "slow"]
fn producers_get_ids_from_stock_without_a_controller_and_then_a_quick_error() {
    let mut run = Run::started_with(1, &[]);
    run.stop_controller();
    let request = InitProducerIdRequest { transactional_id: None, ..Default::default() };
    let batches =
        (0..10).flat_map(|_| run.pipeline::<_, InitProducerIdResponse>(4, vec![request.clone(); 100]));
    let ids: BTreeSet<i64> = batches.filter(|it| it.error_code == 0).map(|it| it.producer_id).collect();
    assert_eq!(ids.len(), 1000);
    let (response, took): (InitProducerIdResponse, _) = run.timed(|| run.call(0, 4, request.clone()));
    assert_eq!(
        (ErrorCode(response.error_code), took.as_secs()),
        (ErrorCode::COORDINATOR_LOAD_IN_PROGRESS, 0)
    );
    // The stock of producer ids is refilled even without a request.
    run.recover();
    run.stop_controller();
    let response: InitProducerIdResponse = run.call(0, 4, request);
    assert!(response.error_code == 0 && !ids.contains(&response.producer_id), "{response:?}");
}

#[test]
fn a_new_replica_has_its_directory_before_the_first_append_and_until_its_deletion() {
    for seed in seeds(20) {
        let mut run = Run::started_with(seed, &[]);
        let with_directory = |run: &Run, name: &str| {
            let path = format!("{name}-0/partition.metadata");
            run.nodes.iter().filter(|node| node.disk.contents(&path).is_some()).count()
        };
        let delete = |run: &Run, name| {
            assert_eq!(
                run.call::<_, DeleteTopicsResponse>(0, 5, deletion(name, 3000)).responses[0].error_code,
                0
            );
        };
        run.create_by_client("empty");
        // Deleted while its directory is being created.
        run.create_by_client("brief");
        delete(&run, "brief");
        run.world.run_for(Duration::from_secs(2));
        assert_eq!(["empty", "brief"].map(|name| with_directory(&run, name)), [1, 0], "seed {seed}");
        run.nodes.iter_mut().for_each(|node| node.crash(Crash::PowerLoss));
        run.wait_for_all();
        assert_eq!(with_directory(&run, "empty"), 1, "seed {seed}");
        delete(&run, "empty");
        run.world.run_for(Duration::from_secs(2));
        assert_eq!(with_directory(&run, "empty"), 0, "seed {seed}");
    }
}

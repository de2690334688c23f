//! Bounds the work that a core does between two yields. It is counted in heap operations, which unlike time
//! are the same in every run, but miss a loop that does not allocate.

use std::cell::RefCell;
use std::rc::Rc;

use protocol::messages::create_acls_request::AclCreation;
use protocol::messages::create_topics_request::CreatableTopic;
use protocol::messages::describe_configs_request::DescribeConfigsResource;
use protocol::messages::join_group_request::JoinGroupRequestProtocol;
use protocol::messages::list_offsets_request::{ListOffsetsPartition, ListOffsetsTopic};
use protocol::messages::metadata_request::MetadataRequestTopic;
use protocol::messages::produce_request::PartitionProduceData;
use protocol::messages::{
    CreateAclsRequest, CreateAclsResponse, CreateTopicsRequest, CreateTopicsResponse, DescribeAclsRequest,
    DescribeAclsResponse, DescribeConfigsRequest, DescribeConfigsResponse, DescribeLogDirsRequest,
    DescribeLogDirsResponse, JoinGroupRequest, JoinGroupResponse, ListOffsetsRequest, ListOffsetsResponse,
    Message,
};
use protocol::records::compression::Codec;
use test_support::allocations::HeapTraffic;
use test_support::seeds::seeds;

use super::*;

/// Less than one for each partition of the large topic, or for each small topic.
const OPERATIONS_MAX: usize = 1400;
const LARGE: usize = 2000;
const SMALL_TOPICS: usize = 1500;

/// A broker with one core, and the operations that have exceeded their bounds.
struct Probe {
    run: Run,
    stalls: Vec<String>,
}

impl Probe {
    fn start(settings: &[&str]) -> Self {
        let mut run = Run::new(World::new(0, false));
        run.world.end_outliers();
        run.node = Node::new(&run.world, 1, &settings.iter().map(|&it| it.to_owned()).collect::<Vec<_>>());
        run.node.disk_us_max = 0;
        run.node.start(1);
        assert!(run.world.run_until(TIMEOUT, || run.node.is_open()));
        Self { run, stalls: Vec::new() }
    }

    fn measure<Q: Message + 'static, A: Message + 'static>(
        &self,
        version: i16,
        request: Q,
    ) -> (A, HeapTraffic) {
        let (address, mut response) = (self.run.node.address, A::default());
        let calling = async move {
            let mut client = Client::connect(address, "test").await.unwrap();
            client.send(version, &request).await.unwrap();
            client.receive(TIMEOUT).await.unwrap()
        };
        let step = self
            .run
            .node
            .process()
            .largest_step_of(|| response = self.run.clients.wait_for(Q::NAME, calling));
        (response, step)
    }

    fn call<Q: Message + 'static, A: Message + 'static>(&mut self, version: i16, request: Q) -> A {
        let (response, step) = self.measure::<Q, A>(version, request);
        self.bound(Q::NAME, step.operations, OPERATIONS_MAX);
        response.for_each_error_code(version, |code| assert_eq!(code, 0, "{}", A::NAME));
        response
    }

    fn bound(&mut self, what: &str, found: usize, max: usize) {
        self.stalls.extend((found > max).then(|| format!("{what}: {found}")));
    }

    fn create(&mut self, names: &[String], partitions: usize) {
        let topic = |name: &String| CreatableTopic {
            name: name.clone(),
            num_partitions: partitions as i32,
            replication_factor: 1,
            ..Default::default()
        };
        let request = CreateTopicsRequest { topics: names.iter().map(topic).collect(), ..Default::default() };
        let _: CreateTopicsResponse = self.call(5, request);
    }

    fn count_partitions(&mut self, topic: Option<&str>) -> usize {
        let named =
            |name: &str| vec![MetadataRequestTopic { name: Some(name.to_owned()), ..Default::default() }];
        let response: MetadataResponse =
            self.call(9, MetadataRequest { topics: topic.map(named), ..Default::default() });
        response.topics.iter().map(|topic| topic.partitions.len()).sum()
    }

    /// Like the control thread, this formats the metrics outside the core.
    fn scrape(&mut self) {
        let (Run { world, node, .. }, snapshot) = (&self.run, Rc::new(RefCell::new(None)));
        let result = snapshot.clone();
        node.spawn(async move { drop(result.replace(Some(server::queries::collect_metrics().await))) });
        let step = node
            .process()
            .largest_step_of(|| assert!(world.run_until(TIMEOUT, || snapshot.borrow().is_some())));
        self.bound("scrape", step.operations, OPERATIONS_MAX);
    }

    fn finish(self) {
        assert!(self.stalls.is_empty(), "too much work without a yield: {:#?}", self.stalls);
    }
}

#[test]
#[ignore = "slow"]
fn work_on_many_partitions_yields() {
    let mut probe = Probe::start(&[]);
    let names: Vec<_> = (0..SMALL_TOPICS).map(|number| format!("small-{number}")).collect();
    names.chunks(100).for_each(|names| probe.create(names, 1));
    probe.create(&[TOPIC.to_owned()], LARGE);
    assert_eq!(probe.count_partitions(None), LARGE + SMALL_TOPICS);
    assert_eq!(probe.count_partitions(Some(TOPIC)), LARGE);
    probe.scrape();

    let dirs: DescribeLogDirsResponse = probe.call(4, DescribeLogDirsRequest { topics: None });
    assert_eq!(
        dirs.results[0].topics.iter().map(|it| it.partitions.len()).sum::<usize>(),
        LARGE + SMALL_TOPICS
    );

    let resource = |name: &String| DescribeConfigsResource {
        resource_type: 2,
        resource_name: name.clone(),
        configuration_keys: None,
    };
    let resources = names[..100].iter().map(resource).collect();
    let configs: DescribeConfigsResponse =
        probe.call(4, DescribeConfigsRequest { resources, ..Default::default() });
    assert!(configs.results.iter().map(|it| &it.resource_name).eq(&names[..100]));

    let latest =
        |partition_index| ListOffsetsPartition { partition_index, timestamp: -1, ..Default::default() };
    let topics =
        vec![ListOffsetsTopic { name: TOPIC.to_owned(), partitions: (0..1100).map(latest).collect() }];
    let offsets: ListOffsetsResponse =
        probe.call(7, ListOffsetsRequest { replica_id: -1, topics, ..Default::default() });
    let found = offsets.topics[0].partitions.iter().map(|it| (it.partition_index, it.offset));
    assert!(found.eq((0..1100).map(|index| (index, 0))));

    let idle = probe.run.node.process().largest_step_of(|| probe.run.world.run_for(Duration::from_secs(61)));
    probe.bound("periodic tasks", idle.operations, OPERATIONS_MAX);

    let request =
        DeleteTopicsRequest { topic_names: vec![TOPIC.to_owned()], timeout_ms: 60_000, ..Default::default() };
    let _: DeleteTopicsResponse = probe.call(5, request);
    let request =
        DeleteTopicsRequest { topic_names: names[..300].to_vec(), timeout_ms: 60_000, ..Default::default() };
    let _: (DeleteTopicsResponse, _) = probe.measure(5, request);
    assert_eq!(probe.count_partitions(None), SMALL_TOPICS - 300, "the removals span several images");
    probe.finish();
}

/// Requests reach the partitions of a large topic between the steps in which they are detached.
#[test]
fn a_large_topic_that_is_deleted_under_load_leaves_nothing_to_its_successor() {
    const PARTITIONS: i32 = 300;
    for seed in seeds(10) {
        let mut run = Run::new(World::new(seed, false));
        let address = run.node.address;
        run.clients = Clients::new(&run.world, &[address], PARTITIONS, History::of_one_broker());
        run.node.disk_us_max = 0;
        run.node.start(2);
        run.clients.create_topics(address, 1, &[]);
        let used: Vec<_> = (0..PARTITIONS).step_by(20).collect();
        let request = crate::activity::request_to(TOPIC, &used);
        let first = request.clone();
        run.clients.wait_for("the deletion", async move {
            let connect = async || Client::connect(address, "test").await;
            let (mut producer, mut admin) = (retry_until_ok(connect).await, retry_until_ok(connect).await);
            let _: ProduceResponse = producer.call(9, &first).await.unwrap();
            let topic_names = vec![TOPIC.to_owned()];
            let deletion = DeleteTopicsRequest { topic_names, timeout_ms: 60_000, ..Default::default() };
            admin.send(5, &deletion).await.unwrap();
            for _ in 0..100 {
                producer.send(9, &first).await.unwrap();
                host().sleep(Duration::from_micros(100)).await;
            }
            let deleted: DeleteTopicsResponse = admin.receive(TIMEOUT).await.unwrap();
            assert_eq!(deleted.responses[0].error_code, 0);
            // A request that is still on its way would rightly reach the successor.
            for _ in 0..100 {
                let _: ProduceResponse = producer.receive(TIMEOUT).await.unwrap();
            }
        });
        run.clients.create_topics(address, 1, &[]);
        let response: ProduceResponse = run.clients.wait_for("the successor's first records", async move {
            Client::connect(address, "test").await.unwrap().call(9, &request).await.unwrap()
        });
        let outcomes = &response.responses[0].partition_responses;
        assert!(
            outcomes.iter().all(|it| (it.error_code, it.base_offset) == (0, 0)),
            "seed {seed}: {outcomes:?}"
        );
    }
}

const AUTHORIZER: [&str; 2] = [
    "authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer",
    "allow.everyone.if.no.acl.found=true",
];

fn topic_acl(number: usize) -> AclCreation {
    AclCreation {
        resource_type: 2,
        resource_name: format!("other-{number}"),
        resource_pattern_type: 3,
        principal: "User:a".to_owned(),
        host: "*".to_owned(),
        operation: 3,
        permission_type: 3,
    }
}

/// A broker with a large topic and 1,100 ACLs of other topics.
fn with_many_acls() -> Probe {
    let mut probe = Probe::start(&AUTHORIZER);
    probe.create(&[TOPIC.to_owned()], LARGE);
    assert_eq!(probe.count_partitions(None), LARGE);
    let _: (CreateAclsResponse, _) =
        probe.measure(2, CreateAclsRequest { creations: (0..1100).map(topic_acl).collect() });
    probe.run.world.run_for(Duration::from_secs(1));
    probe
}

fn describe_all_acls() -> DescribeAclsRequest {
    DescribeAclsRequest {
        resource_type_filter: 1,
        resource_name_filter: None,
        pattern_type_filter: 1,
        principal_filter: None,
        host_filter: None,
        operation: 1,
        permission_type: 1,
    }
}

#[test]
fn work_with_acls_yields() {
    let mut probe = with_many_acls();
    let acls: DescribeAclsResponse = probe.call(2, describe_all_acls());
    assert_eq!(acls.resources.len(), 1100);
    probe.finish();
}

#[test]
fn a_listing_that_waits_for_its_turn_is_authorized_then() {
    let probe = with_many_acls();
    let address = probe.run.node.address;
    probe.run.clients.wait_for("the listings", async move {
        let mut client = Client::connect(address, "test").await.unwrap();
        client.send(12, &fetch_request((TOPIC, 0), 0, WAIT_MS)).await.unwrap();
        client.send(2, &describe_all_acls()).await.unwrap();
        client.send(4, &DescribeLogDirsRequest { topics: None }).await.unwrap();
        host().sleep(Duration::from_secs(1)).await;
        // The cluster's first ACL ends everybody else's access to it.
        let acl = AclCreation { resource_type: 4, resource_name: "kafka-cluster".to_owned(), ..topic_acl(0) };
        let mut admin = Client::connect(address, "admin").await.unwrap();
        let _: CreateAclsResponse = admin.call(2, &CreateAclsRequest { creations: vec![acl] }).await.unwrap();

        let _: FetchResponse = client.receive(TIMEOUT).await.unwrap();
        let acls: DescribeAclsResponse = client.receive(TIMEOUT).await.unwrap();
        let dirs: DescribeLogDirsResponse = client.receive(TIMEOUT).await.unwrap();
        assert_eq!([acls.error_code, dirs.error_code], [ErrorCode::CLUSTER_AUTHORIZATION_FAILED.0; 2]);
    });
}

/// A simulated helper thread takes 1.5 ms for a batch on average, so these outlast their request's timeout.
#[test]
#[ignore = "slow"]
fn a_partition_refuses_batches_while_its_backlog_has_timed_out() {
    const BATCHES: usize = 1200;
    let mut probe = Probe::start(&[]);
    probe.create(&[TOPIC.to_owned()], 1);
    let address = probe.run.node.address;
    probe.run.clients.wait_for("the appends", async move {
        let request = |header| {
            let mut batch = BatchBuilder::new(BatchHeader { codec: Codec::Gzip, ..header });
            batch.append(-1, None, Some(&vec![b'.'; 140_000]), &[]).unwrap();
            ProduceRequest { timeout_ms: 1000, ..produce_request((TOPIC, 0), batch.build().unwrap().into()) }
        };
        let [first, second] = [0, 1].map(|base_sequence| {
            request(BatchHeader { producer_id: 7, producer_epoch: 0, base_sequence, ..Default::default() })
        });
        let (one, mut many) = (request(BatchHeader::default()), first.clone());
        let plain = vec![one.topic_data[0].partition_data[0].clone(); BATCHES];
        many.topic_data[0].partition_data.splice(..0, plain);
        let mut client = Client::connect(address, "test").await.unwrap();
        let mut last_outcome = async |request: &ProduceRequest| {
            let mut response: ProduceResponse = client.call(9, request).await.unwrap();
            let last = response.responses[0].partition_responses.pop().unwrap();
            (ErrorCode(last.error_code), last.base_offset)
        };
        assert_eq!(last_outcome(&one).await, (ErrorCode::NONE, 0));
        assert_eq!(last_outcome(&many).await.0, ErrorCode::REQUEST_TIMED_OUT);
        assert_eq!(last_outcome(&second).await.0, ErrorCode::NOT_ENOUGH_REPLICAS);
        host().sleep(Duration::from_secs(5)).await;
        assert_eq!(last_outcome(&first).await, (ErrorCode::NONE, 1 + BATCHES as i64));
        assert_eq!(last_outcome(&second).await, (ErrorCode::NONE, 2 + BATCHES as i64));
    });
}

/// Each gzip batch that the core decompresses allocates a decoder of about 40 KiB, and an output buffer.
#[test]
fn decompression_has_a_budget_per_request() {
    let mut probe = Probe::start(&["commit_log_bytes=0"]);
    probe.create(&[TOPIC.to_owned()], 64);
    for (offset, (batches, bytes)) in (0..).zip([(64, 100), (64, 1000), (2, 900_000)]) {
        let mut batch = BatchBuilder::new(BatchHeader { codec: Codec::Gzip, ..Default::default() });
        batch.append(-1, None, Some(&vec![b'.'; bytes]), &[]).unwrap();
        let mut request = produce_request((TOPIC, 0), batch.build().unwrap().into());
        let data = &mut request.topic_data[0].partition_data;
        *data = (0..batches).map(|index| PartitionProduceData { index, ..data[0].clone() }).collect();
        let (response, step): (ProduceResponse, _) = probe.measure(9, request);
        assert!(response.responses[0].partition_responses.iter().all(|it| it.base_offset == offset));
        // The first request creates the segments.
        if offset > 0 {
            probe.bound(&format!("{batches} batches"), step.allocated_bytes, 1 << 20);
        }
    }
    probe.finish();
}

/// Produces a batch of `bytes` dots to each of the first `partitions`.
fn produce_compressed(probe: &Probe, codec: Codec, partitions: i32, bytes: usize) {
    let mut batch = BatchBuilder::new(BatchHeader { codec, ..Default::default() });
    batch.append(-1, None, Some(&vec![b'.'; bytes]), &[]).unwrap();
    let mut request = produce_request((TOPIC, 0), batch.build().unwrap().into());
    let data = &mut request.topic_data[0].partition_data;
    *data = (0..partitions).map(|index| PartitionProduceData { index, ..data[0].clone() }).collect();
    let (response, _): (ProduceResponse, _) = probe.measure(9, request);
    response.for_each_error_code(9, |code| assert_eq!(code, 0));
}

/// Follows the charges for validation, as a list of their distinct consecutive sums above zero.
fn watch_validation_memory(probe: &Probe) -> Rc<RefCell<Vec<usize>>> {
    let sums = Rc::<RefCell<Vec<usize>>>::default();
    let (found, mut last) = (sums.clone(), 0);
    probe.run.node.spawn(async move {
        loop {
            let bytes = server::simulated::validation_bytes();
            if std::mem::replace(&mut last, bytes) != bytes && bytes > 0 {
                found.borrow_mut().push(bytes);
            }
            host().sleep(Duration::from_micros(20)).await;
        }
    });
    sums
}

#[test]
fn a_batch_is_decompressed_where_the_last_expansion_predicts() {
    let mut probe = Probe::start(&["commit_log_bytes=0"]);
    probe.create(&[TOPIC.to_owned()], 1);
    let sums = watch_validation_memory(&probe);
    let helper_attempts = |(codec, bytes)| {
        produce_compressed(&probe, codec, 1, bytes);
        sums.take().len()
    };
    // The third would fit on the core, so it reaches a helper only if the core makes no attempt.
    let batches =
        [(Codec::Gzip, 700_000), (Codec::Gzip, 700_000), (Codec::Snappy, 100_000), (Codec::Snappy, 100_000)];
    assert_eq!(batches.map(helper_attempts), [2, 1, 1, 0]);
}

#[test]
fn decompression_stays_within_its_pool_and_larger_batches_pass_one_at_a_time() {
    let mut probe = Probe::start(&["commit_log_bytes=0", "memory_bytes=536870912"]);
    probe.create(&[TOPIC.to_owned()], 32);
    let sums = watch_validation_memory(&probe);
    // The pool has 32 MiB, and each of the larger batches is charged 48.
    for (partitions, bytes, peak_mib) in [(32, 1_000_000, 16..=32), (4, 5_000_000, 48..=80)] {
        produce_compressed(&probe, Codec::Zstd, partitions, bytes);
        let peak = sums.take().into_iter().max().unwrap();
        assert!(peak_mib.contains(&(peak >> 20)), "{peak} bytes for batches of {bytes}");
    }
}

/// The decision that ends the join phase cannot be divided, so its bound is per member.
#[test]
fn paced_responses_reach_all_members() {
    const MEMBERS: usize = 100;
    let mut probe = Probe::start(&["offsets.topic.num.partitions=1"]);
    let address = probe.run.node.address;
    let joining = async move {
        let request = JoinGroupRequest {
            group_id: "g".to_owned(),
            session_timeout_ms: 30_000,
            rebalance_timeout_ms: 30_000,
            protocol_type: "test".to_owned(),
            protocols: vec![JoinGroupRequestProtocol { name: "range".to_owned(), ..Default::default() }],
            ..Default::default()
        };
        let (mut members, mut listed) = (Vec::new(), 0);
        for _ in 0..MEMBERS {
            let connect =
                async || Client::connect_to_coordinator(&[address], CoordinatorType::Group, "g").await;
            let mut member = retry_until_ok(connect).await;
            member.send(3, &request).await.unwrap();
            members.push(member);
        }
        for member in &mut members {
            let response: JoinGroupResponse = member.receive(TIMEOUT).await.unwrap();
            assert_eq!(response.generation_id, 1);
            listed += response.members.len();
        }
        assert_eq!(listed, MEMBERS, "only the leader gets the members");
    };
    let step =
        probe.run.node.process().largest_step_of(|| probe.run.clients.wait_for("the rebalance", joining));
    probe.bound("JoinGroup", step.operations, 10 * MEMBERS);
    probe.finish();
}

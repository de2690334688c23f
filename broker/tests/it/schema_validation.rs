//! Topics that require schema ids, or payloads that match their schemas.

use std::time::Duration;

use protocol::error_code::ErrorCode;
use protocol::messages::describe_configs_request::DescribeConfigsResource;
use protocol::messages::{
    DescribeConfigsRequest, DescribeConfigsResponse, ProduceResponse, SchemaRegistryRequest,
    SchemaRegistryResponse,
};
use protocol::records::batch::BatchHeader;
use protocol::records::builder::BatchBuilder;
use protocol::records::compression::Codec;
use protocol::records::record::Header;
use schema::framing::Guid;
use serde_json::{Value, json};
use settings::topic_settings::{RECORD_NAME_STRATEGY, TOPIC_RECORD_NAME_STRATEGY};
use test_broker::server::Server;
use test_support::metrics_page::MetricsPage;
use test_support::polling::wait_until;
use test_support::wire::{Received, Wire, batch_of, decode_response, frame, produce_request};

const TIMEOUT: Duration = Duration::from_secs(60);
const IDS: &str = "confluent.value.schema.validation=true";
const PAYLOADS: &str = "millstream.value.payload.validation=true";
const AVRO: &str = r#"{"type":"record","name":"shop.Order","fields":[{"name":"sku","type":"string"}]}"#;
const PROTOBUF: &str =
    "syntax = \"proto3\"; package shop; message Cart { int32 size = 1; } message Line { string sku = 1; }";
const JSON: &str = r#"{"type":"object","properties":{"sku":{"type":"string"}}}"#;

struct Broker {
    server: Server,
    wire: Wire,
}

impl Broker {
    fn start() -> Self {
        let server = Server::start("schema-validation", &["--shards", "2", "--http", "127.0.0.1:0"]);
        Self { wire: Wire::connect(server.address()), server }
    }

    fn run(&self, command: &str) {
        self.server.stdout_of(&Vec::from_iter(command.split(' ')), "");
    }

    fn registry(&mut self, method: &str, target: &str, body: String) -> Value {
        let (method, target) = (method.to_owned(), target.to_owned());
        let request = SchemaRegistryRequest { method, target, body: body.into(), timeout_ms: 25_000 };
        let response: SchemaRegistryResponse = self.wire.call(0, &request);
        assert_eq!((response.error_code, response.status), (0, 200), "{response:?}");
        serde_json::from_slice(&response.body).unwrap()
    }

    fn register(&mut self, subject: &str, format: &str, text: &str) -> i32 {
        let body = json!({"schemaType": format, "schema": text}).to_string();
        self.registry("POST", &format!("/subjects/{subject}/versions"), body)["id"].as_i64().unwrap() as i32
    }

    /// Returns the base offset, or the errors of the invalid records.
    #[track_caller]
    fn produce(&mut self, topic: &str, batch: &[u8]) -> Result<i64, Vec<(i32, String)>> {
        let mut response = None;
        // On a busy host, the helper threads may take longer to load the registry than a batch waits.
        wait_until(TIMEOUT, "the batch is validated", || {
            response.insert(self.wire.produce(topic, 0, batch)).error_code != ErrorCode::NOT_ENOUGH_REPLICAS.0
        });
        let response = response.unwrap();
        if response.error_code == 0 {
            return Ok(response.base_offset);
        }
        assert_eq!(ErrorCode(response.error_code), ErrorCode::INVALID_RECORD, "{response:?}");
        assert_eq!(response.error_message, response.record_errors[0].batch_index_error_message);
        let errors = response.record_errors.into_iter();
        Err(errors.map(|it| (it.batch_index, it.batch_index_error_message.unwrap())).collect())
    }

    #[track_caller]
    fn assert_rejects(&mut self, topic: &str, batch: &[u8], reason: &str) {
        let errors = self.produce(topic, batch).unwrap_err();
        assert!(errors[0].1.contains(reason), "{errors:?}");
    }
}

fn framed(id: i32, payload: &[u8]) -> Vec<u8> {
    [&[0][..], &id.to_be_bytes(), payload].concat()
}

fn single(id: i32, payload: &[u8]) -> Vec<u8> {
    batch_of(Codec::None, &framed(id, payload))
}

fn batch(header: BatchHeader, values: &[Vec<u8>]) -> Vec<u8> {
    let mut builder = BatchBuilder::new(header);
    values.iter().for_each(|value| _ = builder.append(-1, Some(b"key"), Some(value), &[]).unwrap());
    builder.build().unwrap()
}

fn idempotent(base_sequence: i32, value: Vec<u8>) -> Vec<u8> {
    batch(BatchHeader { producer_id: 7, producer_epoch: 0, base_sequence, ..Default::default() }, &[value])
}

#[test]
fn a_record_needs_an_id_of_the_topics_subject() {
    let mut broker = Broker::start();
    broker.run(&format!("topic create t -c {IDS}"));
    broker.assert_rejects("t", &single(1, b""), "not registered");
    let (id, other) = (broker.register("t-value", "AVRO", AVRO), broker.register("u-value", "JSON", JSON));
    let values = [framed(id, b"unchecked"), b"text".to_vec(), framed(other, b"{}"), Vec::new()];
    let expected = [
        (1, "the value of record 1 has no schema id"),
        (2, "the value of record 2 has schema 2, which is not registered under subject t-value"),
        (3, "the value of record 3 has no schema id"),
    ];
    for (offset, codec) in (0..).zip(Codec::ALL) {
        let header = BatchHeader { codec, ..Default::default() };
        assert_eq!(broker.produce("t", &batch(header, &values[..1])), Ok(offset));
        let errors = broker.produce("t", &batch(header, &values)).unwrap_err();
        assert_eq!(errors, expected.map(|(index, reason)| (index, reason.to_owned())));
    }
    let many = batch(BatchHeader::default(), &vec![Vec::new(); 5000]);
    assert_eq!(broker.produce("t", &many).unwrap_err().len(), 100);
    broker.server.until_banner();
    MetricsPage::parse(&broker.server.metrics().1).assert_values(&[("schema_rejected_batches_total", 7)]);
}

#[test]
fn ids_may_be_in_headers_and_null_needs_none() {
    let mut broker = Broker::start();
    broker.run(&format!("topic create t -c {PAYLOADS} -c confluent.key.schema.validation=true"));
    let key = framed(broker.register("t-key", "AVRO", "\"long\""), b"");
    let by_id = framed(broker.register("t-value", "AVRO", AVRO), b"");
    let version = broker.registry("GET", "/subjects/t-value/versions/1", String::new());
    let by_guid = [&[1][..], &Guid::parse(version["guid"].as_str().unwrap()).unwrap().0].concat();
    let record = |key: Option<&[u8]>, value: Option<&[u8]>, ids: &[&[u8]]| {
        let headers =
            Vec::from_iter(ids.iter().map(|id| Header { key: b"__value_schema_id", value: Some(id) }));
        let mut builder = BatchBuilder::new(BatchHeader::default());
        builder.append(-1, key, value, &headers).unwrap();
        builder.build().unwrap()
    };
    assert_eq!(broker.produce("t", &record(None, None, &[])), Ok(0));
    assert_eq!(broker.produce("t", &record(Some(&key), Some(b"\x02a"), &[&by_guid])), Ok(1));
    assert_eq!(broker.produce("t", &record(None, Some(b"\x02a"), &[&key, &by_id])), Ok(2));
    broker.assert_rejects("t", &record(None, Some(b"\x04a"), &[&by_guid]), "field sku");
    broker.assert_rejects("t", &record(None, Some(b"\x02a"), &[&[1; 17]]), "not registered");
    broker.assert_rejects("t", &record(Some(&by_id), None, &[]), "the key of record 0");
    broker.assert_rejects("t", &record(Some(&key), Some(&key), &[]), "subject t-value");
}

#[test]
fn an_invalid_payload_is_rejected_with_its_record_and_field() {
    let mut broker = Broker::start();
    let cases: [(_, _, [&[u8]; 2]); 3] = [
        ("AVRO", AVRO, [b"\x02a", b"\x04a"]),
        ("PROTOBUF", PROTOBUF, [b"\x02\x02\x0a\x01a", b"\x02\x02\x0a\x01\xff"]),
        ("JSON", JSON, [br#"{"sku":"a"}"#, br#"{"sku":1}"#]),
    ];
    for (format, text, payloads) in cases {
        broker.run(&format!("topic create {format} -c {PAYLOADS} -c compression.type=lz4"));
        let id = broker.register(&format!("{format}-value"), format, text);
        let values = payloads.map(|payload| framed(id, payload));
        // The second round finds the schema parsed.
        for offset in 0..2 {
            let reason = format!("the value of record 1 does not match schema {id}: field sku");
            broker.assert_rejects(format, &batch(BatchHeader::default(), &values), &reason);
            assert_eq!(broker.produce(format, &batch_of(Codec::Gzip, &values[0])), Ok(offset));
        }
    }
}

#[test]
fn large_batches_and_those_with_many_schemas_are_checked_to_the_end() {
    let mut broker = Broker::start();
    broker.run(&format!("topic create t -c {PAYLOADS}"));
    broker.registry("PUT", "/config", json!({"compatibility": "NONE"}).to_string());
    for (sizes, last) in [(vec![2 << 20, 3 << 20], "record 1 "), (Vec::from_iter(1..=40), "record 39 ")] {
        let mut values = Vec::from_iter(sizes.into_iter().map(|size| {
            let text = json!({"type": "fixed", "name": "Block", "size": size}).to_string();
            framed(broker.register("t-value", "AVRO", &text), &vec![0; size])
        }));
        let header = BatchHeader { codec: Codec::Zstd, ..Default::default() };
        broker.produce("t", &batch(header, &values)).unwrap();
        values.last_mut().unwrap().pop();
        broker.assert_rejects("t", &batch(header, &values), last);
    }
}

#[test]
fn record_name_strategies_use_the_name_of_each_record() {
    let mut broker = Broker::start();
    for (topic, strategy, prefix) in
        [("r", RECORD_NAME_STRATEGY, ""), ("t", TOPIC_RECORD_NAME_STRATEGY, "t-")]
    {
        broker.run(&format!(
            "topic create {topic} -c {IDS} -c confluent.value.subject.name.strategy={strategy}"
        ));
        let order = broker.register(&format!("{topic}-value"), "AVRO", AVRO);
        broker.assert_rejects(topic, &single(order, b""), &format!("subject {prefix}<record name>"));
        broker.register(&format!("{prefix}shop.Order"), "AVRO", AVRO);
        let file = broker.register(&format!("{prefix}shop.Line"), "PROTOBUF", PROTOBUF);
        let values = [framed(order, b""), framed(file, &[2, 2]), framed(file, &[0])];
        assert_eq!(broker.produce(topic, &batch(BatchHeader::default(), &values[..2])), Ok(0));
        broker.assert_rejects(topic, &batch(BatchHeader::default(), &values), "record 2 has schema");
    }
}

#[test]
fn a_hard_delete_rejects_new_batches_but_not_retries() {
    let mut broker = Broker::start();
    broker.run(&format!("topic create t -c {PAYLOADS}"));
    let value = framed(broker.register("t-value", "AVRO", AVRO), b"\x02a");
    broker.registry("DELETE", "/subjects/t-value", String::new());
    assert_eq!(broker.produce("t", &idempotent(0, value.clone())), Ok(0));
    broker.registry("DELETE", "/subjects/t-value?permanent=true", String::new());
    wait_until(TIMEOUT, "the id is rejected", || {
        broker.produce("t", &batch_of(Codec::None, &value)).is_err()
    });
    assert_eq!(broker.produce("t", &idempotent(0, value.clone())), Ok(0));
    broker.assert_rejects("t", &idempotent(1, value), "not registered");
}

#[test]
fn batches_stay_in_order_while_their_schemas_are_parsed() {
    let mut broker = Broker::start();
    broker.run(&format!("topic create t -c {PAYLOADS}"));
    let ids = ["\"int\"", "\"long\""].map(|text| broker.register("t-value", "AVRO", text));
    assert_eq!(broker.produce("t", &idempotent(0, framed(ids[0], &[2]))), Ok(0));
    let sent = [(1, ids[1]), (2, ids[0]), (1, ids[1]), (3, ids[0])];
    let frames = sent.map(|(sequence, id)| {
        frame(9, 0, &produce_request("t", 0, Some(&idempotent(sequence, framed(id, &[2]))), -1))
    });
    broker.wire.send(&frames.concat()).unwrap();
    for (sequence, _) in sent {
        let Received::Frame(bytes) = broker.wire.receive(TIMEOUT) else { panic!("no response") };
        let (_, response): (_, ProduceResponse) = decode_response(&bytes, 9);
        let partition = &response.responses[0].partition_responses[0];
        assert_eq!((partition.error_code, partition.base_offset), (0, sequence.into()));
    }
}

#[test]
fn a_config_is_described_and_enforced_while_it_is_set() {
    let described = |broker: &mut Broker| {
        let topic =
            DescribeConfigsResource { resource_type: 2, resource_name: "t".into(), configuration_keys: None };
        let request = DescribeConfigsRequest { resources: vec![topic], ..Default::default() };
        let mut response: DescribeConfigsResponse = broker.wire.call(4, &request);
        let names = response.results.remove(0).configs.into_iter().map(|it| it.name);
        Vec::from_iter(names.filter(|it| it.starts_with("confluent.") || it.starts_with("millstream.")))
    };
    let mut broker = Broker::start();
    broker.run("topic create t");
    let id = broker.register("t-value", "AVRO", AVRO);
    assert_eq!(broker.produce("t", &single(99, b"")), Ok(0));
    assert!(described(&mut broker).is_empty());
    broker.run(&format!("config set topic t {IDS}"));
    assert_eq!(described(&mut broker), ["confluent.value.schema.validation"]);
    broker.assert_rejects("t", &single(99, b""), "not registered");

    // A broker that does not serve the registry still reads its topic.
    broker.server.kill();
    broker.server.set_arguments(&["--set", "schema_registry=false"]);
    broker.server.start_again();
    broker.wire = Wire::connect(broker.server.address());
    assert_eq!(broker.produce("t", &single(id, b"")), Ok(1));
    broker.assert_rejects("t", &single(99, b""), "not registered");
    broker.run("config unset topic t confluent.value.schema.validation");
    assert_eq!(broker.produce("t", &single(99, b"")), Ok(2));
}

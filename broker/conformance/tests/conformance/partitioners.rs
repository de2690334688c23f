//! The command line and the console put a key into the same partition as other clients do.

use std::collections::BTreeSet;
use std::time::Duration;

use rdkafka::config::ClientConfig;
use rdkafka::producer::{BaseProducer, BaseRecord, Producer};
use serde_json::json;
use test_broker::http::Http;
use test_broker::server::Server;
use test_broker::topics::create;

const TIMEOUT: Duration = Duration::from_secs(60);

#[test]
fn keys_can_go_where_librdkafka_puts_them() {
    let broker = Server::start("partitioner-librdkafka", &["--shards", "1"]);
    ["ours", "theirs"].iter().for_each(|topic| create(&broker, topic, 7, &[]));
    let producer: BaseProducer =
        ClientConfig::new().set("bootstrap.servers", broker.bootstrap()).create().unwrap();
    let keys = Vec::from_iter((0..50).map(|it| format!("key {it}")));
    keys.iter().for_each(|key| {
        producer.send(BaseRecord::to("theirs").key(key).payload("")).map_err(|it| it.0).unwrap()
    });
    producer.flush(TIMEOUT).unwrap();
    broker
        .stdout_of(&["produce", "ours", "-K", ":", "--partitioner", "librdkafka"], &(keys.join(":\n") + ":"));
    let [ours, theirs] = ["ours", "theirs"].map(|topic| {
        let placed = broker.stdout_of(&["consume", topic, "-e", "-f", "%p %k\n"], "");
        BTreeSet::from_iter(placed.lines().map(str::to_owned))
    });
    assert_eq!((ours.len(), ours), (50, theirs));
}

#[test]
fn produced_messages_go_where_java_puts_them() {
    let mut broker = Server::start("partitioner-java", &["--shards", "2", "--set", "console_writes=true"]);
    let api = Http::of(&mut broker);
    ["ours", "theirs"].iter().for_each(|topic| create(&broker, topic, 7, &[]));
    let mut config = ClientConfig::new();
    config.set("bootstrap.servers", broker.bootstrap()).set("partitioner", "murmur2");
    let producer: BaseProducer = config.create().unwrap();
    for key in (0..20).map(|it| format!("customer-{it}")) {
        producer.send(BaseRecord::<str, ()>::to("theirs").key(&key)).map_err(|it| it.0).unwrap();
        producer.flush(TIMEOUT).unwrap();
        let page = api.json(&format!("/v1/topics/theirs/messages?key={key}&key_partition=true"));
        let [theirs] = &page["items"].as_array().unwrap()[..] else { panic!("{page}") };
        let ours = api.ok("POST", "/v1/topics/ours/messages", &json!({"key": key}));
        assert_eq!((&ours["partition"], &ours["offset"]), (&theirs["partition"], &theirs["offset"]));
    }
}

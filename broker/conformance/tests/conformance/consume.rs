//! `millstream consume` in a group beside librdkafka.

use std::io::{BufRead, BufReader, Read};
use std::thread;
use std::time::Duration;

use client::Client;
use rdkafka::config::ClientConfig;
use rdkafka::consumer::{BaseConsumer, Consumer};
use rdkafka::message::Message;
use rustix::process::{Pid, Signal, kill_process};
use test_broker::server::Server;
use test_support::polling::wait_until;

const TIMEOUT: Duration = Duration::from_secs(60);
/// Records of 100 bytes, several times as many as a pipe holds.
const RECORDS: usize = 4000;

#[test]
fn partitions_are_shared_while_the_output_is_blocked() {
    let settings = [
        "group.initial.rebalance.delay.ms=0",
        "offsets.topic.num.partitions=1",
        "group.consumer.min.heartbeat.interval.ms=100",
        "group.consumer.heartbeat.interval.ms=100",
        "group.consumer.assignment.interval.ms=0",
    ];
    let broker = Server::start("consume", &settings.map(|it| ["--set", it]).concat());
    broker.stdout_of(&["topic", "create", "shared", "--partitions", "4"], "");
    broker
        .stdout_of(&["produce", "shared"], &(0..RECORDS).map(|it| format!("{it:099}\n")).collect::<String>());
    thread::scope(|scope| {
        scope.spawn(|| check_sharing(&broker, &mut broker.client(), "classic"));
        check_sharing(&broker, &mut broker.client(), "consumer");
    });
}

fn check_sharing(broker: &Server, client: &mut Client, protocol: &str) {
    let mut process = broker.spawn_command(&["consume", "shared", "--group", protocol]);
    wait_until(TIMEOUT, "the pipe is full", || committed(client, protocol) > 0);
    let other: BaseConsumer = ClientConfig::new()
        .set("bootstrap.servers", broker.bootstrap())
        .set("group.id", protocol)
        .set("group.protocol", protocol)
        .set("enable.auto.commit", "false")
        .create()
        .unwrap();
    other.subscribe(&["shared"]).unwrap();
    let mut received = Vec::new();
    // The other member's two partitions are read to their end while nobody reads the pipe.
    let mut finished = 0;
    wait_until(TIMEOUT, "librdkafka has read two partitions", || {
        while let Some(message) = other.poll(Duration::ZERO) {
            let message = message.unwrap();
            received.push(number(message.payload_view::<str>().unwrap().unwrap()));
            finished += usize::from(message.offset() + 1 == RECORDS as i64 / 4);
        }
        finished == 2
    });
    let taken = received.len();
    let mut output = BufReader::new(process.stdout.take().unwrap());
    received.extend(output.by_ref().lines().take(RECORDS - taken).map(|line| number(&line.unwrap())));
    kill_process(Pid::from_child(&process), Signal::INT).unwrap();
    assert_eq!(process.wait().unwrap().code(), Some(0));
    assert_eq!(output.lines().count(), 0, "{protocol}: no record is printed twice");
    received.sort_unstable();
    assert!(received.into_iter().eq(0..RECORDS), "{protocol}: each record reaches exactly one member");
    assert_eq!(committed(client, protocol), RECORDS - taken, "{protocol}");
    assert_eq!(client.group(protocol).unwrap().unwrap().members.len(), 1, "{protocol}");
}

fn number(payload: &str) -> usize {
    payload.parse().unwrap()
}

/// Returns the sum of a group's committed offsets.
fn committed(client: &mut Client, group: &str) -> usize {
    let offsets = client.retry(|client| client.committed(group)).unwrap();
    offsets.values().flat_map(|partitions| partitions.values()).sum::<i64>() as usize
}

//! `millstream consume` in a group beside librdkafka.

use std::collections::BTreeSet;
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
const PIPE_RECORDS: usize = (64 << 10) / 100;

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
    let mut output = process.stdout.take().unwrap();
    let mut first = [0; 100];
    output.read_exact(&mut first).unwrap();
    wait_until(TIMEOUT, "the first record is committed", || committed(client, protocol) == 1);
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
    let mut printed = BTreeSet::from([number(str::from_utf8(&first[..99]).unwrap())]);
    let (taken, mut twice) = (BTreeSet::from_iter(received), 0);
    let mut lines = BufReader::new(output).lines();
    while printed.len() + taken.len() - twice < RECORDS {
        let number = number(&lines.next().unwrap().unwrap());
        assert!(printed.insert(number), "{protocol}: no record is printed twice");
        if taken.contains(&number) {
            assert!(
                printed.len() <= 1 + PIPE_RECORDS,
                "{protocol}: only what the pipe held reaches both members"
            );
            twice += 1;
        }
    }
    kill_process(Pid::from_child(&process), Signal::INT).unwrap();
    assert_eq!(process.wait().unwrap().code(), Some(0));
    assert_eq!(lines.count(), 0, "{protocol}: no record is printed twice");
    assert_eq!(committed(client, protocol), RECORDS - taken.len(), "{protocol}");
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

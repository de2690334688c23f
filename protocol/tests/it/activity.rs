//! The tagged fields of DescribeActivity have the bytes that version 0.4.0 sends.

use protocol::messages::describe_activity_request::*;
use protocol::messages::describe_activity_response::*;
use protocol::messages::{DescribeActivityRequest as Request, DescribeActivityResponse as Response, Message};

/// `field` is the tag, the size and the value, in hexadecimal.
fn check<M: Message>(set: impl FnOnce(&mut M), field: &str) {
    let (mut message, field) = (M::default(), field.replace(' ', ""));
    let mut expected = message.to_bytes(0).unwrap().to_vec();
    *expected.last_mut().unwrap() = 1;
    expected
        .extend((0..field.len()).step_by(2).map(|at| u8::from_str_radix(&field[at..at + 2], 16).unwrap()));
    set(&mut message);
    assert_eq!(message.to_bytes(0).unwrap(), expected);
    assert_eq!(M::from_bytes(&expected, 0), Ok(message));
}

#[test]
fn queries_keep_their_bytes() {
    let group = Some("g".to_owned());
    check(|it: &mut Request| it.share_groups = Some(ShareGroupsQuery { group }), "00 02 0267");
    check(|it: &mut Request| it.share_groups = Some(ShareGroupsQuery { group: None }), "00 01 00");
    check(|it: &mut Request| it.memory = Some(MemoryQuery {}), "01 00");
    check(|it: &mut Request| it.health = Some(HealthQuery {}), "02 00");
    check(|it: &mut Request| it.events = Some(EventsQuery { since_ms: 5 }), "04 08 0000000000000005");
}

#[test]
fn reports_keep_their_bytes() {
    let partitions = vec![SharePartitionActivity {
        group: "g".to_owned(),
        topic: "t".to_owned(),
        partition: 9,
        in_flight: 1,
        deliveries: 2,
        redeliveries: 3,
        accepted: 4,
        discarded: 5,
        dead_letters: 6,
        dead_letter_failures: 7,
    }];
    let counts: String = (1..=7).map(|count| format!("{count:016x}")).collect();
    let field = format!("00 42 02 0267 0274 00000009 {counts} 00");
    check(|it: &mut Response| it.share_groups = Some(ShareGroupsReport { partitions }), &field);

    let amounts = |value| vec![UseAmount { name: "f".to_owned(), value }];
    let memory = Some(CoreMemory {
        used_bytes: amounts(2),
        waits: amounts(3),
        cache_hit_bytes: 4,
        cache_miss_bytes: 300,
        cache_recent_seconds: 5,
    });
    let cores = vec![CoreMemoryReport { memory: None }, CoreMemoryReport { memory }];
    let report = MemoryReport { error_code: 31, limit_bytes: 7, cores };
    check(
        |it: &mut Response| it.memory = Some(report),
        "01 13 001f 07 03 00 01 02026602 02026603 04 ac02 05 00",
    );

    let findings = vec![HealthFinding { node_id: 3, witness_id: -1, cause: 2 }];
    let report = HealthReport { error_code: 31, findings };
    check(|it: &mut Response| it.health = Some(report), "02 0d 001f 02 00000003 ffffffff 02 00");

    let (kind, description) = ("k".to_owned(), "d".to_owned());
    let events = vec![DescribedEvent { timestamp_ms: 7, core: 1, duration_us: 8, kind, description }];
    let report = EventsReport { error_code: 31, node_id: 3, unresponsive_cores: vec![5], events };
    let field = "04 25 001f 00000003 0200000005 02 0000000000000007 00000001 0000000000000008 026b 0264 00";
    check(|it: &mut Response| it.events = Some(report), field);
}

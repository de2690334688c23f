//! Topic deletion, and what is left when the broker crashes during it.

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;
use std::thread;
use std::time::Duration;

use protocol::messages::{DeleteTopicsRequest, DeleteTopicsResponse};
use protocol::records::compression::Codec;
use test_broker::server::Server;
use test_support::polling::wait_until;
use test_support::test_dir::copy_dir;
use test_support::wire::{Wire, batch_of, frame};

use super::graceful::check_numbers;

/// Removal runs in the background.
const REMOVAL_TIMEOUT: Duration = Duration::from_secs(60);

fn produce_numbers(wire: &mut Wire, topic: &str, index: i32, count: u64) {
    for number in 0..count {
        let produced = wire.produce(topic, index, &batch_of(Codec::None, &number.to_be_bytes()));
        assert_eq!(produced.error_code, 0, "{topic}-{index}: {:?}", produced.error_message);
        assert_eq!(produced.base_offset, number as i64, "{topic}-{index} begins empty");
    }
}

fn delete_request(topic: &str) -> DeleteTopicsRequest {
    DeleteTopicsRequest { topic_names: vec![topic.to_owned()], timeout_ms: 10_000, ..Default::default() }
}

pub(crate) fn delete(wire: &mut Wire, topic: &str) {
    let response: DeleteTopicsResponse = wire.call(5, &delete_request(topic));
    assert_eq!(response.responses[0].error_code, 0, "{topic} is deleted");
}

/// The topic's partition directories, including renamed ones.
fn directories(data: &Path, topic: &str) -> BTreeSet<String> {
    let entries = fs::read_dir(data).expect("the data directory");
    let names = entries.map(|entry| entry.expect("an entry").file_name().to_string_lossy().into_owned());
    names.filter(|name| name.starts_with(&format!("{topic}-"))).collect()
}

fn until_directories_are(server: &Server, topic: &str, expected: &[&str]) {
    wait_until(REMOVAL_TIMEOUT, &format!("only {expected:?} are left"), || {
        directories(&server.data(), topic).iter().eq(expected)
    });
}

/// Recreates what a crash can leave: one directory not yet renamed, and one not yet emptied.
pub(crate) fn leftovers(mut server: Server) {
    let mut wire = Wire::connect(server.address());
    wire.create_topic("gone", 2);
    produce_numbers(&mut wire, "gone", 0, 3);
    produce_numbers(&mut wire, "gone", 1, 3);
    server.kill();
    let data = server.data();
    let kept = data.join("kept");
    fs::create_dir(&kept).expect("a new directory");
    for index in 0..2 {
        copy_dir(&data.join(format!("gone-{index}")), &kept.join(index.to_string()));
    }
    server.start_again();
    delete(&mut Wire::connect(server.address()), "gone");
    until_directories_are(&server, "gone", &[]);
    server.kill();
    fs::rename(kept.join("0"), data.join("gone-0")).expect("put back");
    let aside = "gone-1.00000000000000000000000000000001-delete";
    fs::rename(kept.join("1"), data.join(aside)).expect("put back");
    server.start_again();
    let mut wire = Wire::connect(server.address());
    wire.create_topic("gone", 1);
    produce_numbers(&mut wire, "gone", 0, 5);
    until_directories_are(&server, "gone", &["gone-0"]);
    server.kill();
    server.start_again();
    check_numbers(&mut Wire::connect(server.address()), "gone", 0, 5);
}

/// Deletes and recreates a topic without a pause, so the old directory is still being removed when the new
/// one is created.
pub(crate) fn recreated(mut server: Server) {
    const PARTITIONS: i32 = 4;
    let mut wire = Wire::connect(server.address());
    for round in 0..30 {
        wire.create_topic("again", PARTITIONS);
        let count = 1 + round % 3;
        for index in 0..PARTITIONS {
            produce_numbers(&mut wire, "again", index, count);
        }
        if round % 10 == 9 {
            // An earlier deletion that is still in progress must not touch the new topic.
            thread::sleep(Duration::from_millis(300));
            for index in 0..PARTITIONS {
                check_numbers(&mut wire, "again", index, count);
            }
            server.kill();
            server.start_again();
            wire = Wire::connect(server.address());
            for index in 0..PARTITIONS {
                check_numbers(&mut wire, "again", index, count);
            }
        }
        delete(&mut wire, "again");
    }
    until_directories_are(&server, "again", &[]);
}

/// A start opens no log until it is first used.
pub(crate) fn never_opened(mut server: Server) {
    let mut wire = Wire::connect(server.address());
    wire.create_topic("asleep", 3);
    for index in 0..3 {
        produce_numbers(&mut wire, "asleep", index, 2);
    }
    assert!(server.stop().success());
    server.start_again();
    delete(&mut Wire::connect(server.address()), "asleep");
    until_directories_are(&server, "asleep", &[]);
}

/// Kills the broker at various points of a deletion.
pub(crate) fn killed(mut server: Server) {
    for round in 0..8 {
        let mut wire = Wire::connect(server.address());
        wire.create_topic("deleted", 4);
        for index in 0..4 {
            produce_numbers(&mut wire, "deleted", index, 1);
        }
        wire.send(&frame(5, 1, &delete_request("deleted"))).expect("sent");
        thread::sleep(Duration::from_micros(300 * round * round));
        server.kill();
        server.start_again();
        let mut wire = Wire::connect(server.address());
        // The second deletion's result shows whether the first was committed.
        let response: DeleteTopicsResponse = wire.call(5, &delete_request("deleted"));
        println!("round {round}: deleted again with {}", response.responses[0].error_code);
    }
    until_directories_are(&server, "deleted", &[]);
}

//! What only damage and its repair leave on disk: the scrubber's progress, and the markers of accepted gaps.

use std::fs;
use std::path::Path;
use std::time::Duration;

use protocol::records::batch::batches;
use protocol::records::compression::Codec;
use storage::format::{GAPS, SCRUB, SegmentFile, segment_file_name};
use test_broker::server::Server;
use test_support::polling::wait_until;
use test_support::test_dir::TestDir;
use test_support::wire::{Wire, batch_of};

use super::contents::{append, create};
use super::{extract, old_broker, pack};

const SETTINGS: &str = "listeners = 'PLAINTEXT://127.0.0.1:0'\ncores = 1\nlog.initial.task.delay.ms = 0\n";
/// Each has four segments of one batch. The first two lack the second segment.
const TOPICS: [&str; 3] = ["all-gaps", "one-gap", "damaged"];
static VALUE: [u8; 600_000] = [7; _];
const DAMAGE: &str = "partition damaged-0 is damaged (00000000000000000001.log, offsets 1 to 1)";

#[test]
#[ignore = "slow"]
fn accepted_gaps_and_known_damage_are_remembered() {
    let directory = extract("0.4.0-markers");
    for _ in 0..2 {
        let broker = Server::with_config(&directory, SETTINGS);
        wait_until(Duration::from_secs(60), "the damage is reported without a scrub", || {
            broker.run(&["cluster", "status"], b"").err.contains(DAMAGE)
        });
        let mut wire = Wire::connect(broker.address());
        for topic in &TOPICS[..2] {
            let served = [0, 1, 2, 3].map(|offset| {
                let records = wire.fetch(topic, 0, offset, 1).records.unwrap();
                let batch = batches(&records).next().unwrap().unwrap();
                assert!(batch.bytes().windows(VALUE.len()).any(|it| it == VALUE));
                batch.base_offset()
            });
            assert_eq!(served, [0, 2, 2, 3], "{topic}");
            broker.stdout_of(&["log", "scrub", "-t", topic], "");
        }
        broker.shut_down();
    }
}

#[test]
#[ignore = "needs MAKE_STORED_DATA"]
fn on_demand_fixtures_are_generated() {
    let directory = TestDir::new("make-markers");
    let mut broker = old_broker(&directory, SETTINGS);
    let mut wire = Wire::connect(broker.address());
    for topic in TOPICS {
        create(&mut wire, topic, 1, &[("segment.bytes", "1048576")]);
        (0..4).for_each(|offset| append(&mut wire, topic, 0, &batch_of(Codec::None, &VALUE), offset));
    }
    assert!(broker.stop().success());
    remove_segments(&directory.data());
    // A broker that rebuilds its catalogue reads every segment, and would find the damage before a scrub does.
    broker.start_again();
    let mut wire = Wire::connect(broker.address());
    for topic in TOPICS {
        wire.fetch(topic, 0, 0, 1);
    }
    assert!(broker.stop().success());
    flip_a_bit(&directory.data().join("damaged-0").join(segment_file_name(1, SegmentFile::Log)));
    broker.start_again();
    wait_until(Duration::from_secs(60), "a scrub finds the damage", || {
        broker.run(&["log", "scrub"], b"").err.contains(DAMAGE)
    });
    wait_until(Duration::from_secs(60), "the progress is saved", || {
        fs::read_to_string(directory.data().join(SCRUB)).is_ok_and(|it| it.contains("damaged"))
    });
    broker.shut_down();
    pack("new-markers", &directory);
}

fn remove_segments(data: &Path) {
    let file = |topic: &str, name: &str| data.join(format!("{topic}-0/{name}"));
    for (topic, marker) in TOPICS.into_iter().zip([GAPS, "millstream-gap-1-1"]) {
        for kind in [SegmentFile::Log, SegmentFile::OffsetIndex, SegmentFile::TimeIndex] {
            fs::remove_file(file(topic, &segment_file_name(1, kind))).unwrap();
        }
        fs::write(file(topic, marker), "").unwrap();
    }
    fs::remove_file(data.join(storage::catalogue::file_name(0))).unwrap();
}

fn flip_a_bit(segment: &Path) {
    let mut bytes = fs::read(segment).unwrap();
    bytes[1000] ^= 1;
    fs::write(segment, bytes).unwrap();
}

//! A partition as Apache Kafka leaves it in the middle of transactions: one aborted, two committed, one open.

use std::fs::{self, File};
use std::io::Write;

use protocol::records::batch::{BatchHeader, stamp};
use protocol::records::builder::BatchBuilder;
use protocol::records::compression::Codec;
use protocol::records::control::ControlRecord;
use test_broker::server::Server;
use test_support::test_dir::TestDir;
use test_support::wire::{Wire, batch_of};

pub(crate) const TOPIC: &str = "payments";
/// The producer whose transaction is open.
pub(crate) const OPEN: i64 = 9;
pub(crate) const LAST_STABLE_OFFSET: i64 = 7;
pub(crate) const HIGH_WATERMARK: i64 = 10;
/// The values that a `read_committed` consumer returns.
pub(crate) const COMMITTED: [&str; 4] = ["0", "2", "3", "6"];
/// The timestamp difference between consecutive batches.
pub(crate) const TIME_STEP_MS: i64 = 1000;

/// The kind of a batch, with its producer id.
#[derive(Clone, Copy, PartialEq)]
enum Kind {
    Plain,
    InTransaction(i64),
    Abort(i64),
    Commit(i64),
}

/// The batches from offset 1 on.
const BATCHES: [Kind; 9] = [
    Kind::InTransaction(7),
    Kind::InTransaction(8),
    Kind::Plain,
    Kind::Abort(7),
    Kind::Commit(8),
    Kind::InTransaction(7),
    Kind::InTransaction(OPEN),
    Kind::Plain,
    Kind::Commit(7),
];

/// Creates the topic with Millstream, removes all its derived files, and appends the batches to the segment.
pub(crate) fn create(directory: &TestDir, settings: &str) {
    let broker = Server::with_config(directory, settings);
    let mut wire = Wire::connect(broker.address());
    wire.create_topic(TOPIC, 1);
    assert_eq!(wire.produce(TOPIC, 0, &batch_of(Codec::None, b"0")).error_code, 0);
    broker.shut_down();
    let data = directory.data();
    for entry in fs::read_dir(&data).expect("the data directory") {
        let path = entry.expect("an entry").path();
        let name = path.file_name().unwrap_or_default().to_string_lossy().into_owned();
        if name.starts_with("millstream-") || name.ends_with("-checkpoint") || name == ".kafka_cleanshutdown"
        {
            fs::remove_file(&path).expect("a derived file can be removed");
        }
    }
    let partition = data.join(format!("{TOPIC}-0"));
    for entry in fs::read_dir(&partition).expect("the partition's directory") {
        let path = entry.expect("an entry").path();
        if path.extension().is_some_and(|kind| kind != "log" && kind != "metadata") {
            fs::remove_file(&path).expect("an index");
        }
    }
    let log = partition.join("00000000000000000000.log");
    let mut log = File::options().append(true).open(log).expect("the log");
    for (offset, kind) in (1..).zip(BATCHES) {
        log.write_all(&batch(offset, kind)).expect("written");
    }
}

fn batch(offset: i64, kind: Kind) -> Vec<u8> {
    let coordinator_epoch = 0;
    let (producer_id, marker) = match kind {
        Kind::Plain => (-1, None),
        Kind::InTransaction(producer_id) => (producer_id, None),
        Kind::Abort(producer_id) => (producer_id, Some(ControlRecord::Abort { coordinator_epoch })),
        Kind::Commit(producer_id) => (producer_id, Some(ControlRecord::Commit { coordinator_epoch })),
    };
    let before = BATCHES[..offset as usize - 1].iter().filter(|one| **one == kind).count();
    let is_data = matches!(kind, Kind::InTransaction(_));
    let base_sequence = if is_data { before as i32 } else { -1 };
    let header = BatchHeader {
        producer_id,
        producer_epoch: if producer_id < 0 { -1 } else { 0 },
        base_sequence,
        transactional: producer_id >= 0,
        control: marker.is_some(),
        ..BatchHeader::default()
    };
    let mut builder = BatchBuilder::new(header);
    let (key, value) = match marker {
        Some(marker) => (Some(marker.key().to_vec()), marker.value().expect("a marker has a value")),
        None => (None, offset.to_string().into_bytes()),
    };
    builder.append(offset * TIME_STEP_MS, key.as_deref(), Some(&value), &[]).expect("one record fits");
    let mut batch = builder.build().expect("one record fits");
    stamp(&mut batch, offset, 0, None);
    batch
}

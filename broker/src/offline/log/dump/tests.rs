//! Dumps files written by Apache Kafka and compares the output with that of Kafka's own tool.

use std::fs;

use test_support::test_dir::TestDir;

use super::*;
use crate::offline::log::kafka_files;

fn of(path: &Path) -> Arguments {
    let paths = vec![path.to_owned()];
    Arguments { paths, ..Default::default() }
}

fn dumped(path: &Path, print_data_log: bool, deep: bool) -> (Vec<String>, u32) {
    let mut bytes = Vec::new();
    let mut output = Output::to(&mut bytes, false);
    let arguments = Arguments { print_data_log, deep, ..of(path) };
    let corrupt = dump_all(&arguments, &mut output).unwrap();
    output.flush().unwrap();
    drop(output);
    let text = String::from_utf8(bytes).unwrap();
    (text.lines().filter(|line| !line.starts_with("Dumping ")).map(str::to_owned).collect(), corrupt)
}

fn assert_dump_contains(file: &str, expected: &[&str]) {
    let (lines, corrupt) = dumped(&kafka_files().join(file), true, false);
    assert_eq!(corrupt, 0, "{file}");
    for line in expected {
        assert!(lines.iter().any(|found| found == line), "{file}: no line\n{line}\nin\n{}", lines.join("\n"));
    }
}

#[test]
fn batches_and_records_are_printed_as_by_kafka() {
    assert_dump_contains(
        "clean/codecs-0/00000000000000000000.log",
        &[
            "Log starting offset: 0",
            "baseOffset: 20 lastOffset: 24 count: 5 baseSequence: 0 lastSequence: 4 producerId: 5 producerEpoch: 0 partitionLeaderEpoch: 0 isTransactional: false isControl: false deleteHorizonMs: OptionalLong.empty position: 1013 CreateTime: 1795247355686 size: 150 magic: 2 compresscodec: zstd crc: 786434071 isvalid: true",
            "| offset: 22 CreateTime: 1795247355686 keySize: 2 valueSize: 65 sequence: 2 headerKeys: [codec,none] key: k2 payload: zstd-value value value value value value value value value value ",
            "| offset: 25 CreateTime: 1795247355758 keySize: 14 valueSize: 1 sequence: -1 headerKeys: [] key: not idempotent payload: v",
        ],
    );
    assert_dump_contains(
        "clean/txn-0/00000000000000000000.log",
        &[
            "| offset: 7 CreateTime: 1795247363788 keySize: 4 valueSize: 6 sequence: -1 headerKeys: [] endTxnMarker: ABORT coordinatorEpoch: 0",
        ],
    );
    assert_dump_contains(
        "clean/compacted-0/00000000000000000000.log",
        &[
            "baseOffset: 40 lastOffset: 59 count: 10 baseSequence: 0 lastSequence: 19 producerId: 8 producerEpoch: 0 partitionLeaderEpoch: 0 isTransactional: false isControl: false deleteHorizonMs: OptionalLong[1795333761986] position: 122 CreateTime: 1795247359886 size: 301 magic: 2 compresscodec: none crc: 3044140667 isvalid: true",
            "| offset: 53 CreateTime: 1795247359886 keySize: 5 valueSize: -1 sequence: 13 headerKeys: [] key: key-3",
        ],
    );
}

#[test]
fn small_files_are_printed_as_by_kafka() {
    assert_dump_contains(
        "clean/plain-0/00000000000000000252.index",
        &["offset: 253 position: 8271", "offset: 299 position: 388737"],
    );
    assert_dump_contains(
        "clean/plain-0/00000000000000000252.timeindex",
        &["timestamp: 1795247354260 offset: 252"],
    );
    assert_dump_contains(
        "clean/txn-0/00000000000000000000.txnindex",
        &["version: 0 producerId: 10 firstOffset: 4 lastOffset: 7 lastStableOffset: 8"],
    );
    assert_dump_contains(
        "clean/txn-0/00000000000000000011.snapshot",
        &[
            "producerId: 10 producerEpoch: 3 coordinatorEpoch: 0 currentTxnFirstOffset: OptionalLong.empty lastTimestamp: 1795247364421 ",
            "producerId: 11 producerEpoch: 0 coordinatorEpoch: -1 currentTxnFirstOffset: OptionalLong[10] lastTimestamp: 1795247370466 firstSequence: 0 lastSequence: 0 lastOffset: 10 offsetDelta: 0 timestamp: 1795247370466",
        ],
    );
    assert_dump_contains("clean/txn-0/leader-epoch-checkpoint", &["0 0"]);
}

#[test]
fn records_are_printed_at_the_requested_depth() {
    let file = kafka_files().join("clean/codecs-0/00000000000000000000.log");
    let records = |print_data_log, deep| {
        let (lines, _) = dumped(&file, print_data_log, deep);
        lines.into_iter().filter(|line| line.starts_with("| ")).collect::<Vec<_>>()
    };
    assert!(records(false, false).is_empty());
    let shallow = records(false, true);
    assert_eq!(shallow.len(), 26);
    assert!(shallow[25].ends_with("headerKeys: []"), "{}", shallow[25]);
    assert_eq!(records(true, false).len(), 26);
}

#[test]
fn metadata_records_are_decoded() {
    let metadata = |bytes: &[u8]| decoded(MetadataRecord::from_bytes(bytes));
    let record = MetadataRecord::NoOp(protocol::messages::NoOpRecord {});
    assert_eq!(metadata(&record.to_bytes()), " payload: NoOp(NoOpRecord)");
    assert_eq!(metadata(b"\x07"), " payload: unreadable (metadata frame of unknown version 7)");
}

#[test]
fn directories_are_searched_and_kafkas_files_are_valid() {
    for state in ["clean", "recovered"] {
        let (lines, corrupt) = dumped(&kafka_files().join(state), true, true);
        assert_eq!(corrupt, 0, "{state}");
        assert!(lines.len() > 200, "{} lines", lines.len());
    }
}

#[test]
fn corruption_is_reported_with_its_position_and_the_dump_continues() {
    let temp_dir = TestDir::new("dump");
    let path = temp_dir.path().join("00000000000000000000.log");
    let mut bytes = fs::read(kafka_files().join("clean/trimmed-0/00000000000000000000.log")).unwrap();
    bytes[72 + 65] ^= 1;
    fs::write(&path, &bytes[..bytes.len() - 1]).unwrap();
    let (lines, corrupt) = dumped(&path, false, false);
    assert_eq!(corrupt, 1);
    assert_eq!(lines.iter().filter(|line| line.ends_with("isvalid: true")).count(), 8);
    assert_eq!(lines.iter().filter(|line| line.ends_with("isvalid: false")).count(), 1);
    assert!(lines.last().unwrap().contains(" at byte 72: checksum mismatch"), "{lines:?}");

    fs::write(&path, [&bytes[..72], &[0; 4096]].concat()).unwrap();
    let (lines, corrupt) = dumped(&path, false, false);
    assert_eq!((corrupt, lines.len()), (0, 3));
    assert!(lines[2].starts_with("4096 bytes of preallocated space from byte 72"));
}

#[test]
fn unknown_files_are_rejected() {
    let is_rejected = |path: PathBuf| {
        let mut bytes = Vec::new();
        dump_all(&of(&path), &mut Output::to(&mut bytes, false)).is_err()
    };
    assert!(is_rejected(kafka_files().join("README.md")) && is_rejected(kafka_files().join("nothing")));
    assert_eq!(metadata_snapshot("00000000000000000190-0000000001.checkpoint"), Some((190, 1)));
}

#[test]
fn remote_log_metadata_is_decoded() {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("tiering/tests/fixtures/kafka-4.4/metadata-1.log");
    let depth = Arguments { remote_log_metadata_decoder: true, ..Default::default() }.depth();
    let (mut bytes, mut progress) = (Vec::new(), Progress::beside_output(Unit::Bytes));
    let mut output = Output::to(&mut bytes, false);
    assert_eq!(dump_batches(&path, depth, &mut progress, &mut output).unwrap(), None);
    output.flush().unwrap();
    drop(output);
    let text = String::from_utf8(bytes).unwrap();
    assert!(text.contains("state: CopyStarted, start_offset: 10, last_offset: 19"), "{text}");
    assert!(text.contains("state: CopyFinished") && !text.contains("unreadable"), "{text}");
}

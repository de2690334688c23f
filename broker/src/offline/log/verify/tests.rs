//! Verifies files written by Apache Kafka, both intact and with every kind of corruption.

use std::fs;

use protocol::records::batch::BatchHeader;
use protocol::records::builder::BatchBuilder;
use storage::catalogue::{self, Entry, Frame, Header, RecoveryPoint};
use storage::checkpoint;

use test_support::test_dir::{TestDir, copy_dir};

use super::*;
use crate::offline::log::kafka_files;

/// Returns the printed findings and the number of corruptions.
fn verified(dir: &Path) -> (Vec<String>, u64) {
    let mut bytes = Vec::new();
    let mut findings = Findings::new(Output::to(&mut bytes, false));
    verify(&Arguments { dirs: vec![dir.to_owned()], deep: true }, &mut findings).unwrap();
    let corrupt = findings.corrupt;
    drop(findings);
    (String::from_utf8(bytes).unwrap().lines().map(str::to_owned).collect(), corrupt)
}

/// Asserts that there is exactly one corruption, and returns its line.
fn single_corruption(dir: &Path) -> String {
    let (mut lines, corrupt) = verified(dir);
    assert_eq!((lines.len(), corrupt), (1, 1), "{lines:?}");
    lines.pop().unwrap()
}

/// Returns a copy of Kafka's data directory, without the partition whose segments were too large for the
/// fixture.
fn kafka_data_dir(state: &str) -> TestDir {
    let temp_dir = copy_of(&kafka_files().join(state));
    fs::remove_dir_all(temp_dir.path().join("plain-0")).unwrap();
    temp_dir
}

fn copy_of(original: &Path) -> TestDir {
    let copy = TestDir::new("verify");
    copy_dir(original, copy.path());
    copy
}

fn edit(path: &Path, change: impl FnOnce(&mut Vec<u8>)) {
    let mut bytes = fs::read(path).unwrap();
    change(&mut bytes);
    fs::write(path, bytes).unwrap();
}

const CODECS: &str = "codecs-0/00000000000000000000.log";

#[test]
fn kafkas_files_are_valid() {
    for state in ["clean", "recovered"] {
        let temp_dir = kafka_data_dir(state);
        assert_eq!(verified(temp_dir.path()), (vec![], 0), "{state}");
        assert_eq!(verified(&temp_dir.path().join("txn-0")), (vec![], 0), "a single partition directory");
    }
}

#[test]
fn flipped_bit_is_reported_with_its_position() {
    let temp_dir = kafka_data_dir("clean");
    edit(&temp_dir.path().join(CODECS), |bytes| bytes[1013 + 100] ^= 4);
    let found = single_corruption(temp_dir.path());
    assert!(found.contains(CODECS) && found.contains(" at byte 1013: checksum mismatch"), "{found}");
}

#[test]
fn batches_after_a_bad_length_are_checked_too() {
    let temp_dir = kafka_data_dir("clean");
    edit(&temp_dir.path().join(CODECS), |bytes| bytes[526 + 8] = 0x7f);
    let found = single_corruption(temp_dir.path());
    assert!(found.contains(" at byte 526: a batch of 2130"), "{found}");
    assert!(found.ends_with("; offsets 5 to 9 cannot be read"), "{found}");
    edit(&temp_dir.path().join(CODECS), |bytes| bytes[1200] ^= 1);
    let (lines, corrupt) = verified(temp_dir.path());
    assert!(corrupt == 2 && lines[1].ends_with("; offsets 25 to 25 cannot be read"), "{lines:?}");
}

#[test]
fn missing_and_repeated_offsets_are_found() {
    let temp_dir = kafka_data_dir("clean");
    let log = temp_dir.path().join("trimmed-0/00000000000000000000.log");
    let intact = fs::read(&log).unwrap();
    edit(&log, |bytes| bytes.extend_from_within(..72));
    assert!(single_corruption(temp_dir.path()).contains(" at byte 720: offset 0 where 10 comes next"));
    fs::write(temp_dir.path().join("trimmed-0/00000000000000000009.log"), &intact[9 * 72..]).unwrap();
    fs::write(&log, &intact[..7 * 72]).unwrap();
    assert!(single_corruption(temp_dir.path()).contains(" at byte 504: offsets 7 to 8 are missing"));
    edit(&log, |bytes| bytes.resize(9 * 72, 0));
    assert!(single_corruption(temp_dir.path()).contains("144 zero bytes; offsets 7 to 8 cannot be read"));
}

#[test]
fn compacted_records_are_not_missing() {
    let temp_dir = kafka_data_dir("clean");
    let log = temp_dir.path().join("compacted-0/00000000000000000000.log");
    let checkpoint = temp_dir.path().join("cleaner-offset-checkpoint");
    let cleaned = fs::read(&checkpoint).unwrap();
    edit(&log, |bytes| drop(bytes.drain(..61)));
    assert_eq!(verified(temp_dir.path()), (vec![], 0));
    fs::remove_file(&checkpoint).unwrap();
    assert_eq!(verified(temp_dir.path()), (vec![], 0), "no damage leaves a gap within a file");
    fs::write(&log, b"").unwrap();
    assert!(
        single_corruption(temp_dir.path())
            .contains("offsets 0 to 59 are missing; normal only where compaction once ran")
    );
    fs::write(&checkpoint, cleaned).unwrap();
    assert_eq!(verified(temp_dir.path()), (vec![], 0));
}

#[test]
fn lost_transaction_index_is_found() {
    let temp_dir = kafka_data_dir("clean");
    fs::remove_file(temp_dir.path().join("txn-0/00000000000000000000.txnindex")).unwrap();
    assert!(
        single_corruption(temp_dir.path()).contains(".txnindex at byte 0: the transaction that was aborted")
    );
}

#[test]
fn invalid_records_in_an_intact_batch_are_found() {
    let temp_dir = kafka_data_dir("clean");
    edit(&temp_dir.path().join(CODECS), |bytes| {
        let batch = &mut bytes[1163..];
        batch[61] = 0x7e;
        let crc = protocol::crc32c::crc32c(&batch[21..]);
        batch[17..21].copy_from_slice(&crc.to_be_bytes());
    });
    assert!(single_corruption(temp_dir.path()).contains(" at byte 1163: "));
}

#[test]
fn indexes_that_disagree_are_found() {
    let temp_dir = kafka_data_dir("clean");
    let time_index = temp_dir.path().join("codecs-0/00000000000000000000.timeindex");
    edit(&time_index, |bytes| bytes[7] -= 50);
    assert!(single_corruption(temp_dir.path()).contains("nothing up to offset 25 is later than"));
    edit(&time_index, |bytes| bytes[11] = 200);
    assert!(single_corruption(temp_dir.path()).contains("beyond the segment's 1246 bytes"));
    edit(&time_index, |bytes| bytes.truncate(11));
    assert!(single_corruption(temp_dir.path()).contains(".timeindex at byte "));
    fs::remove_file(&time_index).unwrap();

    let offset_index = temp_dir.path().join("codecs-0/00000000000000000000.index");
    let entry = |offset: u32, position: u32| [offset.to_be_bytes(), position.to_be_bytes()].concat();
    fs::write(&offset_index, entry(9, 526)).unwrap();
    assert_eq!(verified(temp_dir.path()), (vec![], 0));
    fs::write(&offset_index, entry(14, 526)).unwrap();
    assert_eq!(verified(temp_dir.path()), (vec![], 0), "a follower of Kafka indexes a whole fetch");
    fs::write(&offset_index, entry(4, 526)).unwrap();
    assert!(single_corruption(temp_dir.path()).contains("offset 4 points to a batch with offsets 5 to 9"));
    fs::write(&offset_index, entry(9, 527)).unwrap();
    assert!(
        single_corruption(temp_dir.path()).contains("offset 9 points to a position where no batch starts")
    );
    fs::write(&offset_index, b"").unwrap();

    edit(&temp_dir.path().join("txn-0/00000000000000000000.txnindex"), |bytes| bytes[25] = 6);
    assert!(single_corruption(temp_dir.path()).contains("at offset 6 no transaction was aborted"));
}

#[test]
fn epochs_and_checkpoints_are_checked() {
    let temp_dir = kafka_data_dir("clean");
    fs::write(temp_dir.path().join("codecs-0/leader-epoch-checkpoint"), "0\n2\n0 0\n3 20\n").unwrap();
    let found = single_corruption(temp_dir.path());
    assert!(found.contains(" at byte 1013: leader epoch 0, but the checkpoint has 3"), "{found}");
    fs::write(temp_dir.path().join("codecs-0/leader-epoch-checkpoint"), "0\n1\n0 0\n").unwrap();

    edit(&temp_dir.path().join("txn-0/00000000000000000011.snapshot"), |bytes| bytes[12] ^= 1);
    assert!(single_corruption(temp_dir.path()).contains(".snapshot at byte 2: checksum"));
    fs::remove_file(temp_dir.path().join("txn-0/00000000000000000011.snapshot")).unwrap();
    fs::write(temp_dir.path().join("recovery-point-offset-checkpoint"), "0\n7\n").unwrap();
    assert!(single_corruption(temp_dir.path()).contains("recovery-point-offset-checkpoint"));
}

#[test]
fn torn_append_after_an_unclean_shutdown_is_not_corruption() {
    let temp_dir = kafka_data_dir("clean");
    fs::remove_file(temp_dir.path().join(".kafka_cleanshutdown")).unwrap();
    let log = temp_dir.path().join(CODECS);
    let intact = fs::read(&log).unwrap();
    fs::write(&log, [&intact[..], &[0; 8192]].concat()).unwrap();
    assert_eq!(verified(temp_dir.path()), (vec![], 0), "preallocated space");
    fs::write(&log, [&intact[..], &intact[..100]].concat()).unwrap();
    let (lines, corrupt) = verified(temp_dir.path());
    assert_eq!((lines.len(), corrupt), (1, 0));
    assert!(
        lines[0].starts_with("note: ")
            && lines[0].contains(" at byte 1246: a batch of 526 bytes where 100 are left")
    );
    // Truncation below the recovery point is corruption.
    fs::write(&log, &intact[..intact.len() - 1]).unwrap();
    let (lines, corrupt) = verified(temp_dir.path());
    assert_eq!(corrupt, 1, "{lines:?}");
    assert!(lines[0].starts_with("damaged: ") && lines[0].contains(" at byte 1163"), "{lines:?}");
    fs::write(&log, &intact[..1163]).unwrap();
    let (lines, corrupt) = verified(temp_dir.path());
    assert_eq!(corrupt, 1, "{lines:?}");
    assert!(lines[1].contains("ends at offset 25, but 25 was on stable storage"), "{lines:?}");
}

#[test]
fn torn_batch_is_classified_as_in_recovery() {
    let temp_dir = kafka_data_dir("clean");
    fs::remove_file(temp_dir.path().join(".kafka_cleanshutdown")).unwrap();
    // A partially written batch after the recovery point: one of its sectors is still zero.
    let log = temp_dir.path().join(CODECS);
    let intact = fs::read(&log).unwrap();
    let mut builder =
        BatchBuilder::new(BatchHeader { base_offset: 26, leader_epoch: 0, ..BatchHeader::default() });
    builder.append(0, None, Some(&[b'x'; 4096]), &[]).unwrap();
    let batch = builder.build().unwrap();
    fs::write(&log, [&intact[..], &batch].concat()).unwrap();
    assert_eq!(verified(temp_dir.path()), (vec![], 0));
    edit(&log, |bytes| bytes[2048..2560].fill(0));
    let (lines, corrupt) = verified(temp_dir.path());
    assert_eq!((lines.len(), corrupt), (1, 0), "{lines:?}");
    assert!(
        lines[0].starts_with("note: ") && lines[0].contains(" at byte 1246: checksum mismatch"),
        "{lines:?}"
    );
    // Every sector was written, so the batch was corrupted later.
    edit(&log, |bytes| bytes[2048..2560].fill(b'y'));
    assert!(single_corruption(temp_dir.path()).contains(" at byte 1246: checksum mismatch"));
}

#[test]
fn single_partition_is_verified_and_empty_directory_rejected() {
    let temp_dir = kafka_data_dir("clean");
    let is_rejected = |dir: &Path| {
        let mut bytes = Vec::new();
        let mut findings = Findings::new(Output::to(&mut bytes, false));
        verify(&Arguments { dirs: vec![dir.to_owned()], deep: false }, &mut findings).is_err()
    };
    assert!(!is_rejected(temp_dir.path()));
    assert!(!is_rejected(&temp_dir.path().join("txn-0")));
    assert!(is_rejected(&temp_dir.path().join("nothing")));
    assert!(is_rejected(TestDir::new("empty").path()));
}

/// Uses a Kafka data directory with its metadata log, plus a stale Millstream catalogue in which one log is
/// longer.
#[test]
fn catalogue_from_before_apache_kafka_ran_is_ignored() {
    let fixtures = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/fixtures/metadata/snapshots");
    let temp_dir = copy_of(&fixtures);
    let owner =
        checkpoint::parse_meta_properties(&fs::read(temp_dir.path().join("meta.properties")).unwrap());
    let partition = temp_dir.path().join("codecs-0");
    fs::rename(kafka_data_dir("clean").path().join("codecs-0"), &partition).unwrap();
    let topic_id = fs::read(partition.join("partition.metadata")).unwrap();
    let entry = Entry {
        topic: "codecs".to_owned(),
        topic_id: checkpoint::parse_partition_metadata(&topic_id).unwrap().0,
        recovery: RecoveryPoint { offset: 99, ..RecoveryPoint::default() },
        ..Entry::default()
    };
    let directory_id = owner.unwrap().directory_id.unwrap();
    let header = Header { core: 0, sequence: 1, directory_id, seal: None, epoch: 1 };
    let catalogue =
        [catalogue::encode(&header, &[Frame::new(&entry)]), Frame::new(&entry).as_bytes().to_vec()];
    fs::write(temp_dir.path().join(catalogue::file_name(0)), catalogue.concat()).unwrap();
    assert_eq!(verified(temp_dir.path()), (vec![], 0));
    // Pretend that only Millstream has run since the catalogue was written.
    let quorum_state = temp_dir.path().join("__cluster_metadata-0/quorum-state");
    fs::write(quorum_state, r#"{"leaderId":1,"leaderEpoch":1,"millstreamSince":1,"data_version":1}"#)
        .unwrap();
    assert!(single_corruption(temp_dir.path()).contains("ends at offset 26, but 98 was on stable storage"));
}

use std::sync::Arc;

use futures_util::FutureExt;
use protocol::ids::Uuid;

use super::*;
use crate::leader_log::tests::segment;
use crate::segment::SegmentState;
use crate::store::memory::{Fault, MemoryStore};

const LOG_BYTES: usize = 150_000;

fn example() -> (RemotePartition, RemoteSegment, SegmentIndexes) {
    let partition = RemotePartition { topic_id: Uuid([0xfb; 16]), index: 3, topic: "a.b-c".into() };
    let segment = segment(7..7 + LOG_BYTES as i64, 2, SegmentState::CopyFinished);
    let mut checksums = LogChecksums::default();
    log_bytes().chunks(50_000).for_each(|part| checksums.update(part));
    let indexes = SegmentIndexes {
        offset_index: Bytes::new(),
        time_index: "times".into(),
        producer_snapshot: "producers".into(),
        leader_epochs: "epochs".into(),
        txn_index: "aborts".into(),
        log_checksums: Some(Arc::new(checksums)),
    };
    (partition, RemoteSegment { is_txn_index_empty: false, ..segment }, indexes)
}

fn log_bytes() -> Vec<u8> {
    (0..LOG_BYTES).map(|at| (at % 251) as u8).collect()
}

#[test]
fn only_canonical_keys_are_parsed() {
    let (partition, segment, _) = example();
    let key = object_key(&partition, &segment, ObjectKind::Manifest);
    let expected =
        SegmentKey { partition, start_offset: 7, segment_id: segment.id, kind: ObjectKind::Manifest };
    assert_eq!(SegmentKey::parse(&key), Some(expected));
    let changes =
        [("/3/", "/03/"), ("/3/", "/-3/"), ("/00", "/0"), ("a.b", "x/a"), ("-c-", "ä"), ("fest", "fest.tmp")];
    for (from, to) in changes {
        assert_eq!(SegmentKey::parse(&key.replace(from, to)), None, "{to}");
    }
}

#[test]
fn manifest_is_written_last_and_deleted_first() {
    let ((partition, segment, indexes), store) = (example(), MemoryStore::new());
    let key = |kind| object_key(&partition, &segment, kind);
    let fail_indexes = || {
        store.fail_with(|_, key| key.ends_with("indexes").then_some(Fault::Refuse(ErrorKind::Unavailable)))
    };
    let objects = IndexObjects::encode(&partition, &segment, &indexes);
    fail_indexes();
    objects.clone().put(&store, &partition, &segment).now_or_never().unwrap().unwrap_err();
    assert!(store.keys().is_empty());

    store.stop_failing();
    objects.put(&store, &partition, &segment).now_or_never().unwrap().unwrap();
    assert_eq!(fetch_indexes(&store, &partition, &segment).now_or_never(), Some(Ok(indexes)));
    let manifest = fetch_manifest(&store, &key(ObjectKind::Manifest)).now_or_never().unwrap().unwrap();
    assert_eq!((&manifest.partition, &manifest.segment), (&partition, &segment));

    fail_indexes();
    delete_segment(&store, &partition, &segment).now_or_never().unwrap().unwrap_err();
    assert_eq!(store.keys(), [key(ObjectKind::Indexes)]);
}

#[test]
fn any_change_of_the_indexes_is_found() {
    let (partition, segment, indexes) = example();
    let objects = IndexObjects::encode(&partition, &segment, &indexes);
    let decode = |indexes| IndexObjects { indexes, ..objects.clone() }.decode(&partition, &segment);
    let without_trailer = SegmentIndexes { log_checksums: None, ..indexes };
    for at in 0..objects.indexes.len() {
        let mut changed = objects.indexes.to_vec();
        changed[at] ^= 1;
        assert_eq!(decode(changed.into()).unwrap_err().kind, ErrorKind::Corrupt);
        let expected = (at == without_trailer.join().0.len()).then(|| without_trailer.clone());
        assert_eq!(decode(objects.indexes.slice(..at)).ok(), expected);
    }
}

#[test]
fn checksums_verify_aligned_ranges() {
    let (checksums, mut bytes) = (example().2.log_checksums.unwrap(), log_bytes());
    let chunk = CHECKSUM_CHUNK_BYTES as usize;
    bytes[chunk - 1] ^= 1;
    assert!(checksums.verify(0, &bytes).is_err());
    assert_eq!(checksums.verify(CHECKSUM_CHUNK_BYTES, &bytes[chunk..]), Ok(()));
    assert!(checksums.verify(CHECKSUM_CHUNK_BYTES, &bytes[chunk..LOG_BYTES - 1]).is_err());
}

#[test]
fn transformed_and_foreign_manifests_are_refused() {
    let (partition, segment, indexes) = example();
    let objects = IndexObjects::encode(&partition, &segment, &indexes);
    for (from, to, kind, reason) in [
        (":false", ":true", ErrorKind::Unsupported, "compression"),
        (":false", r#":false,"encryption":{}"#, ErrorKind::Unsupported, "encryption"),
        (r#""version":"1""#, r#""version":"2""#, ErrorKind::Unsupported, "version"),
        (r#""startOffset":7"#, r#""startOffset":8"#, ErrorKind::Corrupt, "another segment"),
        (r#""topic":"a.b-c""#, r#""topic":".b-c""#, ErrorKind::Corrupt, "another segment"),
        (":150000", ":150001", ErrorKind::Corrupt, "contradicts"),
        (r#""size":9"#, r#""size":18446744073709551615"#, ErrorKind::Corrupt, "shorter"),
        (r#""size":9"#, r#""size":8"#, ErrorKind::Corrupt, "checksum"),
        ("{", "[", ErrorKind::Corrupt, "invalid manifest"),
    ] {
        let manifest = str::from_utf8(&objects.manifest).unwrap().replace(from, to).into();
        let error = IndexObjects { manifest, ..objects.clone() }.decode(&partition, &segment).unwrap_err();
        assert!(error.kind == kind && error.message.contains(reason), "{to}: {error}");
    }
}

//! A catalogue of version 2, as a killed broker left it, is read whole.
//!
//! The producers 100 to 169 each wrote a record to `t-0`, and 100 then three large ones, which rolled two
//! segments. After a checkpoint, 101 wrote two more. After another, 102 wrote one and a transaction began.
//! So the file has amendments that keep segments and that change an incomplete list of producers.

use protocol::ids::Uuid;
use storage::catalogue::decode;

const FILE: &[u8] = include_bytes!("../fixtures/catalogue-2");

#[test]
fn amendments_and_incomplete_producer_lists_of_version_2_are_read() {
    let decoded = decode(FILE, Uuid(FILE[32..48].try_into().unwrap())).unwrap();
    assert_eq!((FILE[8], decoded.damage, decoded.entries.len()), (2, None, 2));
    let entry = decoded.entries.iter().find(|it| it.topic == "t").unwrap();
    let segments: Vec<_> = entry.segments.iter().map(|it| (it.base_offset, it.next_offset)).collect();
    assert_eq!((segments, entry.recovery.offset), (vec![(0, 71), (71, 72), (72, 77)], 77));
    let listed: Vec<_> = entry.producers.iter().map(|it| (it.producer_id, it.batches.len())).collect();
    assert_eq!(listed, [(-1, 0), (0, 1), (100, 4), (101, 3), (102, 2)]);
    assert_eq!(entry.producers().first_unstable_offset(), Some(76));
}

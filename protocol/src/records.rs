//! Record batches of magic 2. Producers, logs and consumers all use the same bytes.
//!
//! ```text
//!  0  base offset             i64   stamped by the leader    \
//!  8  length of what follows  i32                             | outside the checksum, so the leader sets
//! 12  partition leader epoch  i32   stamped by the leader     | offset and epoch without recomputing it
//! 16  magic                   i8    2                         |
//! 17  CRC-32C of all below    u32                            /
//! 21  attributes              i16   bits 0-2 codec, 3 log append time, 4 transactional, 5 control,
//!                                   6 delete horizon
//! 23  last offset delta       i32   compaction leaves it, so that offsets stay known
//! 27  base timestamp          i64   of the first record; with bit 6 the time at which tombstones here may go
//! 35  max timestamp           i64   with bit 3 the time of every record
//! 43  producer id             i64   -1: not idempotent
//! 51  producer epoch          i16
//! 53  base sequence           i32   of the first record; wraps from i32::MAX to 0
//! 57  record count            i32
//! 61  records, together compressed by the codec
//! ```
//!
//! A record is a varint length, attributes (unused), timestamp and offset as varint deltas, key, value and
//! headers.
//!
//! `batch` views and stamps a batch in place, and `record` iterates over its records. `outline` iterates
//! without holding the records in memory, and `skim` summarizes them in one fast pass. `compression`
//! decompresses within a limit, `builder` builds batches, `control` reads and writes control records,
//! `aborted` filters out aborted transactions, and `produced` validates batches from clients. Magic 0 and 1
//! are rejected in requests but can be read from logs; see `legacy`.

pub mod aborted;
pub mod batch;
pub mod builder;
pub mod compression;
pub mod control;
pub mod legacy;
pub mod outline;
pub mod produced;
pub mod record;
mod skim;

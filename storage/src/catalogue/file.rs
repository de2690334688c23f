//! The catalogue file format: a header, then one frame per partition, each with its own checksum.
//!
//! ```text
//! header   magic 8, version 4, checksum 4 (of the 64 bytes that follow), core 4, flags 4, sequence 8,
//!          directory id 16, broker epoch 8, recovery points' checksum 4, frames 4, bytes of all frames 8,
//!          epoch 4, unused 4
//! frame    bytes 4 (of what follows, without padding), checksum 4 (of length and payload), 8 unused,
//!          payload (rkyv), padding to 16
//! ```
//! All numbers are little-endian. In version 2, [`Amendment`]s may follow the frames that the header counts.
//! They are frames whose unused bytes hold the log's first base offset, and are covered by the checksum.

use std::collections::BTreeMap;

use protocol::crc32c::crc32c;
use protocol::ids::Uuid;
use rkyv::rancor;
use rkyv::util::AlignedVec;

use super::amendment::Amendment;
use super::entry::{ArchivedEntry, Entry};
use crate::format::{CATALOGUE_MAGIC, CATALOGUE_VERSION, Corruption, bytes_at};

/// Records the clean-shutdown marker and the recovery point checkpoint as they were when the logs were
/// closed. If both still match, no broker (including Apache Kafka) has written to the directory since.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Seal {
    pub broker_epoch: i64,
    pub recovery_points_crc: u32,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Header {
    pub core: u32,
    /// Increases with each write, starting above that of every file read at startup.
    pub sequence: u64,
    pub directory_id: Uuid,
    /// `None` while the broker is running.
    pub seal: Option<Seal>,
    /// Leader epoch of the metadata log in the run that wrote the file. 0 if unknown, as in files of versions
    /// that did not record it.
    pub epoch: i32,
}

/// One partition's entry in its on-disk encoding.
#[derive(Clone, Debug)]
pub struct Frame(Vec<u8>);

/// The readable part of a catalogue file.
#[derive(Debug)]
pub struct Decoded {
    pub header: Header,
    pub entries: Vec<Entry>,
    /// The corruption at which decoding stopped, if any.
    pub damage: Option<Corruption>,
}

/// A core's file name, such as `millstream-catalogue-3`.
pub fn file_name(core: u32) -> String {
    format!("{NAME}{core}")
}

pub fn parse_file_name(name: &str) -> Option<u32> {
    let core = name.strip_prefix(NAME)?.parse().ok()?;
    (file_name(core) == name).then_some(core)
}

impl Frame {
    pub fn new(entry: &Entry) -> Self {
        Self::encode(entry, 0)
    }

    pub fn amending(amendment: &Amendment) -> Self {
        Self::encode(&amendment.entry, amendment.first_offset)
    }

    fn encode(entry: &Entry, first_offset: i64) -> Self {
        let payload = rkyv::to_bytes::<rancor::Panic>(entry).expect("serializing to memory cannot fail");
        let mut frame = Vec::with_capacity((FRAME_HEADER_BYTES + payload.len()).next_multiple_of(ALIGNMENT));
        let len = u32::try_from(payload.len()).expect("an entry's length fits in u32");
        frame.extend(len.to_le_bytes());
        frame.extend([0; 4]);
        frame.extend(first_offset.to_le_bytes());
        frame.extend_from_slice(&payload);
        let crc = frame_crc(&frame);
        frame[4..8].copy_from_slice(&crc.to_le_bytes());
        frame.resize(frame.len().next_multiple_of(ALIGNMENT), 0);
        Self(frame)
    }

    pub fn as_bytes(&self) -> &[u8] {
        &self.0
    }
}

/// Encodes the file header for `frames`, which follow it in the file.
pub fn encode(header: &Header, frames: &[Frame]) -> Vec<u8> {
    let bytes: usize = frames.iter().map(|frame| frame.0.len()).sum();
    let mut out = Vec::with_capacity(HEADER_BYTES);
    out.extend(CATALOGUE_MAGIC);
    out.extend(CATALOGUE_VERSION.to_le_bytes());
    out.extend([0; 4]);
    out.extend(header.core.to_le_bytes());
    out.extend(u32::from(header.seal.is_some()).to_le_bytes());
    out.extend(header.sequence.to_le_bytes());
    out.extend(header.directory_id.0);
    let seal = header.seal.unwrap_or(Seal { broker_epoch: -1, recovery_points_crc: 0 });
    out.extend(seal.broker_epoch.to_le_bytes());
    out.extend(seal.recovery_points_crc.to_le_bytes());
    out.extend(u32::try_from(frames.len()).expect("the partition count fits in u32").to_le_bytes());
    out.extend((bytes as u64).to_le_bytes());
    out.extend(header.epoch.to_le_bytes());
    out.resize(HEADER_BYTES, 0);
    let crc = crc32c(&out[HEADER_CHECKED_FROM..]);
    out[12..HEADER_CHECKED_FROM].copy_from_slice(&crc.to_le_bytes());
    out
}

/// Decodes a catalogue file. An error means that none of it is usable. Entries before a corrupt frame are
/// valid.
pub fn decode(bytes: &[u8], directory_id: Uuid) -> Result<Decoded, Corruption> {
    let (header, count, frame_bytes) = decode_header(bytes)?;
    if header.directory_id != directory_id {
        return Err(Corruption::new(
            32,
            format!("catalogue belongs to directory {}, not {directory_id}", header.directory_id),
        ));
    }
    let mut decoded = Decoded { header, entries: Vec::new(), damage: None };
    let mut at = HEADER_BYTES;
    let may_be_amended = decoded.header.seal.is_none();
    while at < bytes.len() && !(may_be_amended && decoded.entries.len() == count as usize) {
        match decode_frame(&bytes[at..]) {
            Ok((entry, length)) => {
                decoded.entries.push(entry);
                at += length;
            }
            Err(found) => {
                decoded.damage = Some(Corruption::new(at, found));
                return Ok(decoded);
            }
        }
    }
    if decoded.entries.len() as u64 != u64::from(count) || (at - HEADER_BYTES) as u64 != frame_bytes {
        let found = format!("found {} partitions, but the header announced {count}", decoded.entries.len());
        decoded.damage = Some(Corruption::new(at, found));
    } else if at < bytes.len() {
        amend(&mut decoded.entries, &bytes[at..]);
        decoded.entries.retain(|entry| {
            let Some(found) = entry.find_inconsistency() else { return true };
            decoded.damage =
                Some(Corruption::new(at, format!("{}-{}: {found}", entry.topic, entry.partition)));
            false
        });
    }
    Ok(decoded)
}

/// Stops at the first invalid amendment, because a crash may tear them. The entries are then merely older.
fn amend(entries: &mut Vec<Entry>, mut bytes: &[u8]) {
    let key = |entry: &Entry| (entry.topic.clone(), entry.partition);
    let mut places: BTreeMap<_, _> = entries.iter().map(key).zip(0..).collect();
    while let Ok((entry, length)) = decode_frame(bytes) {
        let at = *places.entry(key(&entry)).or_insert(entries.len());
        let (amendment, mut new) =
            (Amendment::new(i64::from_le_bytes(bytes_at(bytes, 8)), entry), Entry::default());
        if !amendment.apply(entries.get_mut(at).unwrap_or(&mut new)) {
            return;
        }
        if at == entries.len() {
            entries.push(new);
        }
        bytes = &bytes[length..];
    }
}

fn decode_header(bytes: &[u8]) -> Result<(Header, u32, u64), Corruption> {
    if bytes.len() < HEADER_BYTES {
        return Err(Corruption::new(bytes.len(), "catalogue header is truncated"));
    }
    let int = |at| u32::from_le_bytes(bytes_at(bytes, at));
    let long = |at| u64::from_le_bytes(bytes_at(bytes, at));
    if bytes[..8] != CATALOGUE_MAGIC {
        return Err(Corruption::new(0, "not a catalogue file (wrong magic number)"));
    }
    if !(1..=CATALOGUE_VERSION).contains(&int(8)) {
        return Err(Corruption::new(
            8,
            format!("unsupported catalogue version {}, expected {CATALOGUE_VERSION}", int(8)),
        ));
    }
    if int(12) != crc32c(&bytes[HEADER_CHECKED_FROM..HEADER_BYTES]) {
        return Err(Corruption::new(12, "catalogue header checksum mismatch"));
    }
    let seal = Seal { broker_epoch: i64::from_le_bytes(bytes_at(bytes, 48)), recovery_points_crc: int(56) };
    let header = Header {
        core: int(16),
        sequence: long(24),
        directory_id: Uuid(bytes_at(bytes, 32)),
        seal: (int(20) == 1).then_some(seal),
        epoch: i32::from_le_bytes(bytes_at(bytes, 72)),
    };
    Ok((header, int(60), long(64)))
}

/// Decodes one entry and returns it with its encoded length.
fn decode_frame(bytes: &[u8]) -> Result<(Entry, usize), String> {
    if bytes.len() < FRAME_HEADER_BYTES {
        return Err("catalogue frame header is truncated".to_owned());
    }
    let len = u32::from_le_bytes(bytes_at(bytes, 0)) as usize;
    let end = FRAME_HEADER_BYTES + len;
    let Some(frame) = bytes.get(..end) else {
        return Err(format!(
            "catalogue frame needs {len} bytes, but only {} remain",
            bytes.len() - FRAME_HEADER_BYTES
        ));
    };
    if u32::from_le_bytes(bytes_at(bytes, 4)) != frame_crc(frame) {
        return Err("catalogue frame checksum mismatch".to_owned());
    }
    // `rkyv::access` validates every internal reference before it is dereferenced.
    let mut aligned = AlignedVec::<ALIGNMENT>::with_capacity(len);
    aligned.extend_from_slice(&frame[FRAME_HEADER_BYTES..]);
    let archived =
        rkyv::access::<ArchivedEntry, rancor::Error>(&aligned).map_err(|error| error.to_string())?;
    let entry = rkyv::deserialize::<Entry, rancor::Error>(archived).map_err(|error| error.to_string())?;
    match entry.find_inconsistency() {
        None => Ok((entry, end.next_multiple_of(ALIGNMENT).min(bytes.len()))),
        Some(found) => Err(format!("{}-{}: {found}", entry.topic, entry.partition)),
    }
}

/// Checksum of the length, the payload and the first base offset. Version 1's zeros add nothing.
fn frame_crc(frame: &[u8]) -> u32 {
    let of_offset = crc32c(&frame[8..FRAME_HEADER_BYTES]) ^ crc32c(&[0; 8]);
    crc32c(&frame[FRAME_HEADER_BYTES..]) ^ crc32c(&frame[..4]) ^ of_offset
}

const NAME: &str = "millstream-catalogue-";
const HEADER_BYTES: usize = 80;
const HEADER_CHECKED_FROM: usize = 16;
const FRAME_HEADER_BYTES: usize = 16;
const ALIGNMENT: usize = 16;

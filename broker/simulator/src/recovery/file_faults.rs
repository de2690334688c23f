//! Flips a bit in, or removes, one file of a stopped broker. It first chooses a kind of file among those that
//! exist, so that rare kinds are hit as often as common ones, and new kinds need no change here.

use std::collections::BTreeMap;

use protocol::records::batch::batches;
use storage::catalogue;
use storage::checkpoint::parse_partition_metadata;
use storage::disk::memory::{MemoryDisk, Random};
use storage::format::META_PROPERTIES;

use super::corruption::{Corruption, Place, Segment};
use super::downtime::{complete, directory_id, remove, stored_end};
use super::model::{Model, Topic};
use super::partition::Partition;
use crate::node::Node;
use crate::world::World;

/// Returns false if there is no file to corruption.
pub(super) fn inflict(world: &World, node: &Node, model: &mut Model, random: &mut Random) -> bool {
    let Some((disk, path)) = choose_file(node, model, random) else { return false };
    let mut bytes = disk.contents(&path).unwrap_or_default();
    let flipped = (!bytes.is_empty() && random.one_in(2)).then(|| choose_position(&bytes, random));
    let topic_id = parse_partition_metadata(&bytes).ok();
    flipped.into_iter().for_each(|position| bytes[position] ^= 1 << random.below(8));
    let is_other_topic = parse_partition_metadata(&bytes).is_ok_and(|it| Some(it) != topic_id);
    let owner = path.split_once('/').map(|(directory, _)| partition_of(directory));
    if owner.is_none() {
        // The oracle demands all that the segments hold now, so a later power loss must not take any of it.
        node.disks()
            .iter()
            .for_each(|disk| complete(disk.sync_file_system()).expect("the faults have ended"));
    }
    for partition in &mut model.partitions {
        let place = match owner {
            None => Place::Shared { stored_end: stored_end(node, &partition.name()) },
            Some(owner) if owner != partition.name() => continue,
            Some(_) if path.ends_with(".log") => Place::Segment(describe_segment(
                &disk,
                &path,
                flipped,
                partition,
                model.topics[partition.topic],
            )),
            Some(_) if is_other_topic => Place::TopicId,
            Some(_) => Place::Own,
        };
        partition.corruption.push(Corruption { path: path.clone(), flipped, place, is_checked: false });
    }
    model.has_shared_corruption |= owner.is_none();
    model.last_corruption =
        Corruption { path: path.clone(), flipped, place: Place::Own, is_checked: false }.to_string();
    world.record_damage();
    world.trace(format_args!("corruption: {}", model.last_corruption));
    match flipped {
        Some(_) => disk.put(&path, &bytes),
        None => remove(&disk, &path),
    }
    true
}

fn choose_file(node: &Node, model: &Model, random: &mut Random) -> Option<(MemoryDisk, String)> {
    let names: Vec<String> = model.partitions.iter().map(Partition::name).collect();
    let mut kinds: BTreeMap<String, Vec<(MemoryDisk, String)>> = BTreeMap::new();
    for disk in node.disks() {
        let paths = disk.paths();
        for path in &paths {
            let is_eligible = match path.split_once('/') {
                Some((directory, _)) => names.iter().any(|name| name == partition_of(directory)),
                // Among the directories, only an empty one is a marker.
                None => {
                    path != META_PROPERTIES && !paths.iter().any(|it| it.starts_with(&format!("{path}/")))
                }
            };
            if is_eligible {
                kinds.entry(kind_of(path)).or_default().push((disk.clone(), path.clone()));
            }
        }
    }
    // The files with records get a larger share.
    let favored = ["millstream-commit", "millstream-commit", ".log"].get(random.below(8) as usize);
    let favored = kinds.iter().find(|(kind, _)| favored.is_some_and(|part| kind.contains(part)));
    let (_, files) = favored.or_else(|| kinds.iter().nth(random.below(kinds.len() as u64) as usize))?;
    Some(files[random.below(files.len() as u64) as usize].clone())
}

/// A file's name without the parts that vary: numbers and ids.
fn kind_of(path: &str) -> String {
    let name = path.rsplit('/').next().unwrap_or(path);
    name.split_inclusive(['-', '.']).filter(|part| !part.contains(|it: char| it.is_ascii_digit())).collect()
}

/// The partition that uses a directory, or will when its move is complete.
fn partition_of(directory: &str) -> &str {
    directory.strip_suffix("-future").and_then(|it| it.split_once('.')).map_or(directory, |(name, _)| name)
}

/// Usually avoids the zeros with which segments and commit logs are padded.
fn choose_position(bytes: &[u8], random: &mut Random) -> usize {
    const PIECE_BYTES: usize = 32;
    let pieces = bytes.chunks(PIECE_BYTES).enumerate();
    let used: Vec<_> = pieces.filter(|(_, piece)| **piece != [0; PIECE_BYTES]).collect();
    match used.get(random.below(used.len() as u64) as usize) {
        Some((at, piece)) if !random.one_in(8) => {
            at * PIECE_BYTES + random.below(piece.len() as u64) as usize
        }
        _ => random.below(bytes.len() as u64) as usize,
    }
}

fn describe_segment(
    disk: &MemoryDisk,
    path: &str,
    flipped: Option<usize>,
    partition: &Partition,
    topic: Topic,
) -> Segment {
    let directory = path.split('/').next().unwrap_or_default();
    let base_of =
        |path: &str| path.strip_prefix(directory)?.strip_prefix('/')?.strip_suffix(".log")?.parse().ok();
    let bases: Vec<i64> = disk.paths().iter().filter_map(|path| base_of(path)).collect();
    let base = base_of(path).expect("a segment is named after its base offset");
    let next = bases.iter().copied().find(|it| *it > base).unwrap_or(i64::MAX);
    let known = directory_id(disk).and_then(|id| complete(catalogue::read_all(disk, id, 0)).ok());
    let entry = known.and_then(|mut it| it.entries.remove(&(partition.topic.to_owned(), partition.index)));
    let entry =
        entry.filter(|it| matches!(topic, Topic::Created(id) | Topic::Deleting(id) if id.0 == it.topic_id));
    let (bytes, mut start) = (disk.contents(path).unwrap_or_default(), 0);
    let flipped_batch = batches(&bytes).map_while(Result::ok).find_map(|batch| {
        let within = flipped?.checked_sub(start).filter(|within| *within < batch.batch_len());
        start += batch.batch_len();
        Some((batch.base_offset(), within?))
    });
    let recovery_point = entry.map_or(0, |entry| entry.recovery.offset);
    Segment { offsets: base..next, is_oldest: bases[0] == base, recovery_point, flipped_batch }
}

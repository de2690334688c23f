//! The layout of a data directory: its partition directories and its identity.
//!
//! The caller that opens a real data directory first locks it, with a POSIX record lock on [`format::LOCK`]
//! held for the life of the process. Kafka locks the same file in the same way.

use protocol::ids::Uuid;

use crate::Error;
use crate::checkpoint::{
    MetaProperties, parse_meta_properties, print_meta_properties, read_small_file, write_atomically,
};
use crate::disk::Disk;
use crate::format::{self, Corruption};

/// The parsed name of a partition directory.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct PartitionDirName {
    pub topic: String,
    pub partition: i32,
    pub state: PartitionDirState,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum PartitionDirState {
    InUse,
    /// `-delete`: renamed and pending deletion.
    Deleted,
    /// `-future`: a future replica that will replace the one in another data directory.
    Future,
    /// `-stray`: a partition that is not assigned to this broker.
    Stray,
}

/// The subdirectories of a data directory. Each list is sorted by name.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Listing {
    /// Partitions in use, with their directory names.
    pub partitions: Vec<(String, PartitionDirName)>,
    /// Directories with a `-delete`, `-future` or `-stray` suffix.
    pub set_aside: Vec<(String, PartitionDirName)>,
    /// Unrecognized directories. They are reported and left untouched.
    pub unknown: Vec<String>,
}

/// A partition's directory name, such as `plain-0`.
pub fn partition_dir_name(topic: &str, partition: i32) -> String {
    format!("{topic}-{partition}")
}

/// A directory name with a state suffix, such as `plain-0.fff1961972b1451dbbad90ad5fe762e0-delete`. A fresh
/// `id` keeps it unique. The topic is shortened if the name would be too long.
pub fn suffixed_dir_name(topic: &str, partition: i32, state: PartitionDirState, id: Uuid) -> String {
    let Some((_, suffix)) = SUFFIXES.iter().find(|(known, _)| *known == state) else {
        return partition_dir_name(topic, partition);
    };
    let tail = format!("-{partition}.{:032x}{suffix}", u128::from_be_bytes(id.0));
    let topic_bytes_max = FILE_NAME_BYTES_MAX - tail.len();
    // Topic names are ASCII. Should one not be, shorten it at a character boundary.
    let topic_len =
        (0..=topic.len().min(topic_bytes_max)).rev().find(|at| topic.is_char_boundary(*at)).unwrap_or(0);
    format!("{}{tail}", &topic[..topic_len])
}

/// Returns `None` if `name` is not the name of a partition directory.
pub fn parse_partition_dir_name(name: &str) -> Option<PartitionDirName> {
    let suffixed = SUFFIXES.iter().find_map(|(state, suffix)| {
        let (partition, id) = name.strip_suffix(suffix)?.rsplit_once('.')?;
        let is_id = id.len() == 32 && id.bytes().all(|byte| byte.is_ascii_hexdigit());
        is_id.then_some((*state, partition))
    });
    let (state, plain) = suffixed.unwrap_or((PartitionDirState::InUse, name));
    let (topic, digits) = plain.rsplit_once('-')?;
    let partition: i32 = digits.parse().ok()?;
    // Accept only the canonical spelling, or `a-0` and `a-00` would be the same partition.
    let is_canonical = partition >= 0 && partition.to_string() == digits;
    (is_canonical && is_topic_name(topic)).then(|| PartitionDirName {
        topic: topic.to_owned(),
        partition,
        state,
    })
}

/// Lists the partition directories in a data directory.
pub async fn list_partitions(disk: &dyn Disk) -> Result<Listing, Error> {
    let mut listing = Listing::default();
    for entry in disk.list("").await.map_err(|error| Error::io("", error))? {
        if !entry.is_dir {
            continue;
        }
        match parse_partition_dir_name(&entry.name) {
            // The controller opens the metadata log itself.
            _ if entry.name == format::METADATA_LOG => listing.unknown.push(entry.name),
            Some(directory) if directory.state == PartitionDirState::InUse => {
                listing.partitions.push((entry.name, directory))
            }
            Some(directory) => listing.set_aside.push((entry.name, directory)),
            None => listing.unknown.push(entry.name),
        }
    }
    Ok(listing)
}

/// Verifies that the data directory belongs to this cluster and node, and fails otherwise. A directory
/// without an identity gets one, with `fresh_id` as its directory id.
pub async fn identify(
    disk: &dyn Disk,
    cluster_id: &str,
    node_id: i32,
    fresh_id: Uuid,
) -> Result<MetaProperties, Error> {
    let path = format::META_PROPERTIES;
    let found = read_identity(disk).await?;
    if let Some(found) = &found {
        let mismatch = |message: String| Err(Corruption::new(0, message).at(path));
        if found.cluster_id != cluster_id {
            return mismatch(format!(
                "the directory belongs to cluster {}, not {cluster_id}",
                found.cluster_id
            ));
        }
        if found.node_id != node_id {
            return mismatch(format!("the directory belongs to node {}, not {node_id}", found.node_id));
        }
        if found.directory_id.is_some() {
            return Ok(found.clone());
        }
    }
    let properties =
        MetaProperties { cluster_id: cluster_id.to_owned(), node_id, directory_id: Some(fresh_id) };
    write_atomically(disk, path, print_meta_properties(&properties)).await?;
    Ok(properties)
}

/// Reads `meta.properties`, if it exists.
pub(crate) async fn read_identity(disk: &dyn Disk) -> Result<Option<MetaProperties>, Error> {
    let path = format::META_PROPERTIES;
    let Some(bytes) = read_small_file(disk, path, META_PROPERTIES_BYTES_MAX).await? else { return Ok(None) };
    parse_meta_properties(&bytes).map(Some).map_err(|corruption| corruption.at(path))
}

fn is_topic_name(name: &str) -> bool {
    let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || matches!(byte, b'.' | b'_' | b'-');
    (1..=TOPIC_NAME_BYTES_MAX).contains(&name.len())
        && name != "."
        && name != ".."
        && name.bytes().all(is_allowed)
}

const SUFFIXES: [(PartitionDirState, &str); 3] = [
    (PartitionDirState::Deleted, "-delete"),
    (PartitionDirState::Future, "-future"),
    (PartitionDirState::Stray, "-stray"),
];
const TOPIC_NAME_BYTES_MAX: usize = 249;
const FILE_NAME_BYTES_MAX: usize = 255;
const META_PROPERTIES_BYTES_MAX: usize = 64 << 10;

#[cfg(test)]
mod tests {
    use super::*;
    use crate::disk::memory::{Executor, MemoryDisk};

    fn directory(topic: &str, partition: i32, state: PartitionDirState) -> Option<PartitionDirName> {
        Some(PartitionDirName { topic: topic.to_owned(), partition, state })
    }

    #[test]
    fn directory_names_match_kafka() {
        assert_eq!(
            parse_partition_dir_name("two-parts-12"),
            directory("two-parts", 12, PartitionDirState::InUse)
        );
        assert_eq!(
            parse_partition_dir_name("a.b-delete-0"),
            directory("a.b-delete", 0, PartitionDirState::InUse)
        );
        let kafkas = "to-be-deleted-0.fff1961972b1451dbbad90ad5fe762e0-delete";
        assert_eq!(
            parse_partition_dir_name(kafkas),
            directory("to-be-deleted", 0, PartitionDirState::Deleted)
        );
        for name in [
            "plain",
            "-0",
            "plain-",
            "plain-00",
            "plain-+1",
            "plain--1",
            "pl ain-0",
            "plain-2147483648",
            "..-0",
        ] {
            let parsed = parse_partition_dir_name(name);
            assert!(parsed.is_none() || name == "plain--1", "{name}: {parsed:?}");
        }
        assert_eq!(parse_partition_dir_name("plain-0.1234-delete"), None);
    }

    #[test]
    fn suffixed_name_round_trips_and_is_never_too_long() {
        let id = Uuid([0xab; 16]);
        for state in [PartitionDirState::Deleted, PartitionDirState::Future, PartitionDirState::Stray] {
            let name = suffixed_dir_name("plain", 3, state, id);
            assert_eq!(parse_partition_dir_name(&name), directory("plain", 3, state));
        }
        let long = "t".repeat(TOPIC_NAME_BYTES_MAX);
        let name = suffixed_dir_name(&long, i32::MAX, PartitionDirState::Deleted, id);
        assert_eq!(name.len(), FILE_NAME_BYTES_MAX);
        assert!(parse_partition_dir_name(&name).is_some());
    }

    #[test]
    fn listing_separates_partitions_from_other_entries() {
        let disk = MemoryDisk::new(1);
        for path in
            ["b-1/x", "a-0/x", "gone-0.fff1961972b1451dbbad90ad5fe762e0-delete/x", "lost+found/x", "file-0"]
        {
            disk.put(path, b"");
        }
        disk.put("__cluster_metadata-0/x", b"");
        let listing = Executor::new(1).block_on(list_partitions(&disk)).unwrap();
        let names = |directories: &[(String, PartitionDirName)]| {
            directories.iter().map(|(name, _)| name.clone()).collect::<Vec<_>>()
        };
        assert_eq!(names(&listing.partitions), ["a-0", "b-1"]);
        assert_eq!(names(&listing.set_aside), ["gone-0.fff1961972b1451dbbad90ad5fe762e0-delete"]);
        assert_eq!(listing.unknown, ["__cluster_metadata-0", "lost+found"]);
    }

    #[test]
    fn directory_of_another_cluster_or_node_is_rejected() {
        let disk = MemoryDisk::new(1);
        let claim = |cluster: &'static str, node, id| {
            let disk = disk.clone();
            Executor::new(1).block_on(async move { identify(&disk, cluster, node, Uuid([id; 16])).await })
        };
        let first = claim("c", 1, 7).unwrap();
        assert_eq!(first.directory_id, Some(Uuid([7; 16])));
        assert_eq!(claim("c", 1, 8).unwrap(), first);
        assert!(claim("other", 1, 8).unwrap_err().to_string().contains("belongs to cluster c"));
        assert!(claim("c", 2, 8).unwrap_err().to_string().contains("belongs to node 1"));
        assert!(disk.is_durable("meta.properties"));
    }

    #[test]
    fn directory_formatted_without_an_id_gets_one() {
        let disk = MemoryDisk::new(1);
        disk.put("meta.properties", b"version=1\nnode.id=1\ncluster.id=c\n");
        let properties = Executor::new(1).block_on(identify(&disk, "c", 1, Uuid([5; 16]))).unwrap();
        assert_eq!(properties.directory_id, Some(Uuid([5; 16])));
        assert_eq!(Executor::new(1).block_on(read_identity(&disk)).unwrap(), Some(properties));
    }
}

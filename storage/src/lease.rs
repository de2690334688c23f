//! A log's *lease* determines which frames of the commit logs belong to it, and which commit logs must exist.
//!
//! A log takes a lease before its first frame, and releases it once its segments have all its records: before
//! it reuses an offset, and when it is idle or closed. So the frames of one lease never contradict each
//! other, their offsets order them, and it does not matter which files hold them. The lease is the name of an
//! empty file in the log's directory. It moves with the directory, and changing it needs no free space.

use std::fmt;
use std::io;

use crate::Error;
use crate::disk::{Disk, Mode};
use crate::format::WRITE_CACHING;
use crate::syncer::Syncer;

const PREFIX: &str = "millstream-lease-";
const REPLAYED_PREFIX: &str = "millstream-replayed-";

/// Identifies a lease in the frames that were written under it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct LeaseId {
    /// Counts the directory's leases.
    pub(crate) number: u32,
    /// Distinguishes the directory from those of earlier replicas of the partition. 0 until it has a commit
    /// log.
    pub(crate) lineage: u32,
}

/// Identifies a commit log. Its file name alone does not, because names are reused after a clean shutdown.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct CommitLogId {
    pub(crate) core: u32,
    pub(crate) number: u64,
    pub(crate) tag: u32,
}

impl CommitLogId {
    pub(crate) fn new(core: u32, number: u64, salt: u64) -> Self {
        // The other half of the salt stays secret.
        Self { core, number, tag: (salt >> 32) as u32 }
    }
}

/// A directory's latest lease. The default is that of a new directory, to which no frame belongs.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Lease {
    pub(crate) id: LeaseId,
    /// The commit logs that may have records which the segments lack: that of the log's core, a shared one,
    /// or both. None once the lease is released.
    commit_logs: [Option<CommitLogId>; 2],
}

impl Lease {
    pub(crate) fn released(id: LeaseId) -> Self {
        Self { id, commit_logs: [None; 2] }
    }

    /// The same lease, on these commit logs too. A run has no more than two for a log.
    pub(crate) fn with(mut self, commit_logs: impl IntoIterator<Item = CommitLogId>) -> Self {
        for id in commit_logs {
            let place = self.commit_logs.iter_mut().find(|it| it.is_none_or(|it| it == id));
            place.into_iter().for_each(|place| *place = Some(id));
        }
        self
    }

    pub(crate) fn commit_logs(self) -> impl Iterator<Item = CommitLogId> {
        self.commit_logs.into_iter().flatten()
    }

    pub(crate) fn names(&self, commit_log: CommitLogId) -> bool {
        self.commit_logs.contains(&Some(commit_log))
    }

    /// Parses the name of a file in a partition directory.
    pub fn parse(name: &str) -> Option<Self> {
        let words: Vec<&str> = name.strip_prefix(PREFIX)?.split('-').collect();
        let hex = |word| u32::from_str_radix(word, 16).ok();
        let [lineage, number, ref files @ ..] = words[..] else { return None };
        let mut lease = Self::released(LeaseId { number: number.parse().ok()?, lineage: hex(lineage)? });
        for [core, file, tag] in files.as_chunks().0 {
            let id = CommitLogId { core: core.parse().ok()?, number: file.parse().ok()?, tag: hex(tag)? };
            lease = lease.with([id]);
        }
        (lease.to_string() == name).then_some(lease)
    }

    pub fn is_held(&self) -> bool {
        self.commit_logs[0].is_some()
    }

    /// Whether frames of this lease may hold records that the log lacks. A later lease than the directory's
    /// shows that the directory is an older copy.
    pub(crate) fn admits(&self, id: LeaseId) -> bool {
        id.lineage == self.id.lineage && (id.number > self.id.number || (id == self.id && self.is_held()))
    }
}

impl fmt::Display for LeaseId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:08x}-{}", self.lineage, self.number)
    }
}

/// The file name.
impl fmt::Display for Lease {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{PREFIX}{}", self.id)?;
        self.commit_logs().try_for_each(|it| write!(f, "-{}-{}-{:08x}", it.core, it.number, it.tag))
    }
}

/// What a partition directory records about acknowledged batches that its segments may lack.
#[derive(Debug, Default)]
pub struct LeaseFiles {
    /// Oldest first. There are several only if one directory's files were added to another's.
    leases: Vec<Lease>,
    /// The salts of the commit logs of versions 1 and 2 whose frames are no longer needed.
    replayed: Vec<u64>,
    has_cache_marker: bool,
}

impl LeaseFiles {
    /// A directory that does not exist has none.
    pub async fn read(disk: &dyn Disk, directory: &str) -> Result<Self, Error> {
        let entries = match disk.list(directory).await {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Vec::new(),
            listed => listed.map_err(|error| Error::opening(directory, error))?,
        };
        let mut files = Self::default();
        for entry in &entries {
            files.leases.extend(Lease::parse(&entry.name));
            files.has_cache_marker |= entry.name == WRITE_CACHING;
            let salt = entry.name.strip_prefix(REPLAYED_PREFIX);
            files.replayed.extend(salt.and_then(|salt| u64::from_str_radix(salt, 16).ok()));
        }
        // A release follows the taking of the same lease.
        files.leases.sort_unstable_by_key(|it| (it.id, !it.is_held(), it.commit_logs().count()));
        Ok(files)
    }

    /// Whether the directory holds no lease, and cannot after a power loss either. A killed process may have
    /// left a release without its fsync.
    pub async fn is_durably_released(disk: &dyn Disk, directory: &str) -> Result<bool, Error> {
        match Self::read(disk, directory).await?.lease() {
            Some(lease) if lease.is_held() => Ok(false),
            Some(lease) if lease.id.number > 0 => {
                disk.sync_dir(directory).await.map(|()| true).map_err(|error| Error::io(directory, error))
            }
            _ => Ok(true),
        }
    }

    /// `None` in a directory of Apache Kafka or an earlier version, or if the file was lost.
    pub fn lease(&self) -> Option<Lease> {
        self.leases.last().copied()
    }

    /// Whether the directory has the file [`WRITE_CACHING`].
    pub fn has_cache_marker(&self) -> bool {
        self.has_cache_marker
    }

    pub(crate) fn has_replayed(&self, salt: u64) -> bool {
        self.replayed.contains(&salt)
    }

    /// Durably makes `next` the directory's lease.
    pub(crate) async fn replace(
        &self,
        syncer: &Syncer<'_>,
        directory: &str,
        next: Lease,
    ) -> Result<(), Error> {
        let disk = syncer.disk();
        let path = |lease: &Lease| format!("{directory}/{lease}");
        let failed = |error| Error::opening(&path(&next), error);
        match self.leases.split_last() {
            None => create(disk, directory, next).await?,
            Some((latest, older)) => {
                for lease in older {
                    disk.remove(&path(lease)).await.map_err(failed)?;
                }
                if *latest != next {
                    disk.rename(&path(latest), &path(&next)).await.map_err(failed)?;
                }
            }
        }
        syncer.sync_dir(directory).await
    }
}

/// Creates a lease's file. The caller fsyncs the directory.
pub(crate) async fn create(disk: &dyn Disk, directory: &str, lease: Lease) -> Result<(), Error> {
    create_empty(disk, &format!("{directory}/{lease}")).await
}

/// Durably records that the log needs no frames of the commit log of version 1 or 2 with this salt, nor of
/// earlier ones.
pub(crate) async fn mark_replayed(disk: &dyn Disk, directory: &str, salt: u64) -> Result<(), Error> {
    create_empty(disk, &format!("{directory}/{REPLAYED_PREFIX}{salt:016x}")).await?;
    disk.sync_dir(directory).await.map_err(|error| Error::io(directory, error))
}

async fn create_empty(disk: &dyn Disk, path: &str) -> Result<(), Error> {
    disk.open(path, Mode::BufferedCreate).await.map(drop).map_err(|error| Error::opening(path, error))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_round_trip_and_other_spellings_are_ignored() {
        for ending in ["", "-3-12-000000ff", "-3-12-000000ff-63-12-00000abc"] {
            let name = &format!("millstream-lease-0badcafe-7{ending}");
            assert_eq!(Lease::parse(name).unwrap().to_string(), *name);
        }
        for name in ["millstream-lease-", "millstream-lease-0-0", "millstream-lease-0badcafe-7-3", "x"] {
            assert_eq!(Lease::parse(name), None, "{name}");
        }
    }

    #[test]
    fn only_the_held_lease_and_later_ones_of_its_directory_are_admitted() {
        let id = |lineage, number| LeaseId { number, lineage };
        let held = Lease::released(id(5, 2)).with([CommitLogId::new(0, 0, 0)]);
        let ids = [id(5, 1), id(5, 2), id(5, 3), id(6, 2), id(6, 3)];
        assert_eq!(ids.map(|it| held.admits(it)), [false, true, true, false, false]);
        let released = Lease::released(held.id);
        assert_eq!(ids.map(|it| released.admits(it)), [false, false, true, false, false]);
        assert_eq!(ids.map(|it| Lease::default().admits(it)), [false; 5]);
    }
}

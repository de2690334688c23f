//! Startup validation of the data directories: which directory has which id, and where each partition is
//! stored. What is on disk is checked against the metadata before anything is written.
//!
//! A partition directory is used wherever it is found. A partition without one belongs where the metadata
//! assigns it: it is empty if that data directory is present, and offline if not, but never served as new. A
//! cluster member can replicate it from another broker; see [`member`].
//!
//! A future log (`-future`) replaces the current log if the metadata assigns the partition to its data
//! directory. That assignment is written once the future log is complete, and nothing is appended to the old
//! log afterwards.

use std::collections::{BTreeMap, BTreeSet, HashMap};

use protocol::ids::Uuid;

use crate::metadata::topics::directory;
use crate::metadata::{Image, Partition};

pub mod member;
pub mod reassigned;

/// A data directory as found on disk.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct DataDir {
    /// The path as configured.
    pub path: String,
    /// `None` if the directory was never formatted, or is the empty mount point of one that was.
    pub id: Option<Uuid>,
    /// The id to assign if it has none.
    pub fresh_id: Uuid,
    pub has_metadata_log: bool,
    /// A broker has run on it and left its own files.
    pub was_used: bool,
    pub folders: Vec<PartitionDir>,
    /// The future logs (`-future`) of partitions that are moving into this directory.
    pub copies: Vec<PartitionDir>,
}

/// A partition's directory inside a data directory.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PartitionDir {
    pub topic: String,
    pub partition: i32,
    pub owner: Owner,
}

/// The topic that a partition directory belongs to, according to its contents.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Owner {
    /// Not read yet.
    Unread,
    /// The directory does not name a topic id.
    Unknown,
    /// A topic's id.
    Topic(Uuid),
}

/// The location of the metadata log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MetadataLog {
    /// In the directory with this index.
    Found(usize),
    /// None exists: this is a new cluster, and the log will be created in the directory with this index.
    New(usize),
}

/// A replica's actual directory, where it differs from the metadata.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Assignment {
    pub topic_id: Uuid,
    pub partition: i32,
    pub directory: Uuid,
}

/// The result of validating the data directories at startup.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct DirLayout {
    /// The directory ids, in the order of the input.
    pub ids: Vec<Uuid>,
    /// Directories that the metadata knows but that are absent and may hold partitions. An emptied directory
    /// is not listed.
    pub missing: Vec<Uuid>,
    /// The assignments to report to the controller.
    pub assignments: Vec<Assignment>,
    /// The number of partitions whose data directory is absent.
    pub offline: usize,
    /// Partition directories that match no partition in the metadata, as indexes of the data directory and of
    /// the entry in it. They may stay: opening a log sets aside a foreign directory that is in its place.
    pub unowned: Vec<(usize, usize)>,
    /// Future logs that are now the current log, as indexes of the data directory and of the entry in its
    /// `copies`.
    pub arrived: Vec<(usize, usize)>,
    /// The partition directories that those future logs replace, indexed as in `unowned`.
    pub replaced: Vec<(usize, usize)>,
}

impl DataDir {
    fn has_partitions(&self) -> bool {
        self.folders.iter().any(|directory| matches!(directory.owner, Owner::Topic(_)))
    }
}

/// Finds the metadata log. If no directory has one, the owners of all partition directories must have been
/// read. `configured` is the index of `metadata.log.dir`. An error explains why the broker must not start and
/// what to do.
pub fn metadata_log(dirs: &[DataDir], configured: Option<usize>) -> Result<MetadataLog, String> {
    let mut ids = BTreeMap::new();
    for dir in dirs {
        if let Some(other) = dir.id.and_then(|id| ids.insert(id, &dir.path)) {
            return Err(format!(
                "data directories {other} and {} have the same directory.id: one is a copy of the other. \
                 Remove the older one from log.dirs",
                dir.path
            ));
        }
    }
    let holders: Vec<usize> = (0..dirs.len()).filter(|&at| dirs[at].has_metadata_log).collect();
    match (&holders[..], configured) {
        ([at], None) => Ok(MetadataLog::Found(*at)),
        ([at], Some(configured)) if *at == configured => Ok(MetadataLog::Found(*at)),
        ([at], Some(configured)) => Err(format!(
            "the metadata log (__cluster_metadata-0) is stored in {}, but metadata.log.dir is {}. Set it \
             to the directory that holds the log",
            dirs[*at].path, dirs[configured].path
        )),
        ([first, second, ..], _) => Err(format!(
            "{} and {} both hold a metadata log (__cluster_metadata-0), but a broker has only one. \
             Rename the obsolete one, or remove its data directory from log.dirs",
            dirs[*first].path, dirs[*second].path
        )),
        ([], _) => match dirs.iter().find(|dir| dir.has_partitions() || (dir.was_used && dir.id.is_some())) {
            Some(used) => Err(format!(
                "no metadata log (__cluster_metadata-0) is found, though {} was in use. If it is stored \
                 elsewhere, name its directory with metadata.log.dir; if its disk is not mounted, mount \
                 it",
                used.path
            )),
            None => Ok(MetadataLog::New(configured.unwrap_or(0))),
        },
    }
}

/// The partition directories whose owner must be read before validation: all except those that exist exactly
/// once, where the metadata assigns them. Returns indexes of the data directory and of the entry in it.
pub fn ambiguous_dirs(dirs: &[DataDir], image: &Image, node_id: i32) -> Vec<(usize, usize)> {
    let mut seen: HashMap<(&str, i32), usize> = HashMap::new();
    for directory in dirs.iter().flat_map(|dir| &dir.folders) {
        *seen.entry((&directory.topic, directory.partition)).or_default() += 1;
    }
    let mut ambiguous_dirs = Vec::new();
    for (at, dir) in dirs.iter().enumerate() {
        for (of, directory) in dir.folders.iter().enumerate() {
            let assigned =
                image.topics.by_name(&directory.topic).and_then(|topic| topic.partition(directory.partition));
            let assigned = assigned.and_then(|partition| partition.directory_of(node_id));
            let is_alone = seen[&(directory.topic.as_str(), directory.partition)] == 1;
            if !(is_alone && assigned.is_some() && assigned == dir.id) {
                ambiguous_dirs.push((at, of));
            }
        }
    }
    ambiguous_dirs
}

/// Validates the directories of `log.dirs`. The owners of the [`ambiguous_dirs`] must have been read. An
/// error explains why the broker must not start and what to do.
pub fn validate(dirs: &[DataDir], image: &Image, node_id: i32) -> Result<DirLayout, String> {
    Validator::run(dirs, image, node_id, false)
}

struct Validator<'a> {
    dirs: &'a [DataDir],
    image: &'a Image,
    node_id: i32,
    is_member: bool,
    /// The index of the data directory in which each partition was found.
    places: HashMap<(Uuid, i32), usize>,
    layout: DirLayout,
}

impl<'a> Validator<'a> {
    fn run(
        dirs: &'a [DataDir],
        image: &'a Image,
        node_id: i32,
        is_member: bool,
    ) -> Result<DirLayout, String> {
        if let Some(used) = dirs.iter().find(|dir| image.brokers.is_empty() && dir.has_partitions()) {
            // The metadata log's own directory may be a mount point, too.
            return Err(format!(
                "the metadata log (__cluster_metadata-0) is empty, though {} holds partitions. If it has \
                 a disk of its own, mount that disk; otherwise restore its directory from a backup",
                used.path
            ));
        }
        let mut validator =
            Self { dirs, image, node_id, is_member, places: HashMap::new(), layout: DirLayout::default() };
        validator.find_places()?;
        validator.identify()?;
        validator.assign();
        Ok(validator.layout)
    }

    /// This broker's replicas, each with the directory that the metadata assigns it to.
    fn replicas(&self) -> impl Iterator<Item = (Uuid, &'a Partition, Uuid)> + use<'a> {
        let (node_id, dirs) = (self.node_id, self.dirs);
        let resolve = move |assigned: Uuid| {
            dirs.iter().filter_map(|dir| dir.id).find(|id| member::denotes(assigned, *id)).unwrap_or(assigned)
        };
        let partitions =
            self.image.topics.iter().flat_map(|topic| topic.partitions().iter().map(|it| (topic.id, it)));
        partitions.filter_map(move |(topic, it)| Some((topic, it, resolve(it.directory_of(node_id)?))))
    }

    fn find_completed_moves(&mut self) {
        for (at, dir) in self.dirs.iter().enumerate() {
            for (of, copy) in dir.copies.iter().enumerate() {
                let topic = self.image.topics.by_name(&copy.topic);
                let topic = topic.filter(|topic| copy.owner == Owner::Topic(topic.id));
                let partition = topic.and_then(|topic| Some((topic.id, topic.partition(copy.partition)?)));
                let Some((topic, partition)) = partition else { continue };
                let is_assigned = dir.id.is_some() && partition.directory_of(self.node_id) == dir.id;
                let is_there = |it: &PartitionDir| (&it.topic, it.partition) == (&copy.topic, copy.partition);
                if is_assigned && !dir.folders.iter().any(is_there) {
                    self.places.insert((topic, copy.partition), at);
                    self.layout.arrived.push((at, of));
                }
            }
        }
    }

    fn find_places(&mut self) -> Result<(), String> {
        self.find_completed_moves();
        // Any order: the set sorts them.
        let arrived: BTreeSet<(Uuid, i32)> = self.places.keys().copied().collect();
        for (at, dir) in self.dirs.iter().enumerate() {
            for (of, directory) in dir.folders.iter().enumerate() {
                let Some(topic) = self.owner(directory) else {
                    self.layout.unowned.push((at, of));
                    continue;
                };
                if arrived.contains(&(topic, directory.partition)) {
                    self.layout.replaced.push((at, of));
                    continue;
                }
                if let Some(other) = self.places.insert((topic, directory.partition), at) {
                    let name = format!("{}-{}", directory.topic, directory.partition);
                    return Err(format!(
                        "partition {name} is stored in two data directories, {} and {}. Keep the \
                         partition directory with the newest records, and move the other one out of \
                         log.dirs",
                        self.dirs[other].path, dir.path
                    ));
                }
            }
        }
        Ok(())
    }

    /// The id of the topic that owns the partition directory, if this broker has a replica of that partition.
    fn owner(&self, directory: &PartitionDir) -> Option<Uuid> {
        let topic = self.image.topics.by_name(&directory.topic)?;
        topic.partition(directory.partition)?.directory_of(self.node_id)?;
        (directory.owner == Owner::Unread || directory.owner == Owner::Topic(topic.id)).then_some(topic.id)
    }

    /// Determines the id of every directory, and which directories are missing.
    fn identify(&mut self) -> Result<(), String> {
        let registered = self.image.brokers.get(&self.node_id).map_or(&[][..], |broker| &broker.log_dirs);
        let stated = self
            .replicas()
            .map(|(_, _, assigned)| assigned)
            .filter(|assigned| !directory::is_reserved(*assigned));
        let mut missing: BTreeSet<Uuid> = registered.iter().copied().chain(stated).collect();
        for id in self.dirs.iter().filter_map(|dir| dir.id) {
            missing.remove(&id);
        }
        // If the metadata is too old to name directories, a partition that was not found may be in a missing
        // one.
        let lacks_some = registered.is_empty() && self.lacks_partition_dirs();
        for (at, dir) in self.dirs.iter().enumerate() {
            let id = match dir.id {
                Some(id) => id,
                None => match self.recover_id(at, &missing) {
                    Some(id) => id,
                    None if dir.has_metadata_log || !dir.folders.is_empty() => dir.fresh_id,
                    None if !missing.is_empty() || lacks_some => {
                        return Err(self.unformatted_error(dir, missing.first()));
                    }
                    None => dir.fresh_id,
                },
            };
            missing.remove(&id);
            self.layout.ids.push(id);
        }
        self.layout.missing = missing.into_iter().collect();
        Ok(())
    }

    /// Recovers the id of a directory that lost only its `meta.properties`, from the assignments of its
    /// partitions.
    fn recover_id(&self, at: usize, missing: &BTreeSet<Uuid>) -> Option<Uuid> {
        if !self.dirs[at].has_metadata_log && !self.dirs[at].was_used {
            return None;
        }
        let here = self.replicas().filter(|(topic, it, _)| self.places.get(&(*topic, it.index)) == Some(&at));
        let mut claimed: BTreeSet<Uuid> =
            here.map(|(_, _, assigned)| assigned).filter(|assigned| missing.contains(assigned)).collect();
        if claimed.is_empty() && self.dirs[at].has_metadata_log && missing.len() == 1 {
            claimed.clone_from(missing);
        }
        claimed.pop_first().filter(|_| claimed.is_empty())
    }

    fn lacks_partition_dirs(&self) -> bool {
        self.replicas().any(|(topic, it, _)| !self.places.contains_key(&(topic, it.index)))
    }

    /// Whether a partition that was not found may be stored in this missing directory.
    fn may_hold_partitions(&self, missing: Uuid) -> bool {
        let mut not_found =
            self.replicas().filter(|(topic, it, _)| !self.places.contains_key(&(*topic, it.index)));
        not_found.any(|(_, _, assigned)| assigned == missing || directory::is_reserved(assigned))
    }

    fn unformatted_error(&self, dir: &DataDir, missing: Option<&Uuid>) -> String {
        let (path, cluster, node) = (&dir.path, &self.image.cluster_id, self.node_id);
        let (which, id_flag) = match missing {
            Some(id) if !self.may_hold_partitions(*id) => {
                return format!(
                    "data directory {path} is not formatted, and directory {id}, in which nothing is \
                     stored, is missing: {path} may be the empty mount point of its disk. Mount the \
                     disk; or, if {path} is a new one, format it: millstream format {path} --cluster-id \
                     {cluster} --node-id {node}"
                );
            }
            // Under the old id its empty replicas could be elected.
            Some(id) if self.is_member => {
                return format!(
                    "data directory {path} is not formatted, and directory {id} is missing: {path} may be the empty \
                     mount point of its disk. Mount the disk; or, if it was replaced, have its replicas copied from \
                     other brokers: millstream format {path} --cluster-id {cluster} --node-id {node}"
                );
            }
            Some(id) => (format!("directory {id} is missing"), format!(" --directory-id {id}")),
            None => ("some partitions have no directory".to_owned(), String::new()),
        };
        format!(
            "data directory {path} is not formatted, and {which}: {path} may be the empty mount point of \
             its disk. Mount the disk; or remove {path} from log.dirs, which leaves the disk's \
             partitions offline until it is back; or, if it is lost for good, start again with an empty \
             one: millstream format {path} --cluster-id {cluster} --node-id {node}{id_flag}"
        )
    }

    /// Compares each partition's actual or intended directory with its assignment in the metadata.
    fn assign(&mut self) {
        let mut counts: BTreeMap<Uuid, usize> = self.layout.ids.iter().map(|id| (*id, 0)).collect();
        let (mut unplaced, mut missed) = (Vec::new(), BTreeSet::new());
        // A cluster member recreates lost replicas at run time instead, with more checks.
        let unused =
            self.dirs.iter().filter(|dir| !self.is_member && !dir.was_used && dir.folders.is_empty());
        let new_dirs: Vec<Uuid> = unused.filter_map(|dir| dir.id).collect();
        let is_only = self.layout.ids.len() == 1 && self.layout.missing.is_empty();
        for (topic_id, it, assigned) in self.replicas() {
            let place = self.places.get(&(topic_id, it.index)).map(|at| self.layout.ids[*at]);
            let is_unassigned = assigned == directory::MIGRATING || assigned == directory::UNASSIGNED;
            let is_lost = place.is_none() && !is_unassigned && !counts.contains_key(&assigned);
            let can_be_replicated = is_lost && it.isr.iter().any(|id| *id != self.node_id);
            let new_dir = new_dirs.iter().copied().filter(|_| can_be_replicated).min_by_key(|id| counts[id]);
            let belongs = match (place.or(new_dir), &self.layout.missing[..]) {
                // With a single directory, no assignment needs to be reported.
                _ if is_unassigned && is_only => continue,
                (Some(place), _) => place,
                (None, _) if !is_unassigned => assigned,
                (None, []) => {
                    unplaced.push((topic_id, it.index));
                    continue;
                }
                (None, [missing]) => *missing,
                (None, _) => directory::LOST,
            };
            match counts.get_mut(&belongs) {
                Some(count) => *count += 1,
                None => {
                    self.layout.offline += 1;
                    missed.insert(belongs);
                }
            }
            if belongs != assigned {
                let assignment = Assignment { topic_id, partition: it.index, directory: belongs };
                self.layout.assignments.push(assignment);
            }
        }
        if !missed.contains(&directory::LOST) {
            self.layout.missing.retain(|id| missed.contains(id));
        }
        for (topic_id, partition) in unplaced {
            let Some((&directory, count)) = counts.iter_mut().min_by_key(|(_, count)| **count) else {
                return;
            };
            *count += 1;
            self.layout.assignments.push(Assignment { topic_id, partition, directory });
        }
    }
}

#[cfg(test)]
mod tests;

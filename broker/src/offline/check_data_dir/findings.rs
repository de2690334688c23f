//! Evaluates scanned data directories. Problems keep a broker from serving the data; notes describe
//! differences from Apache Kafka.

use std::collections::{BTreeMap, BTreeSet};

use cluster::cluster_id;
use cluster::data_dirs::{self, DataDir, MetadataLog, Owner};
use cluster::metadata::features::FEATURES;
use cluster::metadata::{Image, ResourceKind};
use protocol::ids::Uuid;
use settings::tiering_settings::is_tiered;

use super::directory::{Directory, Identity, PartitionDir};
use super::groups::Groups;
use super::metadata::Metadata;
use crate::offline::commit_logs::Inspection;

#[derive(Debug, Default)]
pub(super) struct Findings {
    /// Reasons why a broker would not start or would not serve all stored data.
    pub(super) problems: Vec<String>,
    pub(super) notes: Vec<String>,
    pub(super) groups: Option<Groups>,
}

/// The current message format version. Older formats were written by Kafka before 0.11.
const CURRENT_MAGIC: u8 = 2;

/// Runs all checks. Also returns the cluster metadata, if it could be read.
pub(super) fn evaluate(dirs: &[Directory]) -> (Option<Metadata>, Findings) {
    let mut findings = Findings::default();
    findings.check_identities(dirs);
    // The remaining checks are meaningless unless the directories belong to one broker.
    if !findings.problems.is_empty() {
        return (None, findings);
    }
    findings.check_message_formats(dirs);
    findings.check_commit_logs(dirs);
    match Groups::count(dirs) {
        Ok(groups) => findings.groups = groups,
        Err(why) => findings.problems.push(why),
    }
    let found: Vec<DataDir> = dirs.iter().map(data_dir).collect();
    let Some(owner) = dirs.iter().find_map(Directory::owner) else {
        findings.check_unformatted(dirs);
        return (None, findings);
    };
    let has_partitions = dirs.iter().any(|dir| !dir.partition_dirs.is_empty());
    let metadata = match data_dirs::metadata_log(&found, None) {
        Ok(MetadataLog::Found(at)) if has_partitions || !Metadata::is_empty(&dirs[at].path) => {
            Metadata::read(&dirs[at].path, dirs[at].is_clean, &owner.cluster_id)
        }
        Ok(_) => {
            findings.notes.push(
                "the directories are formatted but were never used; a node would start a new cluster, or \
                 join the one that its configuration names"
                    .to_owned(),
            );
            return (None, findings);
        }
        Err(why) => Err(why),
    };
    let metadata = match metadata {
        Ok(metadata) => metadata,
        Err(why) => {
            findings.problems.push(why);
            return (None, findings);
        }
    };
    if has_partitions || metadata.image.brokers.contains_key(&owner.node_id) {
        findings.check_placement(&found, &metadata.image, owner.node_id);
    }
    findings.describe_membership(&metadata.image, owner.node_id);
    findings.check_unsupported_features(&metadata.image);
    (Some(metadata), findings)
}

fn data_dir(dir: &Directory) -> DataDir {
    let partition_dir = |partition_dir: &PartitionDir| data_dirs::PartitionDir {
        topic: partition_dir.topic.clone(),
        partition: partition_dir.partition,
        owner: partition_dir.topic_id.map_or(Owner::Unknown, Owner::Topic),
    };
    DataDir {
        path: dir.path.display().to_string(),
        id: dir.owner().and_then(|owner| owner.directory_id),
        fresh_id: Uuid::ZERO,
        has_metadata_log: dir.has_metadata_log,
        was_used: dir.was_used,
        folders: dir.partition_dirs.iter().map(partition_dir).collect(),
        ..DataDir::default()
    }
}

impl Findings {
    fn check_identities(&mut self, dirs: &[Directory]) {
        let mut owners = BTreeMap::<(&String, i32), _>::new();
        for dir in dirs {
            let path = dir.path.display();
            match &dir.identity {
                Identity::Formatted(owner) => {
                    let known = owners
                        .keys()
                        .map(|(id, _)| *id)
                        .find(|id| cluster_id::is_same(id, &owner.cluster_id));
                    owners.entry((known.unwrap_or(&owner.cluster_id), owner.node_id)).or_insert(path);
                }
                Identity::ZooKeeperMode => self.problems.push(format!(
                    "{path} was written by Kafka in ZooKeeper mode, and Millstream cannot read metadata \
                     from ZooKeeper: migrate that Kafka to KRaft first, which Kafka 3.9 supports"
                )),
                Identity::Corrupt(why) => {
                    self.problems.push(format!("meta.properties in {path} is corrupt: {why}"))
                }
                Identity::Missing => (),
            }
        }
        if owners.len() > 1 {
            let describe_owner = |((cluster, node), path): (&(&String, i32), &_)| {
                format!("{path} to node {node} of cluster {cluster}")
            };
            let owners: Vec<_> = owners.iter().map(describe_owner).collect();
            self.problems.push(format!(
                "the directories belong to several brokers, but a broker can use only its own: {}",
                owners.join(", ")
            ));
        }
    }

    /// Handles the case that no directory has a `meta.properties`.
    fn check_unformatted(&mut self, dirs: &[Directory]) {
        match dirs.iter().find(|dir| dir.has_metadata_log || !dir.partition_dirs.is_empty()) {
            Some(dir) => self.problems.push(format!(
                "{} contains partitions but no meta.properties that identifies their broker: pass the \
                 broker's other directories too, or restore the file from a backup",
                dir.path.display()
            )),
            None => {
                self.notes.push("the directories are empty; a broker would start a new cluster".to_owned())
            }
        }
    }

    fn check_commit_logs(&mut self, dirs: &[Directory]) {
        let note = |dir: &Directory| Some(format!("{}: {}", dir.path.display(), dir.commit_logs.notice()?));
        self.notes.extend(dirs.iter().filter_map(note));
        let found = Inspection::of(&dirs.iter().map(|dir| &*dir.path).collect::<Vec<_>>());
        for (path, why) in &found.unreadable {
            self.problems.push(format!("{} cannot be read: {why}", path.display()));
        }
        for places in found.corruption.chunk_by(|a, b| a.0 == b.0) {
            let ((path, position, what), count) = (&places[0], places.len());
            let more = if count > 1 { format!(", and in {} more places", count - 1) } else { String::new() };
            self.notes.push(format!("{} is corrupt at byte {position} ({what}){more}", path.display()));
        }
        for (path, loss) in &found.losses {
            self.problems.push(format!("{} lacks acknowledged records: {loss}", path.display()));
        }
    }

    fn check_message_formats(&mut self, dirs: &[Directory]) {
        let partition_dirs = dirs.iter().flat_map(|dir| &dir.partition_dirs);
        let old = partition_dirs.filter(|partition_dir| {
            partition_dir.formats.first().is_some_and(|format| *format < CURRENT_MAGIC)
        });
        let names: Vec<_> =
            old.map(|partition_dir| format!("{}-{}", partition_dir.topic, partition_dir.partition)).collect();
        if !names.is_empty() {
            let text = "messages in a format older than Kafka 0.11 are sent to consumers without conversion";
            self.notes.push(format!("{text}: {}", abbreviate(&names)));
        }
    }

    /// Compares the partition directories on disk with the directory assignments in the metadata.
    fn check_placement(&mut self, dirs: &[DataDir], image: &Image, node_id: i32) {
        let is_member = image.brokers.keys().any(|id| *id != node_id);
        let validate = if is_member { data_dirs::member::validate } else { data_dirs::validate };
        let placement = match validate(dirs, image, node_id) {
            Ok(placement) => placement,
            Err(why) => return self.problems.push(why),
        };
        if !placement.missing.is_empty() {
            let missing: Vec<_> = placement.missing.iter().map(ToString::to_string).collect();
            self.problems.push(format!(
                "the broker had further data directories; pass them too, or their partitions ({} in all) \
                 will be offline. Their directory.id: {}",
                placement.offline,
                abbreviate(&missing)
            ));
        }
        if !placement.unowned.is_empty() {
            let name = |(dir, partition_dir): &(usize, usize)| {
                let dir = &dirs[*dir];
                format!(
                    "{}/{}-{}",
                    dir.path, dir.folders[*partition_dir].topic, dir.folders[*partition_dir].partition
                )
            };
            let names: Vec<_> = placement.unowned.iter().map(name).collect();
            self.notes.push(format!(
                "directories that belong to no partition of the cluster will not be served: {}",
                abbreviate(&names)
            ));
        }
    }

    /// Reports the cluster's other nodes, without which this one serves only a part of the data, or none.
    fn describe_membership(&mut self, image: &Image, node_id: i32) {
        let others = |ids: Vec<&i32>| -> Vec<String> {
            ids.into_iter().filter(|id| **id != node_id).map(ToString::to_string).collect()
        };
        let (brokers, controllers) =
            (others(image.brokers.keys().collect()), others(image.controllers.keys().collect()));
        let role = match (image.brokers.contains_key(&node_id), image.controllers.contains_key(&node_id)) {
            (true, _) if brokers.is_empty() && controllers.is_empty() => return,
            (false, false) => return,
            (true, true) => "a broker and a controller",
            (true, false) => "a broker",
            (false, true) => "a controller",
        };
        let list = |ids: &[String]| if ids.is_empty() { "none".to_owned() } else { abbreviate(ids) };
        self.notes.push(format!(
            "node {node_id} is {role} of a cluster (other brokers: {}; other controllers: {}); start it with \
             the configuration that it had in that cluster",
            list(&brokers),
            list(&controllers)
        ));
    }

    fn check_unsupported_features(&mut self, image: &Image) {
        for (name, level) in image.features.iter().filter(|(_, level)| **level > 0) {
            let known = FEATURES.iter().find(|feature| feature.name == name).map(|it| (it.min, it.max));
            let (min, max) = known.unwrap_or_default();
            if !(min..=max).contains(level) {
                let text = format!(
                    "the cluster uses {name} {level}, but this version of Millstream supports {min} \
                         to {max}"
                );
                self.problems.push(text);
            }
        }
        let remote = |name: &str| is_tiered(image.configs.of(ResourceKind::Topic, name));
        let remote: BTreeSet<String> = image
            .topics
            .iter()
            .filter(|topic| remote(&topic.name))
            .map(|topic| topic.name.to_string())
            .collect();
        if !remote.is_empty() {
            let names: Vec<_> = remote.into_iter().collect();
            self.notes.push(format!(
                "tiered topics need `remote.log.storage.system.enable=true` and objects that Millstream or \
                 Aiven's plug-in wrote without compression or encryption; the object store was not checked: {}",
                abbreviate(&names)
            ));
        }
        let security = &image.security;
        for (count, what) in [
            (
                security.acls.len(),
                "ACLs, which are enforced only if `authorizer.class.name` is set (otherwise every client \
                 may do everything)",
            ),
            (
                security.scram.len(),
                "SCRAM credentials, which work on SASL listeners that list their mechanism in \
                 `sasl.enabled.mechanisms`",
            ),
            (
                security.tokens.len(),
                "delegation tokens, which remain valid if `delegation.token.secret.key` is unchanged",
            ),
        ] {
            if count > 0 {
                self.notes.push(format!("{what}: {count}"));
            }
        }
    }
}

/// Joins the first few names and appends the number of omitted ones.
fn abbreviate(names: &[String]) -> String {
    let shown = names[..names.len().min(NAMES_SHOWN_MAX)].join(", ");
    if names.len() > NAMES_SHOWN_MAX {
        format!("{shown} and {} more", names.len() - NAMES_SHOWN_MAX)
    } else {
        shown
    }
}

const NAMES_SHOWN_MAX: usize = 10;

#[cfg(test)]
mod tests {
    use storage::checkpoint::MetaProperties;

    use super::*;

    fn owned(path: &str, node_id: i32) -> Directory {
        let owner = MetaProperties { cluster_id: "c".to_owned(), node_id, directory_id: None };
        Directory { path: path.into(), identity: Identity::Formatted(owner), ..Directory::default() }
    }

    fn problems(dirs: &[Directory]) -> String {
        evaluate(dirs).1.problems.join("; ")
    }

    #[test]
    fn identity_problems_end_the_check() {
        let several = problems(&[owned("a", 1), Directory { has_metadata_log: true, ..owned("b", 2) }]);
        assert!(several.ends_with("a to node 1 of cluster c, b to node 2 of cluster c"), "{several}");
        let zookeepers = Directory { identity: Identity::ZooKeeperMode, ..owned("a", 1) };
        assert!(problems(&[zookeepers]).contains("migrate that Kafka to KRaft"));
        let unformatted = Directory { partition_dirs: vec![PartitionDir::default()], ..Directory::default() };
        assert!(problems(&[unformatted]).contains("identifies their broker"));
        let (_, empty) = evaluate(&[Directory::default()]);
        assert!(empty.problems.is_empty() && empty.notes.len() == 1, "{empty:?}");
    }

    #[test]
    fn two_spellings_of_a_cluster_id_are_one_cluster() {
        let dirs = ["MkU3OEVBNTcwNTJENDM2Qk", "MkU3OEVBNTcwNTJENDM2Qg"].map(|id| {
            let owner = MetaProperties { cluster_id: id.to_owned(), node_id: 1, directory_id: None };
            Directory { identity: Identity::Formatted(owner), ..Directory::default() }
        });
        let mut findings = Findings::default();
        findings.check_identities(&dirs);
        assert!(findings.problems.is_empty(), "{findings:?}");
    }

    #[test]
    fn old_message_formats_are_reported() {
        let partition_dir = |topic: &str, formats: &[u8]| PartitionDir {
            topic: topic.to_owned(),
            formats: formats.iter().copied().collect(),
            ..PartitionDir::default()
        };
        let partition_dirs =
            vec![partition_dir("old", &[1, 2]), partition_dir("new", &[2]), partition_dir("empty", &[])];
        let (_, found) = evaluate(&[Directory { partition_dirs, ..owned("a", 1) }]);
        assert!(found.notes[0].ends_with("without conversion: old-0"), "{found:?}");
    }

    #[test]
    fn long_lists_are_abbreviated() {
        let names: Vec<String> = (0..12).map(|n| n.to_string()).collect();
        assert_eq!(abbreviate(&names), "0, 1, 2, 3, 4, 5, 6, 7, 8, 9 and 2 more");
        assert_eq!(abbreviate(&names[..2]), "0, 1");
    }
}

//! The choice between the branches of a backup. Neither revisions nor times show which one is real: a test of
//! a disk backup may have written last, and may still grant what the real cluster has revoked.

use std::collections::{BTreeMap, BTreeSet};
use std::str::FromStr;

use cli::failure::Failure;
use cli::output::{Output, count, format_time};
use cluster::metadata::Image;
use server::tier::cluster_backup::ClusterBackup;
use tiering::backup::{Backup, Lineage, Revision, Subject};
use tiering::inventory::Inventory;
use tiering::store::{Store, StoreError};

/// A value of `--backup`.
#[derive(Clone, Copy)]
pub(super) enum Choice {
    Key(Subject, Revision),
    Latest,
    Previous,
}

/// The revisions that the operator has chosen.
pub(super) struct ChosenBackups<'a> {
    inventory: &'a Inventory,
    revisions: BTreeMap<Subject, Revision>,
}

impl FromStr for Choice {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        match (text, Subject::parse_key(text)) {
            ("latest", _) => Ok(Self::Latest),
            ("previous", _) => Ok(Self::Previous),
            (_, Some((subject, revision))) if subject.can_branch() => Ok(Self::Key(subject, revision)),
            _ => Err("expected latest, previous, or a key that --dry-run lists"),
        }
    }
}

impl<'a> ChosenBackups<'a> {
    pub(super) fn new(inventory: &'a Inventory, choices: &[Choice]) -> Result<Self, Failure> {
        let (mut revisions, mut is_previous) = (BTreeMap::new(), None);
        for choice in choices {
            let is_repeated = match *choice {
                Choice::Key(subject, revision) => {
                    let mut stored =
                        inventory.lineages.get(&subject).into_iter().flat_map(Lineage::revisions);
                    if !stored.any(|it| it.revision == revision) {
                        return Err(Failure::failed(format!("there is no backup {}", subject.key(revision)))
                            .hint("check --as-of, and that the old cluster has stopped"));
                    }
                    revisions.insert(subject, revision).is_some()
                }
                Choice::Latest => is_previous.replace(false).is_some(),
                Choice::Previous => is_previous.replace(true).is_some(),
            };
            if is_repeated {
                return Err(Failure::usage("--backup is given twice for the same backup"));
            }
        }
        // A word that is meant for lost offsets must not also choose the ACLs.
        for lineage in inventory.lineages.values().filter(|it| it.subject() != Subject::Cluster) {
            if let (Some(is_previous), Some(previous), Some(newest)) =
                (is_previous, lineage.contested().next_back(), lineage.newest())
            {
                revisions.entry(lineage.subject()).or_insert(if is_previous {
                    previous.revision
                } else {
                    newest
                });
            }
        }
        Ok(Self { inventory, revisions })
    }

    /// Lists the branches and fails, if one of `subjects` still needs a choice.
    pub(super) async fn check(
        &self,
        store: &dyn Store,
        subjects: &[(Subject, String)],
    ) -> Result<(), Failure> {
        let (mut output, mut first) = (Output::report(), None);
        for (subject, name) in subjects.iter().filter(|(it, _)| !self.revisions.contains_key(it)) {
            let Some(lineage) = self.inventory.lineages.get(subject).filter(|it| it.is_contested()) else {
                continue;
            };
            output.message(&format!("Branches of the backup of {name}:"))?;
            describe(store, lineage).await.iter().try_for_each(|line| output.message(line))?;
            first.get_or_insert((subject, name));
        }
        output.flush()?;
        let Some((subject, name)) = first else { return Ok(()) };
        let hint = match subject {
            Subject::Cluster => {
                "choose the real cluster's with --backup KEY; a test of a backup may have revoked users and ACLs"
            }
            _ => "choose each with --backup KEY, or all with --backup latest or --backup previous",
        };
        Err(Failure::failed(format!(
            "nothing was restored, because the backup of {name} has several branches"
        ))
        .hint(hint))
    }

    pub(super) async fn read(
        &self,
        store: &dyn Store,
        subject: Subject,
    ) -> Result<Option<Backup>, StoreError> {
        match self.revisions.get(&subject) {
            Some(revision) => subject.read(store, *revision).await.map(Some),
            None => self.inventory.backup(store, subject).await,
        }
    }
}

/// One line for the end of each branch. One that cannot be read must not hide the others.
async fn describe(store: &dyn Store, lineage: &Lineage) -> Vec<String> {
    let subject = lineage.subject();
    let mut ends = Vec::new();
    for end in BTreeSet::from_iter(lineage.contested().chain(lineage.revisions().next_back())) {
        let (contents, image) = match subject.read(store, end.revision).await {
            Ok(backup) if subject == Subject::Cluster => match ClusterBackup::decode(&backup) {
                Ok(ClusterBackup { image, .. }) => {
                    (count(image.topics.iter().count() as u64, "topic"), Some(image))
                }
                Err(error) => (error.to_string(), None),
            },
            Ok(backup) => (count(backup.entries.len() as u64, "record"), None),
            Err(error) => (error.message, None),
        };
        ends.push((
            format!("  {}  {}  {contents}", subject.key(end.revision), format_time(end.modified_ms)),
            image,
        ));
    }
    let images = Vec::from_iter(ends.iter().filter_map(|(_, image)| image.as_ref()));
    let line = |(text, image): &(String, Option<Image>)| {
        let principals = Vec::from_iter(image.iter().flat_map(|it| disputed_principals(it, &images)));
        match principals.is_empty() {
            true => text.clone(),
            false => {
                format!("{text}; ACLs or passwords that another branch lacks: {}", principals.join(", "))
            }
        }
    };
    ends.iter().map(line).collect()
}

fn disputed_principals(image: &Image, all: &[&Image]) -> BTreeSet<String> {
    let mut principals = BTreeSet::new();
    for other in all.iter().map(|it| &it.security) {
        let acls = image.security.acls.iter().filter(|it| other.acls.get(it.id).is_none());
        principals.extend(acls.map(|it| it.principal.clone()));
        let users = image.security.scram.iter().filter(|(key, it)| other.scram.get(*key) != Some(*it));
        principals.extend(users.map(|((name, _), _)| format!("User:{name}")));
    }
    principals
}

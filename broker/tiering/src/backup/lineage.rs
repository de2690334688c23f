//! The branches of a backup of metadata, offsets or schemas.
//!
//! A new backup always gets the highest revision, but supersedes the previous one only if it descends from
//! it. If not, as after a lost disk or beside a test of a disk backup, its writer first puts a marker next to
//! that revision. A marked revision is not pruned, and markers last for the grace period. A branch of the
//! metadata also awaits an operator's decision, because it may be the one that has revoked an ACL.

use std::collections::BTreeMap;
use std::time::Duration;

use super::{Backup, Revision, StoredRevision, Subject, is_overruled};
use crate::store::{Object, Store, StoreError, list_all};

/// A decision is about one incident. It must not cover a loss that happens much later.
const DECISION_VALID_MS: i64 = 86_400_000;

/// Whether a writer's log continues the one that a backup was taken of.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Descent {
    Proven,
    Disproven,
    /// Nothing contradicts it.
    Plausible,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Marker {
    /// The revision ends another branch, so a restore needs a choice.
    Contested,
    /// An operator has decided against it, which overrides [`Self::Contested`].
    Abandoned,
}

/// The revisions and markers of one subject, each with the time at which it was written.
#[derive(Clone, Debug)]
pub struct Lineage {
    subject: Subject,
    revisions: BTreeMap<Revision, i64>,
    markers: BTreeMap<(Revision, Marker), i64>,
}

impl Marker {
    /// Parses the key of a revision or of its marker.
    pub(crate) fn parse_key(key: &str) -> Option<(Subject, Revision, Option<Self>)> {
        let strip = |marker: Self| Some((key.strip_suffix(marker.suffix())?, Some(marker)));
        let (key, marker) = strip(Self::Contested).or(strip(Self::Abandoned)).unwrap_or((key, None));
        Subject::parse_key(key).map(|(subject, revision)| (subject, revision, marker))
    }

    fn suffix(self) -> &'static str {
        match self {
            Self::Contested => ".contested",
            Self::Abandoned => ".abandoned",
        }
    }
}

impl Lineage {
    pub(crate) fn new(subject: Subject) -> Self {
        Self { subject, revisions: BTreeMap::new(), markers: BTreeMap::new() }
    }

    pub async fn list(store: &dyn Store, subject: Subject) -> Result<Self, StoreError> {
        let mut lineage = Self::new(subject);
        list_all(store, &subject.directory(), |object| lineage.add(&object)).await?;
        Ok(lineage)
    }

    pub(crate) fn add(&mut self, object: &Object) {
        match Marker::parse_key(&object.key) {
            Some((_, revision, Some(marker))) => self.markers.insert((revision, marker), object.modified_ms),
            Some((_, revision, None)) => self.revisions.insert(revision, object.modified_ms),
            None => None,
        };
    }

    pub fn subject(&self) -> Subject {
        self.subject
    }

    /// In ascending order.
    pub fn revisions(&self) -> impl DoubleEndedIterator<Item = StoredRevision> {
        self.revisions.iter().map(|(&revision, &modified_ms)| StoredRevision { revision, modified_ms })
    }

    pub fn newest(&self) -> Option<Revision> {
        self.revisions.keys().next_back().copied()
    }

    /// The ends of the other branches that nobody has decided against, in ascending order.
    pub fn contested(&self) -> impl DoubleEndedIterator<Item = StoredRevision> {
        self.revisions().filter(|it| {
            self.has(it.revision, Marker::Contested) && !self.has(it.revision, Marker::Abandoned)
        })
    }

    pub fn is_contested(&self) -> bool {
        self.contested().next().is_some()
    }

    pub fn has_markers(&self) -> bool {
        !self.markers.is_empty()
    }

    pub(super) fn is_marked(&self, revision: Revision) -> bool {
        self.has(revision, Marker::Contested) || self.has(revision, Marker::Abandoned)
    }

    /// Whether a writer with this descent from the newest revision starts or continues another branch. Once
    /// there are two, a writer that fits the newest may just as well belong to the other.
    pub fn is_forked_by(&self, descent: Descent) -> bool {
        descent == Descent::Disproven || descent == Descent::Plausible && self.is_contested()
    }

    /// Marks the newest revision as the end of another branch. Returns its key if it is newly contested.
    pub async fn fork(&mut self, store: &dyn Store, now_ms: i64) -> Result<Option<String>, StoreError> {
        let unmarked = self.revisions().next_back().filter(|it| !self.is_marked(it.revision));
        let Some(StoredRevision { revision, modified_ms }) = unmarked else { return Ok(None) };
        let is_decided = is_overruled(store, modified_ms, now_ms - DECISION_VALID_MS).await?;
        let marker = if is_decided { Marker::Abandoned } else { Marker::Contested };
        self.mark(store, revision, marker).await?;
        self.markers.insert((revision, marker), now_ms);
        Ok((!is_decided).then(|| self.subject.key(revision)))
    }

    /// The revision under which `own` is the newest, and overwrites no marked one.
    pub fn rank(&self, own: Revision) -> Revision {
        let ranked = self.newest().map_or(own, |newest| own.above(newest));
        Revision { epoch: ranked.epoch.saturating_add(self.is_marked(ranked).into()), ..ranked }
    }

    /// Unmarks a revision whose branch has a later one now. Two running writers would otherwise keep all of
    /// each other's. The first stays, so that a restore as of any later time sees the fork.
    pub async fn release(&self, store: &dyn Store, superseded: Revision) -> Result<(), StoreError> {
        if self.contested().skip(1).any(|it| it.revision == superseded) {
            store.delete(&self.key(superseded, Marker::Contested)).await?;
        }
        Ok(())
    }

    /// Applies an operator's decision and the end of the grace period. Both favor the newest revision, which
    /// must be the caller's.
    pub async fn settle(&self, store: &dyn Store, now_ms: i64, grace: Duration) -> Result<(), StoreError> {
        for StoredRevision { revision, modified_ms } in self.contested() {
            if is_overruled(store, modified_ms, self.markers[&(revision, Marker::Contested)]).await? {
                self.mark(store, revision, Marker::Abandoned).await?;
            }
        }
        let grace_ms = i64::try_from(grace.as_millis()).unwrap_or(i64::MAX);
        for (&(revision, marker), marked_ms) in &self.markers {
            let is_undecided = self.subject == Subject::Cluster && !self.has(revision, Marker::Abandoned);
            if !is_undecided && now_ms.saturating_sub(*marked_ms) > grace_ms {
                store.delete(&self.key(revision, marker)).await?;
            }
        }
        Ok(())
    }

    /// For a restore, whose cluster descends from no backup and may first start days later.
    pub async fn abandon_newest(&self, store: &dyn Store) -> Result<(), StoreError> {
        match self.newest().filter(|it| !self.is_marked(*it)) {
            Some(newest) => self.mark(store, newest, Marker::Abandoned).await,
            None => Ok(()),
        }
    }

    async fn mark(&self, store: &dyn Store, revision: Revision, marker: Marker) -> Result<(), StoreError> {
        assert!(self.revisions.contains_key(&revision), "only a listed revision is marked");
        store.put(&self.key(revision, marker), vec![Backup::default().encode()]).await
    }

    fn has(&self, revision: Revision, marker: Marker) -> bool {
        self.markers.contains_key(&(revision, marker))
    }

    fn key(&self, revision: Revision, marker: Marker) -> String {
        self.subject.key(revision) + marker.suffix()
    }
}

#[cfg(test)]
mod tests;

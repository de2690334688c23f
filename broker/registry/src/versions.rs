//! All versions of all subjects, indexed by id, by GUID and by what they refer to.

use std::sync::{Arc, OnceLock};

use rpds::RedBlackTreeMapSync as Map;
use schema::framing::{Guid, SchemaId};
use serde::Serialize;

use crate::content::{Content, Reference};
use crate::subject::Subject;

#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize)]
pub(crate) struct VersionKey {
    pub subject: Subject,
    pub version: i32,
}

impl VersionKey {
    pub(crate) fn of_reference(referrer: &Subject, reference: &Reference) -> Self {
        Self { subject: referrer.resolve(&reference.subject), version: reference.version }
    }
}

#[derive(Clone, Debug)]
pub(crate) struct Version {
    pub key: VersionKey,
    pub id: i32,
    pub guid: Guid,
    pub content: Arc<Content>,
    pub is_deleted: bool,
    pub timestamp_ms: i64,
    /// Computed by the first lookup that needs them. `None` if the text is invalid.
    pub fingerprints: OnceLock<Option<Fingerprints>>,
}

/// The digests of other texts under which a lookup finds a version.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Fingerprints {
    pub canonical: [u8; 16],
    /// With the references written out.
    pub resolved: Option<[u8; 16]>,
    /// If an earlier version normalized it differently.
    pub renormalized: Option<[u8; 16]>,
}

impl Version {
    fn referenced(&self) -> impl Iterator<Item = VersionKey> {
        self.content.references.iter().map(|it| VersionKey::of_reference(&self.key.subject, it))
    }
}

/// The size of a registry, including what is soft-deleted.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Counts {
    pub subjects: usize,
    pub versions: usize,
    pub schemas: usize,
}

#[derive(Clone, Debug, Default)]
pub(crate) struct Versions {
    by_subject: Map<Subject, Map<i32, Arc<Version>>>,
    /// Has every version under both its id and its GUID.
    by_id: Map<(SchemaId, VersionKey), Arc<Version>>,
    by_referenced: Map<(VersionKey, VersionKey), Arc<Version>>,
    schema_count: usize,
}

impl Versions {
    pub(crate) fn get(&self, key: &VersionKey) -> Option<&Arc<Version>> {
        self.by_subject.get(&key.subject)?.get(&key.version)
    }

    /// A subject's versions in ascending order, including soft-deleted ones.
    pub(crate) fn all<'a>(
        &'a self,
        subject: &Subject,
    ) -> impl DoubleEndedIterator<Item = &'a Arc<Version>> + use<'a> {
        self.by_subject.get(subject).into_iter().flat_map(Map::values)
    }

    pub(crate) fn live<'a>(
        &'a self,
        subject: &Subject,
    ) -> impl DoubleEndedIterator<Item = &'a Arc<Version>> + use<'a> {
        self.all(subject).filter(|it| !it.is_deleted)
    }

    pub(crate) fn latest(&self, subject: &Subject) -> Option<&Arc<Version>> {
        self.live(subject).next_back()
    }

    /// The subjects that `scope` [covers](Subject::covers).
    pub(crate) fn subjects<'a>(&'a self, scope: &Subject) -> impl Iterator<Item = &'a Subject> + use<'a> {
        let (start, scope) = (start_of(scope), scope.clone());
        self.by_subject.range(start..).map(|(it, _)| it).take_while(move |it| scope.covers(it))
    }

    pub(crate) fn in_scope<'a>(
        &'a self,
        scope: &Subject,
    ) -> impl Iterator<Item = &'a Arc<Version>> + use<'a> {
        self.subjects(scope).flat_map(|subject| self.all(subject))
    }

    /// The versions in `scope` that have an id or GUID.
    pub(crate) fn with_id<'a>(
        &'a self,
        id: SchemaId,
        scope: &Subject,
    ) -> impl Iterator<Item = &'a Arc<Version>> + use<'a> {
        let (start, scope) = (VersionKey { subject: start_of(scope), version: 0 }, scope.clone());
        let entries = self.by_id.range((id, start)..);
        entries
            .take_while(move |((other, key), _)| *other == id && scope.covers(&key.subject))
            .map(|(_, it)| it)
    }

    pub(crate) fn first_with_id(&self, id: i32, context: &Subject) -> Option<&Arc<Version>> {
        self.with_id(SchemaId::Number(id), context).next()
    }

    pub(crate) fn referrers(&self, key: &VersionKey) -> impl Iterator<Item = &Arc<Version>> {
        let entries = self.by_referenced.range((key.clone(), VersionKey::default())..);
        entries.take_while(move |((referenced, _), _)| referenced == key).map(|(_, it)| it)
    }

    pub(crate) fn counts(&self) -> Counts {
        Counts {
            subjects: self.by_subject.size(),
            versions: self.by_id.size() / 2,
            schemas: self.schema_count,
        }
    }

    /// Adds or replaces a version. Returns false and changes nothing if its id names another text.
    pub(crate) fn insert(&mut self, mut version: Version) -> bool {
        let context = version.key.subject.context();
        let sharing = self.with_id(SchemaId::Number(version.id), &context).find(|it| it.key != version.key);
        match sharing {
            Some(other) if other.content.text != version.content.text => return false,
            Some(other) if other.content == version.content => version.content = other.content.clone(),
            Some(_) => {}
            None => self.schema_count += 1,
        }
        self.remove(&version.key);
        let version = Arc::new(version);
        let key = &version.key;
        for id in [SchemaId::Number(version.id), SchemaId::Guid(version.guid)] {
            self.by_id.insert_mut((id, key.clone()), version.clone());
        }
        for referenced in version.referenced() {
            self.by_referenced.insert_mut((referenced, key.clone()), version.clone());
        }
        match self.by_subject.get_mut(&key.subject) {
            Some(siblings) => siblings.insert_mut(key.version, version.clone()),
            None => {
                let versions = Map::default().insert(key.version, version.clone());
                self.by_subject.insert_mut(key.subject.clone(), versions);
            }
        }
        true
    }

    pub(crate) fn remove(&mut self, key: &VersionKey) {
        let Some(version) = self.get(key).cloned() else { return };
        let siblings = self.by_subject[&key.subject].remove(&key.version);
        if siblings.is_empty() {
            self.by_subject.remove_mut(&key.subject);
        } else {
            self.by_subject.insert_mut(key.subject.clone(), siblings);
        }
        for id in [SchemaId::Number(version.id), SchemaId::Guid(version.guid)] {
            self.by_id.remove_mut(&(id, key.clone()));
        }
        for referenced in version.referenced() {
            self.by_referenced.remove_mut(&(referenced, key.clone()));
        }
        if self.first_with_id(version.id, &key.subject.context()).is_none() {
            self.schema_count -= 1;
        }
    }
}

/// The lower bound of the subjects that `scope` covers.
fn start_of(scope: &Subject) -> Subject {
    if scope.is_global() { Subject::default() } else { scope.clone() }
}

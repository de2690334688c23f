//! The registry's state, and how a record changes it.

use std::sync::Arc;

use rpds::{RedBlackTreeMapSync as Map, RedBlackTreeSetSync as Set};
use schema::framing::{Guid, SchemaId};
use schema::{Cancellation, Format, Origin, Schema, SchemaError};
use serde::de::DeserializeOwned;

use crate::association::{Association, AssociationKey};
use crate::change::{Change, Value};
use crate::config::{Config, Mode, ModeValue};
use crate::parser::{Cache, Dependencies, Identity};
use crate::record::{DeleteSubjectValue, IdValue, Key, Sequence};
use crate::subject::Subject;
use crate::versions::{Counts, Version, VersionKey, Versions};

/// A snapshot of the registry. Cloning takes constant time, and clones share their memory.
#[derive(Clone, Debug, Default)]
pub struct Registry {
    pub(crate) versions: Versions,
    /// Includes deleted contexts, whose ids stay used.
    pub(crate) contexts: Map<Subject, Context>,
    pub(crate) configs: Map<Subject, Config>,
    pub(crate) modes: Map<Subject, ModeValue>,
    pub(crate) associations: Map<AssociationKey, Association>,
    /// The keys in the log that are not spelled as [`Key::encode`] would, and have no tombstone.
    pub(crate) spellings: Set<(Key, Vec<u8>)>,
    /// Versions, with their ids, that only other records keep out of the state. Each needs a tombstone before
    /// those records are replaced, or compaction would bring it back.
    pub(crate) shadowed: Map<VersionKey, i32>,
    pub(crate) cache: Arc<Cache>,
    sequence: Option<Sequence>,
}

#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Context {
    pub id_max: i32,
    /// The value of its [`Key::IdMark`] record.
    pub id_mark: i32,
    /// Whether it has a [`Key::Context`] record.
    pub is_declared: bool,
}

/// A registered schema, not yet parsed.
#[derive(Clone, Debug)]
pub struct Registered(Arc<Version>);

impl Registered {
    pub fn id(&self) -> i32 {
        self.0.id
    }

    pub fn guid(&self) -> Guid {
        self.0.guid
    }

    pub fn format(&self) -> Format {
        self.0.content.format
    }

    /// Whether its references would name the same versions in the other's context.
    pub fn resolves_like(&self, other: &Self) -> bool {
        self.0.content.references.is_empty() || self.0.key.subject.context() == other.0.key.subject.context()
    }
}

impl Registry {
    /// An empty registry that caches at most so many bytes of parsed schemas.
    pub fn with_cache_bytes(bytes: usize) -> Self {
        Self { cache: Arc::new(Cache::new(bytes)), ..Self::default() }
    }

    /// Applies a record without parsing its schema. Returns false if it is skipped, because it is unreadable,
    /// of an unknown type, or in conflict with an earlier one.
    pub fn apply(&mut self, key: &[u8], value: Option<&[u8]>, timestamp_ms: i64) -> bool {
        Change::decode(key, value, timestamp_ms).is_some_and(|change| self.apply_change(change))
    }

    /// Like [`Self::apply`], for a record that is already decoded.
    pub fn apply_change(&mut self, change: Change) -> bool {
        let Change { key, sequence, spelling, value } = change;
        if let Some(bytes) = spelling {
            match value {
                Value::Tombstone => _ = self.spellings.remove_mut(&(key.clone(), bytes)),
                _ => self.spellings.insert_mut((key.clone(), bytes)),
            }
        }
        match value {
            Value::Version(version) => self.advance(sequence) && self.put_version(version),
            Value::Other(bytes) => self.advance(sequence) && self.put(key, &bytes).is_some(),
            Value::Tombstone => {
                self.remove(key);
                true
            }
        }
    }

    /// Finds an id among the versions of a subject, or of its alias's target. Soft-deleted versions count.
    pub fn find(&self, subject: &str, id: SchemaId) -> Option<Registered> {
        let subject = Subject::new(subject);
        let subject = self.alias_target(&subject).unwrap_or(subject);
        self.versions.with_id(id, &subject).next().filter(|_| !subject.is_context()).cloned().map(Registered)
    }

    /// Finds a number in the default context, or a GUID in any context.
    pub fn find_id(&self, id: SchemaId) -> Option<Registered> {
        let scope = if matches!(id, SchemaId::Guid(_)) { Subject::global() } else { Subject::default() };
        self.versions.with_id(id, &scope).next().cloned().map(Registered)
    }

    /// Parses a schema with its references, which is too slow for a core.
    pub fn parse(
        &self,
        schema: &Registered,
        cancellation: &Cancellation<'_>,
    ) -> Result<Arc<Schema>, SchemaError> {
        let dependencies = Dependencies::of(&self.versions, &schema.0)?;
        dependencies.parse(&schema.0.content, Origin::Stored, cancellation).map(Arc::new)
    }

    /// The references of a schema and of all that it refers to. `None` if one is missing, or beyond `limit`.
    pub fn count_references(&self, schema: &Registered, limit: usize) -> Option<usize> {
        Dependencies::count_references(&self.versions, &schema.0, limit)
    }

    /// `None` if a reference is missing.
    pub fn identity(&self, schema: &Registered) -> Option<Identity> {
        Some(Dependencies::of(&self.versions, &schema.0).ok()?.identity(&schema.0))
    }

    /// Whether both have the same text, and their references too.
    pub fn is_same_schema(&self, first: &Registered, second: &Registered) -> bool {
        let guids = |it: &Registered| Dependencies::of(&self.versions, &it.0).ok().map(|it| it.guids());
        first.guid() == second.guid() && guids(first) == guids(second)
    }

    pub fn counts(&self) -> Counts {
        self.versions.counts()
    }

    pub(crate) fn context(&self, context: &Subject) -> Context {
        self.contexts.get(context).copied().unwrap_or_default()
    }

    /// The config in effect. Each field but the alias is inherited separately.
    pub(crate) fn config(&self, subject: &Subject) -> Config {
        let [own, context, global] =
            scopes(subject).map(|it| self.configs.get(&it).cloned().unwrap_or_default());
        own.or(Config { alias: None, ..context.or(global) })
    }

    /// The mode in effect.
    pub(crate) fn mode(&self, subject: &Subject) -> Mode {
        let modes = scopes(subject).map(|scope| self.modes.get(&scope).map(|it| it.mode));
        if modes.contains(&Some(Mode::ReadOnlyOverride)) {
            return Mode::ReadOnlyOverride;
        }
        modes.into_iter().flatten().next().unwrap_or_default()
    }

    /// An alias of an alias is not followed.
    pub(crate) fn alias_target(&self, subject: &Subject) -> Option<Subject> {
        let target = subject.resolve(self.configs.get(subject)?.alias.as_ref()?);
        (!subject.is_context() && !target.is_context()).then_some(target)
    }

    pub(crate) fn associations_of(&self, subject: &Subject) -> impl Iterator<Item = &Association> {
        let entries = self.associations.range((subject.clone(), String::new(), String::new())..);
        entries.map(|(_, it)| it).take_while(move |it| it.subject == *subject)
    }

    /// Returns false for a record that lost the race between two Redpanda nodes for an offset. The actual
    /// offset is no evidence of that, because a copy of the topic has other offsets.
    fn advance(&mut self, sequence: Option<Sequence>) -> bool {
        let Some(next) = sequence else { return true };
        let has_won = self.sequence.is_none_or(|last| next.offset > last.offset || next.node == last.node);
        if has_won {
            self.sequence = Some(next);
        }
        has_won
    }

    fn put(&mut self, key: Key, value: &[u8]) -> Option<()> {
        match key {
            Key::Schema(key) => {
                // The id is used even if the rest is unreadable, as with a schema of a plugin's format.
                self.reserve_id(&key.subject, decode::<IdValue>(value)?.id);
                return None;
            }
            Key::Config(subject) => self.configs.insert_mut(subject, decode(value)?),
            Key::Mode(subject) => self.modes.insert_mut(subject, decode(value)?),
            Key::DeleteSubject(subject) => {
                let last = decode::<DeleteSubjectValue>(value)?.version.unwrap_or(i32::MAX);
                for version in self.versions.clone().live(&subject).take_while(|it| it.key.version <= last) {
                    self.versions.insert(Version { is_deleted: true, ..Version::clone(version) });
                }
            }
            Key::ClearSubject(scope) => {
                for version in self.versions.clone().in_scope(&scope).filter(|it| it.is_deleted) {
                    self.versions.remove(&version.key);
                    self.shadowed.insert_mut(version.key.clone(), version.id);
                }
            }
            Key::Context(context) => self.update_context(context, |it| it.is_declared = true),
            Key::IdMark(context) => {
                let IdValue { id } = decode(value)?;
                self.update_context(context, |it| (it.id_max, it.id_mark) = (it.id_max.max(id), id));
            }
            Key::Association(key) => self.associations.insert_mut(key, decode(value)?),
            Key::Noop => {}
        }
        Some(())
    }

    fn put_version(&mut self, version: Version) -> bool {
        let (key, id) = (version.key.clone(), version.id);
        self.reserve_id(&key.subject, id);
        let is_inserted = self.versions.insert(version);
        if is_inserted {
            self.shadowed.remove_mut(&key);
        } else if self.versions.get(&key).is_none() {
            self.shadowed.insert_mut(key, id);
        }
        is_inserted
    }

    fn reserve_id(&mut self, subject: &Subject, id: i32) {
        self.update_context(subject.context(), |it| it.id_max = it.id_max.max(id));
    }

    fn remove(&mut self, key: Key) {
        match key {
            Key::Schema(key) => {
                self.versions.remove(&key);
                self.shadowed.remove_mut(&key);
            }
            Key::Config(subject) => _ = self.configs.remove_mut(&subject),
            Key::Mode(subject) => _ = self.modes.remove_mut(&subject),
            Key::Context(context) => self.update_context(context, |it| it.is_declared = false),
            Key::IdMark(context) => self.update_context(context, |it| it.id_mark = 0),
            Key::Association(key) => _ = self.associations.remove_mut(&key),
            Key::DeleteSubject(_) | Key::ClearSubject(_) | Key::Noop => {}
        }
    }

    fn update_context(&mut self, name: Subject, update: impl FnOnce(&mut Context)) {
        let mut context = self.context(&name);
        update(&mut context);
        self.contexts.insert_mut(name, context);
    }
}

/// Where a subject's config and mode are sought, in order.
fn scopes(subject: &Subject) -> [Subject; 3] {
    [subject.clone(), subject.context(), Subject::global()]
}

fn decode<T: DeserializeOwned>(value: &[u8]) -> Option<T> {
    serde_json::from_slice(value).ok()
}

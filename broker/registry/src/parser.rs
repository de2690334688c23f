//! Parses schemas with their references. This happens on demand: after compaction, a referrer's record can
//! precede that of its reference.

use std::cmp::Ordering;
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};

use md5::{Digest, Md5};
use schema::framing::Guid;
use schema::limits::{DEPENDENCIES_MAX, DEPENDENCY_BYTES_MAX, REFERENCE_DEPTH_MAX};
use schema::{Cancellation, Dependency, Format, Origin, Schema, SchemaError, Source};

use crate::content::Content;
use crate::limits::CACHE_BYTES_MAX;
use crate::subject::Subject;
use crate::versions::{Fingerprints, Version, VersionKey, Versions};

/// A schema's direct and indirect references.
#[derive(Default)]
pub(crate) struct Dependencies<'a> {
    /// Each follows those that it refers to.
    ordered: Vec<(&'a str, &'a Version)>,
    /// The first reference with a name defines it.
    names: BTreeMap<&'a str, &'a Version>,
    bytes: usize,
    /// How many more references may be followed, if that is limited.
    references_left: Option<usize>,
    /// A name that a later reference gives to another schema.
    conflict: Option<&'a str>,
}

impl<'a> Dependencies<'a> {
    /// An error names no subject, because the caller may not be permitted to know of it.
    pub(crate) fn resolve(
        versions: &'a Versions,
        subject: &Subject,
        content: &'a Content,
    ) -> Result<Self, SchemaError> {
        let mut dependencies = Self::default();
        dependencies.visit(versions, subject, content, 0).map_err(SchemaError)?;
        Ok(dependencies)
    }

    pub(crate) fn of(versions: &'a Versions, version: &'a Version) -> Result<Self, SchemaError> {
        Self::resolve(versions, &version.key.subject, &version.content)
    }

    pub(crate) fn count_references(
        versions: &'a Versions,
        version: &'a Version,
        limit: usize,
    ) -> Option<usize> {
        let mut dependencies = Self { references_left: Some(limit), ..Self::default() };
        dependencies.visit(versions, &version.key.subject, &version.content, 0).ok()?;
        Some(limit - dependencies.references_left?)
    }

    pub(crate) fn subjects(&self) -> impl Iterator<Item = &Subject> {
        self.ordered.iter().map(|(_, version)| &version.key.subject)
    }

    /// Fails if a reference would be replaced by another with the same name.
    pub(crate) fn check_consistent(&self) -> Result<(), SchemaError> {
        self.conflict.map_or(Ok(()), |name| {
            Err(SchemaError(format!(
                "the reference {name:.200} names different schemas, directly or through other references; \
                 use one version throughout"
            )))
        })
    }

    pub(crate) fn guids(&self) -> Vec<Guid> {
        self.ordered.iter().map(|(_, version)| version.guid).collect()
    }

    pub(crate) fn identity(&self, version: &Version) -> Identity {
        let versions = self.ordered.iter().map(|(_, it)| *it).chain([version]);
        Identity(versions.map(|it| Arc::downgrade(&it.content)).collect())
    }

    pub(crate) fn parse(
        &self,
        content: &Content,
        origin: Origin,
        cancellation: &Cancellation<'_>,
    ) -> Result<Schema, SchemaError> {
        let texts = self.ordered.iter().map(|(name, it)| Dependency { name, text: &it.content.text });
        let dependencies = &texts.collect::<Vec<_>>();
        Schema::parse_until(
            &Source { format: content.format, text: &content.text, dependencies, origin },
            cancellation,
        )
    }

    fn visit(
        &mut self,
        versions: &'a Versions,
        subject: &Subject,
        content: &'a Content,
        depth: usize,
    ) -> Result<(), String> {
        for reference in &content.references {
            if let Some(left) = &mut self.references_left {
                *left = left.checked_sub(1).ok_or("there are too many references")?;
            }
            let key = VersionKey::of_reference(subject, reference);
            if let Some(first) = self.names.get(&*reference.name) {
                let differs =
                    first.key != key && !versions.get(&key).is_some_and(|it| is_same_schema(first, it));
                self.conflict = self.conflict.or(differs.then_some(&reference.name));
                continue;
            }
            if depth == REFERENCE_DEPTH_MAX {
                return Err(format!("references are nested more than {REFERENCE_DEPTH_MAX} deep"));
            }
            let version = versions.get(&key).ok_or("a referenced schema does not exist")?;
            self.names.insert(&reference.name, version);
            self.bytes += version.content.text.len();
            if self.names.len() > DEPENDENCIES_MAX || self.bytes > DEPENDENCY_BYTES_MAX {
                return Err(format!(
                    "references exceed {DEPENDENCIES_MAX} schemas or {DEPENDENCY_BYTES_MAX} bytes"
                ));
            }
            self.visit(versions, &key.subject, &version.content, depth + 1)?;
            self.ordered.push((&reference.name, version));
        }
        Ok(())
    }
}

/// Metadata and rules may differ.
fn is_same_schema(first: &Version, second: &Version) -> bool {
    let [a, b] = [first, second].map(|it| &it.content);
    let has_same_referents =
        a.references.is_empty() || first.key.subject.context() == second.key.subject.context();
    has_same_referents && a.references == b.references && (first.guid == second.guid || a.text == b.text)
}

/// What a parsed schema depends on: the addresses of its content and of all that it refers to. An id or a
/// GUID is not enough, because references resolve differently in each context. It is valid in all snapshots.
#[derive(Clone, Debug)]
pub struct Identity(Arc<[Weak<Content>]>);

impl Identity {
    /// A weak pointer keeps an address from being reused, but not the content's texts.
    pub fn memory_bytes(&self) -> usize {
        256 + self.0.len() * (32 + size_of::<Content>())
    }
}

impl Ord for Identity {
    fn cmp(&self, other: &Self) -> Ordering {
        self.0.iter().map(Weak::as_ptr).cmp(other.0.iter().map(Weak::as_ptr))
    }
}

impl PartialOrd for Identity {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl PartialEq for Identity {
    fn eq(&self, other: &Self) -> bool {
        self.cmp(other).is_eq()
    }
}

impl Eq for Identity {}

pub(crate) fn fingerprint(text: &str) -> [u8; 16] {
    Md5::digest(text).into()
}

pub(crate) fn fingerprints(versions: &Versions, version: &Version) -> Option<Fingerprints> {
    if let Some(known) = version.fingerprints.get() {
        return *known;
    }
    // A missing reference is not remembered, because a later record can supply it.
    let dependencies = Dependencies::of(versions, version).ok()?;
    *version.fingerprints.get_or_init(|| {
        let schema = dependencies.parse(&version.content, Origin::Stored, &Cancellation::never()).ok()?;
        let resolved = version.content.references.first().and_then(|_| schema.formatted_text("resolved"));
        Some(Fingerprints {
            canonical: fingerprint(&schema.canonical_text()),
            resolved: resolved.as_deref().map(fingerprint),
            renormalized: renormalized(&version.content, &schema).as_deref().map(fingerprint),
        })
    })
}

/// Earlier versions normalized a whole number in a Protobuf option to `1.0` instead of `1`.
fn renormalized(content: &Content, schema: &Schema) -> Option<String> {
    let text = (content.format == Format::Protobuf && content.text.contains(".0"))
        .then(|| schema.normalized_text())?;
    (text.replace(".0", "") == content.text.replace(".0", "")).then_some(text)
}

/// Parsed versions, so that neither a transitive check nor the parameter `format` parses them for each
/// request. All snapshots share it.
#[derive(Debug)]
pub(crate) struct Cache {
    entries: Mutex<Entries>,
    /// A larger schema is kept alone.
    limit_bytes: usize,
}

#[derive(Debug, Default)]
struct Entries {
    schemas: BTreeMap<Identity, Arc<Schema>>,
    bytes: usize,
}

impl Default for Cache {
    fn default() -> Self {
        Self::new(CACHE_BYTES_MAX)
    }
}

impl Cache {
    pub(crate) fn new(limit_bytes: usize) -> Self {
        Self { entries: Mutex::default(), limit_bytes: limit_bytes.min(CACHE_BYTES_MAX) }
    }

    pub(crate) fn parse(
        &self,
        version: &Version,
        dependencies: &Dependencies<'_>,
        cancellation: &Cancellation<'_>,
    ) -> Result<Arc<Schema>, SchemaError> {
        let key = dependencies.identity(version);
        if let Some(schema) = self.entries().schemas.get(&key) {
            return Ok(schema.clone());
        }
        let schema = Arc::new(dependencies.parse(&version.content, Origin::Stored, cancellation)?);
        let bytes = key.memory_bytes() + schema.memory_bytes();
        if bytes <= CACHE_BYTES_MAX {
            let mut entries = self.entries();
            let evicted = (entries.bytes + bytes > self.limit_bytes).then(|| std::mem::take(&mut *entries));
            entries.bytes += bytes;
            entries.schemas.insert(key, schema.clone());
            // Order: freeing may take long, so not under the lock.
            drop((entries, evicted));
        }
        Ok(schema)
    }

    fn entries(&self) -> MutexGuard<'_, Entries> {
        self.entries.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

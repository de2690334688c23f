//! Parses schemas with their references. This happens on demand: after compaction, a referrer's record can
//! precede that of its reference.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use md5::{Digest, Md5};
use schema::limits::{DEPENDENCIES_MAX, DEPENDENCY_BYTES_MAX, REFERENCE_DEPTH_MAX};
use schema::{Dependency, Origin, Schema, SchemaError, Source};

use crate::content::Content;
use crate::limits::CACHE_BYTES_MAX;
use crate::subject::Subject;
use crate::versions::{Fingerprints, Version, VersionKey, Versions};

/// A schema's direct and indirect references.
#[derive(Default)]
pub(crate) struct Dependencies<'a> {
    /// Each follows those that it refers to.
    ordered: Vec<(&'a str, &'a Version)>,
    names: BTreeSet<&'a str>,
    pub(crate) bytes: usize,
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

    pub(crate) fn subjects(&self) -> impl Iterator<Item = &Subject> {
        self.ordered.iter().map(|(_, version)| &version.key.subject)
    }

    pub(crate) fn parse(&self, content: &Content, origin: Origin) -> Result<Schema, SchemaError> {
        let texts = self.ordered.iter().map(|(name, it)| Dependency { name, text: &it.content.text });
        let dependencies = &texts.collect::<Vec<_>>();
        Schema::parse(&Source { format: content.format, text: &content.text, dependencies, origin })
    }

    fn visit(
        &mut self,
        versions: &'a Versions,
        subject: &Subject,
        content: &'a Content,
        depth: usize,
    ) -> Result<(), String> {
        for reference in &content.references {
            if !self.names.insert(&reference.name) {
                continue;
            }
            if depth == REFERENCE_DEPTH_MAX {
                return Err(format!("references are nested more than {REFERENCE_DEPTH_MAX} deep"));
            }
            let key = VersionKey::of_reference(subject, reference);
            let version = versions.get(&key).ok_or("a referenced schema does not exist")?;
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
        let schema = dependencies.parse(&version.content, Origin::Stored).ok()?;
        let resolved = version.content.references.first().and_then(|_| schema.formatted_text("resolved"));
        Some(Fingerprints {
            canonical: fingerprint(&schema.canonical_text()),
            resolved: resolved.as_deref().map(fingerprint),
        })
    })
}

/// Parsed versions, so that transitive checks do not parse a subject's history for every new version.
///
/// An entry's key is the addresses of the contents that it was parsed from, so all snapshots can share it.
#[derive(Debug, Default)]
pub(crate) struct Cache(Mutex<Entries>);

#[derive(Debug, Default)]
struct Entries {
    by_addresses: BTreeMap<Vec<usize>, Entry>,
    bytes: usize,
}

#[derive(Debug)]
struct Entry {
    schema: Arc<Schema>,
    /// Keeps the addresses from being reused.
    _sources: Vec<Arc<Content>>,
}

impl Cache {
    pub(crate) fn parse(
        &self,
        version: &Version,
        dependencies: &Dependencies<'_>,
    ) -> Result<Arc<Schema>, SchemaError> {
        let referenced = dependencies.ordered.iter().map(|(_, it)| *it);
        let sources: Vec<_> = referenced.chain([version]).map(|it| it.content.clone()).collect();
        let key: Vec<usize> = sources.iter().map(|it| Arc::as_ptr(it).addr()).collect();
        if let Some(entry) = self.entries().by_addresses.get(&key) {
            return Ok(entry.schema.clone());
        }
        let schema = Arc::new(dependencies.parse(&version.content, Origin::Stored)?);
        let bytes = ENTRY_OVERHEAD_BYTES + dependencies.bytes + version.content.text.len();
        let mut entries = self.entries();
        if entries.bytes + bytes > CACHE_BYTES_MAX {
            *entries = Entries::default();
        }
        entries.bytes += bytes;
        entries.by_addresses.insert(key, Entry { schema: schema.clone(), _sources: sources });
        Ok(schema)
    }

    fn entries(&self) -> MutexGuard<'_, Entries> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

const ENTRY_OVERHEAD_BYTES: usize = 2048;

//! Checks the records of one batch against a snapshot of the registry, without I/O.

use std::sync::{Arc, Weak};

use protocol::records::compression::DecompressError;
use protocol::records::produced::BatchRejection;
use protocol::records::record::{Record, RecordError, Records};
use registry::{Registered, Registry};
use schema::framing::{Frame, Part, SchemaId};
use schema::{Cancellation, Format, Schema};

use super::cache::SchemaCache;
use super::requirements::Requirement;

/// A check stops at this many invalid records.
const RECORD_ERRORS_MAX: usize = 100;
const REASON_CHARS_MAX: usize = 500;
/// The most ids that are remembered. A batch with more is not checked on a core.
const RESOLVED_MAX: usize = 32;
/// The work of a record besides its payload, and of looking up an id, in the steps of a [`Cancellation`].
const RECORD_STEPS: usize = 4;
const LOOKUP_STEPS: usize = 500;
const REFERENCE_STEPS: usize = 100;
/// A schema with more references, including those between its references, is not checked on a core.
const INLINE_REFERENCES_MAX: usize = 500;

/// Why a batch was not accepted.
pub(crate) enum Failure {
    /// One of Kafka's checks failed.
    Batch(BatchRejection),
    /// The indexes of invalid records, with the reasons. Not empty.
    Records(Vec<(i32, String)>),
    /// The decision needs a helper thread or a current snapshot, or it was cancelled.
    Deferred,
    /// There is no decision, and the producer should retry.
    Transient(String),
}

impl Failure {
    /// The limit on the decompressed size, if that is what the batch has exceeded.
    pub(crate) fn exceeded_bytes(&self) -> Option<usize> {
        match self {
            Self::Batch(BatchRejection::Malformed(RecordError::Decompress(DecompressError::TooLarge {
                cap_bytes,
            }))) => Some(*cap_bytes),
            _ => None,
        }
    }
}

impl From<BatchRejection> for Failure {
    fn from(rejection: BatchRejection) -> Self {
        Self::Batch(rejection)
    }
}

pub(super) struct Checker<'a> {
    /// Returns the snapshot, which most batches do not need.
    pub(super) registry: &'a dyn Fn() -> Registry,
    /// Whether `registry` has all that was registered before the batch arrived.
    pub(super) is_current: bool,
    pub(super) cache: &'a SchemaCache,
    pub(super) mode: Mode<'a>,
    pub(super) resolved: &'a mut Vec<Resolved>,
    /// The Protobuf message indexes of the key or value being checked.
    pub(super) message: &'a mut Vec<u32>,
    pub(super) cancellation: &'a Cancellation<'a>,
}

pub(super) enum Mode<'a> {
    Inline,
    Offloaded(&'a mut SlowWork),
}

/// What a check did that a core may not do.
#[derive(Default)]
pub(super) struct SlowWork {
    pub(super) parsed: SchemaCache,
    pub(super) has_checked_json: bool,
}

/// An id that an earlier record had.
#[derive(Clone, Debug)]
pub(super) struct Resolved {
    part: Part,
    id: SchemaId,
    /// `None` if finding the id under the topic's subject was the whole check.
    /// Weak, so that the cache limits the memory.
    schema: Option<Weak<Schema>>,
    /// With a record name strategy: the last message under whose subject the id was found.
    registered_message: Option<Vec<u32>>,
}

/// Why a key or value did not pass.
enum Fault {
    /// Continues "the value of record 3 ...".
    Invalid(String),
    Deferred,
}

impl Checker<'_> {
    pub(super) fn check(mut self, records: Records<'_>, requirements: &[Requirement]) -> Result<(), Failure> {
        self.resolved.retain(|it| it.schema.as_ref().is_none_or(|schema| schema.strong_count() > 0));
        let mut errors = Vec::new();
        for (index, record) in (0..).zip(records) {
            let record = record.map_err(BatchRejection::from)?;
            for required in requirements {
                self.cancellation.spend(RECORD_STEPS).map_err(|_| Failure::Deferred)?;
                match self.check_part(&record, required) {
                    Ok(()) => {}
                    Err(_) if self.cancellation.is_cancelled() => return Err(Failure::Deferred),
                    Err(Fault::Deferred) => return Err(Failure::Deferred),
                    Err(Fault::Invalid(reason)) => {
                        errors.push((index, describe(required.part, index, &reason)));
                        break;
                    }
                }
            }
            if errors.len() == RECORD_ERRORS_MAX {
                break;
            }
        }
        if errors.is_empty() { Ok(()) } else { Err(Failure::Records(errors)) }
    }

    #[inline]
    fn check_part(&mut self, record: &Record<'_>, required: &Requirement) -> Result<(), Fault> {
        let part = required.part;
        let Some(bytes) = (if part == Part::Key { record.key } else { record.value }) else { return Ok(()) };
        let header = record.headers().filter(|it| it.key == part.header_name().as_bytes()).last();
        let frame = Frame::parse(bytes, header.and_then(|it| it.value))
            .ok_or_else(|| Fault::Invalid("has no schema id".to_owned()))?;
        let at = match self.resolved.iter().position(|it| it.part == part && it.id == frame.id) {
            Some(at) => at,
            None => self.resolve(frame.id, required)?,
        };
        let Resolved { id, schema: Some(schema), registered_message, .. } = &mut self.resolved[at] else {
            return Ok(());
        };
        // A helper thread may just have dropped the last copy of an older cache.
        let Some(schema) = schema.upgrade() else { return Err(Fault::Deferred) };
        let payload = frame
            .payload(schema.format(), self.message)
            .ok_or_else(|| Fault::Invalid("has malformed Protobuf message indexes".to_owned()))?;
        if required.fixed_subject.is_none() && registered_message.as_ref() != Some(&*self.message) {
            self.cancellation.spend(LOOKUP_STEPS).map_err(|_| Fault::Deferred)?;
            let (registry, mut is_found) = ((self.registry)(), false);
            for subject in schema.record_names(self.message).into_iter().map(|name| required.subject(&name)) {
                is_found =
                    is_found || is_registered(&registry, &subject, *id, &mut self.mode, self.cancellation)?;
            }
            if !is_found {
                return Err(unregistered(*id, required, self.is_current));
            }
            registered_message.get_or_insert_default().clone_from(self.message);
        }
        if !required.checks_payload {
            return Ok(());
        }
        let validated = schema.validate_until(self.message, payload, self.cancellation);
        validated.map_err(|error| Fault::Invalid(format!("does not match schema {id}: {error}")))
    }

    /// Looks up an id, and returns its position in `resolved`.
    #[cold]
    fn resolve(&mut self, id: SchemaId, required: &Requirement) -> Result<usize, Fault> {
        self.cancellation.spend(LOOKUP_STEPS).map_err(|_| Fault::Deferred)?;
        if self.resolved.len() == RESOLVED_MAX {
            self.resolved.clear();
            self.mode.slow_work()?;
        }
        let found = match &required.fixed_subject {
            Some(subject) => (self.registry)().find(subject, id),
            None => (self.registry)().find_id(id),
        };
        let found = found.ok_or_else(|| unregistered(id, required, self.is_current))?;
        if required.checks_payload && found.format() == Format::Json {
            self.mode.slow_work()?.has_checked_json = true;
        }
        let needs_schema = required.checks_payload || required.fixed_subject.is_none();
        let schema = needs_schema.then(|| self.parse(&found)).transpose()?.as_ref().map(Arc::downgrade);
        self.resolved.push(Resolved { part: required.part, id, schema, registered_message: None });
        Ok(self.resolved.len() - 1)
    }

    fn parse(&mut self, found: &Registered) -> Result<Arc<Schema>, Fault> {
        let (registry, is_current) = ((self.registry)(), self.is_current);
        let unusable = || match is_current {
            // A reference may have been imported since.
            false => Fault::Deferred,
            true => Fault::Invalid(format!("has schema {}, which cannot be parsed", found.id())),
        };
        let references = match self.mode {
            Mode::Inline => registry.count_references(found, INLINE_REFERENCES_MAX).ok_or(Fault::Deferred)?,
            Mode::Offloaded(_) => INLINE_REFERENCES_MAX,
        };
        self.cancellation.spend(REFERENCE_STEPS * references).map_err(|_| Fault::Deferred)?;
        let key = registry.identity(found).ok_or_else(unusable)?;
        if let Some(schema) = self.cache.get(&key) {
            return Ok(schema.clone());
        }
        let parsed = &mut self.mode.slow_work()?.parsed;
        if let Some(schema) = parsed.get(&key) {
            return Ok(schema.clone());
        }
        self.cancellation.check().map_err(|_| Fault::Deferred)?;
        let schema = registry.parse(found, self.cancellation).map_err(|_| unusable())?;
        // A record needs the schemas of its key and its value, however large they are.
        if !parsed.insert(key, schema.clone(), 1).is_empty() {
            self.resolved.clear();
        }
        Ok(schema)
    }
}

impl Mode<'_> {
    fn slow_work(&mut self) -> Result<&mut SlowWork, Fault> {
        match self {
            Self::Inline => Err(Fault::Deferred),
            Self::Offloaded(work) => Ok(work),
        }
    }
}

/// The subject may be an alias into another context, where the same number names another schema.
fn is_registered(
    registry: &Registry,
    subject: &str,
    id: SchemaId,
    mode: &mut Mode<'_>,
    cancellation: &Cancellation<'_>,
) -> Result<bool, Fault> {
    let Some((a, b)) = registry.find(subject, id).zip(registry.find_id(id)) else { return Ok(false) };
    if a.resolves_like(&b) {
        return Ok(a.guid() == b.guid());
    }
    mode.slow_work()?;
    cancellation.check().map_err(|_| Fault::Deferred)?;
    Ok(registry.is_same_schema(&a, &b))
}

fn unregistered(id: SchemaId, required: &Requirement, is_current: bool) -> Fault {
    if !is_current {
        return Fault::Deferred;
    }
    // The actual name is from a schema that the producer may not be allowed to read.
    let subject = required.subject("<record name>");
    Fault::Invalid(format!("has schema {id}, which is not registered under subject {subject}"))
}

/// A reason can quote names of any length and content, and ends up in clients' logs.
fn describe(part: Part, index: i32, reason: &str) -> String {
    let mut text = format!("the {} of record {index} ", part.name());
    text.extend(reason.chars().take(REASON_CHARS_MAX).map(|it| if it.is_control() { ' ' } else { it }));
    text
}

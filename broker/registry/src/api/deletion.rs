//! Soft and permanent deletion of versions and subjects.

use std::sync::Arc;

use super::call::Call;
use crate::record::{DeleteSubjectValue, Key, SchemaValue};
use crate::request::Selector;
use crate::response::{Code, Response, Result};
use crate::state::Registry;
use crate::subject::Subject;
use crate::transaction::Transaction;
use crate::versions::Version;

pub(super) fn delete_subject(call: &Call<'_>, transaction: &mut Transaction, subject: &Subject) -> Result {
    let last = call.require_subject(subject, true)?;
    call.require_writable(subject)?;
    let is_permanent = call.flag("permanent");
    let versions = &call.registry.versions;
    let affected: Vec<_> = versions.all(subject).filter(|it| it.is_deleted == is_permanent).collect();
    match (is_permanent, versions.latest(subject)) {
        (true, Some(_)) => {
            let message =
                format!("Subject '{subject}' must be soft deleted before it is deleted permanently");
            return Err(Code::SubjectNotSoftDeleted.with(message));
        }
        (false, None) => {
            let message =
                format!("Subject '{subject}' was soft deleted. Set permanent=true to delete it permanently");
            return Err(Code::SubjectSoftDeleted.with(message));
        }
        (true, None) => purge(transaction, subject, &affected)?,
        (false, Some(_)) => {
            transaction.remove_shadowed(subject);
            // This replaces the previous record with its key, so it covers soft-deleted versions too.
            transaction.put(
                &Key::DeleteSubject(subject.clone()),
                &DeleteSubjectValue { version: Some(last.key.version) },
            );
            require_unused(transaction.registry(), &affected)?;
        }
    }
    remove_unused_settings(transaction, subject);
    Ok(Response::json(&affected.iter().map(|it| it.key.version).collect::<Vec<_>>()))
}

pub(super) fn delete_version(
    call: &Call<'_>,
    transaction: &mut Transaction,
    subject: &Subject,
    selector: Selector,
) -> Result {
    let is_permanent = call.flag("permanent");
    let version = call.select(subject, selector, is_permanent || matches!(selector, Selector::Number(_)))?;
    call.require_writable(subject)?;
    let name = format!("Version {} of subject '{subject}'", version.key.version);
    match (is_permanent, version.is_deleted) {
        (true, false) => {
            let message = format!("{name} must be soft deleted before it is deleted permanently");
            return Err(Code::VersionNotSoftDeleted.with(message));
        }
        (false, true) => {
            let message = format!("{name} was soft deleted. Set permanent=true to delete it permanently");
            return Err(Code::VersionSoftDeleted.with(message));
        }
        (true, true) => purge(transaction, subject, &[version])?,
        (false, false) => {
            transaction.remove_shadowed(subject);
            let value = SchemaValue { id: version.id, content: version.content.clone(), deleted: true };
            transaction.put(&Key::Schema(version.key.clone()), &value);
            require_unused(transaction.registry(), &[version])?;
        }
    }
    remove_unused_settings(transaction, subject);
    Ok(Response::json(&version.key.version))
}

/// Permanently deletes versions in `scope`.
pub(super) fn purge(
    transaction: &mut Transaction,
    scope: &Subject,
    versions: &[&Arc<Version>],
) -> Result<()> {
    transaction.remove_shadowed(scope);
    for version in versions {
        transaction.remove(&Key::Schema(version.key.clone()));
    }
    require_unused(transaction.registry(), versions)
}

/// A subject's config and mode go with its last version.
pub(super) fn remove_unused_settings(transaction: &mut Transaction, subject: &Subject) {
    if transaction.registry().versions.all(subject).next().is_some() {
        return;
    }
    if transaction.registry().modes.contains_key(subject) {
        transaction.remove(&Key::Mode(subject.clone()));
    }
    if transaction.registry().configs.contains_key(subject) {
        transaction.remove(&Key::Config(subject.clone()));
    }
}

/// Checks the state after a deletion, so that versions that are deleted together may refer to each other.
fn require_unused(after: &Registry, deleted: &[&Arc<Version>]) -> Result<()> {
    for version in deleted {
        let (subject, number) = (&version.key.subject, version.key.version);
        let is_purged = after.versions.get(&version.key).is_none();
        if after.versions.referrers(&version.key).any(|it| is_purged || !it.is_deleted) {
            return Err(Code::Referenced
                .with(format!("One or more references exist to version {number} of subject '{subject}'")));
        }
        if after.associations_of(subject).any(|it| it.frozen || after.versions.latest(subject).is_none()) {
            return Err(Code::Referenced.with(format!("Subject '{subject}' has an association")));
        }
    }
    Ok(())
}

//! Registers, imports and looks up schemas.

use std::sync::Arc;

use schema::framing::SchemaId;

use super::call::Call;
use super::candidate::{Annotations, Candidate, missing_reference};
use super::compatibility;
use super::view::{self, View};
use crate::config::Mode;
use crate::content::Content;
use crate::metadata::VERSION_PROPERTY;
use crate::record::{Key, SchemaValue};
use crate::response::{Code, Response, Result};
use crate::rules::RuleSet;
use crate::subject::Subject;
use crate::transaction::Transaction;
use crate::versions::{Version, VersionKey};

pub(super) fn lookup(call: &Call<'_>, subject: &Subject) -> Result {
    call.require_subject(subject, call.flag("deleted"))?;
    let candidate = Candidate::of_request(call, subject)?;
    let find = |is_deleted| {
        candidate.find(call, |it| {
            it.is_deleted == is_deleted && candidate.version.is_none_or(|version| version == it.key.version)
        })
    };
    let Some(version) = find(false).or_else(|| if call.flag("deleted") { find(true) } else { None }) else {
        candidate.schema()?;
        return Err(Code::SchemaNotFound.with("Schema not found"));
    };
    Ok(Response::json(&View { status: None, ..view::of(call, version)? }))
}

pub(super) fn post(call: &Call<'_>, transaction: &mut Transaction, subject: &Subject) -> Result {
    let candidate = Candidate::of_request(call, subject)?;
    let sent = candidate.sent.clone();
    let version = register(call, transaction, candidate)?;
    let mut view = View { subject: None, status: None, ..view::of(call, &version)? };
    // What the version has inherited is for those who may read the subject.
    if let Some(Annotations { metadata, rules }) = sent.filter(|_| !call.environment.may_read(subject)) {
        let content = view.content.to_mut();
        (content.metadata, content.rules) = (metadata, rules);
    }
    Ok(Response::json(&view))
}

/// Returns the live version that matches, without any check, or else adds one.
pub(super) fn register(
    call: &Call<'_>,
    transaction: &mut Transaction,
    candidate: Candidate,
) -> Result<Arc<Version>> {
    let existing = candidate.find(call, |it| {
        !it.is_deleted
            && candidate.id.is_none_or(|id| id == it.id)
            && candidate.version.is_none_or(|version| version == it.key.version)
    });
    if let Some(existing) = existing {
        return Ok(existing.clone());
    }
    let subject = candidate.subject.clone();
    subject.validate()?;
    candidate.schema()?;
    call.require_writable(&subject)?;
    if call.registry.associations_of(&subject).any(|it| it.frozen) {
        return Err(Code::NotPermitted.with(format!("Subject '{subject}' has a frozen association")));
    }
    if subject.is_qualified() && !call.registry.context(&subject.context()).is_declared {
        transaction.put(&Key::Context(subject.context()), &());
    }
    let (key, value) = if call.registry.mode(&subject) == Mode::Import {
        import(call, candidate)?
    } else {
        append(call, transaction, candidate)?
    };
    transaction.put(&Key::Schema(key.clone()), &value);
    let stored = transaction.registry().versions.get(&key).cloned();
    stored.ok_or_else(|| id_is_taken(value.id))
}

fn import(call: &Call<'_>, candidate: Candidate) -> Result<(VersionKey, SchemaValue)> {
    let Candidate { subject, content, id, version, .. } = candidate;
    let id = id.ok_or_else(|| {
        Code::NotPermitted.with(format!("Subject '{subject}' is in import mode, which requires an id"))
    })?;
    if call.registry.versions.first_with_id(id, &subject.context()).is_some_and(|it| *it.content != content) {
        return Err(id_is_taken(id));
    }
    let version = version.map_or_else(|| next_version(call, &subject), Ok)?;
    let key = VersionKey { subject, version };
    if call.registry.versions.get(&key).is_some_and(|it| it.id != id) {
        return Err(Code::NotPermitted.with(format!("Version {version} already exists with another id")));
    }
    Ok((key, SchemaValue { id, content: content.into(), deleted: false }))
}

fn append(
    call: &Call<'_>,
    transaction: &mut Transaction,
    mut candidate: Candidate,
) -> Result<(VersionKey, SchemaValue)> {
    let versions = &call.registry.versions;
    let version = next_version(call, &candidate.subject)?;
    check_new_version(call, &candidate, version)?;
    if let Some(number) =
        candidate.content.metadata.as_mut().and_then(|it| it.properties.get_mut(VERSION_PROPERTY))
    {
        *number = version.to_string();
    }
    let Candidate { subject, content, .. } = &candidate;
    let deleted = candidate.find(call, |it| {
        it.is_deleted
            && (&it.content.metadata, &it.content.rules) == (&content.metadata, &content.rules)
            && it.content.references == content.references
    });
    let (id, content) = match deleted {
        Some(deleted) => {
            // The new version replaces the soft-deleted one, unless a reference still needs that.
            if versions.referrers(&deleted.key).next().is_none() {
                transaction.remove_shadowed(subject);
                transaction.remove(&Key::Schema(deleted.key.clone()));
            }
            (deleted.id, deleted.content.clone())
        }
        None => (choose_id(call, &subject.context(), content)?, Arc::new(content.clone())),
    };
    Ok((VersionKey { subject: subject.clone(), version }, SchemaValue { id, content, deleted: false }))
}

fn check_new_version(call: &Call<'_>, candidate: &Candidate, version: i32) -> Result<()> {
    let Candidate { subject, content, .. } = candidate;
    if candidate.id.is_some() {
        return Err(Code::NotPermitted.with(format!("Subject '{subject}' is not in import mode")));
    }
    if candidate.version.is_some_and(|it| it != version) {
        return Err(Code::InvalidSchema.with(format!("The next version of subject '{subject}' is {version}")));
    }
    for key in content.references.iter().map(|it| VersionKey::of_reference(subject, it)) {
        if call.registry.versions.get(&key).is_none_or(|it| it.is_deleted) {
            return Err(missing_reference(&key));
        }
    }
    content.rules.iter().try_for_each(RuleSet::validate)?;
    let messages = compatibility::messages(call, candidate, None)?;
    if messages.is_empty() {
        return Ok(());
    }
    Err(Code::Incompatible.with(format!(
        "Schema being registered is incompatible with an earlier schema for subject \"{subject}\", details: [{}]",
        messages.join(", ")
    )))
}

fn next_version(call: &Call<'_>, subject: &Subject) -> Result<i32> {
    let last = call.registry.versions.all(subject).next_back().map_or(0, |it| it.key.version);
    last.checked_add(1).ok_or_else(|| Code::NotPermitted.with("The subject has used up its version numbers"))
}

fn choose_id(call: &Call<'_>, context: &Subject, content: &Content) -> Result<i32> {
    let mut similar = call.registry.versions.with_id(SchemaId::Guid(content.guid()), context);
    let existing = similar.find(|it| *it.content == *content).map(|it| it.id);
    let id = existing.or_else(|| call.registry.context(context).id_max.checked_add(1));
    id.ok_or_else(|| Code::NotPermitted.with("The context has used up its ids"))
}

fn id_is_taken(id: i32) -> Response {
    Code::NotPermitted.with(format!("Id {id} already names another schema"))
}

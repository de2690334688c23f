//! Lists and searches subjects and versions. Pages are taken after filtering by permission.

use std::collections::{BTreeMap, BTreeSet};

use super::call::{Call, subject_not_found};
use super::view::{self, View};
use crate::json;
use crate::limits::{PAGE_BYTES_MAX, PAGE_SCHEMAS_MAX};
use crate::response::{Code, Response, Result};
use crate::subject::{ANY_CONTEXT, Subject};
use crate::versions::Version;

pub(super) fn subjects(call: &Call<'_>) -> Result {
    let subjects = with_prefix(call, ANY_CONTEXT).into_iter();
    call.list(subjects.filter(|it| call.request.query.selects(call.registry.versions.latest(it).is_none())))
}

pub(super) fn versions(call: &Call<'_>, subject: &Subject) -> Result {
    let negates = call.flag("deletedAsNegative");
    let selected =
        call.registry.versions.all(subject).filter(|it| negates || call.request.query.selects(it.is_deleted));
    let numbers: Vec<i32> =
        selected.map(|it| if negates && it.is_deleted { -it.key.version } else { it.key.version }).collect();
    if numbers.is_empty() { Err(subject_not_found(subject)) } else { call.list(numbers) }
}

pub(super) fn schemas(call: &Call<'_>) -> Result {
    let query = &call.request.query;
    let versions = with_prefix(call, "").into_iter().flat_map(|subject| {
        let mut selected = call.registry.versions.all(subject).filter(|it| query.selects(it.is_deleted));
        if call.flag("latestOnly") { Vec::from_iter(selected.next_back()) } else { selected.collect() }
    });
    let versions = versions.filter(|version| {
        query.get("ruleType").is_none_or(|name| version.content.rules.iter().any(|it| it.has_type(name)))
    });
    let aliases = if call.flag("aliases") { aliases_by_target(call) } else { BTreeMap::new() };
    let mut body = String::from("[");
    for (index, version) in query.page(versions)?.take(PAGE_SCHEMAS_MAX).enumerate() {
        body += if index == 0 { "" } else { "," };
        body += &json::print(&View { aliases: aliases.get(&version.key.subject), ..view::stored(version) });
        if body.len() > PAGE_BYTES_MAX {
            return Err(Code::TooLarge
                .with(format!("The response exceeds {PAGE_BYTES_MAX} bytes. Set limit={index}")));
        }
    }
    Ok(Response::text(body + "]"))
}

pub(super) fn referrers(call: &Call<'_>, version: &Version) -> Result {
    let referrers = call.registry.versions.referrers(&version.key);
    let visible = referrers
        .filter(|it| call.request.query.selects(it.is_deleted) && call.environment.may_read(&it.key.subject));
    call.list(visible.map(|it| it.id).collect::<BTreeSet<_>>())
}

pub(super) fn latest_with_metadata(call: &Call<'_>, subject: &Subject) -> Result {
    call.require_subject(subject, call.flag("deleted"))?;
    let query = &call.request.query;
    if query.all("key").count() != query.all("value").count() {
        return Err(Code::BadRequest.with("Each 'key' needs one 'value'"));
    }
    let found = call.registry.versions.all(subject).rfind(|it| {
        let mut properties = query.all("key").zip(query.all("value"));
        query.selects(it.is_deleted) && properties.all(|(key, value)| it.content.property(key) == Some(value))
    });
    let version = found.ok_or_else(|| Code::SchemaNotFound.with("Schema not found"))?;
    Ok(Response::json(&view::of(call, version)?))
}

/// The readable subjects that match `subjectPrefix`, sorted by their qualified names.
fn with_prefix<'a>(call: &Call<'a>, default: &str) -> Vec<&'a Subject> {
    let prefix = call.request.query.all("subjectPrefix").next().unwrap_or(default);
    let qualified = call.request.resolve(prefix);
    let (scope, prefix) = match prefix.strip_prefix(ANY_CONTEXT) {
        Some(rest) => (call.request.context.clone().unwrap_or_else(Subject::global), rest),
        None => (qualified.context(), qualified.local_name()),
    };
    let matching = call.registry.versions.subjects(&scope).filter(|it| it.local_name().starts_with(prefix));
    let mut subjects: Vec<&Subject> = matching.filter(|it| call.environment.may_read(it)).collect();
    subjects.sort_by_key(|&it| it.as_str());
    subjects
}

fn aliases_by_target<'a>(call: &Call<'a>) -> BTreeMap<Subject, Vec<&'a Subject>> {
    let mut aliases = BTreeMap::<_, Vec<_>>::new();
    for alias in call.registry.configs.keys() {
        if let Some(target) = call.registry.alias_target(alias).filter(|_| call.environment.may_read(alias)) {
            aliases.entry(target).or_default().push(alias);
        }
    }
    aliases
}

//! Chooses the versions that a schema is checked against, and reports the findings.

use std::collections::BTreeSet;

use schema::{Incompatibility, Origin, Schema, SchemaError};
use serde_json::json;

use super::call::Call;
use super::candidate::Candidate;
use crate::config::{Config, Level};
use crate::content::Content;
use crate::limits::INCOMPATIBILITIES_MAX;
use crate::parser::Dependencies;
use crate::request::Selector;
use crate::response::{Response, Result};
use crate::subject::Subject;
use crate::versions::Version;

pub(super) fn check(call: &Call<'_>, subject: &Subject, selector: Option<Selector>) -> Result {
    let only = match selector {
        None | Some(Selector::Latest) if call.registry.versions.latest(subject).is_none() => None,
        _ => selector.map(|it| call.select(subject, it, false)).transpose()?,
    };
    let messages = messages(call, &Candidate::of_request(call, subject)?, only.map(|it| it.key.version))?;
    let mut body = json!({"is_compatible": messages.is_empty()});
    if call.flag("verbose") {
        body["messages"] = messages.into();
    }
    Ok(Response::json(&body))
}

/// Why the candidate may not follow the subject's versions, or `only` one of them. Empty if it may.
pub(super) fn messages(call: &Call<'_>, candidate: &Candidate, only: Option<i32>) -> Result<Vec<String>> {
    let (schema, config) = (candidate.schema()?, &candidate.config);
    let reserved = reserved_fields(config, &candidate.content);
    if let Some(name) = schema.field_names().into_iter().find(|it| reserved.contains(it)) {
        let description = format!("The field {name} is reserved");
        return Ok(vec![message("FIELD_CONFLICTS_WITH_RESERVED_FIELD", &description)]);
    }
    let count = match config.level() {
        Level::None => 0,
        level if level.is_transitive() => usize::MAX,
        _ => 1,
    };
    let group = config.compatibility_group.as_deref();
    let earlier = call.registry.versions.live(&candidate.subject).rev().filter(|old| {
        only.is_none_or(|it| it == old.key.version)
            && group.is_none_or(|key| old.content.property(key) == candidate.content.property(key))
    });
    for old in earlier.take(count) {
        call.environment.cancellation.check()?;
        let mut findings = compare(call, config, schema, old).unwrap_or_else(|error| {
            vec![Incompatibility { kind: "OLD_SCHEMA_INVALID", description: error.0 }]
        });
        if let Some(name) = reserved_fields(config, &old.content).difference(&reserved).next() {
            let description = format!("The field {name} is no longer reserved");
            findings.push(Incompatibility { kind: "RESERVED_FIELD_REMOVED", description });
        }
        if !findings.is_empty() {
            return Ok(describe(call, config, old, &findings));
        }
    }
    Ok(Vec::new())
}

fn compare(
    call: &Call<'_>,
    config: &Config,
    new: &Schema,
    old: &Version,
) -> Result<Vec<Incompatibility>, SchemaError> {
    let dependencies = Dependencies::of(&call.registry.versions, old)?;
    let old = if config.level().is_transitive() {
        call.registry.cache.parse(old, &dependencies, call.environment.cancellation)?
    } else {
        dependencies.parse(&old.content, Origin::Stored, call.environment.cancellation)?.into()
    };
    let policy = config.policy().unwrap_or_default();
    let check = |it: &_| new.incompatibilities_until(&old, *it, policy, call.environment.cancellation);
    let findings = config.level().directions().iter().flat_map(check);
    Ok(findings.take(INCOMPATIBILITIES_MAX).collect())
}

/// Descriptions quote the old version and its references, so they are for callers who may read those.
fn describe(call: &Call<'_>, config: &Config, old: &Version, findings: &[Incompatibility]) -> Vec<String> {
    let dependencies = Dependencies::of(&call.registry.versions, old).unwrap_or_default();
    let is_readable =
        dependencies.subjects().chain([&old.key.subject]).all(|it| call.environment.may_read(it));
    let mut messages = Vec::new();
    for finding in findings {
        let description = if is_readable {
            &finding.description
        } else {
            "Details require permission to read the old schema"
        };
        messages.push(message(finding.kind, description));
    }
    messages.push(format!("{{oldSchemaVersion: {}}}", old.key.version));
    if is_readable {
        messages.push(format!("{{oldSchema: '{}'}}", old.content.text));
    }
    let validates = config.validate_fields == Some(true);
    let level = crate::json::print(&config.level()).replace('"', "'");
    messages.push(format!("{{validateFields: '{validates}', compatibility: {level}}}"));
    messages
}

fn message(kind: &str, description: &str) -> String {
    format!("{{errorType:'{kind}', description:'{description}'}}")
}

/// The names that top-level fields may not have, and that a compatible version must keep reserved. Empty
/// unless the config enforces them.
fn reserved_fields<'a>(config: &Config, content: &'a Content) -> BTreeSet<&'a str> {
    let list = content.property("confluent:reserved").filter(|_| config.validate_fields == Some(true));
    list.unwrap_or_default().split(',').map(str::trim).filter(|it| !it.is_empty()).collect()
}

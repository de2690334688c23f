//! The schema in a request: completes it, parses it and finds it among a subject's versions.

use std::sync::Arc;

use schema::framing::Guid;
use schema::limits::{DEPENDENCIES_MAX, SCHEMA_BYTES_MAX};
use schema::{Format, Origin, Schema};
use serde::Deserialize;
use serde::de::IgnoredAny;

use super::call::Call;
use crate::config::{Config, Mode};
use crate::content::{Content, Reference};
use crate::json::{self, nullable};
use crate::metadata::{Metadata, VERSION_PROPERTY};
use crate::parser::{self, Dependencies};
use crate::permission::Operation;
use crate::response::{Code, Response, Result};
use crate::rules::RuleSet;
use crate::subject::Subject;
use crate::versions::{Version, VersionKey};

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(super) struct SchemaBody {
    #[serde(deserialize_with = "nullable")]
    schema: String,
    #[serde(deserialize_with = "nullable")]
    schema_type: String,
    #[serde(deserialize_with = "nullable")]
    references: Vec<Reference>,
    metadata: Option<Metadata>,
    rule_set: Option<RuleSet>,
    id: Option<i32>,
    version: Option<i32>,
    guid: Option<String>,
    #[serde(deserialize_with = "nullable")]
    schema_tags_to_add: Vec<IgnoredAny>,
    #[serde(deserialize_with = "nullable")]
    schema_tags_to_remove: Vec<IgnoredAny>,
}

pub(super) struct Candidate {
    pub subject: Subject,
    pub config: Config,
    /// As it would be stored.
    pub content: Content,
    /// The request's own metadata and rules. `None` if it has no text, and so only changes these.
    pub sent: Option<Annotations>,
    /// The id and the version that the request demands.
    pub id: Option<i32>,
    pub version: Option<i32>,
    /// An error here does not prevent finding the schema, which another registry may have accepted.
    schema: Result<Schema>,
}

#[derive(Clone)]
pub(super) struct Annotations {
    pub metadata: Option<Metadata>,
    pub rules: Option<RuleSet>,
}

impl Candidate {
    pub(super) fn of_request(call: &Call<'_>, subject: &Subject) -> Result<Self> {
        Self::new(call, subject, call.parse_body()?, call.flag("normalize"))
    }

    pub(super) fn new(call: &Call<'_>, subject: &Subject, body: SchemaBody, normalize: bool) -> Result<Self> {
        let config = call.registry.config(subject);
        let is_import = call.registry.mode(subject) == Mode::Import;
        let id = body.id.filter(|id| *id > 0 || (is_import && *id == 0));
        let (mut version, guid) =
            (body.version.filter(|it| *it > 0), body.guid.as_deref().and_then(Guid::parse));
        let has_text = !body.schema.trim().is_empty();
        let sent =
            has_text.then(|| Annotations { metadata: body.metadata.clone(), rules: body.rule_set.clone() });
        let mut content = content_of(call, subject, body)?;
        pin_references(call, subject, &mut content.references)?;
        if !is_import {
            version =
                version.or_else(|| content.property(VERSION_PROPERTY)?.parse().ok().filter(|it| *it > 0));
            inherit(&mut content, call.registry.versions.latest(subject).map(|it| &*it.content), &config);
        }

        let dependencies = Dependencies::resolve(&call.registry.versions, subject, &content)?;
        call.require_readable(&dependencies)?;
        let is_lenient = is_import || config.validate_new_schemas == Some(false);
        let parse = |origin| {
            call.environment.cancellation.check()?;
            check_size(&content)?;
            if origin == Origin::New {
                dependencies.check_consistent()?;
            }
            Ok(dependencies.parse(&content, origin, call.environment.cancellation)?)
        };
        let schema: Result<Schema> = parse(if is_lenient { Origin::Lenient } else { Origin::New });
        let fallback = schema.as_ref().err().and_then(|_| {
            parse(Origin::Lenient)
                .ok()
                .or_else(|| is_oversized(call, subject).then(|| parse(Origin::Stored).ok())?)
        });
        // Printing an exported schema again could change its GUID, which records refer to.
        let is_verbatim = is_import && guid == Some(content.guid());
        match schema.as_ref().ok().or(fallback.as_ref()).filter(|_| !is_verbatim) {
            Some(parsed) if normalize || config.normalize == Some(true) => {
                content.text = parsed.normalized_text();
                content.references.sort();
                content.references.dedup();
            }
            Some(parsed) => content.text = parsed.canonical_text(),
            None => {}
        }
        // The printed text can be longer than the one that was sent.
        let schema = check_size(&content).and(schema);
        Ok(Self { subject: subject.clone(), config, content, sent, id, version, schema })
    }

    pub(super) fn schema(&self) -> Result<&Schema> {
        self.schema.as_ref().map_err(Response::clone)
    }

    /// Finds the latest eligible version that is this schema: as it was sent, or else with what it inherits.
    pub(super) fn find<'a>(
        &self,
        call: &Call<'a>,
        is_eligible: impl Fn(&Version) -> bool,
    ) -> Option<&'a Arc<Version>> {
        let inherited = (&self.content.metadata, &self.content.rules);
        let sent = self.sent.as_ref().map(|it| (&it.metadata, &it.rules)).filter(|it| *it != inherited);
        sent.into_iter()
            .chain([inherited])
            .find_map(|annotations| self.find_with(call, annotations, &is_eligible))
    }

    /// Prefers a version with the same text.
    fn find_with<'a>(
        &self,
        call: &Call<'a>,
        (metadata, rules): (&Option<Metadata>, &Option<RuleSet>),
        is_eligible: &dyn Fn(&Version) -> bool,
    ) -> Option<&'a Arc<Version>> {
        let (Content { format, references, text, .. }, versions) = (&self.content, &call.registry.versions);
        let similar = || {
            versions.all(&self.subject).rev().filter(|it| {
                is_eligible(it)
                    && (&it.content.format, &it.content.rules) == (format, rules)
                    && Metadata::is_equivalent(it.content.metadata.as_ref(), metadata.as_ref())
            })
        };
        similar().find(|it| it.content.text == *text && it.content.references == *references).or_else(|| {
            let wanted = Some(parser::fingerprint(text));
            similar().take_while(|_| call.environment.cancellation.check().is_ok()).find(|version| {
                if version.content.references == *references {
                    let found = parser::fingerprints(versions, version);
                    found.is_some_and(|it| Some(it.canonical) == wanted || it.renormalized == wanted)
                } else {
                    references.is_empty()
                        && parser::fingerprints(versions, version).and_then(|it| it.resolved) == wanted
                }
            })
        })
    }
}

pub(super) fn missing_reference(key: &VersionKey) -> Response {
    let VersionKey { subject, version } = key;
    Code::InvalidSchema.with(format!("Invalid reference: version {version} of subject '{subject}' not found"))
}

fn content_of(call: &Call<'_>, subject: &Subject, body: SchemaBody) -> Result<Content> {
    let SchemaBody { schema: text, references, metadata, rule_set: rules, .. } = body;
    if !body.schema_tags_to_add.is_empty() || !body.schema_tags_to_remove.is_empty() {
        return Err(
            Code::InvalidSchema.with("Editing tags is not supported. Put them in the schema or its metadata")
        );
    }
    if text.trim().is_empty() {
        // The request changes only the metadata or the rules, and its response has the previous text.
        let previous =
            call.registry.versions.latest(subject).filter(|_| metadata.is_some() || rules.is_some());
        let previous = previous.ok_or_else(|| Code::InvalidSchema.with("Empty schema"))?;
        call.environment.require(Operation::Read.on(subject))?;
        return Ok(Content { metadata, rules, ..Content::clone(&previous.content) });
    }
    let format =
        if body.schema_type.is_empty() { Some(Format::Avro) } else { json::variant(&body.schema_type) };
    let format = format.ok_or_else(|| {
        Code::InvalidSchema.with("Invalid schema type. Valid values are AVRO, PROTOBUF and JSON")
    })?;
    Ok(Content { format, references, metadata, rules, text })
}

/// Checks that the references exist, and replaces version -1 with the latest one.
fn pin_references(call: &Call<'_>, subject: &Subject, references: &mut [Reference]) -> Result<()> {
    if references.len() > DEPENDENCIES_MAX {
        return Err(
            Code::InvalidSchema.with(format!("The schema has more than {DEPENDENCIES_MAX} references"))
        );
    }
    for reference in references {
        let key = VersionKey::of_reference(subject, reference);
        if reference.name.is_empty() || key.subject.is_context() {
            return Err(Code::InvalidSchema.with("Invalid reference: it needs a name and a subject"));
        }
        // Order: a caller without the permission must not learn whether the version exists.
        call.environment.require(Operation::Read.on(&key.subject))?;
        let versions = &call.registry.versions;
        let found = if key.version == -1 { versions.latest(&key.subject) } else { versions.get(&key) };
        reference.version = found.ok_or_else(|| missing_reference(&key))?.key.version;
    }
    Ok(())
}

/// Takes missing metadata and rules from the previous version, and applies the defaults and overrides.
fn inherit(content: &mut Content, previous: Option<&Content>, config: &Config) {
    let metadata = content.metadata.as_ref().or_else(|| previous?.metadata.as_ref());
    content.metadata =
        Metadata::merge([config.default_metadata.as_ref(), metadata, config.override_metadata.as_ref()]);
    let rules = content.rules.as_ref().or_else(|| previous?.rules.as_ref());
    content.rules =
        RuleSet::merge([config.default_rule_set.as_ref(), rules, config.override_rule_set.as_ref()]);
}

/// Whether an earlier build has stored a schema beyond today's limit, which clients must still find.
fn is_oversized(call: &Call<'_>, subject: &Subject) -> bool {
    let crate::Registry { versions, cache, .. } = call.registry;
    let latest = versions.latest(subject).and_then(|it| {
        cache.parse(it, &Dependencies::of(versions, it).ok()?, call.environment.cancellation).ok()
    });
    latest.is_some_and(|it| it.memory_bytes() > schema::limits::PARSED_BYTES_MAX)
}

fn check_size(content: &Content) -> Result<()> {
    if content.text.len() > SCHEMA_BYTES_MAX {
        return Err(Code::TooLarge.with(format!("The schema exceeds {SCHEMA_BYTES_MAX} bytes")));
    }
    Ok(())
}

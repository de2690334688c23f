//! The schema registry. A subject may contain any character, so its name is in the query.

use client::schemas::{RegisteredSchema, RegistryError, Version};
use schema::framing::{Guid, SchemaId};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::brokers::Brokers;
use crate::caller::Caller;
use crate::error::ApiError;
use crate::page::{Page, Paging};
use crate::route::Route;

mod register;

/// Each row's details take a request, so a longer page, which only CSV allows, has just the names.
const DETAILED_ROWS_MAX: usize = 1_000;

pub(crate) fn routes() -> Vec<Route> {
    vec![
        Route::get("/v1/subjects", "The schema registry's subjects, in all contexts", list),
        Route::get("/v1/subject", "A subject's versions and compatibility level", subject),
        Route::get("/v1/subject/version", "One version of a subject, with its schema", version),
        Route::post(
            "/v1/subject/version",
            "Check a schema, or register it as a new version",
            register::register,
        ),
        Route::get("/v1/schemas/{id}", "A version that has the schema with this ID or GUID", by_id),
    ]
}

#[derive(Deserialize, JsonSchema)]
struct ListSubjects {
    /// Also lists the subjects whose versions are all soft-deleted.
    #[serde(default)]
    deleted: bool,
    #[serde(flatten)]
    paging: Paging,
}

/// A subject and its latest version, whose fields are null if the caller may not read it, and in a CSV file
/// of more than 1,000 rows.
#[derive(Serialize, JsonSchema)]
struct SubjectRow {
    name: String,
    schema_type: Option<&'static str>,
    version: Option<i32>,
    id: Option<i32>,
    is_deleted: Option<bool>,
}

fn list(caller: &mut Caller<'_>, params: ListSubjects) -> Result<Page<SubjectRow>, ApiError> {
    let ListSubjects { deleted, paging } = params;
    let key = format!("subjects {deleted}");
    let all = Brokers::new(caller)?.cached(&key, |brokers| Ok(brokers.caller.client.subjects(deleted)?))?;
    let mut names: Vec<&String> = all.iter().filter(|name| paging.matches(name)).collect();
    paging.sort(&mut names, &[("name", Ord::cmp)])?;
    let Page { items: names, total, offset, limit } = paging.page(names)?;
    let mut items = Vec::new();
    for &name in &names {
        let mut latest = None;
        for with_deleted in [false, true] {
            if latest.is_none() && (deleted || !with_deleted) && names.len() <= DETAILED_ROWS_MAX {
                latest = if_visible(caller.client.schema_by_version(name, Version::Latest, with_deleted))?;
            }
        }
        items.push(SubjectRow {
            name: name.clone(),
            schema_type: latest.as_ref().map(|it| it.schema.format.name()),
            version: latest.as_ref().map(|it| it.version),
            id: latest.as_ref().map(|it| it.id),
            is_deleted: latest.map(|it| it.is_deleted),
        });
    }
    Ok(Page { items, total, offset, limit })
}

#[derive(Deserialize, JsonSchema)]
struct NamedSubject {
    name: String,
}

#[derive(Serialize, JsonSchema)]
struct Subject {
    name: String,
    /// The subject's own level or else the default. Null if the caller may not read it.
    compatibility: Option<String>,
    /// In ascending order, without the soft-deleted ones.
    versions: Vec<i32>,
    deleted_versions: Vec<i32>,
}

fn subject(caller: &mut Caller<'_>, NamedSubject { name }: NamedSubject) -> Result<Subject, ApiError> {
    let mut deleted_versions = caller.client.subject_versions(&name, true)?;
    let versions = if_visible(caller.client.subject_versions(&name, false))?.unwrap_or_default();
    deleted_versions.retain(|version| versions.binary_search(version).is_err());
    let compatibility = if_visible(caller.client.compatibility_level(Some(&name)))?;
    Ok(Subject { name, compatibility, versions, deleted_versions })
}

#[derive(Deserialize, JsonSchema)]
struct NamedVersion {
    name: String,
    /// Defaults to the latest that is not deleted.
    version: Option<i32>,
}

#[derive(Serialize, JsonSchema)]
struct SubjectVersion {
    subject: String,
    version: i32,
    id: i32,
    guid: String,
    /// `AVRO`, `PROTOBUF` or `JSON`.
    schema_type: &'static str,
    schema: String,
    references: Vec<SchemaReference>,
    /// The IDs of the schemas that refer to this version.
    referenced_by: Vec<i32>,
    is_deleted: bool,
}

#[derive(Serialize, Deserialize, JsonSchema)]
struct SchemaReference {
    /// The Avro type name, import path or `$ref` URI.
    name: String,
    /// Includes the context, unless that is the default one.
    subject: String,
    version: i32,
}

fn version(caller: &mut Caller<'_>, named: NamedVersion) -> Result<SubjectVersion, ApiError> {
    let version = named.version.map_or(Version::Latest, Version::Number);
    let found = caller.client.schema_by_version(&named.name, version, named.version.is_some())?;
    describe(caller, found)
}

#[derive(Deserialize, JsonSchema)]
struct NamedSchema {
    /// A number or a GUID.
    id: String,
    /// Selects the context of a number, and is preferred if several subjects have the schema.
    subject: Option<String>,
}

fn by_id(
    caller: &mut Caller<'_>,
    NamedSchema { id, subject }: NamedSchema,
) -> Result<SubjectVersion, ApiError> {
    #[derive(Deserialize)]
    struct ContextId {
        context: String,
        id: i32,
    }
    let (id, subject) = match Guid::parse(&id) {
        Some(guid) => {
            let ids: Vec<ContextId> = caller.client.registry_get(&format!("/schemas/guids/{guid}/ids"))?;
            let first =
                ids.first().ok_or_else(|| ApiError::not_found(format!("there is no schema {guid}")))?;
            (first.id, Some(format!(":{}:", first.context)))
        }
        None => (id.parse().map_err(|_| ApiError::bad_request("`id` must be a number or a GUID"))?, subject),
    };
    let found = caller.client.schema_by_id(SchemaId::Number(id), subject.as_deref())?;
    describe(caller, found)
}

fn describe(caller: &mut Caller<'_>, found: RegisteredSchema) -> Result<SubjectVersion, ApiError> {
    let RegisteredSchema { subject, version, id, guid, schema, is_deleted } = found;
    let references = schema.references.into_iter().map(|it| SchemaReference {
        subject: it.qualified_subject(&subject),
        name: it.name,
        version: it.version,
    });
    Ok(SubjectVersion {
        references: references.collect(),
        referenced_by: if_visible(caller.client.schema_referrers(&subject, version))?.unwrap_or_default(),
        subject,
        version,
        id,
        guid,
        schema_type: schema.format.name(),
        schema: schema.text,
        is_deleted,
    })
}

/// `None` for a detail that is denied or no longer exists.
fn if_visible<T>(result: Result<T, RegistryError>) -> Result<Option<T>, ApiError> {
    match result {
        Err(RegistryError::Rejected { status: 400..500, .. }) => Ok(None),
        result => Ok(Some(result?)),
    }
}

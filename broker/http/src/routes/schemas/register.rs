//! Checks a schema against its subject, and registers it if the subject has not changed since that check.

use client::Client;
use client::schemas::{Reference, RegisteredSchema, RegistryError, SchemaText, Version};
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use schema::Format;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::json;

use super::{SchemaReference, SubjectVersion, describe, if_visible};
use crate::caller::Caller;
use crate::error::ApiError;

#[derive(Deserialize, JsonSchema)]
pub(super) struct Register {
    /// The subject.
    name: String,
    schema: String,
    /// `AVRO`, `PROTOBUF` or `JSON`. Defaults to the latest version's, or to `AVRO`.
    #[schemars(with = "Option<String>")]
    schema_type: Option<Format>,
    /// Defaults to the latest version's.
    references: Option<Vec<SchemaReference>>,
    /// Only checks the schema.
    #[serde(default)]
    preview: bool,
    /// The `id` of the preview's `latest`, or null for a new subject. With any other, nothing is registered.
    latest_id: Option<i32>,
}

#[derive(Serialize, JsonSchema)]
pub(super) struct Registration {
    /// The version that the schema follows.
    latest: Option<SubjectVersion>,
    /// The level that applies. Null if the caller may not read it.
    compatibility: Option<String>,
    /// Why the schema may not be registered. Empty if it is compatible.
    incompatibilities: Vec<String>,
    /// A version that already has this schema, which is therefore not registered.
    existing_version: Option<i32>,
    /// The number of the new version.
    version: i32,
    /// Null in a preview.
    id: Option<i32>,
}

pub(super) fn register(caller: &mut Caller<'_>, params: Register) -> Result<Registration, ApiError> {
    let (client, subject) = (&mut *caller.client, &params.name);
    if subject.is_empty() {
        return Err(ApiError::bad_request("`name` must not be empty"));
    }
    // Order: a version that is added after this either shows as the latest, or has taken the number.
    let versions = if_found(client.subject_versions(subject, true))?.unwrap_or_default();
    let version = versions.last().map_or(1, |last| last.saturating_add(1));
    let latest = if_found(client.schema_by_version(subject, Version::Latest, false))?;
    if !params.preview && latest.as_ref().map(|it| it.id) != params.latest_id {
        return Err(changed(subject));
    }
    let schema = params.candidate(latest.as_ref());
    let incompatibilities = client.check_schema(subject, None, &schema, false)?;
    let existing_version = if_found(client.lookup_schema(subject, &schema, false))?.map(|it| it.version);
    let compatibility = if_visible(client.compatibility_level(Some(subject)))?;
    // Order: nothing may fail after the registration.
    let latest = latest.map(|it| describe(caller, it)).transpose()?;
    let id = match existing_version {
        _ if params.preview => None,
        Some(it) => {
            return Err(ApiError::conflict(format!("version {it} of {subject} already has this schema")));
        }
        None if !incompatibilities.is_empty() => {
            let reasons = incompatibilities.join("; ");
            return Err(ApiError::conflict(format!(
                "the schema is not compatible with {subject}: {reasons}"
            )));
        }
        None => Some(register_as(caller.client, subject, &schema, version)?),
    };
    Ok(Registration { latest, compatibility, incompatibilities, existing_version, version, id })
}

impl Register {
    fn candidate(&self, latest: Option<&RegisteredSchema>) -> SchemaText {
        let kept = latest.map_or(&[][..], |it| &it.schema.references);
        // The API shows a reference with its context. Storing that would make an unchanged one differ.
        let stored = |SchemaReference { name, subject, version }: &SchemaReference| {
            let same =
                kept.iter().find(|it| it.name == *name && it.qualified_subject(&self.name) == *subject);
            Reference {
                name: name.clone(),
                subject: same.map_or(subject, |it| &it.subject).clone(),
                version: *version,
            }
        };
        SchemaText {
            format: self.schema_type.or(latest.map(|it| it.schema.format)).unwrap_or_default(),
            text: self.schema.clone(),
            references: self
                .references
                .as_ref()
                .map_or_else(|| kept.to_vec(), |it| it.iter().map(stored).collect()),
        }
    }
}

/// Returns the schema's ID. The registry refuses any `version` but the next, so only one of two editors wins.
fn register_as(
    client: &mut Client,
    subject: &str,
    schema: &SchemaText,
    version: i32,
) -> Result<i32, ApiError> {
    #[derive(Deserialize)]
    #[serde(untagged)]
    enum Outcome {
        Registered { id: i32 },
        Rejected { error_code: i32, message: String },
    }
    let target = format!("/subjects/{}/versions", utf8_percent_encode(subject, NON_ALPHANUMERIC));
    let mut body = json!(schema);
    body["version"] = version.into();
    let response = client.registry_request("POST", &target, body.to_string().into())?;
    match serde_json::from_slice(&response.body).map_err(RegistryError::Malformed)? {
        Outcome::Registered { id } => Ok(id),
        Outcome::Rejected { message, .. } if message.starts_with("The next version") => Err(changed(subject)),
        Outcome::Rejected { error_code: code, message } => {
            Err(RegistryError::Rejected { status: response.status.unsigned_abs(), code, message }.into())
        }
    }
}

fn changed(subject: &str) -> ApiError {
    ApiError::conflict(format!(
        "the latest version of {subject} is not the one in the preview; nothing was registered"
    ))
}

fn if_found<T>(result: Result<T, RegistryError>) -> Result<Option<T>, RegistryError> {
    match result {
        Err(RegistryError::Rejected { status: 404, .. }) => Ok(None),
        result => result.map(Some),
    }
}

//! Typed requests of the registry's HTTP API.

use std::fmt;

use json::Literal;
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use schema::Format;
use schema::framing::SchemaId;
use serde::de::{DeserializeOwned, IgnoredAny};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use super::error::RegistryError;
use crate::Client;

#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct SchemaText {
    #[serde(rename = "schemaType", default)]
    pub format: Format,
    #[serde(rename = "schema")]
    pub text: String,
    #[serde(default)]
    pub references: Vec<Reference>,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Reference {
    /// The Avro type name, import path or `$ref` URI.
    pub name: String,
    pub subject: String,
    /// In a request, -1 is the latest.
    pub version: i32,
}

impl Reference {
    /// A reference that names no context stays in that of its referrer's subject.
    pub fn qualified_subject(&self, referrer: &str) -> String {
        match referrer.strip_prefix(":.").and_then(|rest| rest.split_once(':')) {
            Some((context, _)) if !context.is_empty() && !self.subject.starts_with(":.") => {
                format!(":.{context}:{}", self.subject)
            }
            _ => self.subject.clone(),
        }
    }
}

/// A version of a subject. Of a schema that was requested by GUID, `subject`, `version` and `id` are empty.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(default)]
pub struct RegisteredSchema {
    pub subject: String,
    pub version: i32,
    pub id: i32,
    pub guid: String,
    #[serde(flatten)]
    pub schema: SchemaText,
    #[serde(rename = "deleted")]
    pub is_deleted: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Version {
    Latest,
    Number(i32),
}

impl fmt::Display for Version {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Latest => f.write_str("latest"),
            Self::Number(number) => number.fmt(f),
        }
    }
}

impl Client {
    /// Returns the existing version if the subject already has the schema.
    pub fn register_schema(
        &mut self,
        subject: &str,
        schema: &SchemaText,
        normalize: bool,
    ) -> Result<RegisteredSchema, RegistryError> {
        let target = format!("/subjects/{}/versions?normalize={normalize}", escaped(subject));
        let registered = self.registry_call("POST", &target, Some(json!(schema)))?;
        Ok(RegisteredSchema { subject: subject.to_owned(), ..registered })
    }

    pub fn lookup_schema(
        &mut self,
        subject: &str,
        schema: &SchemaText,
        normalize: bool,
    ) -> Result<RegisteredSchema, RegistryError> {
        let target = format!("/subjects/{}?normalize={normalize}", escaped(subject));
        self.registry_call("POST", &target, Some(json!(schema)))
    }

    /// `subject` only selects the context of a numeric id.
    pub fn schema_by_id(
        &mut self,
        id: SchemaId,
        subject: Option<&str>,
    ) -> Result<RegisteredSchema, RegistryError> {
        let SchemaId::Number(id) = id else { return self.registry_get(&format!("/schemas/guids/{id}")) };
        let query = subject.map(|it| format!("?subject={}", escaped(it))).unwrap_or_default();
        Ok(RegisteredSchema { id, ..self.registry_get(&format!("/schemas/ids/{id}{query}"))? })
    }

    pub fn schema_by_version(
        &mut self,
        subject: &str,
        version: Version,
        with_deleted: bool,
    ) -> Result<RegisteredSchema, RegistryError> {
        self.registry_get(&format!(
            "/subjects/{}/versions/{version}?deleted={with_deleted}",
            escaped(subject)
        ))
    }

    /// The ids of the schemas that refer to a version.
    pub fn schema_referrers(&mut self, subject: &str, version: i32) -> Result<Vec<i32>, RegistryError> {
        self.registry_get(&format!("/subjects/{}/versions/{version}/referencedby", escaped(subject)))
    }

    /// The subjects of all contexts, sorted.
    pub fn subjects(&mut self, with_deleted: bool) -> Result<Vec<String>, RegistryError> {
        self.registry_get(&format!("/subjects?subjectPrefix=:*:&deleted={with_deleted}"))
    }

    pub fn subject_versions(&mut self, subject: &str, with_deleted: bool) -> Result<Vec<i32>, RegistryError> {
        self.registry_get(&format!("/subjects/{}/versions?deleted={with_deleted}", escaped(subject)))
    }

    /// The latest version of each subject of all contexts.
    pub fn latest_schemas(&mut self, with_deleted: bool) -> Result<Vec<RegisteredSchema>, RegistryError> {
        let target = format!("/schemas?subjectPrefix=:*:&latestOnly=true&deleted={with_deleted}");
        let mut schemas = Vec::new();
        loop {
            let page: Vec<_> = self.registry_get(&format!("{target}&offset={}", schemas.len()))?;
            if page.is_empty() {
                return Ok(schemas);
            }
            schemas.extend(page);
        }
    }

    /// Why the schema may not follow `version` or, without one, the versions that the subject's
    /// compatibility level covers. Empty if it may.
    pub fn check_schema(
        &mut self,
        subject: &str,
        version: Option<Version>,
        schema: &SchemaText,
        normalize: bool,
    ) -> Result<Vec<String>, RegistryError> {
        #[derive(Deserialize)]
        struct Verdict {
            #[serde(default)]
            messages: Vec<String>,
        }
        let version = version.map(|it| format!("/{it}")).unwrap_or_default();
        let path = format!("/compatibility/subjects/{}/versions{version}", escaped(subject));
        let target = format!("{path}?verbose=true&normalize={normalize}");
        let Verdict { messages } = self.registry_call("POST", &target, Some(json!(schema)))?;
        let sentences: Vec<_> = messages.iter().filter_map(|it| sentence(it)).collect();
        Ok(if sentences.is_empty() { messages } else { sentences })
    }

    /// Deletes one version or all, and returns their numbers. A permanent deletion must follow a soft one.
    pub fn delete_schemas(
        &mut self,
        subject: &str,
        version: Option<Version>,
        is_permanent: bool,
    ) -> Result<Vec<i32>, RegistryError> {
        let (path, query) = (format!("/subjects/{}", escaped(subject)), format!("permanent={is_permanent}"));
        let Some(version) = version else {
            return self.registry_call("DELETE", &format!("{path}?{query}"), None);
        };
        Ok(vec![self.registry_call("DELETE", &format!("{path}/versions/{version}?{query}"), None)?])
    }

    /// The level that applies to a subject, or the default level.
    pub fn compatibility_level(&mut self, subject: Option<&str>) -> Result<String, RegistryError> {
        let Literal(config) = self.registry_get(&format!("{}?defaultToGlobal=true", config_path(subject)))?;
        Ok(String::deserialize(&config["compatibilityLevel"])?)
    }

    pub fn set_compatibility_level(
        &mut self,
        subject: Option<&str>,
        level: &str,
    ) -> Result<(), RegistryError> {
        let body = json!({ "compatibility": level });
        self.registry_call::<IgnoredAny>("PUT", &config_path(subject), Some(body)).map(drop)
    }

    /// Removes the compatibility level and all other settings of a subject, or their defaults.
    pub fn delete_registry_config(&mut self, subject: Option<&str>) -> Result<(), RegistryError> {
        self.registry_call::<IgnoredAny>("DELETE", &config_path(subject), None).map(drop)
    }

    /// `target` is the percent-encoded path and query.
    pub fn registry_get<T: DeserializeOwned>(&mut self, target: &str) -> Result<T, RegistryError> {
        self.registry_call("GET", target, None)
    }

    fn registry_call<T: DeserializeOwned>(
        &mut self,
        method: &str,
        target: &str,
        body: Option<Value>,
    ) -> Result<T, RegistryError> {
        #[derive(Deserialize)]
        struct Rejection {
            error_code: i32,
            message: String,
        }
        let body = body.map(|it| it.to_string()).unwrap_or_default();
        let response = self.registry_request(method, target, body.into())?;
        if response.status == 200 {
            return Ok(serde_json::from_slice(&response.body)?);
        }
        let Rejection { error_code: code, message } = serde_json::from_slice(&response.body)?;
        Err(RegistryError::Rejected { status: response.status.unsigned_abs(), code, message })
    }
}

fn config_path(subject: Option<&str>) -> String {
    subject.map_or_else(|| "/config".to_owned(), |it| format!("/config/{}", escaped(it)))
}

fn escaped(subject: &str) -> impl fmt::Display {
    utf8_percent_encode(subject, NON_ALPHANUMERIC)
}

/// The registry's messages have Confluent's form, such as `{errorType:'...', description:'...'}`. Omits those
/// that only quote the old schema or the level.
fn sentence(message: &str) -> Option<String> {
    let message = message.strip_prefix('{')?.strip_suffix('}')?;
    if let Some(version) = message.strip_prefix("oldSchemaVersion: ") {
        return Some(format!("The old schema is version {version}"));
    }
    let (_, description) = message.strip_prefix("errorType:")?.split_once("description:'")?;
    Some(description.strip_suffix('\'')?.to_owned())
}

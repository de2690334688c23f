//! What an id names: a schema's text with its references, metadata and rules.

use md5::{Digest, Md5};
use schema::Format;
use schema::framing::Guid;
use serde::{Deserialize, Serialize};

use crate::json::nullable;
use crate::metadata::Metadata;
use crate::rules::RuleSet;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Content {
    #[serde(rename = "schemaType", default, deserialize_with = "nullable")]
    pub format: Format,
    #[serde(default, deserialize_with = "nullable", skip_serializing_if = "Vec::is_empty")]
    pub references: Vec<Reference>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub metadata: Option<Metadata>,
    #[serde(rename = "ruleSet", skip_serializing_if = "Option::is_none")]
    pub rules: Option<RuleSet>,
    #[serde(rename = "schema")]
    pub text: String,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Reference {
    #[serde(deserialize_with = "nullable")]
    pub name: String,
    /// As the client spelled it, which the GUID depends on. It is relative to the referrer's context.
    #[serde(deserialize_with = "nullable")]
    pub subject: String,
    #[serde(deserialize_with = "nullable")]
    pub version: i32,
}

impl Content {
    /// Different contents can have one GUID: it omits the format, and MD5 has collisions.
    pub(crate) fn guid(&self) -> Guid {
        let mut digest = Md5::new_with_prefix(&self.text);
        for reference in &self.references {
            digest.update(&reference.name);
            digest.update(&reference.subject);
            digest.update(reference.version.to_be_bytes());
        }
        if let Some(metadata) = &self.metadata {
            digest.update([1]);
            metadata.update_digest(&mut digest);
        }
        if let Some(rules) = &self.rules {
            digest.update([1]);
            rules.update_digest(&mut digest);
        }
        Guid(digest.finalize().into())
    }

    pub(crate) fn property(&self, key: &str) -> Option<&str> {
        self.metadata.as_ref()?.properties.get(key).map(String::as_str)
    }
}

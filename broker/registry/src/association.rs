//! An association names the subject for a topic's keys or values, in place of a naming convention.

use serde::{Deserialize, Serialize};

use crate::json::nullable;
use crate::subject::Subject;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Association {
    pub subject: Subject,
    #[serde(flatten)]
    pub resource: Resource,
    /// `key` or `value`.
    pub association_type: String,
    pub lifecycle: Lifecycle,
    /// Whether the subject refuses new versions.
    pub frozen: bool,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Resource {
    #[serde(rename = "resourceName", deserialize_with = "nullable")]
    pub name: String,
    #[serde(rename = "resourceNamespace", deserialize_with = "nullable")]
    pub namespace: String,
    #[serde(rename = "resourceId", deserialize_with = "nullable")]
    pub id: String,
    #[serde(rename = "resourceType", deserialize_with = "nullable")]
    pub kind: String,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "UPPERCASE")]
pub(crate) enum Lifecycle {
    /// The subject belongs to this resource alone, and can be deleted with it.
    Strong,
    #[default]
    Weak,
}

/// The subject, the resource's id and the association's type.
pub(crate) type AssociationKey = (Subject, String, String);

impl Association {
    pub(crate) fn key(&self) -> AssociationKey {
        (self.subject.clone(), self.resource.id.clone(), self.association_type.clone())
    }
}

//! The envelope of v3's objects and lists, and the links between them.

use std::fmt::Display;

use axum::http::StatusCode;
use serde::Serialize;
use serde_json::value::{RawValue, to_raw_value};
use serde_json::{Value, json};

use crate::rest::media::{percent_encode, to_json};

/// It is kept as text, because a list may have an object for every replica of a broker.
pub(super) type Object = Box<RawValue>;

/// Where an object is: its URL and its resource name.
#[derive(Clone)]
pub(super) struct Location {
    pub(super) url: String,
    resource_name: String,
    cluster_id: String,
}

pub(super) struct Reply {
    pub(super) status: StatusCode,
    /// The URL of what was created.
    pub(super) location: Option<String>,
    pub(super) body: Vec<u8>,
}

#[derive(Serialize)]
struct List<'a> {
    kind: &'a str,
    metadata: Value,
    data: &'a [Object],
}

impl Location {
    pub(super) fn of_cluster(base_url: &str, cluster_id: String) -> Self {
        let url = format!("{base_url}/v3/clusters/{}", percent_encode(&cluster_id));
        Self { url, resource_name: format!("crn:///kafka={cluster_id}"), cluster_id }
    }

    /// An item of the collection whose name is the plural of `kind`.
    pub(super) fn item(&self, kind: &str, id: impl Display) -> Self {
        let id = percent_encode(&id.to_string());
        self.child(&format!("{kind}s/{id}"), &format!("{kind}={id}"))
    }

    pub(super) fn child(&self, path: &str, name: &str) -> Self {
        Self {
            url: format!("{}/{path}", self.url),
            resource_name: format!("{}/{name}", self.resource_name),
            cluster_id: self.cluster_id.clone(),
        }
    }

    pub(super) fn partition(&self, topic: &str, index: i32) -> Self {
        self.item("topic", topic).item("partition", index)
    }

    pub(super) fn link(&self) -> Value {
        json!({ "related": self.url })
    }

    pub(super) fn link_to(&self, path: &str) -> Value {
        json!({ "related": format!("{}/{path}", self.url) })
    }

    pub(super) fn object(&self, kind: &str, mut fields: Value) -> Object {
        fields["kind"] = kind.into();
        fields["metadata"] = json!({ "self": self.url, "resource_name": self.resource_name });
        fields["cluster_id"] = self.cluster_id.as_str().into();
        to_raw_value(&fields).expect("a JSON value can be written")
    }
}

impl Reply {
    pub(super) const NO_CONTENT: Self =
        Self { status: StatusCode::NO_CONTENT, location: None, body: Vec::new() };

    pub(super) fn of(body: &impl Serialize) -> Self {
        Self { status: StatusCode::OK, location: None, body: to_json(body) }
    }

    pub(super) fn list(kind: &str, url: &str, data: &[Object]) -> Self {
        Self::of(&List { kind, metadata: json!({ "self": url, "next": null }), data })
    }

    pub(super) fn created(self, location: Location) -> Self {
        Self { status: StatusCode::CREATED, location: Some(location.url), ..self }
    }
}

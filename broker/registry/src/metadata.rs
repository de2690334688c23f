//! The tags and properties that accompany a schema.

use std::collections::{BTreeMap, BTreeSet};

use md5::{Digest, Md5};
use serde::{Deserialize, Serialize};

use crate::json::{nullable, strings};

/// A property that holds the number of its own version.
pub(crate) const VERSION_PROPERTY: &str = "confluent:version";

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Metadata {
    #[serde(deserialize_with = "nullable", skip_serializing_if = "BTreeMap::is_empty")]
    tags: BTreeMap<String, BTreeSet<String>>,
    #[serde(deserialize_with = "strings", skip_serializing_if = "BTreeMap::is_empty")]
    pub properties: BTreeMap<String, String>,
    #[serde(deserialize_with = "nullable", skip_serializing_if = "BTreeSet::is_empty")]
    sensitive: BTreeSet<String>,
}

impl Metadata {
    /// Later layers take precedence.
    pub(crate) fn merge(layers: [Option<&Self>; 3]) -> Option<Self> {
        layers.into_iter().flatten().cloned().reduce(|mut merged, layer| {
            merged.tags.extend(layer.tags);
            merged.properties.extend(layer.properties);
            merged.sensitive.extend(layer.sensitive);
            merged
        })
    }

    /// Compares everything but [`VERSION_PROPERTY`].
    pub(crate) fn is_equivalent(a: Option<&Self>, b: Option<&Self>) -> bool {
        let empty = Self::default();
        let [a, b] = [a, b].map(|it| it.unwrap_or(&empty));
        let [of_a, of_b] = [a, b].map(|it| it.properties.iter().filter(|(key, _)| *key != VERSION_PROPERTY));
        a.tags == b.tags && a.sensitive == b.sensitive && of_a.eq(of_b)
    }

    pub(crate) fn update_digest(&self, digest: &mut Md5) {
        let tags = self.tags.iter().flat_map(|(path, tags)| [path].into_iter().chain(tags));
        let properties = self.properties.iter().flat_map(|(key, value)| [key, value]);
        tags.chain(properties).chain(&self.sensitive).for_each(|text| digest.update(text));
    }
}

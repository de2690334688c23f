//! The forms in which tools write a record's headers as JSON.

use std::fmt;

use json::Literal;
use serde::de::{Error, MapAccess, SeqAccess, Visitor};
use serde::{Deserialize, Deserializer};
use serde_json::Value;

/// Names and values, from `[name, value, ...]`, `{name: value, ...}` or rpk's `[{"key": .., "value": ..}]`.
#[derive(Default)]
pub(super) struct JsonHeaders(pub(super) Vec<(Value, Value)>);

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct RpkHeader {
    key: Literal,
    #[serde(default)]
    value: Literal,
}

// Not derived, because a map would lose the order of the headers and those with a repeated name.
impl<'de> Deserialize<'de> for JsonHeaders {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_any(Self::default())
    }
}

impl<'de> Visitor<'de> for JsonHeaders {
    type Value = Self;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("headers as [name, value, ...] or {name: value, ...}")
    }

    fn visit_unit<E: Error>(self) -> Result<Self, E> {
        Ok(self)
    }

    fn visit_map<A: MapAccess<'de>>(mut self, mut map: A) -> Result<Self, A::Error> {
        while let Some((name, Literal(value))) = map.next_entry()? {
            self.0.push((Value::String(name), value));
        }
        Ok(self)
    }

    fn visit_seq<A: SeqAccess<'de>>(mut self, mut items: A) -> Result<Self, A::Error> {
        while let Some(Literal(item)) = items.next_element()? {
            if item.is_object() && item.get(super::BASE64).is_none() {
                let header = serde_json::from_value::<RpkHeader>(item);
                let header = header.map_err(|error| A::Error::custom(format!("headers: {error}")))?;
                self.0.push((header.key.0, header.value.0));
            } else {
                let value = items.next_element()?.map(|Literal(value)| value);
                self.0
                    .push((item, value.ok_or_else(|| A::Error::custom("headers: a name without a value"))?));
            }
        }
        Ok(self)
    }
}

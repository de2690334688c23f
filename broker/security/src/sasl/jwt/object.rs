//! A JOSE JSON object: a header, a claim set or a key. A member of the wrong type is an error and never
//! counts as absent, because absence often means that nothing is restricted.

use json::Literal;
use serde::de::{Deserialize, Deserializer, Error, MapAccess, Visitor};
use serde_json::{Map, Value};

pub(super) struct Object(Map<String, Value>);

/// The name of a member that has the wrong type.
pub(super) struct WrongType(pub(super) &'static str);

impl Object {
    /// Kafka: `null` is the same as absent.
    pub(super) fn get(&self, name: &str) -> Option<&Value> {
        self.0.get(name).filter(|value| !value.is_null())
    }

    pub(super) fn text(&self, name: &'static str) -> Result<Option<&str>, WrongType> {
        self.get(name).map(|value| value.as_str().ok_or(WrongType(name))).transpose()
    }

    pub(super) fn list(&self, name: &'static str) -> Result<Option<&Vec<Value>>, WrongType> {
        self.get(name).map(|value| value.as_array().ok_or(WrongType(name))).transpose()
    }

    /// Reads a time in seconds since 1970 as milliseconds.
    pub(super) fn time_ms(&self, name: &'static str) -> Result<Option<i64>, WrongType> {
        let ms = |value: &Value| (value.as_f64()? as i64).checked_mul(1000);
        self.get(name).map(|value| ms(value).ok_or(WrongType(name))).transpose()
    }
}

/// Kafka: a duplicate member is an error, because parsers disagree about which one wins.
impl<'de> Deserialize<'de> for Object {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_map(Self(Map::new()))
    }
}

impl<'de> Visitor<'de> for Object {
    type Value = Self;

    fn expecting(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("an object")
    }

    fn visit_map<A: MapAccess<'de>>(mut self, mut members: A) -> Result<Self, A::Error> {
        while let Some((name, Literal(value))) = members.next_entry()? {
            if self.0.insert(name, value).is_some() {
                return Err(A::Error::custom("a member occurs twice"));
            }
        }
        Ok(self)
    }
}

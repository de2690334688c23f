//! The parameters in a request's target. They have Confluent's names and meanings:
//!
//! - Registration, lookup and compatibility: `normalize`, `verbose`, `deleted`.
//! - Lists: `offset`, `limit`, `subjectPrefix`, `contextPrefix`, `deleted`, `deletedOnly`,
//!   `deletedAsNegative`, `latestOnly`, `aliases`, `ruleType`.
//! - One schema: `subject`, `fetchMaxId`, `referenceFormat=qualified`, and `format`, which is `resolved` for
//!   Avro or `serialized` for Protobuf.
//! - Deletion: `permanent`. Config and mode: `defaultToGlobal`, `force`, `recursive`.
//! - Associations: `dryRun`, `resourceType`, `associationType`, `lifecycle`, `cascadeLifecycle`.

use percent_encoding::percent_decode_str;

use crate::response::{Code, Result};

#[derive(Clone, Debug)]
pub(crate) struct Query(Vec<(String, String)>);

impl Query {
    pub(crate) fn parse(text: &str) -> Result<Self> {
        let text = text.replace('+', " ");
        let pairs = text.split('&').filter_map(|pair| pair.split_once('='));
        pairs.map(|(name, value)| Ok((decode(name)?, decode(value)?))).collect::<Result<_>>().map(Self)
    }

    pub(crate) fn all(&self, name: &'static str) -> impl Iterator<Item = &str> {
        self.0.iter().filter(move |(it, _)| it == name).map(|(_, value)| value.as_str())
    }

    /// Treats an empty value as missing.
    pub(crate) fn get(&self, name: &'static str) -> Option<&str> {
        self.all(name).find(|value| !value.is_empty())
    }

    pub(crate) fn flag(&self, name: &'static str) -> bool {
        self.get(name).is_some_and(|value| value.eq_ignore_ascii_case("true"))
    }

    /// Applies `deleted` and `deletedOnly`.
    pub(crate) fn selects(&self, is_deleted: bool) -> bool {
        if self.flag("deletedOnly") { is_deleted } else { !is_deleted || self.flag("deleted") }
    }

    /// Applies `offset` and `limit`.
    pub(crate) fn page<I: IntoIterator>(&self, items: I) -> Result<impl Iterator<Item = I::Item> + use<I>> {
        let limit = self.count("limit")?.filter(|limit| *limit > 0).unwrap_or(usize::MAX);
        Ok(items.into_iter().skip(self.count("offset")?.unwrap_or(0)).take(limit))
    }

    /// Treats a negative value as missing.
    fn count(&self, name: &'static str) -> Result<Option<usize>> {
        let number = self.get(name).map_or(Ok(-1), str::parse::<i64>);
        Ok(number.map_err(|_| Code::BadRequest.with(format!("'{name}' is not a number")))?.try_into().ok())
    }
}

pub(crate) fn decode(text: &str) -> Result<String> {
    let decoded = percent_decode_str(text).decode_utf8();
    decoded.map(Into::into).map_err(|_| Code::BadRequest.with("The URL is not valid UTF-8"))
}

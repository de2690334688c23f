//! The config and the mode of a subject or context.

use schema::{Direction, Policy};
use serde::{Deserialize, Serialize};

use crate::metadata::Metadata;
use crate::rules::RuleSet;

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Config {
    #[serde(skip_serializing_if = "Option::is_none")]
    pub alias: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub normalize: Option<bool>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub validate_fields: Option<bool>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub validate_new_schemas: Option<bool>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub validate_rules: Option<bool>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub compatibility_level: Option<Level>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub compatibility_policy: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub compatibility_group: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub default_metadata: Option<Metadata>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub override_metadata: Option<Metadata>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub default_rule_set: Option<RuleSet>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub override_rule_set: Option<RuleSet>,
}

impl Config {
    /// Takes the fields that are not set from `fallback`.
    pub(crate) fn or(self, fallback: Self) -> Self {
        Self {
            alias: self.alias.or(fallback.alias),
            normalize: self.normalize.or(fallback.normalize),
            validate_fields: self.validate_fields.or(fallback.validate_fields),
            validate_new_schemas: self.validate_new_schemas.or(fallback.validate_new_schemas),
            validate_rules: self.validate_rules.or(fallback.validate_rules),
            compatibility_level: self.compatibility_level.or(fallback.compatibility_level),
            compatibility_policy: self.compatibility_policy.or(fallback.compatibility_policy),
            compatibility_group: self.compatibility_group.or(fallback.compatibility_group),
            default_metadata: self.default_metadata.or(fallback.default_metadata),
            override_metadata: self.override_metadata.or(fallback.override_metadata),
            default_rule_set: self.default_rule_set.or(fallback.default_rule_set),
            override_rule_set: self.override_rule_set.or(fallback.override_rule_set),
        }
    }

    pub(crate) fn level(&self) -> Level {
        self.compatibility_level.unwrap_or(Level::Backward)
    }

    /// Returns `None` for an unknown name.
    pub(crate) fn policy(&self) -> Option<Policy> {
        match self.compatibility_policy.as_deref() {
            None | Some("STRICT") => Some(Policy::Strict),
            Some("LENIENT") => Some(Policy::Lenient),
            Some(_) => None,
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "SCREAMING_SNAKE_CASE")]
pub(crate) enum Level {
    None,
    Backward,
    BackwardTransitive,
    Forward,
    ForwardTransitive,
    Full,
    FullTransitive,
}

impl Level {
    pub(crate) fn directions(self) -> &'static [Direction] {
        match self {
            Self::None => &[],
            Self::Backward | Self::BackwardTransitive => &[Direction::Backward],
            Self::Forward | Self::ForwardTransitive => &[Direction::Forward],
            Self::Full | Self::FullTransitive => &[Direction::Backward, Direction::Forward],
        }
    }

    pub(crate) fn is_transitive(self) -> bool {
        matches!(self, Self::BackwardTransitive | Self::ForwardTransitive | Self::FullTransitive)
    }
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "UPPERCASE")]
pub(crate) enum Mode {
    #[default]
    ReadWrite,
    ReadOnly,
    /// On a context, this takes precedence over the modes of its subjects.
    #[serde(rename = "READONLY_OVERRIDE")]
    ReadOnlyOverride,
    Import,
}

#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct ModeValue {
    pub mode: Mode,
}

//! The rules of data contracts. The registry stores them, and clients execute them.

use std::collections::{BTreeMap, BTreeSet};

use md5::{Digest, Md5};
use serde::{Deserialize, Serialize};

use crate::json::{self, nullable, strings};
use crate::response::{Code, Result};

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(crate) struct RuleSet {
    #[serde(deserialize_with = "nullable", skip_serializing_if = "Vec::is_empty")]
    migration_rules: Vec<Rule>,
    #[serde(deserialize_with = "nullable", skip_serializing_if = "Vec::is_empty")]
    domain_rules: Vec<Rule>,
    #[serde(deserialize_with = "nullable", skip_serializing_if = "Vec::is_empty")]
    encoding_rules: Vec<Rule>,
    #[serde(skip_serializing_if = "Option::is_none")]
    enable_at: Option<String>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct Rule {
    #[serde(deserialize_with = "nullable")]
    name: String,
    #[serde(deserialize_with = "nullable", skip_serializing_if = "String::is_empty")]
    doc: String,
    #[serde(deserialize_with = "nullable")]
    kind: RuleKind,
    #[serde(deserialize_with = "nullable")]
    mode: RuleMode,
    #[serde(deserialize_with = "nullable", rename = "type")]
    executor: String,
    #[serde(deserialize_with = "nullable", skip_serializing_if = "BTreeSet::is_empty")]
    tags: BTreeSet<String>,
    #[serde(deserialize_with = "strings", skip_serializing_if = "BTreeMap::is_empty")]
    params: BTreeMap<String, String>,
    #[serde(deserialize_with = "nullable", skip_serializing_if = "String::is_empty")]
    expr: String,
    #[serde(deserialize_with = "nullable", skip_serializing_if = "String::is_empty")]
    on_success: String,
    #[serde(deserialize_with = "nullable", skip_serializing_if = "String::is_empty")]
    on_failure: String,
    #[serde(deserialize_with = "nullable")]
    disabled: bool,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "UPPERCASE")]
enum RuleKind {
    #[default]
    Transform,
    Condition,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "UPPERCASE")]
enum RuleMode {
    Upgrade,
    Downgrade,
    UpDown,
    Write,
    Read,
    #[default]
    WriteRead,
}

impl RuleSet {
    /// A rule of a later layer replaces the one with its name.
    pub(crate) fn merge(layers: [Option<&Self>; 3]) -> Option<Self> {
        layers.into_iter().flatten().cloned().reduce(|merged, layer| Self {
            migration_rules: merge_rules(merged.migration_rules, layer.migration_rules),
            domain_rules: merge_rules(merged.domain_rules, layer.domain_rules),
            encoding_rules: merge_rules(merged.encoding_rules, layer.encoding_rules),
            enable_at: layer.enable_at.or(merged.enable_at),
        })
    }

    pub(crate) fn validate(&self) -> Result<()> {
        for (rules, is_migration) in
            [(&self.migration_rules, true), (&self.domain_rules, false), (&self.encoding_rules, false)]
        {
            let mut names = BTreeSet::new();
            for rule in rules {
                let migrates =
                    matches!(rule.mode, RuleMode::Upgrade | RuleMode::Downgrade | RuleMode::UpDown);
                let reason = if rule.name.is_empty() || rule.executor.is_empty() {
                    "it needs a name and a type"
                } else if !names.insert(&rule.name) {
                    "its name is not unique"
                } else if migrates != is_migration {
                    "migration rules, and only those, have the mode UPGRADE, DOWNGRADE or UPDOWN"
                } else {
                    continue;
                };
                return Err(Code::InvalidRuleSet.with(format!("Invalid rule '{}': {reason}", rule.name)));
            }
        }
        Ok(())
    }

    pub(crate) fn has_type(&self, executor: &str) -> bool {
        self.rules().any(|rule| rule.executor == executor)
    }

    pub(crate) fn update_digest(&self, digest: &mut Md5) {
        for rule in self.rules() {
            let [kind, mode] =
                [json::print(&rule.kind), json::print(&rule.mode)].map(|it| it.replace('"', ""));
            [&rule.name, &rule.doc, &kind, &mode, &rule.executor]
                .into_iter()
                .chain(&rule.tags)
                .chain(rule.params.iter().flat_map(|(key, value)| [key, value]))
                .chain([&rule.expr, &rule.on_success, &rule.on_failure])
                .for_each(|text| digest.update(text));
            if rule.disabled {
                digest.update([1]);
            }
        }
        digest.update(self.enable_at.as_deref().unwrap_or_default());
    }

    fn rules(&self) -> impl Iterator<Item = &Rule> {
        self.migration_rules.iter().chain(&self.domain_rules).chain(&self.encoding_rules)
    }
}

fn merge_rules(mut earlier: Vec<Rule>, later: Vec<Rule>) -> Vec<Rule> {
    let replaced: BTreeSet<&String> = later.iter().map(|rule| &rule.name).collect();
    earlier.retain(|rule| !replaced.contains(&rule.name));
    earlier.extend(later);
    earlier
}

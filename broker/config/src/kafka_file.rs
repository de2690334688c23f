//! Handles the settings in Apache Kafka's own configuration file that Millstream does not support. They are
//! ignored and summarized in a few log lines. If ignoring one would remove a protection, the broker refuses
//! to start.

use settings::setting::SupportLevel;

use super::broker_settings::{self};
use super::file::Entry;
use super::keys::*;
use super::restrictions::Restrictions;
use super::values::{Origin, Problem, SettingError, Values, names, nearest};
use super::{secrets, tiering};

/// The unsupported settings found in a file or in `KAFKA_` variables.
#[derive(Default)]
pub(crate) struct Findings {
    /// The file's path, or another label for the source in messages.
    path: String,
    /// Settings that have no effect, grouped by reason.
    without_effect: Vec<(&'static str, Vec<String>)>,
    not_yet: Vec<String>,
    unknown: Vec<Entry>,
    blockers: Vec<Blocker>,
}

/// A setting that must not be ignored. It prevents startup unless the condition is met.
struct Blocker {
    unless: Unless,
    problem: Problem,
}

enum Unless {
    /// Any layer sets this setting.
    Given(&'static str),
    /// A later layer overrides the same setting.
    Overridden(String),
    /// Like `Overridden`, or nothing depends on the identity of clients.
    OverriddenOrAnonymous(String),
    TieringDisabled,
}

/// Settings that must not be ignored, each with the value that disables it and the reason.
const PROTECTED: &[(&str, &str, &str)] = &[
    ("create.topic.policy.class.name", "", NO_POLICY),
    ("alter.config.policy.class.name", "", NO_POLICY),
    ("client.quota.callback.class", "", NO_POLICY),
];
const NO_POLICY: &str = "plug-ins are not supported, so this one's rules would not be enforced";

/// Settings that were removed from Kafka, and their replacements.
pub(crate) const REPLACED: &[(&str, &str)] = &[
    ("host.name", "listeners"),
    ("port", "listeners"),
    ("advertised.host.name", "advertised.listeners"),
    ("advertised.port", "advertised.listeners"),
];

/// Plug-ins that determine a client's identity, for all listeners or for one. Ignoring them would admit other
/// clients, or admit clients under other names.
const IDENTITY_PLUGINS: &[&str] =
    &["principal.builder.class", "sasl.oauthbearer.jwt.validator.class", "ssl.engine.factory.class"];

/// Kafka's own classes for these plug-ins, whose behavior is built in.
const BUILT_IN: &[&str] = &[
    "org.apache.kafka.common.security.authenticator.DefaultKafkaPrincipalBuilder",
    "org.apache.kafka.common.security.oauthbearer.BrokerJwtValidator",
    "org.apache.kafka.common.security.oauthbearer.ClientJwtValidator",
    "org.apache.kafka.common.security.ssl.DefaultSslEngineFactory",
    "",
];

const QUOTED: &str = "quotation marks are part of the value in a properties file: remove them";
pub(crate) const NO_ZOOKEEPER: &str = "metadata is kept in Kafka's metadata log, not in ZooKeeper";

impl Findings {
    /// Returns an error if the file contains no broker setting at all.
    pub(crate) fn wrong_file(entries: &[Entry]) -> Option<Problem> {
        let first = entries.first().filter(|_| !entries.iter().any(|entry| is_known(&entry.name)))?;
        let message = "this file contains no broker setting: is it the right one?".to_owned();
        Some(Problem { origin: first.name_at.clone(), message })
    }

    /// Stores the supported entries in `values`, and collects the others.
    pub(crate) fn of(
        path: String,
        entries: Vec<Entry>,
        values: &mut Values,
        problems: &mut Vec<Problem>,
    ) -> Self {
        let mut findings = Self { path, ..Self::default() };
        for entry in entries {
            if is_honoured(&entry.name) && is_quoted(&entry.text) {
                problems.push(Problem { origin: entry.value_at, message: QUOTED.to_owned() });
                continue;
            }
            match values.set(&entry.name, &entry.text, entry.value_at.clone()) {
                Ok(()) => findings.record_accepted(&entry.name),
                Err(SettingError::Value(message)) => {
                    problems.push(Problem { origin: entry.value_at, message })
                }
                Err(SettingError::NotYet(_)) => findings.not_yet(entry),
                Err(SettingError::Name(_)) => findings.unknown(entry),
            }
        }
        findings
    }

    fn record_accepted(&mut self, name: &str) {
        let standing = broker_settings::find(name).map(|row| row.setting.standing);
        if let Some(SupportLevel::Accepted(why)) = standing {
            self.has_no_effect(name, why);
        }
    }

    fn has_no_effect(&mut self, name: &str, why: &'static str) {
        match self.without_effect.iter_mut().find(|(other, _)| *other == why) {
            Some((_, names)) => names.push(name.to_owned()),
            None => self.without_effect.push((why, vec![name.to_owned()])),
        }
    }

    fn protect_object_store(&mut self, entry: &Entry) {
        if let Some(problem) = tiering::unsupported(&entry.name, &entry.name_at) {
            self.blockers.push(Blocker { unless: Unless::TieringDisabled, problem });
        }
    }

    fn not_yet(&mut self, entry: Entry) {
        self.protect_object_store(&entry);
        let name = entry.name.strip_prefix("kafka.").unwrap_or(&entry.name).to_owned();
        let mut block = |unless, message| {
            self.blockers
                .push(Blocker { unless, problem: Problem { origin: entry.name_at.clone(), message } });
        };
        if let Some((_, disabled_value, why)) = PROTECTED.iter().find(|(setting, ..)| *setting == name) {
            let message = format!("`{name}`: {why}; to start anyway, pass `--set {name}={disabled_value}`");
            return block(Unless::Overridden(name), message);
        }
        if IDENTITY_PLUGINS.iter().any(|it| name.ends_with(it)) && !BUILT_IN.contains(&entry.text.trim()) {
            let message = format!("`{name}`: {NO_POLICY}; to start anyway, remove the setting");
            block(Unless::OverriddenOrAnonymous(name.clone()), message);
        }
        self.not_yet.push(name);
    }

    fn unknown(&mut self, entry: Entry) {
        self.protect_object_store(&entry);
        let name = &*entry.name;
        if name == "zookeeper.connect" {
            let message = "this file is for Kafka in ZooKeeper mode, and Millstream cannot read metadata from \
                 ZooKeeper: migrate that Kafka to KRaft first, which Kafka 3.9 supports. For a new, \
                 empty cluster, replace `zookeeper.connect` with `process.roles=broker,controller`";
            let problem = Problem { origin: entry.name_at.clone(), message: message.to_owned() };
            self.blockers.push(Blocker { unless: Unless::Given("process.roles"), problem });
        }
        if name.starts_with("zookeeper.") {
            self.has_no_effect(name, NO_ZOOKEEPER);
        } else {
            self.unknown.push(entry);
        }
    }

    /// Returns the problems that still prevent startup after all layers have been read.
    pub(crate) fn startup_errors(&self, values: &Values, restrictions: &Restrictions<'_>) -> Vec<Problem> {
        let applies = |blocker: &&Blocker| {
            let layer = blocker.problem.origin.layer();
            let is_overridden =
                |name: &str| values.given_as(name).is_some_and(|it| it.origin.layer() > layer);
            match &blocker.unless {
                Unless::Given(name) => values.given(name).is_none(),
                Unless::TieringDisabled => values.get(REMOTE_LOG_STORAGE_SYSTEM_ENABLE),
                Unless::Overridden(name) => !is_overridden(name),
                Unless::OverriddenOrAnonymous(name) => {
                    !is_overridden(name) && restrictions.identify_clients()
                }
            }
        };
        let misspelt = self.unknown.iter().filter_map(|Entry { name, text, name_at, .. }| {
            let restriction = restrictions.misspelt(name, text, name_at);
            restriction.or_else(|| restrictions.misspelt_protection(name, name_at))
        });
        self.blockers.iter().filter(applies).map(|blocker| blocker.problem.clone()).chain(misspelt).collect()
    }

    /// Returns one line per reason, listing the settings that have no effect and need none.
    pub(crate) fn notes(&self) -> Vec<String> {
        let line = |(why, names): &(&str, Vec<String>)| {
            format!("{}: these settings have no effect because {why}: {}", self.path, names.join(", "))
        };
        self.without_effect.iter().map(line).collect()
    }

    /// Returns warnings about ignored settings whose effect the operator may miss.
    pub(crate) fn warnings(&self) -> Vec<String> {
        let unknown: Vec<String> = self.unknown.iter().map(format_unknown).collect();
        let lines = [("not supported yet, ignored", &self.not_yet), ("unknown settings, ignored", &unknown)];
        let non_empty = lines.into_iter().filter(|(_, names)| !names.is_empty());
        non_empty.map(|(what, names)| format!("{}: {what}: {}", self.path, names.join(", "))).collect()
    }
}

/// Formats an unknown setting with a hint. Shows only its location if it may be a line of a pasted secret.
fn format_unknown(entry: &Entry) -> String {
    let name = entry.name.as_str();
    let replaced = REPLACED.iter().find(|(old, _)| *old == name);
    let hint = replaced.map(|(_, new)| format!("replaced by `{new}`"));
    let near = || nearest(&name.to_lowercase(), names()).map(|near| format!("did you mean `{near}`?"));
    let hint = hint.or_else(near).map(|hint| format!(" ({hint})")).unwrap_or_default();
    let has_value = !entry.text.trim_matches(['=', ' ']).is_empty();
    match &entry.name_at {
        Origin::File { .. }
            if has_value && secrets::is_name(name) && (name.contains('.') || !hint.is_empty()) =>
        {
            format!("{name}{hint}")
        }
        Origin::File { line, .. } => format!("line {line}{hint}"),
        variable => format!("{variable}{hint}"),
    }
}

/// Whether `name` is a broker setting of Millstream or of any Kafka version.
fn is_known(name: &str) -> bool {
    names().any(|known| known == name)
        || name.starts_with("zookeeper.")
        || REPLACED.iter().any(|(old, _)| *old == name)
}

fn is_quoted(text: &str) -> bool {
    ['"', '\''].iter().any(|mark| text.len() > 1 && text.starts_with(*mark) && text.ends_with(*mark))
}

fn is_honoured(name: &str) -> bool {
    broker_settings::find(name).is_some_and(|row| row.setting.standing == SupportLevel::Honoured)
}

#[cfg(test)]
mod tests;

//! What Apache Kafka's own configuration file says beyond what there is here. It is passed over and told, in few lines; where
//! that would give away what the file protects, the start is refused.

use cluster::setting::Standing;

use super::broker_settings::{self, REPLICATION_FACTORS};
use super::file::Entry;
use super::listeners;
use super::values::{Problem, Values, Wrong, names, nearest};

/// What was found in a file.
#[derive(Default)]
pub(super) struct Findings {
    path: String,
    /// Of what has no meaning here: why, and the settings.
    without_effect: Vec<(&'static str, Vec<String>)>,
    not_yet: Vec<String>,
    unknown: Vec<String>,
    held: Vec<Held>,
}

/// Something that must not be passed over, unless a later layer has a say about a setting.
struct Held {
    unless_given: &'static str,
    problem: Problem,
}

/// What must not be passed over, the value that asks for nothing, and why.
const PROTECTED: &[(&str, &str, &str)] = &[
    ("create.topic.policy.class.name", "", NO_POLICY),
    ("alter.config.policy.class.name", "", NO_POLICY),
    (
        "remote.log.storage.system.enable",
        "false",
        "object stores are not supported yet, and their records would be missing",
    ),
];
const NO_POLICY: &str = "plug-ins are not supported, and its rules would not be kept";

/// Names that were removed from Kafka, and what took their place.
const REPLACED: &[(&str, &str)] = &[
    ("host.name", "listeners"),
    ("port", "listeners"),
    ("advertised.host.name", "advertised.listeners"),
    ("advertised.port", "advertised.listeners"),
];

/// Plug-ins that say who a client is, for all listeners or for one. Without them others would come in, or under other names.
const OF_IDENTITY: &[&str] =
    &["principal.builder.class", "sasl.oauthbearer.jwt.validator.class", "ssl.engine.factory.class"];

const QUOTED: &str = "quotation marks belong to the value in this format: take them away";
const NO_ZOOKEEPER: &str = "metadata is kept in Kafka's metadata log, not in ZooKeeper";

impl Findings {
    /// Gives all values that there are settings for. What is wrong with one is returned.
    pub(super) fn of(path: &str, entries: Vec<Entry>, values: &mut Values) -> (Self, Vec<Problem>) {
        let mut findings = Self { path: path.to_owned(), ..Self::default() };
        let mut problems = Vec::new();
        if let Some(first) = entries.first().filter(|_| !entries.iter().any(|entry| is_known(&entry.name))) {
            let message = "nothing in this file is a setting of a broker: is it the right one?".to_owned();
            return (findings, vec![Problem { origin: first.name_at.clone(), message }]);
        }
        for entry in entries {
            let refused = Some(QUOTED).filter(|_| is_honoured(&entry.name) && is_quoted(&entry.text));
            if let Some(message) = refused {
                problems.push(Problem { origin: entry.value_at, message: message.to_owned() });
                continue;
            }
            match values.give(&entry.name, &entry.text, entry.value_at.clone()) {
                Ok(()) => findings.taken(&entry.name),
                Err(Wrong::Value(message)) => problems.push(Problem { origin: entry.value_at, message }),
                Err(Wrong::NotYet(_)) => findings.not_yet(entry),
                Err(Wrong::Name(_)) => findings.unknown(entry),
            }
        }
        (findings, problems)
    }

    fn taken(&mut self, name: &str) {
        let standing = broker_settings::find(name).map(|row| row.setting.standing);
        if let Some(Standing::Accepted(why)) = standing
            && !REPLICATION_FACTORS.contains(&name)
        {
            self.has_no_effect(name, why);
        }
    }

    fn has_no_effect(&mut self, name: &str, why: &'static str) {
        match self.without_effect.iter_mut().find(|(other, _)| *other == why) {
            Some((_, names)) => names.push(name.to_owned()),
            None => self.without_effect.push((why, vec![name.to_owned()])),
        }
    }

    fn not_yet(&mut self, entry: Entry) {
        let name = &entry.name;
        if let Some((setting, nothing, why)) = PROTECTED.iter().find(|(setting, ..)| setting == name) {
            let message = format!("`{name}`: {why}; to start all the same, say `--set {name}={nothing}`");
            let problem = Problem { origin: entry.name_at, message };
            return self.held.push(Held { unless_given: setting, problem });
        }
        // Those of Kafka's own do what is done here.
        let is_plug_in = !entry.text.trim().starts_with("org.apache.kafka.");
        if let Some(setting) = OF_IDENTITY.iter().find(|setting| is_plug_in && name.ends_with(**setting)) {
            let message = format!("`{name}`: {NO_POLICY}; to start all the same, take it out");
            self.held
                .push(Held { unless_given: setting, problem: Problem { origin: entry.name_at, message } });
        }
        self.not_yet.push(entry.name);
    }

    fn unknown(&mut self, entry: Entry) {
        let name = &*entry.name;
        if name == "zookeeper.connect" {
            let message = "this is the file of a Kafka that keeps its metadata in ZooKeeper, where it cannot be read: migrate that \
                           Kafka to KRaft first, as its version 3.9 can. For a new, empty cluster put \
                           `process.roles=broker,controller` in the place of `zookeeper.connect`";
            let problem = Problem { origin: entry.name_at.clone(), message: message.to_owned() };
            self.held.push(Held { unless_given: "process.roles", problem });
        }
        if name.starts_with("zookeeper.") {
            self.has_no_effect(name, NO_ZOOKEEPER);
        } else {
            let replaced = REPLACED.iter().find(|(old, _)| *old == name);
            let hint = replaced.map(|(_, new)| format!("`{new}` took its place"));
            let hint = hint.or_else(|| nearest(name, names()).map(|near| format!("did you mean `{near}`?")));
            self.unknown.push(hint.map_or_else(|| name.to_owned(), |hint| format!("{name} ({hint})")));
        }
    }

    /// What still stands against a start once all layers have been read.
    pub(super) fn refusals(&mut self, values: &Values) -> Vec<Problem> {
        let held = std::mem::take(&mut self.held).into_iter();
        let held = held.filter(|held| !OF_IDENTITY.contains(&held.unless_given) || asks_who_comes(values));
        held.filter(|held| values.given(held.unless_given).is_none()).map(|held| held.problem).collect()
    }

    /// A line for each reason why something has no effect and needs none.
    pub(super) fn notes(&self) -> Vec<String> {
        let line = |(why, names): &(&str, Vec<String>)| {
            format!("{}: without effect here, since {why}: {}", self.path, names.join(", "))
        };
        self.without_effect.iter().map(line).collect()
    }

    /// What somebody may miss.
    pub(super) fn warnings(&self) -> Vec<String> {
        let lines = [
            ("not supported yet, and passed over", &self.not_yet),
            ("no settings of a broker, and passed over", &self.unknown),
        ];
        let said = lines.into_iter().filter(|(_, names)| !names.is_empty());
        said.map(|(what, names)| format!("{}: {what}: {}", self.path, names.join(", "))).collect()
    }
}

/// Whether any listener has TLS or logins.
fn asks_who_comes(values: &Values) -> bool {
    let protocols = listeners::protocols(values).unwrap_or_default();
    values.list("listeners").unwrap_or_default().iter().any(|listener| {
        let name = listener.split(':').next().unwrap_or_default().to_uppercase();
        protocols.get(&name).is_some_and(|it| it.is_encrypted() || it.wants_login())
    })
}

/// To Kafka's brokers of any time, or to this one.
fn is_known(name: &str) -> bool {
    names().any(|known| known == name)
        || name.starts_with("zookeeper.")
        || REPLACED.iter().any(|(old, _)| *old == name)
}

fn is_quoted(text: &str) -> bool {
    ['"', '\''].iter().any(|mark| text.len() > 1 && text.starts_with(*mark) && text.ends_with(*mark))
}

fn is_honoured(name: &str) -> bool {
    broker_settings::find(name).is_some_and(|row| row.setting.standing == Standing::Honoured)
}

#[cfg(test)]
mod tests;

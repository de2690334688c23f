//! The configured value of each setting, with its origin. Later layers override earlier ones.

use std::collections::BTreeMap;
use std::fmt;

use cluster::metadata::Overrides;
use settings::live_settings::{self, LISTENER_PREFIX};
use settings::setting::{Setting, SupportLevel, Value};
use settings::{topic_settings, units};
use strsim::levenshtein;

use super::broker_settings;
use super::keys::{FieldType, Key, PROCESS_ROLES};
use super::own_settings::{self, OWN_SETTINGS};

/// Where a value was set. The variants are in the order in which layers are applied.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Origin {
    /// A default for a standalone node.
    SingleNode,
    /// `--default`, which the container image uses for its defaults.
    Default(String),
    /// `--dev`.
    Dev,
    File {
        path: String,
        line: usize,
        column: usize,
    },
    KafkaVariable(String),
    Environment(String),
    /// A command line argument.
    CommandLine(String),
    /// Set at runtime through the admin API.
    Running,
}

impl Origin {
    pub(crate) fn layer(&self) -> u8 {
        match self {
            Self::SingleNode | Self::Default(_) => 0,
            Self::Dev => 1,
            Self::File { .. } => 2,
            Self::KafkaVariable(_) => 3,
            Self::Environment(_) => 4,
            Self::CommandLine(_) => 5,
            Self::Running => 6,
        }
    }
}

/// Groups of synonymous settings, highest precedence first. That order applies within a layer; across layers,
/// the later layer wins.
pub(crate) const SYNONYMS: &[&[&str]] = &[
    &["log.dirs", "log.dir"],
    &["log.retention.ms", "log.retention.minutes", "log.retention.hours"],
    &["log.roll.ms", "log.roll.hours"],
    &["log.roll.jitter.ms", "log.roll.jitter.hours"],
];

/// A configuration error and its location.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Problem {
    pub origin: Origin,
    pub message: String,
}

/// Why a setting is invalid: its name is unknown, it is not supported yet, or its value is invalid.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum SettingError {
    Name(String),
    NotYet(String),
    Value(String),
}

/// A configured value.
#[derive(Clone, Debug, PartialEq)]
pub struct Given {
    /// The value in Kafka's text form, with any unit converted.
    pub text: String,
    pub value: Value,
    pub origin: Origin,
}

/// A value set for one listener, or for one of its SASL mechanisms. Names are in lower case.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Scoped<'a> {
    pub listener: &'a str,
    pub mechanism: Option<&'a str>,
    pub name: &'static str,
    pub given: &'a Given,
}

/// All configured values, by setting name.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Values {
    given: BTreeMap<&'static str, Given>,
    /// The per-listener values by lower-case listener name. Within a listener, the per-mechanism values.
    narrower: BTreeMap<String, Self>,
}

/// The SASL mechanisms as they appear in setting names.
pub(crate) const MECHANISMS: &[&str] = &["gssapi", "plain", "scram-sha-256", "scram-sha-512", "oauthbearer"];

/// The settings besides `ssl.` and `sasl.` that can be set per listener.
const PER_LISTENER: &[&str] = &[
    "connections.max.reauth.ms",
    "max.connections",
    "max.connection.creation.rate",
    "principal.builder.class",
    "num.network.threads",
    "oauth_groups_claim",
];

impl Values {
    pub fn given(&self, name: impl AsRef<str>) -> Option<&Given> {
        self.given.get(name.as_ref())
    }

    /// Iterates over the configured values, sorted by name.
    pub fn iter(&self) -> impl Iterator<Item = (&'static str, &Given)> {
        self.given.iter().map(|(name, given)| (*name, given))
    }

    /// Returns all per-listener values.
    pub(crate) fn scoped(&self) -> Vec<Scoped<'_>> {
        let mut all = Vec::new();
        for (listener, own) in &self.narrower {
            let mechanisms = own.narrower.iter().map(|(mechanism, own)| (Some(mechanism.as_str()), own));
            for (mechanism, own) in std::iter::once((None, own)).chain(mechanisms) {
                all.extend(own.iter().map(|(name, given)| Scoped { listener, mechanism, name, given }));
            }
        }
        all
    }

    /// Returns the settings that name a key store or trust store file, each with its path.
    pub fn stores(&self) -> Vec<(String, &str)> {
        let general = self.iter().map(|(name, given)| (name.to_owned(), given));
        let all = general.chain(self.scoped().into_iter().map(|it| (it.to_string(), it.given)));
        let stores = all.filter(|(name, given)| name.ends_with("store.location") && !given.text.is_empty());
        stores.map(|(name, given)| (name, given.text.as_str())).collect()
    }

    /// Like [`Self::given`], but `name` may have a listener prefix.
    pub(crate) fn given_as(&self, name: &str) -> Option<&Given> {
        let is_match = |scoped: &Scoped<'_>| scoped.to_string().eq_ignore_ascii_case(name);
        self.given(name).or_else(|| self.scoped().into_iter().find(is_match).map(|scoped| scoped.given))
    }

    /// Returns the configured values of Kafka's settings, as the static layer that topics inherit from.
    pub(crate) fn statics(&self) -> Overrides {
        let kafka_settings = self.iter().filter(|(name, _)| broker_settings::find(name).is_some());
        kafka_settings.map(|(name, given)| (name, given.text.as_str())).collect()
    }

    /// Parses and stores one value. `name` may be prefixed with the TOML table `kafka` or `node`, which serve
    /// only for grouping.
    pub fn set(&mut self, name: &str, text: &str, origin: Origin) -> Result<(), SettingError> {
        if let Some(own) = name.strip_prefix("kafka.").unwrap_or(name).strip_prefix(LISTENER_PREFIX) {
            return self.set_for_listener(own, text, origin);
        }
        let (name, given) = read(setting(name).map_err(SettingError::Name)?, text, origin)?;
        if self.given(name).is_some_and(|other| other.origin.layer() > given.origin.layer()) {
            return Ok(());
        }
        let group = SYNONYMS.iter().find(|group| group.contains(&name)).copied().unwrap_or_default();
        for stronger in group.iter().take_while(|other| **other != name) {
            if self.given(stronger).is_some_and(|earlier| earlier.origin.layer() < given.origin.layer()) {
                self.given.remove(stronger);
            }
        }
        self.given.insert(name, given);
        Ok(())
    }

    /// Stores a per-listener value. `name` starts with the listener's name.
    fn set_for_listener(&mut self, name: &str, text: &str, origin: Origin) -> Result<(), SettingError> {
        let (listener, setting) = name.split_once('.').unwrap_or((name, ""));
        let values = self.narrower.entry(listener.to_lowercase()).or_default();
        let (values, setting) = match setting.split_once('.') {
            Some((mechanism, setting)) if MECHANISMS.contains(&&*mechanism.to_lowercase()) => {
                (values.narrower.entry(mechanism.to_lowercase()).or_default(), setting)
            }
            _ => (values, setting),
        };
        if !is_per_listener(setting) {
            return Err(SettingError::Name(format!("`{setting}` cannot be set per listener")));
        }
        values.set(setting, text, origin)
    }

    /// Whether a listener has a value of its own.
    pub fn is_given_for(&self, listener: &str, name: impl AsRef<str>) -> bool {
        self.narrower.get(&listener.to_lowercase()).is_some_and(|own| own.given(name).is_some())
    }

    /// Returns the effective values for a listener or, when called on a listener's values, for a SASL
    /// mechanism.
    pub fn narrowed_to(&self, name: &str) -> Self {
        let Some(narrower) = self.narrower.get(&name.to_lowercase()) else {
            return Self { given: self.given.clone(), narrower: BTreeMap::new() };
        };
        let mut given = self.given.clone();
        given.extend(narrower.given.clone());
        Self { given, narrower: narrower.narrower.clone() }
    }

    /// Like [`Self::set`], for tests that need values which a broker would reject.
    #[cfg(test)]
    pub(crate) fn set_unchecked(&mut self, name: &str, text: &str, origin: Origin) {
        let setting = setting(name).unwrap();
        let value = setting.parse(text).unwrap();
        self.given.insert(setting.name, Given { text: text.to_owned(), value, origin });
    }

    /// Stores a single-node default, unless the setting is already set.
    pub(crate) fn set_if_absent(&mut self, name: impl AsRef<str>, text: &str) {
        let setting = setting(name.as_ref()).expect("the setting is in the table");
        if !self.given.contains_key(setting.name) {
            let value = setting.parse(text).expect("the default is valid");
            self.given
                .insert(setting.name, Given { text: text.to_owned(), value, origin: Origin::SingleNode });
        }
    }

    /// Returns these values with the dynamic overrides applied, for the settings that take effect at runtime.
    pub(crate) fn with_dynamic<'a>(&self, set: impl IntoIterator<Item = &'a Overrides>) -> Self {
        let mut values = self.clone();
        for (name, text) in set.into_iter().flat_map(Overrides::iter) {
            if let Some(own) = name.strip_prefix(LISTENER_PREFIX) {
                // The value was validated when it was set.
                let _ = values.set_for_listener(own, text, Origin::Running);
                continue;
            }
            let Some(setting) = live_settings::own(name) else { continue };
            // The value was validated when it was set.
            if let Ok(value) = setting.parse(text) {
                let given = Given { text: text.to_owned(), value, origin: Origin::Running };
                values.given.insert(setting.name, given);
            }
        }
        values
    }

    /// Parses and stores one per-core value.
    pub(crate) fn set_for_core(
        &mut self,
        name: &str,
        text: &str,
        origin: Origin,
    ) -> Result<(), SettingError> {
        let Some(own) = own_settings::find(name).filter(|own| own.per_core) else {
            if setting(name).is_ok() || name.starts_with(LISTENER_PREFIX) {
                return Err(SettingError::Name(format!(
                    "`{name}` is a setting of the whole broker, but is in a `[[core]]` table: move it above \
                     the first one"
                )));
            }
            let names = OWN_SETTINGS.iter().filter(|own| own.per_core).map(|own| own.setting.name);
            let message = format!("unknown setting `{name}` of a core{}", did_you_mean(name, names));
            return Err(SettingError::Name(message));
        };
        let given = read(&own.setting, text, origin)?;
        self.given.insert(given.0, given.1);
        Ok(())
    }

    /// Returns the effective value of a setting that is named at runtime: the configured one, or the default.
    pub fn value(&self, name: &str) -> Option<Value> {
        match self.given(name) {
            Some(given) => Some(given.value.clone()),
            None => setting(name).expect("the setting is in the table").default_value(),
        }
    }

    /// Like [`Self::value`], as the setting's type.
    pub fn get<T: FieldType>(&self, key: Key<T>) -> T {
        key.read(self.given(key).map(|given| &given.value))
    }

    /// Whether `process.roles` includes `role`.
    pub(crate) fn has_role(&self, role: &str) -> bool {
        self.given(PROCESS_ROLES).is_none() || self.get(PROCESS_ROLES).iter().any(|it| it == role)
    }

    /// Creates an error located where the setting `name` was set.
    pub(crate) fn problem(&self, name: impl AsRef<str>, message: impl Into<String>) -> Problem {
        let origin = self.given(name).map_or(Origin::SingleNode, |given| given.origin.clone());
        Problem { origin, message: message.into() }
    }
}

/// Whether a listener may have its own value for a setting.
pub(crate) fn is_per_listener(name: &str) -> bool {
    name.starts_with("ssl.") || name.starts_with("sasl.") || PER_LISTENER.contains(&name)
}

/// Returns the names of all top-level settings.
pub(crate) fn names() -> impl Iterator<Item = &'static str> {
    let own = own_settings::all().filter(|own| !own.only_per_core).map(|own| own.setting.name);
    own.chain(broker_settings::all().map(|row| row.setting.name))
}

pub(crate) fn setting(name: &str) -> Result<&'static Setting, String> {
    let plain = name.strip_prefix("kafka.").unwrap_or(name);
    if let Some(row) = broker_settings::find(name).or_else(|| broker_settings::find(plain)) {
        return Ok(&row.setting);
    }
    let plain = plain.strip_prefix("node.").unwrap_or(plain);
    match own_settings::find(plain) {
        Some(own) if own.only_per_core => {
            Err(format!("`{plain}` is for one core: put it into a `[[core]]` table"))
        }
        Some(own) => Ok(&own.setting),
        None => Err(unknown(name.strip_prefix("kafka.").unwrap_or(name))),
    }
}

fn unknown(name: &str) -> String {
    if name.starts_with(LISTENER_PREFIX) {
        return format!("`{name}` is not supported yet");
    }
    if let Some(topic) = topic_settings::find(name) {
        return match topic.synonyms.first() {
            Some(synonym) => {
                format!("`{name}` is a topic setting; its broker-wide default is `{}`", synonym.name)
            }
            None => format!("`{name}` is a topic setting and has no broker-wide default"),
        };
    }
    format!("unknown setting `{name}`{}", did_you_mean(name, names()))
}

/// Returns the name closest to a misspelled one, if any is close enough.
pub(crate) fn nearest(wrong: &str, names: impl Iterator<Item = &'static str>) -> Option<&'static str> {
    let max_distance = 2 + wrong.len() / 6;
    let nearest = names.map(|name| (levenshtein(wrong, name), name)).min();
    nearest.filter(|(distance, _)| *distance <= max_distance).map(|(_, name)| name)
}

pub(crate) fn did_you_mean(wrong: &str, names: impl Iterator<Item = &'static str>) -> String {
    nearest(wrong, names).map_or_else(String::new, |name| format!("; did you mean `{name}`?"))
}

/// Parses a value, converting its unit if the setting has one.
fn read(
    setting: &'static Setting,
    text: &str,
    origin: Origin,
) -> Result<(&'static str, Given), SettingError> {
    let plain = match setting.parse(text.trim()) {
        Ok(_) => text.trim().to_owned(),
        Err(_) => units::to_plain_value_of(setting, text.trim()).map_err(SettingError::Value)?,
    };
    let value = setting.parse(&plain).map_err(|invalid| SettingError::Value(invalid.0))?;
    reject_unsupported(setting, &value).map_err(SettingError::NotYet)?;
    Ok((setting.name, Given { text: plain, value, origin }))
}

fn reject_unsupported(setting: &Setting, value: &Value) -> Result<(), String> {
    let is_unsupported = match broker_settings::find(setting.name) {
        Some(row) => row.is_unsupported_value(value),
        None => setting.standing == SupportLevel::NotYet,
    };
    if !is_unsupported {
        return Ok(());
    }
    let default = setting.default_text().map_or_else(|| "unset".to_owned(), |text| format!("`{text}`"));
    Err(format!("`{}` is not supported yet: leave it out (default: {default})", setting.name))
}

impl fmt::Display for Origin {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::SingleNode => f.write_str("defaults of a single node"),
            Self::Dev => f.write_str("--dev"),
            Self::File { path, line, column } => write!(f, "{path}:{line}:{column}"),
            Self::KafkaVariable(variable) | Self::Environment(variable) => f.write_str(variable),
            Self::Default(argument) | Self::CommandLine(argument) => f.write_str(argument),
            Self::Running => f.write_str("set while running"),
        }
    }
}

impl fmt::Display for Scoped<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mechanism = self.mechanism.map(|it| format!("{it}.")).unwrap_or_default();
        write!(f, "{LISTENER_PREFIX}{}.{mechanism}{}", self.listener, self.name)
    }
}

impl fmt::Display for Problem {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}", self.origin, self.message)
    }
}

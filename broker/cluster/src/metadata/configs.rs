//! The dynamic configs of topics, brokers, groups and client metrics, and the resolution of effective values.

use std::borrow::Cow;
use std::collections::BTreeMap;

pub use crate::compat::metadata_configs::*;
use crate::setting::{Kind, Setting, Value};
use crate::topic_settings::{Synonym, TOPIC_SETTINGS, TopicSetting};

/// A config resource type, with Kafka's code.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum ResourceKind {
    Topic = 2,
    Broker = 4,
    BrokerLogger = 8,
    ClientMetrics = 16,
    Group = 32,
}

impl ResourceKind {
    pub const ALL: [Self; 5] =
        [Self::Topic, Self::Broker, Self::BrokerLogger, Self::ClientMetrics, Self::Group];

    pub const fn code(self) -> i8 {
        self as i8
    }

    pub fn from_code(code: i8) -> Option<Self> {
        Self::ALL.into_iter().find(|kind| kind.code() == code)
    }
}

/// The source of a config value, with its code in DescribeConfigs.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Source {
    Topic = 1,
    DynamicBroker = 2,
    /// The dynamic cluster-wide default.
    DynamicDefault = 3,
    /// The broker's static configuration.
    Static = 4,
    Default = 5,
    BrokerLogger = 6,
    ClientMetrics = 7,
    Group = 8,
}

impl Source {
    pub const fn code(self) -> i8 {
        self as i8
    }
}

/// Explicitly set configs with their unparsed values, sorted by name. Compact, because every topic may have
/// one.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Overrides(Vec<(Box<str>, Box<str>)>);

impl Overrides {
    pub fn get(&self, name: &str) -> Option<&str> {
        let at = self.index_of(name).ok()?;
        Some(&self.0[at].1)
    }

    pub fn set(&mut self, name: &str, value: &str) {
        match self.index_of(name) {
            Ok(at) => self.0[at].1 = value.into(),
            Err(at) => self.0.insert(at, (name.into(), value.into())),
        }
    }

    pub fn remove(&mut self, name: &str) {
        if let Ok(at) = self.index_of(name) {
            self.0.remove(at);
        }
    }

    pub fn iter(&self) -> impl Iterator<Item = (&str, &str)> {
        self.0.iter().map(|(name, value)| (&**name, &**value))
    }

    pub fn len(&self) -> usize {
        self.0.len()
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    fn index_of(&self, name: &str) -> Result<usize, usize> {
        self.0.binary_search_by(|(have, _)| (**have).cmp(name))
    }
}

impl<'a> FromIterator<(&'a str, &'a str)> for Overrides {
    fn from_iter<I: IntoIterator<Item = (&'a str, &'a str)>>(pairs: I) -> Self {
        let mut overrides = Self::default();
        for (name, value) in pairs {
            overrides.set(name, value);
        }
        overrides
    }
}

/// The overrides of every resource. A broker's are stored under its id, the cluster-wide defaults under the
/// empty name.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Configs(BTreeMap<ResourceKind, BTreeMap<Box<str>, Overrides>>);

impl Configs {
    pub fn of(&self, kind: ResourceKind, name: &str) -> Option<&Overrides> {
        self.0.get(&kind)?.get(name)
    }

    /// All resources that have overrides, by kind and name.
    pub fn iter(&self) -> impl Iterator<Item = (ResourceKind, &str, &Overrides)> {
        self.0.iter().flat_map(|(kind, named)| named.iter().map(|(name, set)| (*kind, &**name, set)))
    }

    /// The resources of one kind that have overrides, by name.
    pub fn names(&self, kind: ResourceKind) -> impl Iterator<Item = &str> {
        self.0.get(&kind).into_iter().flat_map(|named| named.keys().map(|name| &**name))
    }

    pub(super) fn set(&mut self, kind: ResourceKind, name: &str, key: &str, value: Option<&str>) {
        let named = self.0.entry(kind).or_default();
        match value {
            Some(value) => named.entry(name.into()).or_default().set(key, value),
            None => {
                if let Some(set) = named.get_mut(name) {
                    set.remove(key);
                    if set.is_empty() {
                        named.remove(name);
                    }
                }
            }
        }
        if named.is_empty() {
            self.0.remove(&kind);
        }
    }

    pub(super) fn forget(&mut self, kind: ResourceKind, name: &str) {
        if let Some(named) = self.0.get_mut(&kind) {
            named.remove(name);
            if named.is_empty() {
                self.0.remove(&kind);
            }
        }
    }
}

/// The layers in which a topic, group or client metrics config may be set, most specific first.
#[derive(Clone, Copy, Debug)]
pub struct Layers<'a> {
    pub own: Option<&'a Overrides>,
    /// The source reported for `own`: [`Source::Topic`], [`Source::Group`] or [`Source::ClientMetrics`].
    pub own_source: Source,
    pub broker: Option<&'a Overrides>,
    pub all_brokers: Option<&'a Overrides>,
    /// The broker's static configuration, without defaults.
    pub statics: &'a Overrides,
}

/// One entry of a DescribeConfigs response.
#[derive(Clone, Debug, PartialEq)]
pub struct DescribedConfig {
    pub name: String,
    /// `None` if the value is unset or sensitive.
    pub value: Option<String>,
    pub source: Source,
    /// `None` for a setting that only a plug-in knows.
    pub kind: Option<Kind>,
    pub is_sensitive: bool,
    pub is_read_only: bool,
    /// All values that could apply, most specific first.
    pub synonyms: Vec<DescribedSynonym>,
    pub doc: &'static str,
}

#[derive(Clone, Debug, PartialEq)]
pub struct DescribedSynonym {
    pub name: String,
    pub value: Option<String>,
    pub source: Source,
}

impl<'a> Layers<'a> {
    /// A topic config's effective value and its source. The value is unparsed, but converted to the topic
    /// config's unit. It is `None` if the config is unset and has no default.
    pub fn resolve(&self, topic: &TopicSetting) -> (Option<Cow<'a, str>>, Source) {
        self.look_up(&topic.setting, topic.synonyms)
    }

    /// The effective value of a topic config. Values are validated before they are recorded. One that a later
    /// version wrote and this one cannot parse is replaced by the default.
    pub(crate) fn of_topic(&self, topic: &TopicSetting) -> Option<Value> {
        let value = self.resolve(topic).0.and_then(|text| topic.setting.parse(&text).ok());
        value.or_else(|| topic.setting.default_value())
    }

    /// The effective value of a broker setting. `own` is ignored.
    pub fn of_broker(&self, setting: &Setting) -> Option<Value> {
        let mut texts = self.broker_layers().filter_map(|(set, _)| set.get(setting.name));
        texts.find_map(|text| setting.parse(text).ok()).or_else(|| setting.default_value())
    }

    pub(crate) fn look_up(&self, setting: &Setting, synonyms: &[Synonym]) -> (Option<Cow<'a, str>>, Source) {
        if let Some(text) = self.own.and_then(|set| set.get(setting.name)) {
            return (Some(Cow::Borrowed(text)), self.own_source);
        }
        for (set, source) in self.broker_layers() {
            for synonym in synonyms {
                if let Some(text) = set.get(synonym.name) {
                    return (Some(synonym.in_topic_unit(text)), source);
                }
            }
        }
        (setting.default_text().map(Cow::Borrowed), Source::Default)
    }

    /// The DescribeConfigs entries of a topic, sorted by name.
    pub fn describe_topic(&self) -> Vec<DescribedConfig> {
        let is_shown = |topic: &&TopicSetting| !topic.is_internal || self.resolve(topic).1 != Source::Default;
        let shown = TOPIC_SETTINGS.iter().filter(is_shown);
        self.describe_all(shown.map(|topic| (&topic.setting, topic.synonyms)))
    }

    pub(crate) fn describe_all<'s>(
        &self,
        settings: impl Iterator<Item = (&'s Setting, &'s [Synonym])>,
    ) -> Vec<DescribedConfig> {
        let mut lines: Vec<DescribedConfig> =
            settings.map(|(setting, synonyms)| self.describe(setting, synonyms)).collect();
        lines.sort_by(|a, b| a.name.cmp(&b.name));
        lines
    }

    fn describe(&self, setting: &Setting, synonyms: &[Synonym]) -> DescribedConfig {
        let name = setting.name;
        // Kafka: the value is returned in normalized form.
        let value = self.look_up(setting, synonyms).0.map(|text| match setting.parse(&text) {
            Ok(value) => value.to_string(),
            Err(_) => text.into_owned(),
        });
        let mut synonyms = self.described_synonyms(synonyms);
        if self.own.is_some_and(|set| set.get(name).is_some()) {
            let source = self.own_source;
            synonyms.insert(0, DescribedSynonym { name: name.to_owned(), value: value.clone(), source });
        }
        DescribedConfig {
            name: name.to_owned(),
            value,
            // Kafka: reports the default source even if the value comes from a synonym that is not listed.
            source: synonyms.first().map_or(Source::Default, |nearest| nearest.source),
            kind: Some(setting.kind),
            is_sensitive: setting.kind.is_sensitive(),
            is_read_only: false,
            synonyms,
            doc: setting.doc,
        }
    }

    // Kafka: entries before the first one for the main synonym are omitted, so log.retention.hours alone is
    // not listed.
    fn described_synonyms(&self, synonyms: &[Synonym]) -> Vec<DescribedSynonym> {
        let Some(main) = synonyms.first() else { return Vec::new() };
        let line = |name: &str, value: &str, source| DescribedSynonym {
            name: name.to_owned(),
            value: Some(value.to_owned()),
            source,
        };
        let set = self.broker_layers().flat_map(|(set, source)| {
            synonyms
                .iter()
                .filter_map(move |one| set.get(one.name).map(|value| line(one.name, value, source)))
        });
        let defaults =
            synonyms.iter().filter_map(|one| one.default.map(|value| line(one.name, value, Source::Default)));
        set.chain(defaults).skip_while(|one| one.name != main.name).collect()
    }

    fn broker_layers(&self) -> impl Iterator<Item = (&'a Overrides, Source)> + use<'a> {
        let dynamic = self.broker.map(|set| (set, Source::DynamicBroker));
        let of_all = self.all_brokers.map(|set| (set, Source::DynamicDefault));
        dynamic.into_iter().chain(of_all).chain([(self.statics, Source::Static)])
    }
}

impl Synonym {
    // Kafka: any negative time means "no limit", whatever its unit.
    fn in_topic_unit<'a>(&self, text: &'a str) -> Cow<'a, str> {
        if self.factor == 1 {
            return Cow::Borrowed(text);
        }
        match text.trim().parse::<i64>() {
            Ok(n) if n < 0 => Cow::Borrowed("-1"),
            Ok(n) => Cow::Owned(n.saturating_mul(self.factor).to_string()),
            Err(_) => Cow::Borrowed(text),
        }
    }
}

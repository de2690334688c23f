//! Resolves the effective value of a config from the layers in which it may be set.

use std::borrow::Cow;

use crate::setting::{Kind, Setting, Value};
use crate::topic_settings::{Synonym, TOPIC_SETTINGS, TopicConfig, TopicSetting};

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

impl TopicConfig {
    pub fn resolve(layers: &Layers<'_>) -> Self {
        Self::from_values(|topic| layers.of_topic(topic))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::topic_settings::{CompressionType, TimestampType};

    #[test]
    fn nearest_layer_wins_and_units_are_converted() {
        let topic = Overrides::from_iter([("retention.ms", "1000"), ("cleanup.policy", "compact, delete")]);
        let all = Overrides::from_iter([("log.segment.bytes", "2097152"), ("min.insync.replicas", "2")]);
        let statics = Overrides::from_iter([("log.segment.bytes", "4194304"), ("log.roll.hours", "2")]);
        let layers = Layers {
            own: Some(&topic),
            own_source: Source::Topic,
            broker: None,
            all_brokers: Some(&all),
            statics: &statics,
        };
        let config = TopicConfig::resolve(&layers);
        assert_eq!(config.retention_ms, 1000);
        assert!(config.cleanup_compact && config.cleanup_delete);
        assert_eq!(config.segment_bytes, 2_097_152);
        assert_eq!(config.min_insync_replicas, 2);
        assert_eq!(config.segment_ms, 2 * 3_600_000);
        assert_eq!(config.flush_ms, i64::MAX);
        assert_eq!(config.compression_type, CompressionType::Producer);
        assert_eq!(config.message_timestamp_type, TimestampType::CreateTime);
    }

    #[test]
    fn unlimited_hours_mean_no_limit_and_small_internal_segments_win() {
        let topic = Overrides::from_iter([("internal.segment.bytes", "100")]);
        let statics = Overrides::from_iter([("log.retention.hours", "-1")]);
        let layers = Layers {
            own: Some(&topic),
            own_source: Source::Topic,
            broker: None,
            all_brokers: None,
            statics: &statics,
        };
        let config = TopicConfig::resolve(&layers);
        assert_eq!((config.retention_ms, config.segment_bytes), (-1, 100));
    }

    #[test]
    fn described_as_kafka_describes_it() {
        let topic =
            Overrides::from_iter([("retention.ms", " 1000000"), ("min.cleanable.dirty.ratio", "1e-1")]);
        let all = Overrides::from_iter([("log.retention.ms", "2000000"), ("min.insync.replicas", "1")]);
        let statics = Overrides::default();
        let layers = Layers {
            own: Some(&topic),
            own_source: Source::Topic,
            broker: None,
            all_brokers: Some(&all),
            statics: &statics,
        };
        let lines = layers.describe_topic();
        assert_eq!(lines.len(), 37);
        let shown = |name: &str| {
            let line = lines.iter().find(|line| line.name == name).unwrap();
            let synonyms: Vec<String> = line
                .synonyms
                .iter()
                .map(|one| {
                    format!("{}:{}={}", one.source.code(), one.name, one.value.as_deref().unwrap_or("null"))
                })
                .collect();
            (line.value.clone().unwrap(), line.source, synonyms.join(" "))
        };
        let is = |value: &str, source, synonyms: &str| (value.to_owned(), source, synonyms.to_owned());
        let retention = "1:retention.ms=1000000 3:log.retention.ms=2000000 5:log.retention.hours=168";
        assert_eq!(shown("retention.ms"), is("1000000", Source::Topic, retention));
        let insync = "3:min.insync.replicas=1 5:min.insync.replicas=1";
        assert_eq!(shown("min.insync.replicas"), is("1", Source::DynamicDefault, insync));
        assert_eq!(shown("segment.ms"), is("604800000", Source::Default, ""));
        let ratio = "1:min.cleanable.dirty.ratio=0.1 5:log.cleaner.min.cleanable.ratio=0.5";
        assert_eq!(shown("min.cleanable.dirty.ratio"), is("0.1", Source::Topic, ratio));
    }
}

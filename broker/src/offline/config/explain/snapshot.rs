//! Derives a setting's values and their sources from DescribeConfigs entries, whether a broker returned them
//! or they were built from a file.

use cluster::metadata::configs::DescribedSynonym;
use cluster::metadata::{DescribedConfig, Layers, Overrides, Source};
use config::definition::{Definition, Scope};
use config::describe::origins;
use serde::Serialize;
use settings::live_settings::LISTENER_PREFIX;
use settings::topic_settings::TopicSetting;

/// What is known about one broker.
#[derive(Default)]
pub(super) struct Snapshot {
    pub(super) broker: Vec<DescribedConfig>,
    /// The `origin:NAME` entries. Apache Kafka has none.
    pub(super) origins: Vec<DescribedConfig>,
    /// The setting's entry for the named topic or group.
    pub(super) resource: Option<DescribedConfig>,
}

/// The value that is in effect on a broker, a core, a topic or a group.
#[derive(Serialize)]
pub(super) struct Current {
    /// Null unless this is a core's value.
    pub(super) core: Option<usize>,
    /// Null if there is no value or it is a secret.
    pub(super) value: Option<String>,
    pub(super) hidden: bool,
    /// The assignments that could apply. The first one does, and overrides the others.
    pub(super) sources: Vec<Assignment>,
}

/// A value in one layer of the configuration.
#[derive(Serialize)]
pub(super) struct Assignment {
    pub(super) name: String,
    pub(super) value: Option<String>,
    /// `default`, `file`, `environment`, `flag` or `dynamic`; `static` if the broker does not distinguish.
    pub(super) source: String,
    /// The file and line, the variable, the flag, or what a dynamic value was set for.
    pub(super) location: Option<String>,
}

impl Snapshot {
    /// Returns the keys that query the origins of all static values.
    pub(super) fn origin_keys(&self) -> Vec<String> {
        let statics = self.broker.iter().filter_map(|entry| {
            entry.synonyms.iter().find(|it| it.source == Source::Static && it.name == entry.name)
        });
        statics.map(|it| format!("{}{}", origins::PREFIX, it.name)).collect()
    }

    /// Returns the value that is not a core's; `None` if the broker does not report the setting.
    pub(super) fn current(&self, definition: &Definition) -> Option<Current> {
        let names = definition.broker_names();
        let mut layers = self.layers(&names);
        if definition.scope == Scope::Broker {
            // Synonyms such as `log.dir` and `log.dirs` have values of their own.
            layers.retain(|it| it.name == definition.key);
        }
        let entry = match definition.scope {
            Scope::Core => return None,
            Scope::Topic | Scope::Group => self.resource.as_ref(),
            Scope::Listener => Some(names.iter().find_map(|name| self.entry(name))?),
            Scope::Broker | Scope::BrokerAndCore => Some(self.entry(&definition.key)?),
        };
        let value = match (entry, layers.first()) {
            (Some(entry), _) => entry.value.clone(),
            (None, Some(nearest)) => inherited(definition, nearest),
            (None, None) => definition.setting.default_text().map(str::to_owned),
        };
        Some(self.with_sources(None, value, entry.is_some_and(|it| it.is_sensitive), &layers))
    }

    /// Returns the assignment of a synonym, if it applies instead of a broker setting's own value.
    pub(super) fn superseding(&self, definition: &Definition) -> Option<Assignment> {
        let nearest = self.layers(&definition.broker_names()).into_iter().next()?;
        (definition.scope == Scope::Broker && nearest.name != definition.key)
            .then(|| self.assignment(nearest))
    }

    /// Returns the value on each core, or on the one that the key names.
    pub(super) fn of_cores(&self, definition: &Definition) -> Vec<Current> {
        let entries = (0..)
            .map_while(|core| Some((core, self.entry(&format!("core.{core}.{}", definition.setting.name))?)));
        let named = entries.filter(|(core, _)| definition.core.is_none_or(|it| it == *core));
        let current = |(core, entry): (usize, &DescribedConfig)| {
            let layers: Vec<_> = entry.synonyms.iter().collect();
            self.with_sources(Some(core), entry.value.clone(), entry.is_sensitive, &layers)
        };
        named.map(current).collect()
    }

    fn entry(&self, name: &str) -> Option<&DescribedConfig> {
        self.broker.iter().find(|entry| entry.name.eq_ignore_ascii_case(name))
    }

    /// Returns all assignments of the topic or group and of `names`, highest precedence first. Kafka omits
    /// some synonyms from an entry, so they are collected from the entries of all names.
    fn layers(&self, names: &[String]) -> Vec<&DescribedSynonym> {
        let entries = self.resource.iter().chain(names.iter().filter_map(|name| self.entry(name)));
        let mut layers: Vec<_> = entries.flat_map(|entry| &entry.synonyms).collect();
        let rank = |it: &DescribedSynonym| {
            let position = names.iter().position(|name| name.eq_ignore_ascii_case(&it.name));
            match it.source {
                Source::Topic | Source::Group => (0, Source::Topic, None),
                // A listener's value precedes the general one, even if only the latter is dynamic.
                source if it.name.starts_with(LISTENER_PREFIX) => (1, source, position),
                source => (2, source, position),
            }
        };
        layers.sort_by_key(|it| rank(it));
        layers.dedup_by_key(|it| rank(it));
        layers
    }

    fn with_sources(
        &self,
        core: Option<usize>,
        value: Option<String>,
        is_sensitive: bool,
        layers: &[&DescribedSynonym],
    ) -> Current {
        let sources = layers.iter().map(|it| self.assignment(it)).collect();
        Current { core, value, hidden: is_sensitive && !layers.is_empty(), sources }
    }

    fn assignment(&self, synonym: &DescribedSynonym) -> Assignment {
        let key = format!("{}{}", origins::PREFIX, synonym.name);
        let origin = self.origins.iter().find(|it| it.name == key).and_then(|it| it.value.as_deref());
        let text = match synonym.source {
            Source::Static => origin.unwrap_or("static"),
            Source::Topic => "dynamic for this topic",
            Source::Group => "dynamic for this group",
            Source::DynamicBroker => "dynamic for this broker",
            Source::DynamicDefault => "dynamic for all brokers",
            Source::Default | Source::BrokerLogger | Source::ClientMetrics => "default",
        };
        let (source, location) = text.split_once(' ').map_or((text, None), |it| (it.0, Some(it.1)));
        Assignment {
            name: synonym.name.clone(),
            value: synonym.value.clone(),
            source: source.to_owned(),
            location: location.map(str::to_owned),
        }
    }
}

/// Converts a broker's value to the unit of the topic or group setting that inherits it.
fn inherited(definition: &Definition, nearest: &DescribedSynonym) -> Option<String> {
    let statics: Overrides = [(nearest.name.as_str(), nearest.value.as_deref()?)].into_iter().collect();
    let layers =
        Layers { own: None, own_source: Source::Topic, broker: None, all_brokers: None, statics: &statics };
    let row =
        TopicSetting { setting: definition.setting, is_internal: false, synonyms: definition.inherited };
    layers.resolve(&row).0.map(std::borrow::Cow::into_owned)
}

//! Builds the DescribeConfigs result for a broker: every setting with its value and source.

use cluster::metadata::configs::DescribedSynonym;
use cluster::metadata::{DescribedConfig, Image, Overrides, ResourceKind, Source};
use reactor::Layout;
use security::web;
use settings::live_settings;

use super::Config;
use super::broker_settings::{self, AUTHORIZER_SETTINGS, BrokerSetting, UpdateMode};
use super::values::{self, Scoped, Values};

pub mod origins;
mod own;

pub use own::is_own;

/// Describes all settings of a broker, sorted by name.
pub fn broker(config: &Config, layout: &Layout, image: &Image) -> Vec<DescribedConfig> {
    let mut lines = kafka_settings(&config.values, config.node_id, image);
    lines.extend(own::describe(config, layout, &image.cluster_id));
    lines.sort_by(|a, b| a.name.cmp(&b.name));
    without_url_secrets(lines)
}

/// Describes a configuration without a broker: there are no dynamic values, and `auto` is not resolved.
pub fn offline(config: &Config) -> Vec<DescribedConfig> {
    let mut lines = kafka_settings(&config.values, config.node_id, &Image::new(""));
    lines.extend(own::describe_configured(config));
    without_url_secrets(lines)
}

/// A URL is no password setting, but may contain a password or a token.
fn without_url_secrets(mut lines: Vec<DescribedConfig>) -> Vec<DescribedConfig> {
    let is_url = |text: &str| {
        text.trim_start()
            .split_once("://")
            .is_some_and(|(scheme, _)| scheme.chars().all(char::is_alphanumeric))
    };
    for DescribedConfig { value, synonyms, .. } in &mut lines {
        let texts = synonyms.iter_mut().map(|it| &mut it.value).chain([value]).flatten();
        texts.filter(|text| is_url(text)).for_each(|url| *url = web::without_secrets(url));
    }
    lines
}

/// Describes the settings that Apache Kafka describes.
fn kafka_settings(values: &Values, node_id: i32, image: &Image) -> Vec<DescribedConfig> {
    let layers = Layers {
        broker: image.configs.of(ResourceKind::Broker, &node_id.to_string()),
        all_brokers: image.configs.of(ResourceKind::Broker, ""),
        values,
    };
    let shown = broker_settings::all().filter(|row| !row.is_internal);
    let mut lines: Vec<DescribedConfig> = shown.map(|row| layers.describe(row)).collect();
    lines.extend(
        AUTHORIZER_SETTINGS.iter().filter(|name| values.given(name).is_some()).map(|name| unknown(name)),
    );
    // Per-listener settings, internal settings and throttles are described only while they are set.
    for (overrides, source) in
        [(layers.broker, Source::DynamicBroker), (layers.all_brokers, Source::DynamicDefault)]
    {
        for (name, text) in overrides.into_iter().flat_map(Overrides::iter) {
            if live_settings::find(name).is_some() && lines.iter().all(|line| line.name != name) {
                lines.push(set(name, text, source));
            }
        }
    }
    for line in values.scoped().iter().filter_map(of_listener) {
        if lines.iter().all(|dynamic| !dynamic.name.eq_ignore_ascii_case(&line.name)) {
            lines.push(line);
        }
    }
    lines
}

/// Describes a static per-listener value.
fn of_listener(scoped: &Scoped<'_>) -> Option<DescribedConfig> {
    let setting = values::setting(scoped.name).ok()?;
    let (name, source, is_sensitive) = (scoped.to_string(), Source::Static, setting.kind.is_sensitive());
    let value = (!is_sensitive).then(|| scoped.given.value.to_string());
    Some(DescribedConfig {
        is_read_only: live_settings::find(&name).is_none(),
        synonyms: vec![DescribedSynonym { name: name.clone(), value: value.clone(), source }],
        name,
        value,
        source,
        kind: Some(setting.kind),
        is_sensitive,
        doc: setting.doc,
    })
}

/// Kafka: an unknown setting is treated as sensitive.
fn unknown(name: &str) -> DescribedConfig {
    let source = Source::Static;
    DescribedConfig {
        name: name.to_owned(),
        value: None,
        source,
        kind: None,
        is_sensitive: true,
        is_read_only: true,
        synonyms: vec![DescribedSynonym { name: name.to_owned(), value: None, source }],
        doc: "",
    }
}

/// Describes the cluster-wide dynamic defaults, sorted by name.
pub fn all_brokers(image: &Image) -> Vec<DescribedConfig> {
    let all = image.configs.of(ResourceKind::Broker, "");
    all.into_iter()
        .flat_map(Overrides::iter)
        .map(|(name, text)| set(name, text, Source::DynamicDefault))
        .collect()
}

/// Describes a dynamically set value.
fn set(name: &str, text: &str, source: Source) -> DescribedConfig {
    let row = broker_settings::find(name);
    let setting = row.map(|row| row.setting).or_else(|| live_settings::find(name));
    // Kafka: an unknown setting is treated as sensitive.
    let is_sensitive = setting.is_none_or(|setting| setting.kind.is_sensitive());
    let value = (!is_sensitive).then(|| text.to_owned());
    DescribedConfig {
        name: name.to_owned(),
        value: value.clone(),
        source,
        kind: setting.map(|setting| setting.kind),
        is_sensitive,
        is_read_only: row.is_some_and(|row| row.update == UpdateMode::ReadOnly),
        synonyms: vec![DescribedSynonym { name: name.to_owned(), value, source }],
        doc: setting.map_or("", |setting| setting.doc),
    }
}

struct Layers<'a> {
    broker: Option<&'a Overrides>,
    all_brokers: Option<&'a Overrides>,
    values: &'a Values,
}

impl Layers<'_> {
    fn describe(&self, row: &'static BrokerSetting) -> DescribedConfig {
        let setting = &row.setting;
        let is_sensitive = setting.kind.is_sensitive();
        let shown = |text: &str| (!is_sensitive).then(|| text.to_owned());
        let nearest = self.texts(setting.name).into_iter().next().map(|(text, _)| text);
        // Kafka: the value is returned in normalized form, however it was written.
        let value = nearest.and_then(|text| match setting.parse(text) {
            Ok(value) => shown(&value.to_string()),
            Err(_) => shown(text),
        });
        let synonyms = self.synonyms(row, shown);
        DescribedConfig {
            name: setting.name.to_owned(),
            value,
            source: synonyms.first().map_or(Source::Default, |nearest| nearest.source),
            kind: Some(setting.kind),
            is_sensitive,
            is_read_only: row.update == UpdateMode::ReadOnly,
            synonyms,
            doc: setting.doc,
        }
    }

    // Kafka: synonyms are ordered by source, and those before the first occurrence of the setting itself are
    // omitted.
    fn synonyms(
        &self,
        row: &'static BrokerSetting,
        shown: impl Fn(&str) -> Option<String>,
    ) -> Vec<DescribedSynonym> {
        let mut all: Vec<DescribedSynonym> = Vec::new();
        for name in row.synonyms() {
            all.extend(self.texts(name).into_iter().map(|(text, source)| DescribedSynonym {
                name: (*name).to_owned(),
                value: shown(text),
                source,
            }));
        }
        all.sort_by_key(|synonym| synonym.source);
        all.into_iter().skip_while(|synonym| synonym.name != row.setting.name).collect()
    }

    /// Returns the value of `name` in each layer, highest precedence first.
    fn texts(&self, name: &str) -> Vec<(&str, Source)> {
        let dynamic = self.broker.and_then(|set| set.get(name)).map(|text| (text, Source::DynamicBroker));
        let of_all =
            self.all_brokers.and_then(|set| set.get(name)).map(|text| (text, Source::DynamicDefault));
        let given = self.values.given(name).map(|given| (given.text.as_str(), Source::Static));
        let default = broker_settings::find(name).and_then(|row| row.setting.default_text());
        let default = default.map(|text| (text, Source::Default));
        [dynamic, of_all, given, default].into_iter().flatten().collect()
    }
}

#[cfg(test)]
mod tests {
    use cluster::metadata::MetadataRecord;
    use protocol::messages::ConfigRecord;

    use super::*;
    use crate::values::Origin;

    /// The DescribeConfigs response of Apache Kafka 4.3.1. The synonyms show how that broker was configured.
    const KAFKA_RESPONSE: &str = include_str!("describe/kafka_response.tsv");

    fn line(described: &DescribedConfig) -> String {
        let text = |value: &Option<String>| value.clone().unwrap_or("null".to_owned());
        let synonym = |it: &DescribedSynonym| format!("{}:{}={}", it.source.code(), it.name, text(&it.value));
        let synonyms: Vec<String> = described.synonyms.iter().map(synonym).collect();
        let kind = described.kind.map_or(0, settings::setting::Kind::code);
        format!(
            "{}\t{}\t{}\t{kind}\t{}\t{}\t{}",
            described.name,
            text(&described.value),
            described.source.code(),
            described.is_sensitive,
            described.is_read_only,
            synonyms.join(" ")
        )
    }

    #[test]
    fn broker_is_described_as_kafka_describes_itself() {
        let mut values = Values::default();
        let mut image = Image::new("c");
        for (offset, row) in (0..).zip(KAFKA_RESPONSE.lines().skip(1)) {
            let columns: Vec<&str> = row.split('\t').collect();
            for synonym in columns[6].split(' ').filter(|synonym| !synonym.is_empty()) {
                let (source, pair) = synonym.split_once(':').unwrap();
                let (name, text) = pair.split_once('=').unwrap();
                match source {
                    "4" => values.set_unchecked(name, text, Origin::SingleNode),
                    "2" | "3" => {
                        let record = ConfigRecord {
                            resource_type: ResourceKind::Broker.code(),
                            resource_name: if source == "2" { "1".into() } else { String::new() },
                            name: name.to_owned(),
                            value: Some(text.to_owned()),
                        };
                        image.apply(&MetadataRecord::Config(record), offset).unwrap();
                    }
                    _ => (),
                }
            }
        }
        let ours = kafka_settings(&values, 1, &image);
        // Kafka 4.4 has more settings than 4.3.1.
        assert_eq!((ours.len(), KAFKA_RESPONSE.lines().skip(1).count()), (350, 340));
        let ours: Vec<String> = ours.iter().map(line).collect();
        for theirs in KAFKA_RESPONSE.lines().skip(1) {
            assert!(ours.iter().any(|ours| ours == theirs), "{theirs}");
        }
        let all: Vec<String> = all_brokers(&image).iter().map(line).collect();
        assert_eq!(
            all,
            [
                "log.retention.ms\t2000000\t3\t5\tfalse\tfalse\t3:log.retention.ms=2000000",
                "min.insync.replicas\t1\t3\t3\tfalse\tfalse\t3:min.insync.replicas=1",
            ]
        );
    }
}

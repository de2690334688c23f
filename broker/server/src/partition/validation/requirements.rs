//! What a topic's configs require of its records.

use cluster::metadata::Overrides;
use schema::framing::{Part, SubjectStrategy};
use settings::topic_settings::{
    KEY_VALIDATION, RECORD_NAME_STRATEGY, TOPIC_RECORD_NAME_STRATEGY, TopicSetting, VALUE_VALIDATION,
    ValidationSettings,
};

/// What is required of either keys or values.
#[derive(Debug)]
pub(super) struct Requirement {
    pub(super) part: Part,
    pub(super) checks_payload: bool,
    /// `None` if the subject depends on the record's name.
    pub(super) fixed_subject: Option<String>,
    strategy: SubjectStrategy,
    topic: String,
}

impl Requirement {
    pub(super) fn all_of(topic: &str, configs: &Overrides) -> Vec<Self> {
        let parts = [(Part::Key, &KEY_VALIDATION), (Part::Value, &VALUE_VALIDATION)];
        parts.into_iter().filter_map(|(part, settings)| Self::of(topic, part, settings, configs)).collect()
    }

    fn of(topic: &str, part: Part, settings: &ValidationSettings, configs: &Overrides) -> Option<Self> {
        let is_enabled = |it: &TopicSetting| it.is_enabled_by(configs.get(it.setting.name));
        let checks_payload = is_enabled(&settings.payload);
        let strategy = match configs.get(settings.strategy.setting.name).map(str::trim) {
            Some(RECORD_NAME_STRATEGY) => SubjectStrategy::Record,
            Some(TOPIC_RECORD_NAME_STRATEGY) => SubjectStrategy::TopicRecord,
            _ => SubjectStrategy::Topic,
        };
        (checks_payload || is_enabled(&settings.id)).then(|| Self {
            part,
            checks_payload,
            fixed_subject: strategy.subject(topic, part, None),
            strategy,
            topic: topic.to_owned(),
        })
    }

    pub(super) fn topic(&self) -> &str {
        &self.topic
    }

    pub(super) fn subject(&self, record_name: &str) -> String {
        self.strategy.subject(&self.topic, self.part, Some(record_name)).expect("there is a record name")
    }
}

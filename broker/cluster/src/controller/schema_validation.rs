//! Keeps topics with schema validation and brokers that would ignore it out of the same cluster.

use protocol::error_code::ErrorCode;
use protocol::messages::BrokerRegistrationRequest;
use settings::topic_settings::{KEY_VALIDATION, VALUE_VALIDATION};

use super::{ApiError, Controller};
use crate::metadata::features::{FEATURES, SCHEMA_VALIDATION};
use crate::metadata::{Overrides, ResourceKind};

impl Controller {
    /// Checks that every broker enforces the validation that a change of a topic's configs enables.
    pub(super) fn check_new_validation(&self, before: &Overrides, after: &Overrides) -> Result<(), ApiError> {
        let new = enabled_settings(after).find(|name| enabled_settings(before).all(|old| old != *name));
        let Some(name) = new else { return Ok(()) };
        let unable = self.image.brokers.values().find(|it| {
            // A single node lists exactly `FEATURES`, by which older versions recognize its directories. It
            // keeps that registration when it grows into a cluster.
            let has = |name: &str| it.features.contains_key(name);
            let is_single_node =
                it.features.len() == FEATURES.len() && FEATURES.iter().all(|it| has(it.name));
            !is_single_node && !has(SCHEMA_VALIDATION.name)
        });
        let Some(broker) = unable else { return Ok(()) };
        let message = format!(
            "Broker {} cannot enforce {name}, because it runs Apache Kafka or an older Millstream. Upgrade or \
             unregister it.",
            broker.id
        );
        Err(ApiError::new(ErrorCode::INVALID_CONFIG, message))
    }

    /// Checks that a joining broker enforces the validation that topics have.
    pub(super) fn check_can_validate(&self, request: &BrokerRegistrationRequest) -> Result<(), ApiError> {
        if request.features.iter().any(|it| it.name == SCHEMA_VALIDATION.name) {
            return Ok(());
        }
        let mut topics = self.image.configs.iter().filter(|(kind, ..)| *kind == ResourceKind::Topic);
        let validated = topics.find_map(|(_, topic, set)| Some((topic, enabled_settings(set).next()?)));
        let Some((topic, name)) = validated else { return Ok(()) };
        let message = format!(
            "Unable to register because the broker cannot enforce {name} of topic {topic}. Upgrade the \
             broker, or remove that config."
        );
        Err(ApiError::new(ErrorCode::UNSUPPORTED_VERSION, message))
    }
}

fn enabled_settings(overrides: &Overrides) -> impl Iterator<Item = &'static str> {
    let switches = [&KEY_VALIDATION, &VALUE_VALIDATION].into_iter().flat_map(|it| [&it.id, &it.payload]);
    switches.filter(|it| it.is_enabled_by(overrides.get(it.setting.name))).map(|it| it.setting.name)
}

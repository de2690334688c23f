//! UpdateFeatures: upgrades features to levels that every node supports, or downgrades them if no metadata is
//! lost.

use std::collections::BTreeMap;

use protocol::error_code::ErrorCode;
use protocol::messages::update_features_request::FeatureUpdateKey;
use protocol::messages::update_features_response::UpdatableFeatureResult;
use protocol::messages::{
    ConfigRecord, NoOpRecord, RegisterControllerRecord, UpdateFeaturesRequest, UpdateFeaturesResponse,
};

use super::{ApiError, Controller};
use crate::machine::Decision;
use crate::metadata::features::{
    ELIGIBLE_LEADER_REPLICAS, KRAFT_VERSION, METADATA_VERSION, level_record, supported,
};
use crate::metadata::metadata_version::{
    ELIGIBLE_LEADERS_SINCE, KRAFT_VERSION_SINCE, REGISTER_CONTROLLER_SINCE, UNREGISTER_CONTROLLER_SINCE,
    is_lossless,
};
use crate::metadata::{Broker, MetadataRecord, ResourceKind};

/// Feature level updates, applied all or nothing.
#[derive(Clone, Debug)]
pub struct UpdateFeatures {
    pub request: UpdateFeaturesRequest,
    /// The quorum's kraft.version, which is not stored in a metadata record. To validate an upgrade before
    /// the quorum performs it, pass the new level.
    pub kraft_version: i16,
}

// Kafka's upgrade type codes.
const UPGRADE: i8 = 1;
const SAFE_DOWNGRADE: i8 = 2;
const UNSAFE_DOWNGRADE: i8 = 3;

const MIN_INSYNC_REPLICAS: &str = "min.insync.replicas";

impl Controller {
    pub fn update_features(
        &self,
        command: &UpdateFeatures,
    ) -> Decision<MetadataRecord, UpdateFeaturesResponse> {
        // Kafka: if a feature is repeated, the last update wins.
        let wanted: BTreeMap<&str, &FeatureUpdateKey> =
            command.request.feature_updates.iter().map(|it| (it.feature.as_str(), it)).collect();
        let metadata_version =
            wanted.get(METADATA_VERSION).map_or(self.image.metadata_version(), |it| it.max_version_level);
        let mut records = Vec::new();
        for update in wanted.values() {
            match self.update_record(update, command.kraft_version, metadata_version) {
                Ok(record) => records.push(record),
                Err(reason) => return Decision::reply_only(rejection(&reason)),
            }
        }
        let enables_elr = wanted.get(ELIGIBLE_LEADER_REPLICAS).is_some_and(|it| it.max_version_level > 0);
        if enables_elr {
            records.splice(0..0, self.unify_min_insync_replicas());
        }
        if command.request.validate_only {
            records.clear();
        }
        let result = |it: &FeatureUpdateKey| UpdatableFeatureResult {
            feature: it.feature.clone(),
            // Kafka sends this message on success.
            error_message: Some("NONE".to_owned()),
            ..UpdatableFeatureResult::default()
        };
        let results = wanted.into_values().map(result).collect();
        Decision { records, reply: UpdateFeaturesResponse { results, ..UpdateFeaturesResponse::default() } }
    }

    /// Returns the record for one update, or the reason why it is invalid.
    fn update_record(
        &self,
        update: &FeatureUpdateKey,
        kraft_version: i16,
        metadata_version: i16,
    ) -> Result<MetadataRecord, String> {
        let FeatureUpdateKey { feature, max_version_level: level, upgrade_type, .. } = update;
        let invalid =
            |why: String| Err(format!("Invalid update version {level} for feature {feature}. {why}"));
        let current = match feature.as_str() {
            METADATA_VERSION => self.image.metadata_version(),
            name if name == KRAFT_VERSION.name => kraft_version,
            name => self.image.feature(name),
        };
        if !(UPGRADE..=UNSAFE_DOWNGRADE).contains(upgrade_type) {
            return invalid("The controller does not support the given upgrade type.".to_owned());
        }
        if *level < 0 {
            return invalid("A feature version cannot be less than 0.".to_owned());
        }
        if let Some(reason) = self.why_unsupported(feature, *level) {
            return invalid(reason);
        }
        if *level < current && *upgrade_type == UPGRADE {
            let message = "Can't downgrade the version of this feature without setting the upgrade type to either safe or \
                           unsafe downgrade.";
            return invalid(message.to_owned());
        }
        if *level > current && *upgrade_type != UPGRADE {
            return invalid("Can't downgrade to a newer version.".to_owned());
        }
        match feature.as_str() {
            METADATA_VERSION if !is_lossless(current, *level) => {
                let reason = match *upgrade_type {
                    SAFE_DOWNGRADE => {
                        "Refusing to perform the requested downgrade because it might delete metadata information."
                    }
                    _ => "Unsafe metadata downgrade is not supported in this version.",
                };
                Err(format!("Unsupported metadata.version downgrade from {current} to {level}. {reason}"))
            }
            METADATA_VERSION => Ok(level_record(feature, *level)),
            name if name == KRAFT_VERSION.name => match level - current {
                0 => Ok(MetadataRecord::NoOp(NoOpRecord {})),
                1.. => invalid("The quorum has not stored this level.".to_owned()),
                _ => invalid("Can't downgrade the version of this feature.".to_owned()),
            },
            name if !supported().any(|it| it.name == name) => invalid(format!("Feature {name} not found.")),
            ELIGIBLE_LEADER_REPLICAS if *level > 0 && metadata_version < ELIGIBLE_LEADERS_SINCE => {
                invalid(format!(
                    "{feature} could not be set to {level} because it depends on {METADATA_VERSION} level {ELIGIBLE_LEADERS_SINCE}"
                ))
            }
            _ => Ok(level_record(feature, *level)),
        }
    }

    /// Names a node that does not support the level, if any. Kafka: a node supports an unknown feature at
    /// level 0.
    fn why_unsupported(&self, feature: &str, level: i16) -> Option<String> {
        let reason = |node: String, (min, max): (i16, i16)| match (min..=max).contains(&level) {
            true => None,
            false if max == 0 => Some(format!("{node} does not support this feature.")),
            false => Some(format!("{node} only supports versions {min}-{max}")),
        };
        let ours = supported().find(|it| it.name == feature).map_or((0, 0), |it| (it.min, it.max));
        let here = reason(format!("Local controller {}", self.settings.node_id), ours);
        let broker = |it: &Broker| {
            // A single node registers without kraft.version, and keeps that registration when it grows.
            let knows_kraft = feature == KRAFT_VERSION.name
                && it.features.get(METADATA_VERSION).is_some_and(|(_, max)| *max >= KRAFT_VERSION_SINCE);
            let unlisted = if knows_kraft { ours } else { (0, 0) };
            reason(format!("Broker {}", it.id), it.features.get(feature).copied().unwrap_or(unlisted))
        };
        let controller = |it: &RegisterControllerRecord| {
            let listed = it.features.iter().find(|it| it.name == feature);
            let range = listed.map_or((0, 0), |it| (it.min_supported_version, it.max_supported_version));
            reason(format!("Controller {}", it.controller_id), range)
        };
        here.or_else(|| self.image.brokers.values().find_map(broker))
            .or_else(|| self.other_controllers().find_map(controller))
            .or_else(|| self.why_unverified())
    }

    /// The other controllers that must support a new level. Unlike in Kafka, a former voter counts only once
    /// it can be unregistered, or it would block the very upgrade that allows this.
    fn other_controllers(&self) -> impl Iterator<Item = &RegisterControllerRecord> {
        let can_unregister = self.image.metadata_version() >= UNREGISTER_CONTROLLER_SINCE;
        self.image.controllers.values().filter(move |it| {
            it.controller_id != self.settings.node_id
                && (can_unregister || self.voters.contains(&it.controller_id))
        })
    }

    /// Names a voter whose supported levels are unknown, if any.
    fn why_unverified(&self) -> Option<String> {
        if self.image.metadata_version() < REGISTER_CONTROLLER_SINCE {
            return None;
        }
        let is_unknown =
            |id: &&i32| **id != self.settings.node_id && !self.image.controllers.contains_key(id);
        let id = self.voters.iter().find(is_unknown)?;
        Some(format!("controller {id} has not registered, and may not support this feature"))
    }

    /// Kafka: ELR requires a single cluster-wide min.insync.replicas, so set that and remove per-broker
    /// values.
    fn unify_min_insync_replicas(&self) -> Vec<MetadataRecord> {
        let record = |broker: &str, value: Option<String>| {
            MetadataRecord::Config(ConfigRecord {
                resource_type: ResourceKind::Broker.code(),
                resource_name: broker.to_owned(),
                name: MIN_INSYNC_REPLICAS.to_owned(),
                value,
            })
        };
        let everywhere = self.image.configs.of(ResourceKind::Broker, "");
        let has_default = everywhere.is_some_and(|set| set.get(MIN_INSYNC_REPLICAS).is_some());
        let given = self.settings.statics.get(MIN_INSYNC_REPLICAS).unwrap_or("1").to_owned();
        let brokers = self.image.configs.iter().filter(|(kind, broker, set)| {
            *kind == ResourceKind::Broker && !broker.is_empty() && set.get(MIN_INSYNC_REPLICAS).is_some()
        });
        let default_record = (!has_default).then(|| record("", Some(given)));
        default_record.into_iter().chain(brokers.map(|(_, broker, _)| record(broker, None))).collect()
    }
}

fn rejection(reason: &str) -> UpdateFeaturesResponse {
    let message =
        format!("The update failed for all features since the following feature had an error: {reason}");
    let ApiError { code, message } = ApiError::new(ErrorCode::INVALID_UPDATE_VERSION, message);
    UpdateFeaturesResponse { error_code: code.0, error_message: message, ..UpdateFeaturesResponse::default() }
}

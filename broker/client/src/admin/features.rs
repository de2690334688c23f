//! Queries API versions and feature levels, and changes feature levels.

use protocol::messages::update_features_request::FeatureUpdateKey;
use protocol::messages::{ApiVersionsResponse, UpdateFeaturesRequest, UpdateFeaturesResponse};

use super::Target;
use crate::Client;
use crate::connection::api_versions_request;
use crate::error::ClientError;

/// The direction of a feature change, with Kafka's codes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum UpgradeType {
    Upgrade = 1,
    SafeDowngrade = 2,
    /// May lose metadata.
    UnsafeDowngrade = 3,
}

impl Client {
    /// Returns the API versions and feature levels that a broker supports, and the cluster's feature levels.
    pub fn api_versions(&mut self, target: Target) -> Result<ApiVersionsResponse, ClientError> {
        let response: ApiVersionsResponse = self.request(target, &api_versions_request(), i16::MAX)?;
        ClientError::check(response.error_code, None, || format!("API versions of {target}"))?;
        Ok(response)
    }

    /// Returns one result per level. Controllers before Kafka 4.0 may apply only some of them.
    pub fn update_features(
        &mut self,
        levels: &[(String, i16)],
        upgrade_type: UpgradeType,
        validate_only: bool,
    ) -> Result<Vec<Result<(), ClientError>>, ClientError> {
        let update = |(feature, level): &(String, i16)| FeatureUpdateKey {
            feature: feature.clone(),
            max_version_level: *level,
            upgrade_type: upgrade_type as i8,
            ..FeatureUpdateKey::default()
        };
        let feature_updates = levels.iter().map(update).collect();
        let request = UpdateFeaturesRequest { timeout_ms: self.timeout_ms(), feature_updates, validate_only };
        let response: UpdateFeaturesResponse = self.request(Target::Any, &request, i16::MAX)?;
        let what = || "no feature was changed".to_owned();
        ClientError::check(response.error_code, response.error_message.as_deref(), what)?;
        // Version 2 has no results, because it applies all updates or none.
        let result = |(feature, _): &(String, i16)| {
            let found = response.results.iter().find(|it| it.feature == *feature);
            let what = || format!("cannot change {feature}");
            found.map_or(Ok(()), |it| ClientError::check(it.error_code, it.error_message.as_deref(), what))
        };
        Ok(levels.iter().map(result).collect())
    }
}

//! What ApiVersions reveals about the software of a server.

use cluster::metadata::features::METADATA_VERSION;
use protocol::api_key::ApiKey;
use protocol::messages::ApiVersionsResponse;

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Software {
    Millstream {
        version: Option<String>,
    },
    /// Kafka reports no version, but each release supports a higher `metadata.version`.
    Kafka {
        metadata_version_max: i16,
    },
}

impl Software {
    pub(super) fn of(response: &ApiVersionsResponse) -> Option<Self> {
        if response.api_keys.iter().filter_map(|it| ApiKey::from_i16(it.api_key)).any(ApiKey::is_private) {
            return Some(Self::Millstream { version: None });
        }
        let feature = response.supported_features.iter().find(|it| it.name == METADATA_VERSION)?;
        Some(Self::Kafka { metadata_version_max: feature.max_version })
    }
}

#[cfg(test)]
mod tests {
    use protocol::messages::api_versions_response::{ApiVersion, SupportedFeatureKey};

    use super::*;

    #[test]
    fn software_is_named_only_on_evidence() {
        let mut response = ApiVersionsResponse::default();
        assert_eq!(Software::of(&response), None);
        let name = METADATA_VERSION.to_owned();
        response.supported_features.push(SupportedFeatureKey { name, min_version: 1, max_version: 21 });
        assert_eq!(Software::of(&response), Some(Software::Kafka { metadata_version_max: 21 }));
        response.api_keys.push(ApiVersion { api_key: ApiKey::ReportLogs.as_i16(), ..ApiVersion::default() });
        assert_eq!(Software::of(&response), Some(Software::Millstream { version: None }));
    }
}

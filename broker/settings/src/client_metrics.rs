//! The configs of a client metrics subscription (KIP-714).

use crate::layers::{DescribedConfig, Layers};
use crate::setting::Default::Text;
use crate::setting::Importance::Medium;
use crate::setting::Kind::{self, Int, List};
use crate::setting::Setting;
use crate::setting::SupportLevel::Honoured;
use crate::setting::Validator::{self, Any, RepeatedElements};

pub const INTERVAL_MS: &str = "interval.ms";
pub const MATCH: &str = "match";
pub const METRICS: &str = "metrics";

#[rustfmt::skip]
pub const CLIENT_METRICS_SETTINGS: &[Setting] = &[
    setting(INTERVAL_MS, Int, "300000", Any, "The interval at which a client pushes metrics."),
    setting(MATCH, List, "", RepeatedElements, "Selects clients by attribute=pattern entries, all of which must match. An empty list selects \
         every client."),
    setting(METRICS, List, "", RepeatedElements, "Prefixes of the metric names to push, or `*` for all metrics."),
];

const fn setting(
    name: &'static str,
    kind: Kind,
    default: &'static str,
    valid: Validator,
    doc: &'static str,
) -> Setting {
    Setting { name, kind, default: Text(default), valid, importance: Medium, standing: Honoured, doc }
}

/// Finds a setting by name.
pub fn find(name: &str) -> Option<Setting> {
    CLIENT_METRICS_SETTINGS.iter().copied().find(|setting| setting.name == name)
}

impl Layers<'_> {
    /// The DescribeConfigs entries of a client metrics resource, sorted by name.
    pub fn describe_client_metrics(&self) -> Vec<DescribedConfig> {
        self.describe_all(CLIENT_METRICS_SETTINGS.iter().map(|setting| (setting, [].as_slice())))
    }
}

//! The feature levels of Apache Kafka's releases.

use cluster::metadata::features::{ELIGIBLE_LEADER_REPLICAS, METADATA_VERSION};
use cluster::metadata::metadata_version::METADATA_VERSION_MIN;

/// The names of the metadata versions, from `METADATA_VERSION_MIN` on.
const NAMES: &[&str] = &[
    "3.3-IV3", "3.4-IV0", "3.5-IV0", "3.5-IV1", "3.5-IV2", "3.6-IV0", "3.6-IV1", "3.6-IV2", "3.7-IV0",
    "3.7-IV1", "3.7-IV2", "3.7-IV3", "3.7-IV4", "3.8-IV0", "3.9-IV0", "4.0-IV0", "4.0-IV1", "4.0-IV2",
    "4.0-IV3", "4.1-IV0", "4.1-IV1", "4.2-IV0", "4.2-IV1", "4.3-IV0", "4.4-IV0", "4.4-IV1", "4.4-IV2",
];

/// For each feature, the metadata versions from which its levels 1, 2 ... are the default.
const DEFAULT_SINCE: [(&str, &[i16]); 5] = [
    (ELIGIBLE_LEADER_REPLICAS, &[26]),
    ("group.version", &[22]),
    ("share.version", &[28, 31]),
    ("streams.version", &[29]),
    ("transaction.version", &[24, 24]),
];

pub(super) fn metadata_name(level: i16) -> Option<&'static str> {
    (METADATA_VERSION_MIN..).zip(NAMES).find(|(it, _)| *it == level).map(|(_, name)| *name)
}

/// Parses a metadata version such as `4.0-IV1`, or a release such as `4.0` or `4.0.1` for its last one.
pub(super) fn metadata_level(text: &str) -> Result<i16, String> {
    let release = text.splitn(3, '.').take(2).collect::<Vec<_>>().join(".");
    let is_match = |name: &str| name == text || name.split('-').next() == Some(release.as_str());
    let levels = (METADATA_VERSION_MIN..).zip(NAMES).filter(|(_, name)| is_match(name));
    levels.map(|(level, _)| level).max().ok_or_else(|| {
        format!(
            "expected a release such as 4.3, or a metadata version from {} to {}",
            NAMES[0],
            NAMES[NAMES.len() - 1]
        )
    })
}

/// Returns the metadata version, followed by the default levels of the other features at that version.
pub(super) fn feature_levels(metadata_version: i16) -> Vec<(String, i16)> {
    let level = |since: &[i16]| since.iter().filter(|since| **since <= metadata_version).count() as i16;
    let others = DEFAULT_SINCE.map(|(name, since)| (name.to_owned(), level(since)));
    [(METADATA_VERSION.to_owned(), metadata_version)].into_iter().chain(others).collect()
}

#[cfg(test)]
mod tests {
    use cluster::metadata::features::FEATURES;
    use cluster::metadata::metadata_version::METADATA_VERSION_MAX;

    use super::*;

    #[test]
    fn releases_name_their_last_metadata_version() {
        for (text, level) in [("3.3", 7), ("3.7-IV2", 17), ("4.0", 25), ("4.0.1", 25), ("4.4", 33)] {
            assert_eq!(metadata_level(text), Ok(level), "{text}");
        }
        assert!(["4", "3.2", "4.0-IV9", ""].iter().all(|text| metadata_level(text).is_err()));
        assert_eq!(metadata_name(METADATA_VERSION_MAX), NAMES.last().copied());
    }

    #[test]
    fn the_levels_of_releases_agree_with_the_broker() {
        let initial: Vec<_> = FEATURES.iter().map(|it| (it.name.to_owned(), it.initial)).collect();
        assert_eq!(feature_levels(metadata_level("4.3").unwrap()), initial);
        let newest: Vec<_> = FEATURES.iter().map(|it| (it.name.to_owned(), it.max)).collect();
        assert_eq!(feature_levels(METADATA_VERSION_MAX), newest);
    }
}

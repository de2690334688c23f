//! Which keys are valid. The rules are the same for all stores, so that a tier can be copied between them.

/// Accepts a relative path that stays below the store's root and has only one spelling.
pub(super) fn validate(key: &str) -> Result<(), &'static str> {
    if key.len() > KEY_BYTES_MAX {
        Err("the key is longer than 1024 bytes")
    } else if key.contains(char::is_control) {
        Err("the key contains a control character")
    } else if key.split('/').any(|name| matches!(name, "" | "." | ".." | STAGING_DIR)) {
        Err("the key has an empty or reserved path component")
    } else {
        Ok(())
    }
}

pub(super) fn validate_prefix(prefix: &str) -> Result<(), &'static str> {
    validate(&format!("{prefix}x"))
}

/// Where the directory store keeps incomplete objects.
pub(super) const STAGING_DIR: &str = ".millstream";
/// S3's limit.
const KEY_BYTES_MAX: usize = 1024;

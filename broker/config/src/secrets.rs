//! Keeps secrets out of messages. A stray line break turns part of a secret into the name of a setting, and
//! a missing one turns a secret into part of another setting's value.

use std::sync::LazyLock;

use super::{broker_settings, own_settings};

/// Longer than any setting's name, including a listener and a mechanism prefix.
const NAME_BYTES_MAX: usize = 128;

/// Whether `text` looks like a setting's name. Base64 and most passwords do not.
pub fn is_name(text: &str) -> bool {
    let first = text.split('.').next().unwrap_or_default();
    text.len() <= NAME_BYTES_MAX
        && first.starts_with(|c: char| c.is_ascii_lowercase())
        && !first.contains(|c: char| c.is_ascii_uppercase())
        && text.chars().all(|c| c.is_ascii_alphanumeric() || "._-".contains(c))
}

/// Whether the setting holds a secret, with or without a listener's prefix.
pub fn is_secret(name: &str) -> bool {
    let name = dotted(name);
    names().any(|secret| name.ends_with(&dotted(secret)))
}

/// Returns an error message if the value of a non-secret setting contains a secret.
pub(crate) fn found_in(text: &str) -> Option<String> {
    if text.contains("PRIVATE KEY-----") {
        return Some("the value contains a private key, which belongs in `ssl.keystore.key`".to_owned());
    }
    let text = dotted(&text.to_lowercase());
    let is_assigned =
        |name: &&str| text.split(&dotted(name)).skip(1).any(|rest| rest.trim_start().starts_with('='));
    let name = names().find(is_assigned)?;
    Some(format!("the value continues into the setting `{name}`: check for a stray backslash or quote"))
}

/// Environment variables have underscores for dots, and Millstream's own settings have them anyway.
fn dotted(name: &str) -> String {
    name.replace('_', ".")
}

fn names() -> impl Iterator<Item = &'static str> {
    static NAMES: LazyLock<Vec<&str>> = LazyLock::new(|| {
        let all =
            broker_settings::all().map(|row| &row.setting).chain(own_settings::all().map(|own| &own.setting));
        all.filter(|setting| setting.kind.is_sensitive()).map(|setting| setting.name).collect()
    });
    NAMES.iter().copied()
}

//! Maps `MILLSTREAM_` environment variables to settings. Letter case is ignored.

use settings::live_settings::LISTENER_PREFIX;

use super::cores::CORES_MAX;
use super::own_settings::OWN_SETTINGS;
use super::values::{self, MECHANISMS};

const PREFIX: &str = "MILLSTREAM_";
/// Set by the container image.
pub(crate) const IN_IMAGE: &str = "MILLSTREAM_IN_IMAGE";
/// Variables that are not settings and are read elsewhere.
const OTHERS: &[&str] = &[
    "MILLSTREAM_AUTO_FORMAT",
    "MILLSTREAM_LOG",
    "MILLSTREAM_CONFIG",
    "MILLSTREAM_BOOTSTRAP",
    "MILLSTREAM_COMMAND_CONFIG",
    "MILLSTREAM_PROFILE",
    IN_IMAGE,
];
const PROVIDER_SETTINGS: &[&str] = &["class", "param.allowed.paths", "param.allowlist.pattern"];

/// What a variable sets.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum VariableTarget {
    Setting(String),
    /// `MILLSTREAM_CORE_2_CPU`: a setting in the `[[core]]` table with this index.
    Core(usize, &'static str),
    /// A per-listener setting or an unknown variable. [`listener_setting`] decides once the listeners are
    /// known.
    Other,
}

/// Returns `None` for a variable that does not configure the broker.
pub(crate) fn meaning(variable: &str) -> Option<VariableTarget> {
    let variable = variable.to_uppercase();
    let key = variable.strip_prefix(PREFIX).filter(|_| !OTHERS.contains(&variable.as_str()))?;
    let plain = values::names().find(|name| to_variable_form(name) == key).map(str::to_owned);
    let setting = plain.or_else(|| provider_setting(key)).map(VariableTarget::Setting);
    Some(setting.or_else(|| core_setting(key)).unwrap_or(VariableTarget::Other))
}

/// Converts a variable to a dotted setting name, whether or not that setting exists.
pub(crate) fn dotted(variable: &str) -> String {
    variable.get(PREFIX.len()..).unwrap_or_default().to_lowercase().replace('_', ".")
}

/// Returns the full name of a per-listener setting. An underscore may stand for a dot, a dash or itself, so
/// the variable is matched against `listeners`, which are in lower case.
pub(crate) fn listener_setting(variable: &str, listeners: &[String]) -> Option<String> {
    let variable = variable.to_uppercase();
    let key = variable.strip_prefix(PREFIX)?.strip_prefix(&to_variable_form(LISTENER_PREFIX))?;
    let mut candidates = Vec::new();
    for name in values::names().filter(|name| values::is_per_listener(name)) {
        let Some(scope) = without_suffix(key, name) else { continue };
        for mechanism in MECHANISMS {
            candidates.extend(without_suffix(scope, mechanism).map(|it| (it, format!("{mechanism}.{name}"))));
        }
        candidates.push((scope, name.to_owned()));
    }
    let known = candidates.iter().rev().find_map(|(it, name)| Some((find(listeners, it)?.clone(), name)));
    // The missing listener is reported later, as for any other source.
    let (listener, name) =
        known.or_else(|| candidates.first().map(|(it, name)| (it.to_lowercase(), name)))?;
    Some(format!("{LISTENER_PREFIX}{listener}.{name}"))
}

/// The exact name wins, then Kafka's escapes (`__`, `___`), then any name that is spelled alike.
fn find<'a>(listeners: &'a [String], key: &str) -> Option<&'a String> {
    let unescaped = key.replace("___", "-").replace("__", "_");
    let equal = |key: &str| listeners.iter().find(|name| name.eq_ignore_ascii_case(key));
    equal(key)
        .or_else(|| equal(&unescaped))
        .or_else(|| listeners.iter().find(|name| to_variable_form(name) == key))
}

fn without_suffix<'a>(key: &'a str, name: &str) -> Option<&'a str> {
    let escaped = to_variable_form(&name.replace('-', "___"));
    let rest = key.strip_suffix(&to_variable_form(name)).or_else(|| key.strip_suffix(&escaped))?;
    rest.strip_suffix('_').filter(|rest| !rest.is_empty())
}

fn provider_setting(key: &str) -> Option<String> {
    let key = key.strip_prefix("CONFIG_PROVIDERS_")?;
    PROVIDER_SETTINGS.iter().find_map(|name| {
        Some(format!("config.providers.{}.{name}", without_suffix(key, name)?.to_lowercase()))
    })
}

fn core_setting(key: &str) -> Option<VariableTarget> {
    let (index, key) = key.strip_prefix("CORE_")?.split_once('_')?;
    let index = index.parse().ok().filter(|index| *index < CORES_MAX)?;
    let own = OWN_SETTINGS.iter().find(|own| own.per_core && to_variable_form(own.setting.name) == key)?;
    Some(VariableTarget::Core(index, own.setting.name))
}

/// Converts a setting name to its form in a variable.
pub(crate) fn to_variable_form(name: &str) -> String {
    name.replace(['.', '-'], "_").to_uppercase()
}

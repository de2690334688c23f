//! The topic configs of tiered storage (KIP-405, KIP-950, KIP-1241), and the constraints between them.

use crate::layers::{Layers, Overrides};
use crate::setting::{InvalidValue, Value};
use crate::topic_settings;

/// The broker setting without which no topic can be tiered.
pub(crate) const SYSTEM_ENABLE: &str = "remote.log.storage.system.enable";
pub const TOPIC_ENABLE: &str = "remote.storage.enable";
const COPY_DISABLE: &str = "remote.log.copy.disable";
const DELETE_ON_DISABLE: &str = "remote.log.delete.on.disable";

/// A topic's effective tiering configs. A value that stands for another config is replaced by that config's
/// value, and `None` is no limit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TieringSettings {
    pub is_enabled: bool,
    pub is_copy_disabled: bool,
    pub deletes_on_disable: bool,
    pub local_retention_ms: Option<i64>,
    pub local_retention_bytes: Option<u64>,
    /// A sealed segment is copied once it reaches either lag, and at once if there is neither.
    pub copy_lag_ms: Option<i64>,
    pub copy_lag_bytes: Option<u64>,
}

impl TieringSettings {
    pub fn resolve(layers: &Layers<'_>) -> Self {
        let (bytes, ms) = (Limits::of(layers, BYTES), Limits::of(layers, MS));
        Self {
            is_enabled: is_set(layers.own, TOPIC_ENABLE),
            is_copy_disabled: is_set(layers.own, COPY_DISABLE),
            deletes_on_disable: is_set(layers.own, DELETE_ON_DISABLE),
            local_retention_ms: Some(ms.effective_local()).filter(|ms| *ms >= 0),
            local_retention_bytes: u64::try_from(bytes.effective_local()).ok(),
            copy_lag_ms: Some(ms.effective_lag()).filter(|ms| *ms >= 0),
            copy_lag_bytes: u64::try_from(bytes.effective_lag()).ok(),
        }
    }
}

/// Whether a topic with these overrides is tiered. There is no broker-wide default.
pub fn is_tiered(overrides: Option<&Overrides>) -> bool {
    is_set(overrides, TOPIC_ENABLE)
}

/// Validates a broker's defaults: local retention must not exceed the total.
pub fn check_defaults(layers: &Layers<'_>) -> Result<(), InvalidValue> {
    if !is_system_enabled(layers) {
        return Ok(());
    }
    [BYTES, MS].into_iter().try_for_each(|names| Limits::of(layers, names).check_local())
}

/// Validates a topic's configs, in Kafka's order and with its messages.
pub fn check(layers: &Layers<'_>) -> Result<(), InvalidValue> {
    if !is_tiered(layers.own) {
        return Ok(());
    }
    if !is_system_enabled(layers) {
        return Err(InvalidValue(SYSTEM_DISABLED.to_owned()));
    }
    if value(layers, "cleanup.policy").as_list().is_some_and(|all| all.iter().any(|it| it != "delete")) {
        return Err(InvalidValue(COMPACTED.to_owned()));
    }
    let limits = [BYTES, MS].map(|names| Limits::of(layers, names));
    limits.iter().try_for_each(Limits::check_local)?;
    limits.iter().try_for_each(Limits::check_lag)?;
    if is_set(layers.own, COPY_DISABLE) {
        limits.iter().try_for_each(Limits::check_without_copies)?;
    }
    Ok(())
}

/// Disabling deletes the remote segments, so it needs explicit consent.
pub fn check_change(before: &Overrides, after: &Overrides) -> Result<(), InvalidValue> {
    if is_tiered(Some(before)) && !is_tiered(Some(after)) && !is_set(Some(after), DELETE_ON_DISABLE) {
        return Err(InvalidValue(DISABLED_WITHOUT_DELETION.to_owned()));
    }
    Ok(())
}

/// The three limits in one unit, as they are configured.
struct Limits {
    names: Names,
    total: i64,
    local: i64,
    lag: i64,
}

#[derive(Clone, Copy)]
struct Names {
    total: &'static str,
    local: &'static str,
    lag: &'static str,
}

impl Limits {
    fn of(layers: &Layers<'_>, names: Names) -> Self {
        let number = |name| value(layers, name).as_i64().expect("the config is an integer");
        Self { names, total: number(names.total), local: number(names.local), lag: number(names.lag) }
    }

    fn effective_local(&self) -> i64 {
        if self.local == LOCAL_AS_TOTAL { self.total } else { self.local }
    }

    fn effective_lag(&self) -> i64 {
        if self.lag == LAG_AS_LOCAL { self.effective_local() } else { self.lag }
    }

    fn check_local(&self) -> Result<(), InvalidValue> {
        let Self { names, total, local, .. } = *self;
        let why = match local {
            _ if total < 0 => return Ok(()),
            -1 => format!("Value must not be -1 as {} value is set as {total}.", names.total),
            _ if local > total => {
                format!("Value must not be more than {} property value: {total}", names.total)
            }
            _ => return Ok(()),
        };
        Err(invalid(names.local, local, &why))
    }

    fn check_lag(&self) -> Result<(), InvalidValue> {
        let local = self.effective_local();
        if local < 0 || self.lag <= local {
            return Ok(());
        }
        let why = format!("Value must not exceed {} (effective value: {local})", self.names.local);
        Err(invalid(self.names.lag, self.lag, &why))
    }

    fn check_without_copies(&self) -> Result<(), InvalidValue> {
        if self.effective_local() == self.total {
            return Ok(());
        }
        let Names { total, local, .. } = self.names;
        Err(InvalidValue(format!(
            "When `{COPY_DISABLE}` is set to true, the `{local}` and `{total}` must be set to the identical \
             value because there will be no more logs copied to the remote storage."
        )))
    }
}

fn invalid(name: &str, value: i64, why: &str) -> InvalidValue {
    InvalidValue(format!("Invalid value {value} for configuration {name}: {why}"))
}

fn is_system_enabled(layers: &Layers<'_>) -> bool {
    is_set(Some(layers.statics), SYSTEM_ENABLE)
}

fn is_set(overrides: Option<&Overrides>, name: &str) -> bool {
    overrides.and_then(|it| it.get(name)).is_some_and(|text| text.trim().eq_ignore_ascii_case("true"))
}

fn value(layers: &Layers<'_>, name: &str) -> Value {
    let row = topic_settings::find(name).expect("the config is in TOPIC_SETTINGS");
    layers.of_topic(row).expect("the config has a default")
}

const BYTES: Names =
    Names { total: "retention.bytes", local: "local.retention.bytes", lag: "remote.copy.lag.bytes" };
const MS: Names = Names { total: "retention.ms", local: "local.retention.ms", lag: "remote.copy.lag.ms" };
const LOCAL_AS_TOTAL: i64 = -2;
const LAG_AS_LOCAL: i64 = -1;

const SYSTEM_DISABLED: &str = "Tiered Storage functionality is disabled in the broker. Topic cannot be configured with remote log storage.";
const COMPACTED: &str = "Remote log storage only supports topics with cleanup.policy=delete or cleanup.policy being an empty list.";
const DISABLED_WITHOUT_DELETION: &str = "It is invalid to disable remote storage without deleting remote data. \
    If you want to keep the remote data and turn to read only, please set \
    `remote.storage.enable=true,remote.log.copy.disable=true`. If you want to disable remote storage and \
    delete all remote data, please set `remote.storage.enable=false,remote.log.delete.on.disable=true`.";

#[cfg(test)]
mod tests {
    use super::*;
    use crate::layers::Source;

    fn overrides(text: &str) -> Overrides {
        text.split(' ').filter_map(|pair| pair.split_once('=')).collect()
    }

    fn of_tiered_topic<T>(topic: &str, broker: &str, read: fn(&Layers<'_>) -> T) -> T {
        let own = overrides(&format!("{TOPIC_ENABLE}=TRUE {topic}"));
        let statics = &overrides(&format!("{SYSTEM_ENABLE}=true {broker}"));
        read(&Layers { own: Some(&own), own_source: Source::Topic, broker: None, all_brokers: None, statics })
    }

    #[test]
    fn special_values_stand_for_the_next_wider_limit() {
        let limits = |topic, broker| {
            let it = of_tiered_topic(topic, broker, TieringSettings::resolve);
            (it.local_retention_ms, it.local_retention_bytes, it.copy_lag_ms, it.copy_lag_bytes)
        };
        assert_eq!(limits("", "log.retention.hours=1"), (Some(3_600_000), None, Some(0), None));
        assert_eq!(limits("retention.ms=-1 remote.copy.lag.ms=-1", ""), (None, None, None, None));
        assert_eq!(
            limits("retention.bytes=9 remote.copy.lag.ms=-1", "log.local.retention.ms=5"),
            (Some(5), Some(9), Some(5), Some(9))
        );
    }

    #[test]
    fn contradicting_configs_are_rejected() {
        for (topic, broker, error) in [
            ("cleanup.policy=", "", None),
            ("", "remote.log.storage.system.enable=false", Some("is disabled")),
            ("", "log.cleanup.policy=delete,compact", Some("only supports")),
            ("retention.ms=5 local.retention.ms=5 remote.copy.lag.ms=5", "", None),
            ("retention.ms=5", "log.local.retention.ms=6", Some("not be more than retention.ms")),
            ("retention.bytes=0 local.retention.bytes=-1", "", Some("must not be -1")),
            ("local.retention.bytes=-1 remote.copy.lag.bytes=7", "", None),
            ("retention.bytes=6 remote.copy.lag.bytes=7", "", Some("(effective value: 6)")),
            ("remote.log.copy.disable=true", "", None),
            ("remote.log.copy.disable=true local.retention.ms=1", "", Some("identical")),
            ("remote.storage.enable=false retention.ms=5 local.retention.ms=6", "", None),
        ] {
            match (of_tiered_topic(topic, broker, check), error) {
                (Ok(()), None) => {}
                (Err(found), Some(part)) if found.0.contains(part) => {}
                (found, _) => panic!("{topic} {broker}: {found:?}"),
            }
        }
    }

    #[test]
    fn disabling_needs_consent_to_delete() {
        let allows =
            |after| check_change(&overrides("remote.storage.enable=true"), &overrides(after)).is_ok();
        assert!(!allows("") && !allows("remote.storage.enable=false"));
        assert!(allows("remote.log.delete.on.disable=true") && allows("remote.storage.enable=true"));
    }
}

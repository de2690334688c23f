//! The sizes and rates that an operator is likely to mean. Others are valid, but suggest a wrong unit.

use std::ops::RangeInclusive;

use crate::setting::{Setting, SupportLevel};
use crate::units::Unit;
use crate::{broker_settings, own_settings};

/// No size from this one up looks like a number of megabytes without its unit.
const ALWAYS_ENOUGH_BYTES: i64 = 64 << 10;

/// The plausible positive values of a broker setting; `None` unless it is a size or a rate with an effect.
/// The range starts one unit below the declared default, and ends where the row says.
pub fn range(name: &str) -> Option<RangeInclusive<i64>> {
    let (setting, max) = match own_settings::find(name) {
        Some(own) => (&own.setting, own.plausible_max),
        None => (&broker_settings::find(name)?.setting, i64::MAX),
    };
    let is_size = matches!(Unit::of(name)?, Unit::Bytes | Unit::BytesPerSecond);
    (is_size && setting.standing == SupportLevel::Honoured).then(|| min(setting)..=max)
}

fn min(setting: &Setting) -> i64 {
    let limit = setting.default_value().and_then(|it| it.as_i64()).filter(|bytes| *bytes >= 0);
    limit.map_or(ALWAYS_ENOUGH_BYTES, |bytes| (bytes >> 10).min(ALWAYS_ENOUGH_BYTES))
}

//! Formats settings for people, in the configuration reference and in `config explain`.

use settings::setting::{Setting, Validator};
use settings::units::Unit;

/// Returns a value of the setting `name` in a larger unit, if it is a whole number of those.
pub fn humanized(name: &str, text: &str) -> Option<String> {
    match (Unit::of(name), text.parse::<i64>()) {
        (_, Ok(i64::MAX)) => Some("no limit".to_owned()),
        (Some(unit), Ok(number)) => humanize(unit, number),
        _ => None,
    }
}

fn humanize(unit: Unit, number: i64) -> Option<String> {
    let steps: &[(i64, &str)] = match unit {
        Unit::BytesPerSecond | Unit::Microseconds => &[],
        Unit::Bytes => &[(1 << 30, "GiB"), (1 << 20, "MiB"), (1 << 10, "KiB")],
        Unit::Milliseconds => &[(86_400_000, "d"), (3_600_000, "h"), (60_000, "min"), (1000, "s")],
        Unit::Seconds => &[(86_400, "d"), (3600, "h"), (60, "min")],
        Unit::Minutes => &[(1440, "d"), (60, "h")],
        Unit::Hours => &[(24, "d")],
    };
    let (step, name) = steps.iter().find(|(step, _)| number >= *step && number % step == 0)?;
    Some(format!("{} {name}", number / step))
}

/// Empty if every value of the type is valid.
pub fn valid_values(setting: &Setting) -> String {
    let words = |of: &[&str]| of.iter().map(|word| format!("`{word}`")).collect::<Vec<_>>().join(", ");
    match setting.valid {
        Validator::Any => String::new(),
        Validator::AtLeast(min) => format!("≥ {min}"),
        Validator::Between(min, max) => format!("{min} to {max}"),
        Validator::UpTo(max) => format!("0 to {max}"),
        Validator::GzipLevel => "1 to 9, or -1".to_owned(),
        Validator::OneOf(of) | Validator::OneOfAnyCase(of) => words(of),
        Validator::NonEmptyString => "not empty".to_owned(),
        Validator::Elements { may_be_empty: true } | Validator::RepeatedElements => {
            "no duplicates".to_owned()
        }
        Validator::Elements { may_be_empty: false } => "at least one, no duplicates".to_owned(),
        Validator::ElementsOneOf { of, .. } => format!("any of {}", words(of)),
        Validator::AddressLimits => "`address:limit` pairs".to_owned(),
        Validator::ThrottledReplicas => "`*` or `partition:broker` pairs".to_owned(),
        Validator::OffsetReset => "`latest`, `earliest` or `by_duration:PnDTnHnMn.nS`".to_owned(),
    }
}

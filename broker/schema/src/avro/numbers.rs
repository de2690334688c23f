//! Numbers in JSON, as Java reads and writes them.

use std::str::FromStr;

use crate::json_text::Json;

/// The text of a number after Java has read and written it.
pub(super) fn respell(text: &str) -> String {
    match text.parse::<f64>() {
        _ if text == "-0" => "0".to_owned(),
        Ok(value) if value.is_finite() && text.contains(['.', 'e', 'E']) => double(value).to_string(),
        _ => text.to_owned(),
    }
}

/// Java's `Double.toString`. What JSON has no number for is a string.
pub(super) fn double(value: f64) -> Json {
    match value {
        f64::INFINITY => Json::String("Infinity".to_owned()),
        f64::NEG_INFINITY => Json::String("-Infinity".to_owned()),
        _ if value.is_nan() => Json::String("NaN".to_owned()),
        _ if value == 0.0 || (1e-3..1e7).contains(&value.abs()) => Json::Number(format!("{value:?}")),
        _ => {
            let text = format!("{value:E}");
            Json::Number(if text.contains('.') { text } else { text.replace('E', ".0E") })
        }
    }
}

/// Widens through the shortest decimal form, so that 0.1 stays 0.1.
pub(super) fn float(value: f32) -> Json {
    double(format!("{value:e}").parse().unwrap_or(value.into()))
}

/// The inverse of [`double`] and [`float`]. `None` also if the number is out of range.
pub(super) fn real<T: FromStr + Copy + Into<f64>>(json: &Json) -> Option<T> {
    match json {
        Json::Number(text) => text.parse().ok().filter(|value: &T| (*value).into().is_finite()),
        Json::String(text) if matches!(text.as_str(), "NaN" | "Infinity" | "-Infinity") => text.parse().ok(),
        _ => None,
    }
}

pub(super) fn integer<T: FromStr>(json: &Json) -> Option<T> {
    if let Json::Number(text) = json { text.parse().ok() } else { None }
}

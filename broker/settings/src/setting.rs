//! The definition of a setting, as in Kafka's ConfigDef: its type, default and validator, and how values are
//! parsed and formatted.
//!
//! Error messages are Kafka's, because clients show them to users. The settings themselves are listed in
//! [`crate::topic_settings`] and the other tables of this crate.

use core::net::IpAddr;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

/// A row of a settings table.
#[derive(Clone, Copy, Debug)]
pub struct Setting {
    pub name: &'static str,
    pub kind: Kind,
    pub default: Default,
    pub valid: Validator,
    pub importance: Importance,
    pub standing: SupportLevel,
    /// One sentence.
    pub doc: &'static str,
}

/// How far Millstream supports a setting.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SupportLevel {
    Honoured,
    /// Parsed, validated and described so that existing configurations work, but without effect. The text
    /// explains why that is safe.
    Accepted(&'static str),
    /// Known but not implemented yet. The broker refuses to start with any value but the default.
    NotYet,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    Boolean,
    String,
    Int,
    Short,
    Long,
    Double,
    List,
    Class,
    Password,
}

/// The value of a setting that is not set.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Default {
    Text(&'static str),
    /// No value, which is not the same as an empty one.
    Null,
    /// Kafka does not start without a value.
    Required,
}

/// What a value must satisfy beyond its type.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Validator {
    Any,
    AtLeast(i64),
    Between(i64, i64),
    /// A double from 0 up to this value.
    UpTo(f64),
    /// 1 to 9, or -1 for the codec's default.
    GzipLevel,
    OneOf(&'static [&'static str]),
    OneOfAnyCase(&'static [&'static str]),
    NonEmptyString,
    /// Any elements, as long as none is empty or repeated.
    Elements {
        may_be_empty: bool,
    },
    /// Any non-empty elements. Duplicates are dropped.
    RepeatedElements,
    ElementsOneOf {
        of: &'static [&'static str],
        may_be_empty: bool,
        may_repeat: bool,
    },
    /// `*`, or `partition:broker` pairs.
    ThrottledReplicas,
    /// `address:limit` pairs.
    AddressLimits,
    /// `latest`, `earliest`, or `by_duration:` and an ISO 8601 duration that is not negative.
    OffsetReset,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Importance {
    High,
    Medium,
    Low,
}

/// A parsed value. Its `Display` is the form in which Kafka reports it.
#[derive(Clone, Debug, PartialEq)]
pub enum Value {
    Boolean(bool),
    Integer(i64),
    Double(f64),
    Text(String),
    List(Vec<String>),
}

/// Kafka's error message for an invalid value.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct InvalidValue(pub String);

impl Setting {
    /// Parses and validates one value.
    pub fn parse(&self, text: &str) -> Result<Value, InvalidValue> {
        let value = self.kind.read(text).map_err(|reason| self.invalid(text, reason))?;
        self.check(&value)?;
        Ok(match (value, self.valid) {
            // Kafka: duplicates are dropped.
            (
                Value::List(list),
                Validator::RepeatedElements | Validator::ElementsOneOf { may_repeat: true, .. },
            ) => Value::List(without_repetition(list)),
            (value, _) => value,
        })
    }

    /// The default as a value; `None` where there is none.
    pub fn default_value(&self) -> Option<Value> {
        match self.default {
            Default::Text(text) => {
                Some(self.kind.read(text).expect("every default in the tables has its setting's type"))
            }
            Default::Null | Default::Required => None,
        }
    }

    pub fn default_text(&self) -> Option<&'static str> {
        match self.default {
            Default::Text(text) => Some(text),
            Default::Null | Default::Required => None,
        }
    }

    fn check(&self, value: &Value) -> Result<(), InvalidValue> {
        match (value, self.valid) {
            (Value::Integer(n), Validator::AtLeast(min)) => self.check_range(*n, min, i64::MAX),
            (Value::Integer(n), Validator::Between(min, max)) => self.check_range(*n, min, max),
            (Value::Integer(n), Validator::GzipLevel) if *n != -1 && !(1..=9).contains(n) => {
                Err(self.invalid(n, "Value must be between 1 and 9 or equal to -1"))
            }
            (Value::Double(n), Validator::UpTo(_)) if *n < 0.0 => {
                Err(self.invalid(value, "Value must be at least 0"))
            }
            (Value::Double(n), Validator::UpTo(max)) if *n > max => {
                Err(self.invalid(value, format!("Value must be no more than {max}")))
            }
            (Value::Text(text), Validator::OneOf(of)) if !of.contains(&text.as_str()) => {
                Err(self.invalid(text, format!("String must be one of: {}", of.join(", "))))
            }
            (Value::Text(text), Validator::OneOfAnyCase(of))
                if !of.iter().any(|one| one.eq_ignore_ascii_case(text)) =>
            {
                let reason = format!("String must be one of (case insensitive): {}", of.join(", "));
                Err(self.invalid(text, reason))
            }
            (Value::Text(text), Validator::NonEmptyString) if text.is_empty() => {
                Err(self.invalid(text, "String must be non-empty"))
            }
            (Value::List(list), Validator::Elements { may_be_empty }) => {
                self.check_list(list, None, may_be_empty, false)
            }
            (Value::List(list), Validator::RepeatedElements) => self.check_list(list, None, true, true),
            (Value::List(list), Validator::ElementsOneOf { of, may_be_empty, may_repeat }) => {
                self.check_list(list, Some(of), may_be_empty, may_repeat)
            }
            (Value::List(list), Validator::ThrottledReplicas) => self.check_throttled(list),
            (Value::Text(text), Validator::AddressLimits) if address_limits(text).is_none() => {
                Err(self.invalid(text, "The value must be of the format 'address:limit,address:limit,...'"))
            }
            (Value::Text(text), Validator::OffsetReset) if !is_offset_reset(text) => Err(self.invalid(
                text,
                "The value must be either 'earliest', 'latest' or of the format 'by_duration:<PnDTnHnMn.nS>'.",
            )),
            _ => Ok(()),
        }
    }

    fn check_range(&self, n: i64, min: i64, max: i64) -> Result<(), InvalidValue> {
        if n < min {
            return Err(self.invalid(n, format!("Value must be at least {min}")));
        }
        if n > max {
            return Err(self.invalid(n, format!("Value must be no more than {max}")));
        }
        Ok(())
    }

    fn check_list(
        &self,
        list: &[String],
        of: Option<&[&str]>,
        may_be_empty: bool,
        may_repeat: bool,
    ) -> Result<(), InvalidValue> {
        let name = self.name;
        if list.is_empty() && !may_be_empty {
            let valid = of.map_or("any non-empty value".to_owned(), |of| format!("[{}]", of.join(", ")));
            let message = format!("Configuration '{name}' must not be empty. Valid values include: {valid}");
            return Err(InvalidValue(message));
        }
        if !may_repeat && list.iter().collect::<BTreeSet<_>>().len() < list.len() {
            return Err(InvalidValue(format!("Configuration '{name}' values must not be duplicated.")));
        }
        for one in list {
            if one.is_empty() {
                return Err(InvalidValue(format!("Configuration '{name}' values must not be empty.")));
            }
            if let Some(of) = of.filter(|of| !of.contains(&one.as_str())) {
                return Err(self.invalid(one, format!("String must be one of: {}", of.join(", "))));
            }
        }
        Ok(())
    }

    fn check_throttled(&self, list: &[String]) -> Result<(), InvalidValue> {
        let digits = |text: &str| !text.is_empty() && text.bytes().all(|b| b.is_ascii_digit());
        let is_pair = |one: &String| one.split_once(':').is_some_and(|(p, b)| digits(p) && digits(b));
        // Kafka: empty elements are allowed.
        if list.iter().all(|one| one.is_empty() || is_pair(one)) || list.concat() == "*" {
            return Ok(());
        }
        let reason = format!(
            "{} must be the literal '*' or a list of replicas in the following format: \
             [partitionId]:[brokerId],[partitionId]:[brokerId],...",
            self.name
        );
        Err(self.invalid(format!("[{}]", list.join(", ")), reason))
    }

    fn invalid(&self, value: impl fmt::Display, reason: impl fmt::Display) -> InvalidValue {
        InvalidValue(format!("Invalid value {value} for configuration {}: {reason}", self.name))
    }
}

/// Whether a text has a `${...}` in it, or a `${name:` that lacks its closing brace.
pub fn has_reference(text: &str) -> bool {
    text.split("${").skip(1).any(|rest| {
        let after_name = rest.trim_start_matches(|c: char| c.is_ascii_alphanumeric() || "._-".contains(c));
        rest.contains('}') || after_name.len() < rest.len() && after_name.starts_with(':')
    })
}

/// Parses `10.0.0.1:5, ::1:7`. Returns `None` for invalid input, including host names, which are not
/// resolved.
pub fn address_limits(text: &str) -> Option<BTreeMap<IpAddr, usize>> {
    let pair = |one: &str| {
        let (address, limit) = one.trim().rsplit_once(':')?;
        Some((address.trim().parse().ok()?, limit.trim().parse().ok()?))
    };
    text.split(',').filter(|one| !one.trim().is_empty()).map(pair).collect()
}

fn is_offset_reset(text: &str) -> bool {
    matches!(text, "latest" | "earliest") || reset_duration_ms(text).is_some()
}

/// Parses `by_duration:PnDTnHnMn.nS`, with at least one part. The result saturates.
pub fn reset_duration_ms(text: &str) -> Option<i64> {
    let text = text.strip_prefix("by_duration:")?.strip_prefix(['P', 'p'])?;
    let (mut days, mut time) = text.split_once(['T', 't']).unwrap_or((text, ""));
    let parts = [
        take_part_ms(&mut days, 'D', 86_400_000)?,
        take_part_ms(&mut time, 'H', 3_600_000)?,
        take_part_ms(&mut time, 'M', 60_000)?,
        take_part_ms(&mut time, 'S', 1_000)?,
    ];
    let is_complete = days.is_empty() && time.is_empty() && !text.is_empty() && !text.ends_with(['T', 't']);
    is_complete.then(|| parts.into_iter().fold(0, i64::saturating_add))
}

/// Removes a leading number with this unit from `text`; 0 if there is none. Seconds may have a fraction.
fn take_part_ms(text: &mut &str, unit: char, unit_ms: i64) -> Option<i64> {
    let Some((number, rest)) = text.split_once([unit, unit.to_ascii_lowercase()]) else { return Some(0) };
    let (integer, fraction) = number.split_once(['.', ',']).filter(|_| unit == 'S').unwrap_or((number, ""));
    let digits = |text: &str| text.bytes().all(|b| b.is_ascii_digit());
    if integer.is_empty() || fraction.len() > 9 || !digits(integer) || !digits(fraction) {
        return None;
    }
    *text = rest;
    let fraction_ms = format!("{fraction:0<3.3}").parse().ok()?;
    Some(integer.parse().unwrap_or(i64::MAX).saturating_mul(unit_ms).saturating_add(fraction_ms))
}

fn without_repetition(mut list: Vec<String>) -> Vec<String> {
    let mut seen = BTreeSet::new();
    list.retain(|one| seen.insert(one.clone()));
    list
}

impl Kind {
    /// The type's code in DescribeConfigs.
    pub const fn code(self) -> i8 {
        match self {
            Self::Boolean => 1,
            Self::String => 2,
            Self::Int => 3,
            Self::Short => 4,
            Self::Long => 5,
            Self::Double => 6,
            Self::List => 7,
            Self::Class => 8,
            Self::Password => 9,
        }
    }

    pub const fn name(self) -> &'static str {
        match self {
            Self::Boolean => "boolean",
            Self::String => "string",
            Self::Int => "int",
            Self::Short => "short",
            Self::Long => "long",
            Self::Double => "double",
            Self::List => "list",
            Self::Class => "class",
            Self::Password => "password",
        }
    }

    /// Whether values of this type are hidden from clients.
    pub const fn is_sensitive(self) -> bool {
        matches!(self, Self::Password)
    }

    // Kafka: white space around any value is ignored.
    fn read(self, text: &str) -> Result<Value, String> {
        let text = text.trim();
        let number = |min: i64, max: i64| match text.parse::<i64>() {
            Ok(n) if (min..=max).contains(&n) => Ok(Value::Integer(n)),
            _ => Err(format!("Not a number of type {}", self.name().to_uppercase())),
        };
        match self {
            Self::Boolean if text.eq_ignore_ascii_case("true") => Ok(Value::Boolean(true)),
            Self::Boolean if text.eq_ignore_ascii_case("false") => Ok(Value::Boolean(false)),
            Self::Boolean => Err("Expected value to be either true or false".to_owned()),
            Self::Short => number(i16::MIN.into(), i16::MAX.into()),
            Self::Int => number(i32::MIN.into(), i32::MAX.into()),
            Self::Long => number(i64::MIN, i64::MAX),
            Self::Double => {
                read_double(text).map(Value::Double).ok_or_else(|| "Not a number of type DOUBLE".to_owned())
            }
            Self::List if text.is_empty() => Ok(Value::List(Vec::new())),
            Self::List => Ok(Value::List(text.split(',').map(|one| one.trim().to_owned()).collect())),
            Self::String | Self::Class | Self::Password => Ok(Value::Text(text.to_owned())),
        }
    }
}

impl Value {
    pub fn as_bool(&self) -> Option<bool> {
        match self {
            Self::Boolean(value) => Some(*value),
            _ => None,
        }
    }

    pub fn as_i64(&self) -> Option<i64> {
        match self {
            Self::Integer(value) => Some(*value),
            _ => None,
        }
    }

    pub fn as_f64(&self) -> Option<f64> {
        match self {
            Self::Double(value) => Some(*value),
            _ => None,
        }
    }

    pub(crate) fn as_text(&self) -> Option<&str> {
        match self {
            Self::Text(value) => Some(value),
            _ => None,
        }
    }

    pub fn as_list(&self) -> Option<&[String]> {
        match self {
            Self::List(value) => Some(value),
            _ => None,
        }
    }
}

impl fmt::Display for Value {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Boolean(value) => value.fmt(f),
            Self::Integer(value) => value.fmt(f),
            Self::Double(value) => f.write_str(&double_text(*value)),
            Self::Text(value) => f.write_str(value),
            Self::List(value) => f.write_str(&value.join(",")),
        }
    }
}

impl fmt::Display for InvalidValue {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

impl std::error::Error for InvalidValue {}

// Kafka: Java's grammar, with an optional type suffix and its spelling of `NaN` and `Infinity`. Java's
// hexadecimal form is not supported.
fn read_double(text: &str) -> Option<f64> {
    let unsigned = text.strip_prefix(['+', '-']).unwrap_or(text);
    if matches!(unsigned, "NaN" | "Infinity") {
        return text.parse().ok();
    }
    let digits = text.strip_suffix(['f', 'F', 'd', 'D']).unwrap_or(text);
    let is_decimal = |b: u8| b.is_ascii_digit() || matches!(b, b'+' | b'-' | b'.' | b'e' | b'E');
    if digits.bytes().all(is_decimal) { digits.parse().ok() } else { None }
}

// Kafka: doubles are shown as Java shows them: plain between 0.001 and 10,000,000, else with an exponent, and
// always with a digit after the point.
fn double_text(value: f64) -> String {
    let with_point = |text: String| if text.contains('.') { text } else { format!("{text}.0") };
    if value.is_nan() {
        "NaN".to_owned()
    } else if value.is_infinite() {
        if value > 0.0 { "Infinity".to_owned() } else { "-Infinity".to_owned() }
    } else if value == 0.0 || (1e-3..1e7).contains(&value.abs()) {
        with_point(format!("{value}"))
    } else {
        let text = format!("{value:e}");
        let (digits, exponent) = text.split_once('e').expect("this format has an exponent");
        format!("{}E{exponent}", with_point(digits.to_owned()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const LEVELS: Validator = Validator::OneOf(&["low", "high"]);
    const CLEANUP: Validator =
        Validator::ElementsOneOf { of: &["compact", "delete"], may_be_empty: true, may_repeat: false };

    const REPEATING: Validator =
        Validator::ElementsOneOf { of: &["compact", "delete"], may_be_empty: true, may_repeat: true };

    #[track_caller]
    fn check(kind: Kind, valid: Validator, text: &str, expected: Result<&str, &str>) {
        let setting = Setting {
            name: "a.b",
            kind,
            default: Default::Null,
            valid,
            importance: Importance::Low,
            standing: SupportLevel::Honoured,
            doc: "",
        };
        let got = setting.parse(text).map(|value| value.to_string()).map_err(|invalid| invalid.0);
        assert_eq!(got, expected.map(str::to_owned).map_err(str::to_owned));
    }

    #[test]
    fn numbers_are_read_as_kafka_reads_them() {
        let of_type = |text: &str, name: &str| {
            format!("Invalid value {text} for configuration a.b: Not a number of type {name}")
        };
        check(Kind::Int, Validator::Any, " 100 ", Ok("100"));
        check(Kind::Int, Validator::Any, "+5", Ok("5"));
        check(Kind::Int, Validator::Any, "-2147483648", Ok("-2147483648"));
        for bad in ["", "1.5", "0x10", "1_000", "3000000000", "abc"] {
            check(Kind::Int, Validator::Any, bad, Err(&of_type(bad, "INT")));
        }
        check(Kind::Short, Validator::Any, "40000", Err(&of_type("40000", "SHORT")));
        check(Kind::Long, Validator::Any, "9223372036854775807", Ok("9223372036854775807"));
        let over = "99999999999999999999";
        check(Kind::Long, Validator::Any, over, Err(&of_type(over, "LONG")));
        for (text, shown) in [
            ("0.5", "0.5"),
            ("1e-1", "0.1"),
            ("1f", "1.0"),
            ("1e400", "Infinity"),
            ("NaN", "NaN"),
            ("1e7", "1.0E7"),
            ("9999999", "9999999.0"),
            ("0.000999", "9.99E-4"),
            ("123456789.125", "1.23456789125E8"),
            ("1.7976931348623157E308", "1.7976931348623157E308"),
        ] {
            check(Kind::Double, Validator::Any, text, Ok(shown));
        }
        for bad in ["x", "inf", "nan", "", "1 2"] {
            check(Kind::Double, Validator::Any, bad, Err(&of_type(bad, "DOUBLE")));
        }
    }

    #[test]
    fn ranges_are_enforced() {
        let error =
            |text: &str, reason: &str| format!("Invalid value {text} for configuration a.b: {reason}");
        check(Kind::Int, Validator::AtLeast(1), "1", Ok("1"));
        check(Kind::Int, Validator::AtLeast(1), "0", Err(&error("0", "Value must be at least 1")));
        let levels = Validator::Between(1, 17);
        check(Kind::Int, levels, "18", Err(&error("18", "Value must be no more than 17")));
        check(Kind::Int, Validator::GzipLevel, "-1", Ok("-1"));
        let gzip = "Value must be between 1 and 9 or equal to -1";
        check(Kind::Int, Validator::GzipLevel, "0", Err(&error("0", gzip)));
        let ratio = Validator::UpTo(1.0);
        check(Kind::Double, ratio, "1.5", Err(&error("1.5", "Value must be no more than 1")));
        check(Kind::Double, ratio, "-0.1", Err(&error("-0.1", "Value must be at least 0")));
        check(Kind::Double, Validator::UpTo(0.5), "1", Err(&error("1.0", "Value must be no more than 0.5")));
    }

    #[test]
    fn strings_and_booleans_must_be_allowed_values() {
        check(Kind::Boolean, Validator::Any, "TRUE", Ok("true"));
        let boolean = "Invalid value yes for configuration a.b: Expected value to be either true or false";
        check(Kind::Boolean, Validator::Any, "yes", Err(boolean));
        check(Kind::String, LEVELS, " low", Ok("low"));
        let one_of = "Invalid value Low for configuration a.b: String must be one of: low, high";
        check(Kind::String, LEVELS, "Low", Err(one_of));
        check(Kind::String, Validator::OneOfAnyCase(&["UP", "DOWN"]), "up", Ok("up"));
        let any_case =
            "Invalid value x for configuration a.b: String must be one of (case insensitive): UP, DOWN";
        check(Kind::String, Validator::OneOfAnyCase(&["UP", "DOWN"]), "x", Err(any_case));
    }

    #[test]
    fn lists_and_their_elements_are_validated() {
        check(Kind::List, CLEANUP, "", Ok(""));
        check(Kind::List, CLEANUP, "compact, delete", Ok("compact,delete"));
        let repeated = "Configuration 'a.b' values must not be duplicated.";
        check(Kind::List, CLEANUP, "delete,delete", Err(repeated));
        check(Kind::List, CLEANUP, ",delete", Err("Configuration 'a.b' values must not be empty."));
        let odd = "Invalid value foo for configuration a.b: String must be one of: compact, delete";
        check(Kind::List, CLEANUP, "delete,foo", Err(odd));
        let empty = "Configuration 'a.b' must not be empty. Valid values include: any non-empty value";
        check(Kind::List, Validator::Elements { may_be_empty: false }, "", Err(empty));
        check(Kind::List, Validator::ThrottledReplicas, "*", Ok("*"));
        check(Kind::List, Validator::ThrottledReplicas, "1:1, 2:2", Ok("1:1,2:2"));
        check(Kind::List, Validator::ThrottledReplicas, "1:1,,2:2,", Ok("1:1,,2:2,"));
        check(Kind::List, Validator::ThrottledReplicas, "*,", Ok("*,"));
        check(Kind::List, Validator::ThrottledReplicas, "", Ok(""));
        check(Kind::List, Validator::RepeatedElements, "b, a,b", Ok("b,a"));
        check(
            Kind::List,
            Validator::RepeatedElements,
            "a,",
            Err("Configuration 'a.b' values must not be empty."),
        );
        check(Kind::List, REPEATING, "compact, delete,compact", Ok("compact,delete"));
        let replicas = "Invalid value [*, 1:1] for configuration a.b: a.b must be the literal '*' or a list of \
                        replicas in the following format: [partitionId]:[brokerId],[partitionId]:[brokerId],...";
        check(Kind::List, Validator::ThrottledReplicas, "*,1:1", Err(replicas));
    }

    #[test]
    fn limits_of_addresses_are_pairs() {
        for good in ["10.0.0.1:5, ::1:7", ""] {
            check(Kind::String, Validator::AddressLimits, good, Ok(good));
        }
        for bad in ["10.0.0.1", "host:5", "10.0.0.1:-1", "10.0.0.1:x"] {
            let reason = "The value must be of the format 'address:limit,address:limit,...'";
            let error = format!("Invalid value {bad} for configuration a.b: {reason}");
            check(Kind::String, Validator::AddressLimits, bad, Err(&error));
        }
    }

    #[test]
    fn offsets_may_be_reset_to_an_end_or_by_a_duration() {
        for good in ["latest", "earliest", "by_duration:PT1H", "by_duration:p1dt2h3m4.5s", "by_duration:P2D"]
        {
            check(Kind::String, Validator::OffsetReset, good, Ok(good));
        }
        for bad in
            ["", "none", "Latest", "by_duration:", "by_duration:P", "by_duration:PT", "by_duration:-PT1H"]
                .into_iter()
                .chain([
                    "by_duration:PT1M1H",
                    "by_duration:PT1.5H",
                    "by_duration:1D",
                    "by_duration:PTS",
                    "by_duration:P1DT",
                ])
        {
            let reason = "The value must be either 'earliest', 'latest' or of the format 'by_duration:<PnDTnHnMn.nS>'.";
            let error = format!("Invalid value {bad} for configuration a.b: {reason}");
            check(Kind::String, Validator::OffsetReset, bad, Err(&error));
        }
    }
}

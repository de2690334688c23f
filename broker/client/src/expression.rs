//! A condition on a record's fields, such as `value.order.total > 100 and not key == "a"`.
//!
//! The language has no loops, calls or patterns, so a test takes time proportional to the record's size.

use std::borrow::Cow;
use std::cmp::Ordering;

use protocol::records::record::Record;
use schema::Navigator;
use schema::framing::Part;
use schema::json_text::{Document, Item, Kind};
use schema::limits::PAYLOAD_DEPTH_MAX;

use crate::deserializer::{Content, Decode, Decoding, bytes_of, decode_header, last_header};
use crate::time::{CalendarTime, now_ms, parse_time, parse_time_without_zone};
use number::Number;
use syntax::{Condition, Literal, Operand, Operator, Step, Syntax};

mod number;
mod parser;
mod syntax;

#[derive(Clone, Debug)]
pub struct Expression {
    syntax: Syntax,
    /// Whether a tested record had each of the named fields. `None` until one could have had it.
    presence: Vec<Option<bool>>,
}

/// A record with its position.
pub struct Candidate<'a> {
    pub partition: i32,
    pub offset: i64,
    pub timestamp: i64,
    pub record: &'a Record<'a>,
}

impl Expression {
    /// An error names the position, counted in characters from 1. A time that is compared with `timestamp`
    /// needs an offset.
    pub fn parse(text: &str) -> Result<Self, String> {
        parser::parse(text, &|time| parse_time_without_zone(time, now_ms())).map(Self::new)
    }

    /// Like [`Self::parse`], for a user in this machine's time zone.
    pub fn parse_local(text: &str) -> Result<Self, String> {
        parser::parse(text, &|time| parse_time(time, now_ms())).map(Self::new)
    }

    fn new(syntax: Syntax) -> Self {
        Self { presence: vec![None; syntax.fields.len()], syntax }
    }

    /// The named fields and headers, and whether any record so far had them. One that none had is probably
    /// misspelled. Null and undecodable keys and values do not count.
    pub fn field_presence(&self) -> impl Iterator<Item = (&str, bool)> {
        let fields = self.syntax.fields.iter().zip(&self.presence);
        fields.filter_map(|(field, presence)| Some((field.name.as_str(), (*presence)?)))
    }

    /// Fails with the reason if the result depends on something that cannot be decoded. `decode` must use the
    /// readable notation.
    pub fn test(&mut self, candidate: &Candidate<'_>, decode: Decode<'_>) -> Result<bool, String> {
        self.test_until(candidate, decode, &|| false)
    }

    /// Like [`Self::test`], but starts no comparison once `is_late`.
    pub(crate) fn test_until(
        &mut self,
        candidate: &Candidate<'_>,
        decode: Decode<'_>,
        is_late: &dyn Fn() -> bool,
    ) -> Result<bool, String> {
        let Syntax { condition, uses, fields: named } = &self.syntax;
        let [key, value] = [Part::Key, Part::Value]
            .map(|part| uses[part as usize].then(|| decode(candidate.record, part)).flatten());
        let parts = [(Part::Key, &key), (Part::Value, &value)].map(|(part, decoding)| {
            Source::of(bytes_of(candidate.record, part), decoding.as_ref(), uses[part as usize])
        });
        let fields = Fields { candidate, parts, is_late };
        // `and` and `or` skip comparisons, so the test itself would overlook fields.
        for (field, presence) in named.iter().zip(&mut self.presence) {
            if *presence != Some(true) && !is_late() {
                *presence = fields.has(&field.operand).or(*presence);
            }
        }
        fields.test(condition)
    }
}

struct Fields<'a> {
    candidate: &'a Candidate<'a>,
    parts: [Source<'a>; 2],
    is_late: &'a dyn Fn() -> bool,
}

/// A key or a value.
enum Source<'a> {
    Null,
    Json(Document<'a>, Navigator),
    /// Its fields are those of the JSON that it may hold.
    Text(&'a str, Result<Document<'a>, String>),
    Undecodable(String),
}

enum Value<'a> {
    Missing,
    Null,
    Boolean(bool),
    Number(Cow<'a, str>),
    Text(Cow<'a, str>),
    /// An array or an object.
    Container(Item<'a>, Navigator),
    /// It is present and not null. Holds why nothing else is known.
    Undecodable(String),
}

impl<'a> Source<'a> {
    fn of(bytes: Option<&'a [u8]>, decoding: Option<&'a Decoding>, is_used: bool) -> Self {
        let parse = |text| Document::parse(text, PAYLOAD_DEPTH_MAX);
        match (bytes.filter(|_| is_used).map(plain_text), decoding.map(|it| &it.content)) {
            (None, _) => Self::Null,
            (_, Some(Ok(Content::Json(json)))) => {
                let navigator = decoding.map(|it| it.navigator.clone()).unwrap_or_default();
                parse(json).map_or_else(Self::Undecodable, |document| Self::Json(document, navigator))
            }
            (_, Some(Ok(Content::Text(text)))) => Self::Text(text, Err("it is read as text".to_owned())),
            (_, Some(Err(why))) => Self::Undecodable(why.clone()),
            (Some(Some(text)), None) => Self::Text(text, parse(text)),
            (Some(None), None) => Self::Undecodable("it is binary; choose a deserializer".to_owned()),
        }
    }
}

impl Fields<'_> {
    fn test(&self, condition: &Condition) -> Result<bool, String> {
        match condition {
            Condition::Any(conditions) => self.find(conditions, true),
            Condition::All(conditions) => self.find(conditions, false),
            Condition::Not(condition) => self.test(condition).map(|it| !it),
            Condition::Comparison(..) if (self.is_late)() => Err("the time is up".to_owned()),
            Condition::Comparison(left, operator, right) => {
                // A missing field equals `null`, so that `!= null` selects the records that have a value.
                let has_null = [left, right].iter().any(|it| matches!(it, Operand::Literal(Literal::Null)));
                let value = |operand| match self.value(operand) {
                    Ok(Value::Missing) if has_null => Ok(Value::Null),
                    value => value,
                };
                let (left_value, right_value) = (value(left)?, value(right)?);
                let left_value = relative_time(left, &right_value).unwrap_or(left_value);
                let right_value = relative_time(right, &left_value).unwrap_or(right_value);
                compare(&left_value, *operator, &right_value)
            }
        }
    }

    /// One condition with the `decisive` result settles the whole, even if another cannot be tested.
    fn find(&self, conditions: &[Condition], decisive: bool) -> Result<bool, String> {
        let mut result = Ok(!decisive);
        for condition in conditions {
            match self.test(condition) {
                Ok(found) if found == decisive => return Ok(decisive),
                tested => result = result.and(tested),
            }
        }
        result
    }

    fn has(&self, operand: &Operand) -> Option<bool> {
        match operand {
            Operand::Field(part, _) if matches!(self.parts[*part as usize], Source::Null) => None,
            _ => self.value(operand).ok().map(|it| !matches!(it, Value::Missing)),
        }
    }

    fn value<'v>(&'v self, operand: &'v Operand) -> Result<Value<'v>, String> {
        let number = |it: i64| Value::Number(it.to_string().into());
        Ok(match operand {
            Operand::Literal(Literal::Missing) => Value::Missing,
            Operand::Literal(Literal::Null) => Value::Null,
            Operand::Literal(Literal::Boolean(it)) => Value::Boolean(*it),
            Operand::Literal(Literal::Number(it)) => Value::Number(it.into()),
            Operand::Literal(Literal::Text(it) | Literal::RelativeTime { text: it, .. }) => {
                Value::Text(it.into())
            }
            Operand::Partition => number(self.candidate.partition.into()),
            Operand::Offset => number(self.candidate.offset),
            Operand::Timestamp if self.candidate.timestamp < 0 => Value::Null,
            Operand::Timestamp => number(self.candidate.timestamp),
            Operand::Header(name) => self.header(name),
            Operand::Field(part, steps) => self.field(*part, steps)?,
        })
    }

    fn header(&self, name: &str) -> Value<'_> {
        let bytes = match last_header(self.candidate.record, name) {
            None => return Value::Missing,
            Some(None) => return Value::Null,
            Some(Some(bytes)) => bytes,
        };
        let text =
            decode_header(name.as_bytes(), bytes).map(Cow::from).or_else(|| plain_text(bytes).map(Cow::from));
        text.map_or_else(|| Value::Undecodable(format!("the header {name} is binary")), Value::Text)
    }

    fn field(&self, part: Part, steps: &[Step]) -> Result<Value<'_>, String> {
        let explain = |why: &str| format!("cannot decode the {}: {why}", part.name());
        let root = match (&self.parts[part as usize], steps) {
            (Source::Null, []) => return Ok(Value::Null),
            (Source::Null, _) => return Ok(Value::Missing),
            (Source::Text(text, _), []) => return Ok(Value::Text((*text).into())),
            (Source::Undecodable(why), []) => return Ok(Value::Undecodable(explain(why))),
            (Source::Undecodable(why) | Source::Text(_, Err(why)), _) => return Err(explain(why)),
            (Source::Json(document, navigator), _) => (document.root(), navigator.clone()),
            (Source::Text(_, Ok(document)), _) => (document.root(), Navigator::default()),
        };
        let found = steps.iter().try_fold(root, |(item, navigator), step| match step {
            Step::Name(name) => navigator.member(item, name),
            Step::Index(index) => {
                let array = Some(navigator.content(item)).filter(|it| it.kind() == Kind::Array)?;
                Some((array.children().nth(*index)?, navigator))
            }
        });
        Ok(found.map_or(Value::Missing, |(item, navigator)| Value::of(item, &navigator)))
    }
}

impl<'a> Value<'a> {
    fn of(item: Item<'a>, navigator: &Navigator) -> Self {
        let item = navigator.content(item);
        match item.kind() {
            Kind::Null => Self::Null,
            Kind::Boolean => Self::Boolean(item.text() == "true"),
            Kind::Number => Self::Number(item.text().into()),
            Kind::String => Self::Text(item.string()),
            Kind::Array | Kind::Object => Self::Container(item, navigator.clone()),
        }
    }
}

/// The lowest control characters show that valid UTF-8 is really a number or another binary format.
fn plain_text(bytes: &[u8]) -> Option<&str> {
    str::from_utf8(bytes).ok().filter(|_| bytes.iter().all(|it| *it >= b'\t'))
}

fn relative_time<'a>(operand: &Operand, other: &Value<'_>) -> Option<Value<'a>> {
    let Operand::Literal(Literal::RelativeTime { time_ms, .. }) = operand else { return None };
    let (Value::Number(other) | Value::Text(other)) = other else { return None };
    Number::parse(&numeral(other)).is_some().then(|| Value::Number(time_ms.to_string().into()))
}

fn compare(left: &Value<'_>, operator: Operator, right: &Value<'_>) -> Result<bool, String> {
    match (left, right) {
        (Value::Undecodable(_), Value::Null | Value::Missing)
        | (Value::Null | Value::Missing, Value::Undecodable(_)) => {}
        (Value::Undecodable(why), _) | (_, Value::Undecodable(why)) => return Err(why.clone()),
        _ => {}
    }
    Ok(match operator {
        Operator::Equal => is_equal(left, right),
        Operator::NotEqual => !is_equal(left, right),
        Operator::Less => order(left, right).is_some_and(Ordering::is_lt),
        Operator::LessOrEqual => order(left, right).is_some_and(Ordering::is_le),
        Operator::Greater => order(left, right).is_some_and(Ordering::is_gt),
        Operator::GreaterOrEqual => order(left, right).is_some_and(Ordering::is_ge),
        Operator::Contains => contains(left, right),
    })
}

fn is_equal(left: &Value<'_>, right: &Value<'_>) -> bool {
    match (left, right) {
        (Value::Missing, Value::Missing) | (Value::Null, Value::Null) => true,
        (Value::Boolean(left), Value::Boolean(right)) => left == right,
        (Value::Boolean(it), Value::Text(text)) | (Value::Text(text), Value::Boolean(it)) => {
            text.parse() == Ok(*it)
        }
        (Value::Container(left, _), Value::Container(right, _)) => left.to_string() == right.to_string(),
        (Value::Container(it, _), Value::Text(text)) | (Value::Text(text), Value::Container(it, _)) => {
            it.text() == *text || it.to_string() == *text
        }
        _ => order(left, right) == Some(Ordering::Equal),
    }
}

/// Beside a number, text counts as the number that it spells, as in headers and Protobuf's 64-bit integers.
fn order(left: &Value<'_>, right: &Value<'_>) -> Option<Ordering> {
    match (left, right) {
        (Value::Text(left), Value::Text(right)) => {
            Some(order_times(left, right).unwrap_or_else(|| left.cmp(right)))
        }
        (Value::Number(left) | Value::Text(left), Value::Number(right) | Value::Text(right)) => {
            Some(Number::parse(&numeral(left))?.compare(&Number::parse(&numeral(right))?))
        }
        _ => None,
    }
}

/// A time without an offset is in the zone of the other, so that the result agrees with what is shown. Dates
/// remain text, which sorts before the times of its day.
fn order_times(left: &str, right: &str) -> Option<Ordering> {
    match (CalendarTime::parse(left)?, CalendarTime::parse(right)?) {
        (CalendarTime::Date(_), _) | (_, CalendarTime::Date(_)) => None,
        (CalendarTime::WithOffset(left), CalendarTime::WithOffset(right)) => Some(left.cmp(&right)),
        (left, right) => Some(left.wall_clock().cmp(&right.wall_clock())),
    }
}

/// A time counts as its milliseconds since 1970, and is in UTC unless it has an offset.
fn numeral(text: &str) -> Cow<'_, str> {
    let Some(time) = CalendarTime::parse(text) else { return text.trim_ascii().into() };
    let utc = time.instant().map_or_else(|| time.wall_clock(), |it| it.naive_utc());
    utc.and_utc().timestamp_millis().to_string().into()
}

/// An array contains its items. Anything else contains the parts of its text.
fn contains(whole: &Value<'_>, part: &Value<'_>) -> bool {
    match (whole, part) {
        // Comparing each item with a large field would take quadratic time, so the parser requires a literal.
        (Value::Container(array, navigator), _) if array.kind() == Kind::Array => {
            let text = if let Value::Number(it) | Value::Text(it) = part { numeral(it) } else { "".into() };
            let number = Number::parse(&text);
            array.children().any(|item| match (Value::of(item, navigator), part) {
                (Value::Number(it), Value::Number(_) | Value::Text(_))
                | (Value::Text(it), Value::Number(_)) => number
                    .as_ref()
                    .zip(Number::parse(&numeral(&it)))
                    .is_some_and(|(a, b)| a.compare(&b).is_eq()),
                (item, _) => is_equal(&item, part),
            })
        }
        (Value::Container(object, _), Value::Text(part) | Value::Number(part)) => {
            object.to_string().contains(&**part)
        }
        (Value::Text(text) | Value::Number(text), Value::Text(part) | Value::Number(part)) => {
            text.contains(&**part)
        }
        _ => false,
    }
}

#[cfg(test)]
mod tests;

//! A condition on a record's fields, such as `value.order.total > 100 and not key == "a"`.
//!
//! The language has no loops, calls or patterns, so a test takes time proportional to the record's size.

use std::borrow::Cow;
use std::cmp::Ordering;

use chrono::{DateTime, FixedOffset};
use protocol::records::record::Record;
use schema::framing::Part;
use schema::json_text::{Document, Item, Kind};
use schema::limits::PAYLOAD_DEPTH_MAX;

use crate::deserializer::{Content, Decode, Decoding, bytes_of, decode_header, last_header};
use number::Number;
use syntax::{Condition, Literal, Operand, Operator, Step};

mod number;
mod parser;
mod syntax;

#[derive(Clone, Debug)]
pub struct Expression {
    condition: Condition,
    /// Whether the key and the value are used.
    uses: [bool; 2],
}

/// A record with its position.
pub struct Candidate<'a> {
    pub partition: i32,
    pub offset: i64,
    pub timestamp: i64,
    pub record: &'a Record<'a>,
}

impl Expression {
    /// An error names the position, counted in characters from 1.
    pub fn parse(text: &str) -> Result<Self, String> {
        parser::parse(text).map(|(condition, uses)| Self { condition, uses })
    }

    /// Fails with the reason if the result depends on something that cannot be decoded. `decode` must use the
    /// readable notation.
    pub fn test(&self, candidate: &Candidate<'_>, decode: Decode<'_>) -> Result<bool, String> {
        self.test_until(candidate, decode, &|| false)
    }

    /// Like [`Self::test`], but starts no comparison once `is_late`.
    pub(crate) fn test_until(
        &self,
        candidate: &Candidate<'_>,
        decode: Decode<'_>,
        is_late: &dyn Fn() -> bool,
    ) -> Result<bool, String> {
        let [key, value] = [Part::Key, Part::Value]
            .map(|part| self.uses[part as usize].then(|| decode(candidate.record, part)).flatten());
        let parts = [(Part::Key, &key), (Part::Value, &value)].map(|(part, decoding)| {
            Source::of(bytes_of(candidate.record, part), decoding.as_ref(), self.uses[part as usize])
        });
        Fields { candidate, parts, is_late }.test(&self.condition)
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
    Json(Document<'a>),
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
    Container(Item<'a>),
    /// It is present and not null. Holds why nothing else is known.
    Undecodable(String),
}

impl<'a> Source<'a> {
    fn of(bytes: Option<&'a [u8]>, decoding: Option<&'a Decoding>, is_used: bool) -> Self {
        let parse = |text| Document::parse(text, PAYLOAD_DEPTH_MAX);
        match (bytes.filter(|_| is_used).map(plain_text), decoding.map(|it| &it.content)) {
            (None, _) => Self::Null,
            (_, Some(Ok(Content::Json(json)))) => parse(json).map_or_else(Self::Undecodable, Self::Json),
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
                compare(&value(left)?, *operator, &value(right)?)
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

    fn value<'v>(&'v self, operand: &'v Operand) -> Result<Value<'v>, String> {
        let number = |it: i64| Value::Number(it.to_string().into());
        Ok(match operand {
            Operand::Literal(Literal::Missing) => Value::Missing,
            Operand::Literal(Literal::Null) => Value::Null,
            Operand::Literal(Literal::Boolean(it)) => Value::Boolean(*it),
            Operand::Literal(Literal::Number(it)) => Value::Number(it.into()),
            Operand::Literal(Literal::Text(it)) => Value::Text(it.into()),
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
        let document = match (&self.parts[part as usize], steps) {
            (Source::Null, []) => return Ok(Value::Null),
            (Source::Null, _) => return Ok(Value::Missing),
            (Source::Text(text, _), []) => return Ok(Value::Text((*text).into())),
            (Source::Undecodable(why), []) => return Ok(Value::Undecodable(explain(why))),
            (Source::Undecodable(why) | Source::Text(_, Err(why)), _) => return Err(explain(why)),
            (Source::Json(document) | Source::Text(_, Ok(document)), _) => document,
        };
        let found = steps.iter().try_fold(document.root(), |item, step| match (step, item.kind()) {
            (Step::Index(index), Kind::Array) => item.children().nth(*index),
            (Step::Name(name), Kind::Object) => {
                item.members().filter(|(key, _)| key.string() == *name).last().map(|(_, value)| value)
            }
            _ => None,
        });
        Ok(found.map_or(Value::Missing, Value::of))
    }
}

impl<'a> Value<'a> {
    fn of(item: Item<'a>) -> Self {
        match item.kind() {
            Kind::Null => Self::Null,
            Kind::Boolean => Self::Boolean(item.text() == "true"),
            Kind::Number => Self::Number(item.text().into()),
            Kind::String => Self::Text(item.string()),
            Kind::Array | Kind::Object => Self::Container(item),
        }
    }
}

/// The lowest control characters show that valid UTF-8 is really a number or another binary format.
fn plain_text(bytes: &[u8]) -> Option<&str> {
    str::from_utf8(bytes).ok().filter(|_| bytes.iter().all(|it| *it >= b'\t'))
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
        (Value::Container(left), Value::Container(right)) => left.to_string() == right.to_string(),
        _ => order(left, right) == Some(Ordering::Equal),
    }
}

/// Beside a number, text counts as the number that it spells, as in headers and Protobuf's 64-bit integers.
fn order(left: &Value<'_>, right: &Value<'_>) -> Option<Ordering> {
    match (left, right) {
        (Value::Text(left), Value::Text(right)) => {
            let times = time(left).and_then(|left| Some(left.cmp(&time(right)?)));
            Some(times.unwrap_or_else(|| left.cmp(right)))
        }
        (Value::Number(left) | Value::Text(left), Value::Number(right) | Value::Text(right)) => {
            Some(Number::parse(&numeral(left))?.compare(&Number::parse(&numeral(right))?))
        }
        _ => None,
    }
}

fn time(text: &str) -> Option<DateTime<FixedOffset>> {
    (text.as_bytes().get(10) == Some(&b'T')).then(|| DateTime::parse_from_rfc3339(text).ok())?
}

/// A time counts as its milliseconds since 1970.
fn numeral(text: &str) -> Cow<'_, str> {
    time(text).map_or(text.trim_ascii().into(), |time| time.timestamp_millis().to_string().into())
}

/// An array contains its items. Anything else contains the parts of its text.
fn contains(whole: &Value<'_>, part: &Value<'_>) -> bool {
    match (whole, part) {
        // Comparing each item with a large field would take quadratic time, so the parser requires a literal.
        (Value::Container(array), _) if array.kind() == Kind::Array => {
            let text = if let Value::Number(it) | Value::Text(it) = part { numeral(it) } else { "".into() };
            let number = Number::parse(&text);
            array.children().any(|item| match (Value::of(item), part) {
                (Value::Number(it), Value::Number(_) | Value::Text(_))
                | (Value::Text(it), Value::Number(_)) => number
                    .as_ref()
                    .zip(Number::parse(&numeral(&it)))
                    .is_some_and(|(a, b)| a.compare(&b).is_eq()),
                (item, _) => is_equal(&item, part),
            })
        }
        (Value::Container(object), Value::Text(part) | Value::Number(part)) => {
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

//! Parses an expression by recursive descent. `not` binds most tightly, then `and`, then `or`.

use schema::framing::Part;

use super::number::Number;
use super::syntax::{Condition, Literal, NamedField, Operand, Operator, Step, Syntax};
use crate::time::CalendarTime;

/// Returns milliseconds since 1970.
type TimeParser<'a> = &'a dyn Fn(&str) -> Result<i64, String>;

pub(super) fn parse(text: &str, parse_time: TimeParser<'_>) -> Result<Syntax, String> {
    if text.len() > BYTES_MAX {
        return Err(format!("an expression has at most {BYTES_MAX} bytes"));
    }
    let mut parser =
        Parser { rest: text, uses: [false; 2], fields: Vec::new(), is_negated: false, parse_time };
    let parsed = parser.any(0).and_then(|condition| match parser.skip_space() {
        "" => Ok(condition),
        _ => Err(parser.error("expected `and`, `or` or the end")),
    });
    let condition = parsed.map_err(|Error { bytes_left, why }| {
        format!("at character {}: {why}", text[..text.len() - bytes_left].chars().count() + 1)
    })?;
    Ok(Syntax { condition, uses: parser.uses, fields: parser.fields })
}

struct Parser<'a> {
    rest: &'a str,
    uses: [bool; 2],
    fields: Vec<NamedField>,
    /// Whether an odd number of `not` applies here.
    is_negated: bool,
    parse_time: TimeParser<'a>,
}

struct Error {
    bytes_left: usize,
    why: String,
}

impl<'a> Parser<'a> {
    fn any(&mut self, depth: usize) -> Result<Condition, Error> {
        let mut conditions = vec![self.all(depth)?];
        while self.keyword("or") {
            conditions.push(self.all(depth)?);
        }
        Ok(Condition::Any(conditions))
    }

    fn all(&mut self, depth: usize) -> Result<Condition, Error> {
        let mut conditions = vec![self.single(depth)?];
        while self.keyword("and") {
            conditions.push(self.single(depth)?);
        }
        Ok(Condition::All(conditions))
    }

    fn single(&mut self, depth: usize) -> Result<Condition, Error> {
        if depth > DEPTH_MAX {
            return Err(self.error(&format!("nested more than {DEPTH_MAX} levels deep")));
        }
        if self.keyword("not") {
            self.is_negated ^= true;
            let condition = self.single(depth + 1)?;
            self.is_negated ^= true;
            return Ok(Condition::Not(Box::new(condition)));
        }
        if !self.symbol("(") {
            return self.comparison();
        }
        let condition = self.any(depth + 1)?;
        if self.symbol(")") { Ok(condition) } else { Err(self.error("expected `and`, `or` or `)`")) }
    }

    fn comparison(&mut self) -> Result<Condition, Error> {
        let known_fields = self.fields.len();
        let (left_at, left) = (self.skip_space().len(), self.operand()?);
        let operator = match OPERATORS.iter().find(|(symbol, _)| self.symbol(symbol)) {
            Some((_, operator)) => *operator,
            None if self.keyword("contains") => Operator::Contains,
            None => return Err(self.error("expected ==, !=, <, <=, >, >= or `contains`")),
        };
        let (right_at, right) = (self.skip_space().len(), self.operand()?);
        if operator == Operator::Contains && !matches!(right, Operand::Literal(_)) {
            let why = "`contains` takes a text or a number, not a field".to_owned();
            return Err(Error { bytes_left: right_at, why });
        }
        let left =
            self.interpret(left, operator, &right).map_err(|why| Error { bytes_left: left_at, why })?;
        let right =
            self.interpret(right, operator, &left).map_err(|why| Error { bytes_left: right_at, why })?;
        let is_missing = |it: &Operand| matches!(it, Operand::Literal(Literal::Missing));
        let selects_equal = if self.is_negated { Operator::NotEqual } else { Operator::Equal };
        if operator == selects_equal && (is_missing(&left) || is_missing(&right)) {
            // The author asks for records without this field.
            self.fields.truncate(known_fields);
        }
        Ok(Condition::Comparison(left, operator, right))
    }

    /// Resolves the times that depend on the caller's clock or zone.
    fn interpret(&self, operand: Operand, operator: Operator, other: &Operand) -> Result<Operand, String> {
        let Operand::Literal(Literal::Text(text)) = operand else { return Ok(operand) };
        let may_be_time = operator != Operator::Contains && Number::parse(text.trim()).is_none();
        Ok(Operand::Literal(match other {
            Operand::Timestamp if may_be_time => Literal::Number((self.parse_time)(&text)?.to_string()),
            Operand::Partition | Operand::Offset | Operand::Timestamp => {
                return Err(
                    "partition, offset and timestamp (in milliseconds) are numbers, not text".to_owned()
                );
            }
            _ if may_be_time && CalendarTime::parse(text.trim()).is_none() => {
                match (self.parse_time)(&text) {
                    Ok(time_ms) => Literal::RelativeTime { text, time_ms },
                    Err(_) => Literal::Text(text),
                }
            }
            _ => Literal::Text(text),
        }))
    }

    fn operand(&mut self) -> Result<Operand, Error> {
        let start = self.skip_space();
        let error = |why: &str| Error { bytes_left: start.len(), why: why.to_owned() };
        if let Some(text) = self.quoted()? {
            return Ok(Operand::Literal(Literal::Text(text)));
        }
        if start.starts_with(|it: char| it == '-' || it.is_ascii_digit()) {
            let text = self.take(|it| is_in_name(it) || "+.".contains(it));
            Number::parse(text).ok_or_else(|| error("invalid number; text needs quotes"))?;
            return Ok(Operand::Literal(Literal::Number(text.to_owned())));
        }
        let operand = match self.take(is_in_name) {
            "key" => self.field(Part::Key)?,
            "value" => self.field(Part::Value)?,
            "headers" => match &self.steps()?[..] {
                [Step::Name(name)] => Operand::Header(name.clone()),
                _ => return Err(error("expected one name, as in headers.source or headers[\"a.b\"]")),
            },
            "partition" => Operand::Partition,
            "offset" => Operand::Offset,
            "timestamp" => Operand::Timestamp,
            "missing" => Operand::Literal(Literal::Missing),
            "null" => Operand::Literal(Literal::Null),
            word @ ("true" | "false") => Operand::Literal(Literal::Boolean(word == "true")),
            _ => {
                return Err(error(
                    "expected key, value, headers, partition, offset, timestamp, a number or quoted text",
                ));
            }
        };
        let name = start[..start.len() - self.rest.len()].trim_end();
        if name.contains(['.', '[']) && self.fields.iter().all(|it| it.name != name) {
            self.fields.push(NamedField { name: name.to_owned(), operand: operand.clone() });
        }
        Ok(operand)
    }

    fn field(&mut self, part: Part) -> Result<Operand, Error> {
        self.uses[part as usize] = true;
        Ok(Operand::Field(part, self.steps()?))
    }

    fn steps(&mut self) -> Result<Vec<Step>, Error> {
        let mut steps = Vec::new();
        loop {
            let is_bracket = self.symbol("[");
            if !is_bracket && !self.symbol(".") {
                return Ok(steps);
            }
            steps.push(match self.quoted()? {
                Some(name) => Step::Name(name),
                None if is_bracket => {
                    let index = self.take(|it| it.is_ascii_digit()).parse();
                    Step::Index(index.map_err(|_| self.error("expected an index or a quoted name"))?)
                }
                None => match self.take(is_in_name) {
                    "" => return Err(self.error("expected the name of a field")),
                    name => Step::Name(name.to_owned()),
                },
            });
            if is_bracket && !self.symbol("]") {
                return Err(self.error("expected `]`"));
            }
        }
    }

    /// Double quotes have JSON's escapes, and single quotes have none.
    fn quoted(&mut self) -> Result<Option<String>, Error> {
        let Some(quote @ ('"' | '\'')) = self.rest.chars().next() else { return Ok(None) };
        let mut is_escaped = false;
        let is_end = |it: char| {
            let is_end = it == quote && !is_escaped;
            is_escaped = quote == '"' && it == '\\' && !is_escaped;
            is_end
        };
        let length = self.rest[1..].find(is_end).ok_or_else(|| self.error("the quote is not closed"))?;
        let (text, rest) = self.rest.split_at(length + 2);
        let text = match quote {
            '"' => serde_json::from_str(text)
                .map_err(|_| self.error("the text has an invalid escape or a control character"))?,
            _ => text[1..=length].to_owned(),
        };
        self.rest = rest;
        Ok(Some(text))
    }

    fn keyword(&mut self, word: &str) -> bool {
        let start = self.skip_space();
        let is_found = self.take(is_in_name).eq_ignore_ascii_case(word);
        if !is_found {
            self.rest = start;
        }
        is_found
    }

    fn symbol(&mut self, symbol: &str) -> bool {
        self.skip_space().strip_prefix(symbol).inspect(|rest| self.rest = rest).is_some()
    }

    fn take(&mut self, is_wanted: fn(char) -> bool) -> &'a str {
        let taken;
        (taken, self.rest) =
            self.rest.split_at(self.rest.find(|it| !is_wanted(it)).unwrap_or(self.rest.len()));
        taken
    }

    fn skip_space(&mut self) -> &'a str {
        self.rest = self.rest.trim_start();
        self.rest
    }

    fn error(&self, why: &str) -> Error {
        Error { bytes_left: self.rest.len(), why: why.to_owned() }
    }
}

fn is_in_name(character: char) -> bool {
    character.is_alphanumeric() || matches!(character, '_' | '-')
}

const BYTES_MAX: usize = 2_048;
const DEPTH_MAX: usize = 32;
/// A symbol precedes those that it starts with.
const OPERATORS: [(&str, Operator); 6] = [
    ("==", Operator::Equal),
    ("!=", Operator::NotEqual),
    ("<=", Operator::LessOrEqual),
    (">=", Operator::GreaterOrEqual),
    ("<", Operator::Less),
    (">", Operator::Greater),
];

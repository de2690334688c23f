//! Converts the rows of a JSON response to CSV (RFC 4180), with the columns in the order of the fields.
//! Scripts read columns by position, so a new field goes last.

use std::collections::BTreeMap;
use std::fmt;

use json::Literal;
use serde::de::{IgnoredAny, MapAccess, Visitor};
use serde::{Deserialize, Deserializer};
use serde_json::Value;

use crate::error::ApiError;

/// The fields of an object in their original order, which `serde_json::Map` does not keep.
struct Row(Vec<(String, Value)>);

#[derive(Deserialize)]
#[serde(untagged)]
enum Field {
    Rows(Vec<Row>),
    Other(IgnoredAny),
}

/// Converts the array `rows` of the JSON object. `declared_columns` is called if the array is empty.
pub(crate) fn from_json(
    json: &[u8],
    rows: &str,
    declared_columns: &dyn Fn() -> Vec<String>,
) -> Result<Vec<u8>, ApiError> {
    let mut response: BTreeMap<String, Field> = json::from_slice(json).unwrap_or_default();
    let Some(Field::Rows(rows)) = response.remove(rows) else {
        return Err(ApiError::bad_request("the route has no CSV"));
    };
    let mut columns: Vec<&str> = Vec::new();
    for (name, _) in rows.iter().flat_map(|row| &row.0) {
        if !columns.contains(&name.as_str()) {
            columns.push(name);
        }
    }
    let header = if rows.is_empty() { declared_columns().join(",") } else { columns.join(",") };
    let mut csv = format!("{header}\r\n");
    for Row(fields) in &rows {
        let value = |column: &&str| fields.iter().find(|(name, _)| name == column).map(|(_, it)| cell(it));
        csv += &columns.iter().map(|it| value(it).unwrap_or_default()).collect::<Vec<_>>().join(",");
        csv += "\r\n";
    }
    Ok(csv.into_bytes())
}

fn cell(value: &Value) -> String {
    match value {
        Value::Null => String::new(),
        Value::Bool(_) | Value::Number(_) => value.to_string(),
        Value::String(text) => quote(text),
        Value::Array(_) | Value::Object(_) => quote(&value.to_string()),
    }
}

/// Spreadsheets evaluate a cell that starts like a formula even if it is quoted, unless an apostrophe comes
/// first.
fn quote(text: &str) -> String {
    let is_formula = text.starts_with(['\t', '\r', '\n'])
        || text.trim_start().starts_with(['=', '+', '-', '@', '＝', '＋', '－', '＠']);
    format!(
        "\"{}{}\"",
        if is_formula && !is_negative_number(text) { "'" } else { "" },
        text.replace('"', "\"\"")
    )
}

fn is_negative_number(text: &str) -> bool {
    let has_digit_first =
        text.strip_prefix('-').is_some_and(|it| it.starts_with(|it: char| it.is_ascii_digit()));
    has_digit_first && text.parse::<f64>().is_ok()
}

impl<'de> Deserialize<'de> for Row {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_map(Self(Vec::new()))
    }
}

impl<'de> Visitor<'de> for Row {
    type Value = Self;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("an object")
    }

    fn visit_map<A: MapAccess<'de>>(mut self, mut map: A) -> Result<Self, A::Error> {
        while let Some((name, Literal(value))) = map.next_entry()? {
            self.0.push((name, value));
        }
        Ok(self)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn columns_keep_their_order_and_text_stays_text() {
        let json = r#"{"total": 3, "items": [
            {"name": "=1+1", "lag": -1, "isr": [1, 2]},
            {"name": "a\"b,\nc", "lag": null, "isr": []},
            {"name": " @x", "extra": true}]}"#;
        let expected = "name,lag,isr,extra\r\n\"'=1+1\",-1,\"[1,2]\",\r\n\"a\"\"b,\nc\",,\"[]\",\r\n\
                        \"' @x\",,,true\r\n";
        assert_eq!(
            String::from_utf8(from_json(json.as_bytes(), "items", &Vec::new).unwrap()).unwrap(),
            expected
        );
        assert_eq!(from_json(json.as_bytes(), "total", &Vec::new).unwrap_err().code, "bad_request");
    }

    #[test]
    fn numbers_are_not_taken_for_formulas() {
        for text in ["-12.5", "-1", "-1.5e-3"] {
            assert_eq!(quote(text), format!("\"{text}\""));
        }
        for text in ["-1+1", "-", "-inf", "-A1", "+49123", " -1", "-1\n=2"] {
            assert_eq!(quote(text), format!("\"'{text}\""));
        }
    }
}

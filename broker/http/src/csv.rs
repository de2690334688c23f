//! Converts the rows of a JSON response to CSV (RFC 4180), with the columns in the order of the fields.
//! Scripts read columns by position, so a new field goes last.
//!
//! Text that a spreadsheet would evaluate gets a leading apostrophe. A last column then names the changed cells,
//! which could not otherwise be told from text that starts with one.

use std::collections::BTreeMap;
use std::fmt;

use csv::{QuoteStyle, Terminator, WriterBuilder};
use json::Literal;
use json::text::is_formula;
use serde::de::{IgnoredAny, MapAccess, Visitor};
use serde::{Deserialize, Deserializer};
use serde_json::Value;

use crate::error::ApiError;

const ESCAPED_COLUMNS: &str = "escaped_columns";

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
    let mut response: BTreeMap<String, Field> = serde_json::from_slice(json).unwrap_or_default();
    let Some(Field::Rows(mut rows)) = response.remove(rows) else {
        return Err(ApiError::bad_request("the route has no CSV"));
    };
    let mut columns = if rows.is_empty() { declared_columns() } else { Vec::new() };
    rows.iter_mut().for_each(Row::escape_formulas);
    for (name, _) in rows.iter().flat_map(|row| &row.0) {
        if !columns.contains(name) {
            columns.push(name.clone());
        }
    }
    columns.sort_by_key(|name| name == ESCAPED_COLUMNS);
    // A spreadsheet may split at these too, and take what follows for a formula.
    let has_separator = |row: &Row| columns.iter().any(|it| row.cell(it).contains([';', '\t']));
    let style = if rows.iter().any(has_separator) { QuoteStyle::NonNumeric } else { QuoteStyle::Necessary };
    let mut writer =
        WriterBuilder::new().terminator(Terminator::CRLF).quote_style(style).from_writer(Vec::new());
    writer.write_record(&columns).expect("writing to memory does not fail");
    for row in &rows {
        writer.write_record(columns.iter().map(|it| row.cell(it))).expect("every row has all columns");
    }
    Ok(writer.into_inner().expect("writing to memory does not fail"))
}

impl Row {
    fn escape_formulas(&mut self) {
        let mut escaped = Vec::new();
        for (name, value) in &mut self.0 {
            if let Value::String(text) = value
                && is_formula(text)
            {
                text.insert(0, '\'');
                escaped.push(name.clone());
            }
        }
        if !escaped.is_empty() {
            self.0.push((ESCAPED_COLUMNS.to_owned(), escaped.join(" ").into()));
        }
    }

    fn cell(&self, column: &str) -> String {
        match self.0.iter().find(|(name, _)| name == column) {
            None | Some((_, Value::Null)) => String::new(),
            Some((_, Value::String(text))) => text.clone(),
            Some((_, value)) => value.to_string(),
        }
    }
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
        let expected = "name,lag,isr,extra,escaped_columns\r\n'=1+1,-1,\"[1,2]\",,name\r\n\
                        \"a\"\"b,\nc\",,[],,\r\n' @x,,,true,name\r\n";
        assert_eq!(
            String::from_utf8(from_json(json.as_bytes(), "items", &Vec::new).unwrap()).unwrap(),
            expected
        );
        assert_eq!(from_json(json.as_bytes(), "total", &Vec::new).unwrap_err().code, "bad_request");
    }
}

//! Parses hand-written TOML files, and reports errors with file, line and column.

use serde::de::DeserializeOwned;
use toml::Spanned;
use toml::de::DeTable;

use crate::failure::Failure;

/// An error in a file, with its location.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{path}:{line}:{column}: {message}")]
pub(crate) struct Problem {
    pub(crate) path: String,
    pub(crate) line: usize,
    pub(crate) column: usize,
    pub(crate) message: String,
}

/// Parses a file's text. `path` is used only in messages.
pub(crate) fn parse<T: DeserializeOwned>(path: &str, text: &str) -> Result<T, Problem> {
    toml::from_str(text).map_err(|error| {
        let at = error.span().map_or(0, |span| span.start);
        problem(path, text, at, with_suggestion(error.message().trim()))
    })
}

/// Locates a validation error: at the value that `keys` lead to, or at the innermost enclosing table if the
/// value is missing.
pub(crate) fn problem_of(path: &str, text: &str, keys: &[&str], message: String) -> Problem {
    let at = DeTable::parse(text).map_or(0, |table| offset_of(&table, keys));
    problem(path, text, at, message)
}

/// Suggests the name closest to a misspelled one. Returns an empty string if none is close.
pub(crate) fn did_you_mean<'a>(wrong: &str, names: impl Iterator<Item = &'a str>) -> String {
    let max_distance = 2 + wrong.len() / 6;
    match names.map(|name| (strsim::levenshtein(wrong, name), name)).min() {
        Some((distance, name)) if distance <= max_distance => format!("; did you mean `{name}`?"),
        _ => String::new(),
    }
}

fn offset_of(root: &Spanned<DeTable<'_>>, keys: &[&str]) -> usize {
    let (mut table, mut at) = (root.get_ref(), 0);
    for key in keys {
        let Some((name, value)) = table.iter().find(|(name, _)| name.get_ref() == key) else { break };
        let Some(inner) = value.get_ref().as_table() else { return value.span().start };
        (table, at) = (inner, name.span().start);
    }
    at
}

fn problem(path: &str, text: &str, at: usize, message: String) -> Problem {
    let before = text.get(..at).unwrap_or(text);
    let line = before.matches('\n').count() + 1;
    let column = before.rsplit('\n').next().unwrap_or_default().chars().count() + 1;
    Problem { path: path.to_owned(), line, column, message }
}

/// Appends a suggestion to a serde error, which lists the unknown name first and then the known ones, all in
/// backticks.
fn with_suggestion(message: &str) -> String {
    if !message.starts_with("unknown ") {
        return message.to_owned();
    }
    let mut words = message.split('`').skip(1).step_by(2);
    let suggestion = words.next().map(|wrong| did_you_mean(wrong, words)).unwrap_or_default();
    format!("{message}{suggestion}")
}

impl From<Problem> for Failure {
    fn from(problem: Problem) -> Self {
        Self::usage(problem.to_string())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn missing_value_is_located_at_its_table() {
        let text = "a = 1\n[b]\nc = { d = 2 }\n";
        let check = |keys: &[&str], expected: &str| {
            assert_eq!(problem_of("f", text, keys, "x".into()).to_string(), expected, "{keys:?}");
        };
        check(&["a"], "f:1:5: x");
        check(&["b", "c", "d"], "f:3:11: x");
        check(&["b", "c", "e"], "f:3:1: x");
        check(&["b", "none"], "f:2:2: x");
        check(&["none"], "f:1:1: x");
    }

    #[test]
    fn the_nearest_name_is_offered_if_it_is_near() {
        let names = ["producers", "partitions"];
        assert_eq!(did_you_mean("partitons", names.into_iter()), "; did you mean `partitions`?");
        assert_eq!(did_you_mean("colour", names.into_iter()), "");
    }
}

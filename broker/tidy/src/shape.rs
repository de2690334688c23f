//! Checks of size and form: files, functions, comment lines, `Shard` and the API files.

use crate::source::{closing, line_of, occurrences};
use crate::tree::Tree;
use crate::{COMMENT_COLUMNS_MAX, FILE_LINES_MAX, FUNCTION_LINES_MAX, SHARD_FIELDS_MAX, SHARD_FILES_MAX};

pub(crate) fn sizes(tree: &Tree) -> Vec<String> {
    let mut found = Vec::new();
    for (path, code) in tree.sources() {
        let lines = code.lines().count();
        if lines > FILE_LINES_MAX {
            found
                .push(format!("{path}: {lines} lines, {FILE_LINES_MAX} at most; split it by responsibility"));
        }
        for at in occurrences(code, "fn ") {
            let Some(open) =
                code[at..].find(['{', ';']).map(|n| at + n).filter(|open| code.as_bytes()[*open] == b'{')
            else {
                continue;
            };
            let lines =
                code[open..closing(code, open)].lines().filter(|line| !line.trim().is_empty()).count();
            if lines > FUNCTION_LINES_MAX + 2 {
                found.push(format!(
                    "{path}:{}: a function of {lines} lines, {FUNCTION_LINES_MAX} at most",
                    line_of(code, at)
                ));
            }
        }
    }
    found
}

/// rustfmt limits the width of code, but not of comments.
pub(crate) fn comment_width(tree: &Tree) -> Vec<String> {
    let mut found = Vec::new();
    for (path, _) in tree.hand_written() {
        for (number, line) in (1..).zip(tree.text[path].lines()) {
            let columns = line.chars().count();
            if columns > COMMENT_COLUMNS_MAX && line.trim_start().starts_with("//") {
                found.push(format!("{path}:{number}: {columns} columns, {COMMENT_COLUMNS_MAX} at most"));
            }
        }
    }
    found
}

/// `Shard` only holds a core's components. State and logic belong to a component.
pub(crate) fn shard(tree: &Tree) -> Vec<String> {
    let broker = || tree.sources().filter(|(path, _)| path.starts_with("broker/server/src/"));
    let mut found = Vec::new();
    match broker().find_map(|(_, code)| shard_fields(code)) {
        None => found.push("`struct Shard` was not found in broker/server/src".to_owned()),
        Some(0..=SHARD_FIELDS_MAX) => {}
        Some(fields) => found.push(format!("`Shard` has {fields} fields, {SHARD_FIELDS_MAX} at most")),
    }
    let files: Vec<&str> =
        broker().filter(|(_, code)| implements_shard(code)).map(|(path, _)| path).collect();
    if files.len() > SHARD_FILES_MAX {
        found.push(format!("`impl Shard` may be in {SHARD_FILES_MAX} files, but is in {}", files.join(", ")));
    }
    found
}

fn shard_fields(code: &str) -> Option<usize> {
    let at = occurrences(code, "struct Shard").next()?;
    // Each field has one colon that is not part of a path.
    Some(code[at..closing(code, at + code[at..].find('{')?)].replace("::", "").matches(':').count())
}

fn implements_shard(code: &str) -> bool {
    let mut headers = code.lines().map(str::trim_start).filter(|line| line.starts_with("impl"));
    headers.any(|header| header.contains(" Shard {") || header.contains("::Shard {"))
}

pub(crate) fn api_files(tree: &Tree) -> Vec<String> {
    let mut found = Vec::new();
    let known = tree.code.get("protocol/src/api_key.rs").map_or("", String::as_str);
    for (path, code) in tree.sources() {
        let Some(api) = path.strip_prefix("broker/server/src/api/").filter(|rest| !rest.contains('/')) else {
            continue;
        };
        let camel: String = api
            .trim_end_matches(".rs")
            .split('_')
            .map(|word| word[..1].to_uppercase() + &word[1..])
            .collect();
        if occurrences(known, &camel).next().is_none() {
            found.push(format!("{path}: `{camel}` is not a Kafka API"));
        }
        let header: String = tree.text[path].lines().take_while(|line| line.starts_with("//!")).collect();
        if !header.contains("version") || !header.contains(|c: char| c.is_ascii_digit()) {
            found.push(format!("{path}: must start with a `//!` that names its key and versions"));
        }
        let handles = ["pub fn handle(", "pub(crate) fn handle("]
            .iter()
            .map(|face| code.matches(face).count())
            .sum::<usize>();
        if handles != 1 {
            found.push(format!("{path}: {handles} public `fn handle`, expected one"));
        }
    }
    found
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn long_files_and_functions_are_found() {
        let function = |lines| format!("fn f() {{\n{}}}\n", "g();\n".repeat(lines));
        let found = |text: &str| sizes(&Tree::of(&[("x/src/a.rs", text)])).len();
        assert_eq!([found(&function(70)), found(&function(71))], [0, 1]);
        assert_eq!([found(&"\n".repeat(800)), found(&"\n".repeat(801))], [0, 1]);
    }

    #[test]
    fn a_wide_comment_is_found() {
        let text = format!("    // {}\n    // {}", "µ".repeat(103), "x".repeat(104));
        assert_eq!(
            comment_width(&Tree::of(&[("x/tests/a.rs", &text)])),
            ["x/tests/a.rs:2: 111 columns, 110 at most"]
        );
    }

    #[test]
    fn a_shard_with_too_many_fields_or_files_is_found() {
        let found = |fields, third| {
            let own = format!(
                "struct Shard {{\n{}}}\nimpl Shard {{}}",
                "pub(crate) a: b::Map<C, D>,\n".repeat(fields)
            );
            shard(&Tree::of(&[
                ("broker/server/src/a.rs", &own),
                ("broker/server/src/b.rs", "impl Shard {}"),
                ("broker/server/src/c.rs", third),
            ]))
        };
        assert!(found(16, "impl ShardId {}").is_empty());
        assert_eq!(found(17, ""), ["`Shard` has 17 fields, 16 at most"]);
        assert_eq!(found(16, "impl Drop for super::Shard {}").len(), 1);
        assert_eq!(shard(&Tree::of(&[])), ["`struct Shard` was not found in broker/server/src"]);
    }

    #[test]
    fn an_api_file_needs_a_kafka_name_a_header_and_a_handler() {
        let found =
            |path, text| api_files(&Tree::of(&[("protocol/src/api_key.rs", "ListOffsets"), (path, text)]));
        assert!(
            found("broker/server/src/api/list_offsets.rs", "//! (2), versions 1-9.\npub fn handle() {}")
                .is_empty()
        );
        assert_eq!(found("broker/server/src/api/framing.rs", "").len(), 3);
    }
}

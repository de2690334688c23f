//! Checks of size and form: files, functions, comment lines, the binary's crate and the API files.

use crate::source::{closing, line_of, occurrences};
use crate::tree::Tree;
use crate::{BINARY_LINES_MAX, COMMENT_COLUMNS_MAX, FILE_LINES_MAX, FUNCTION_LINES_MAX};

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

/// The binary's crate depends on all the others, so almost every change compiles it again.
pub(crate) fn binary_size(tree: &Tree) -> Vec<String> {
    let files = tree.sources().filter(|(path, _)| path.starts_with("broker/src/"));
    let lines: usize = files.map(|(path, _)| tree.text[path].lines().count()).sum();
    let finding = || format!("broker/src: {lines} lines, {BINARY_LINES_MAX} at most; move code to a library");
    (lines > BINARY_LINES_MAX).then(finding).into_iter().collect()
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
    fn a_large_binary_crate_is_found() {
        let half = "\n".repeat(10_000);
        let found = |path, text| binary_size(&Tree::of(&[("broker/src/a.rs", &half), (path, text)])).len();
        assert_eq!([found("broker/src/a/b.rs", &half[1..]), found("broker/src/a/b.rs", &half)], [0, 1]);
        assert_eq!(found("broker/server/src/b.rs", &half), 0);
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

//! Checks of references between files: `mod` declarations and the links in documents.

use std::collections::BTreeSet;

use crate::source::{line_of, occurrences};
use crate::tree::Tree;

pub(crate) fn dead_files(tree: &Tree) -> Vec<String> {
    let is_root = |path: &str| {
        let (directory, name) = path.rsplit_once('/').unwrap_or(("", path));
        let last = directory.rsplit('/').next().unwrap_or_default();
        path.contains("/fuzz/")
            || name == "build.rs"
            || last == "bin"
            || (["tests", "examples"].contains(&last) && !directory.contains("/src/"))
            || (last == "src" && name == "lib.rs")
            || name == "main.rs"
    };
    let mut open: Vec<String> = tree.code.keys().filter(|path| is_root(path)).cloned().collect();
    let mut alive: BTreeSet<String> = open.iter().cloned().collect();
    while let Some(path) = open.pop() {
        let directory = path.rsplit_once('/').map_or("", |(directory, _)| directory);
        let below =
            if is_root(&path) { directory.to_owned() } else { path.trim_end_matches(".rs").to_owned() };
        // Inline tests can declare modules too, so search the entire file.
        let (text, code) = (&tree.text[&path], &tree.code_with_tests[&path]);
        let named = occurrences(code, "mod ").filter_map(|at| {
            let name = code[at + 4..].split_once(';')?.0;
            name.chars().all(|c| c == '_' || c.is_alphanumeric()).then(|| format!("{below}/{name}.rs"))
        });
        let by_path = text.split("#[path = \"").skip(1).filter_map(|rest| rest.split('"').next());
        for file in named.chain(by_path.map(|file| resolve(directory, file))) {
            if tree.code.contains_key(&file) && alive.insert(file.clone()) {
                open.push(file);
            }
        }
    }
    let dead = tree.code.keys().filter(|path| !alive.contains(*path));
    dead.map(|path| format!("{path}: not included by any `mod` declaration")).collect()
}

pub(crate) fn links(tree: &Tree) -> Vec<String> {
    let mut found = Vec::new();
    for (path, text) in tree.text.iter().filter(|(path, _)| path.ends_with(".md")) {
        let directory = path.rsplit_once('/').map_or("", |(directory, _)| directory);
        for (at, link) in links_in(text) {
            let (target, anchor) = link.split_once('#').unwrap_or((link, ""));
            let file = if target.is_empty() { path.clone() } else { resolve(directory, target) };
            if !tree.paths.contains(&file) {
                found.push(format!("{path}:{}: no file `{target}`", line_of(text, at)));
            } else if file.ends_with(".md") && !anchor.is_empty() && !has_heading(&tree.text[&file], anchor) {
                found.push(format!("{path}:{}: no heading `{link}`", line_of(text, at)));
            }
        }
    }
    found
}

/// The position and the target of each relative link.
pub(crate) fn links_in(text: &str) -> impl Iterator<Item = (usize, &str)> {
    text.match_indices("](")
        .map(|(at, _)| (at, text[at + 2..].split([')', ' ', '\n']).next().unwrap_or_default()))
        .filter(|(_, link)| !link.is_empty() && !link.contains("://") && !link.starts_with("mailto:"))
}

/// Whether GitHub gives one of the document's headings this anchor.
pub(crate) fn has_heading(text: &str, anchor: &str) -> bool {
    text.lines().filter(|line| line.starts_with('#')).any(|line| {
        let title = line.trim_start_matches('#').trim().to_lowercase().replace(' ', "-");
        title.chars().filter(|c| c.is_alphanumeric() || matches!(c, '-' | '_')).eq(anchor.chars())
    })
}

/// The path from the root of `relative`, which starts at `directory`.
pub(crate) fn resolve(directory: &str, relative: &str) -> String {
    let mut parts = Vec::new();
    for part in directory.split('/').chain(relative.split('/')) {
        match part {
            "" | "." => {}
            ".." if parts.last().is_some_and(|last| *last != "..") => _ = parts.pop(),
            _ => parts.push(part),
        }
    }
    parts.join("/")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_file_without_a_mod_declaration_is_found() {
        let tree = Tree::of(&[
            ("x/tests/it/main.rs", "mod a; // mod b;"),
            ("x/tests/it/a.rs", ""),
            ("x/tests/it/b.rs", ""),
        ]);
        assert_eq!(dead_files(&tree), ["x/tests/it/b.rs: not included by any `mod` declaration"]);
    }

    #[test]
    fn broken_links_are_found() {
        let page = "[a](../README.md#the-v1-api) [b](README.md) [c](#top)";
        let tree = Tree::of(&[("README.md", "## The `/v1` API"), ("docs/a.md", page)]);
        assert_eq!(links(&tree), ["docs/a.md:1: no file `README.md`", "docs/a.md:1: no heading `#top`"]);
    }
}

//! Checks of the manual: its index, and the references to it from outside Markdown.

use crate::references::{has_heading, links_in, resolve};
use crate::source::line_of;
use crate::tree::Tree;

const DIRECTORY: &str = "docs/";
const CONTENTS: &str = "docs/README.md";
/// These have an index of their own, and are not read as part of the manual.
const DECISIONS: &str = "docs/internals/decisions/";
/// Files whose paths are only test data, or are of other projects.
const UNCHECKED: &[&str] = &["broker/tidy/", "/vendor/"];

fn pages(tree: &Tree) -> impl Iterator<Item = (&String, &String)> {
    tree.text.iter().filter(|(path, _)| path.starts_with(DIRECTORY) && path.ends_with(".md"))
}

pub(crate) fn unlisted_pages(tree: &Tree) -> Vec<String> {
    let decisions_index = format!("{DECISIONS}README.md");
    let lists = |index: &str, page: &str| {
        let directory = index.rsplit_once('/').map_or("", |(directory, _)| directory);
        tree.text
            .get(index)
            .is_some_and(|text| links_in(text).any(|(_, link)| resolve(directory, link) == page))
    };
    pages(tree)
        .map(|(path, _)| {
            let is_decision = path.starts_with(DECISIONS) && *path != decisions_index;
            (path, if is_decision { decisions_index.as_str() } else { CONTENTS })
        })
        .filter(|(path, index)| path != index && !lists(index, path))
        .map(|(path, index)| format!("{path}: not listed in {index}"))
        .collect()
}

/// Messages, help texts, alerts, dashboards, scripts and comments name a page by its path from the root.
pub(crate) fn mentions(tree: &Tree) -> Vec<String> {
    let mut found = Vec::new();
    for (path, text) in tree.text.iter().filter(|(path, _)| !UNCHECKED.iter().any(|it| path.contains(it))) {
        for (at, _) in text.match_indices(DIRECTORY) {
            let mut parts = text[at..].split(|c: char| !c.is_alphanumeric() && !"/._-#".contains(c));
            let mention = parts.next().unwrap_or_default().trim_end_matches('.');
            let (page, anchor) = mention.split_once('#').unwrap_or((mention, ""));
            let exists = |text: &String| anchor.is_empty() || has_heading(text, anchor);
            if page.ends_with(".md") && !tree.text.get(page).is_some_and(exists) {
                found.push(format!("{path}:{}: `{mention}` does not exist", line_of(text, at)));
            }
        }
    }
    found
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_page_that_its_index_lacks_is_found() {
        let tree = Tree::of(&[
            (CONTENTS, "[a](a/a.md) [d](internals/decisions/README.md)"),
            ("docs/a/a.md", "[b](b.md)"),
            ("docs/a/b.md", ""),
            ("docs/internals/decisions/README.md", "[1](1.md)"),
            ("docs/internals/decisions/1.md", ""),
            ("docs/internals/decisions/2.md", ""),
        ]);
        assert_eq!(
            unlisted_pages(&tree),
            [
                "docs/a/b.md: not listed in docs/README.md",
                "docs/internals/decisions/2.md: not listed in docs/internals/decisions/README.md"
            ]
        );
    }

    #[test]
    fn mentions_of_missing_pages_and_headings_are_found() {
        let tree = Tree::of(&[
            ("docs/a.md", "## DiskFull"),
            ("alerts.yaml", "runbook: docs/a.md#diskfull\nrunbook: docs/a.md#other"),
            ("x.rs", "\"see docs/a.md.\" \"see docs/b.md.\" docs/{name}"),
        ]);
        assert_eq!(
            mentions(&tree),
            ["alerts.yaml:2: `docs/a.md#other` does not exist", "x.rs:1: `docs/b.md` does not exist"]
        );
    }
}

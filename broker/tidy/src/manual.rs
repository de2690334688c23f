//! Checks of the manual: its index, and the references to it from outside Markdown.

use crate::references::{has_heading, links_in, resolve};
use crate::source::line_of;
use crate::tree::Tree;

const DIRECTORY: &str = "docs/";
const CONTENTS: &str = "docs/README.md";
/// Files whose paths are only test data, or are of other projects.
const UNCHECKED: &[&str] = &["broker/tidy/", "/vendor/"];

fn pages(tree: &Tree) -> impl Iterator<Item = (&String, &String)> {
    tree.text.iter().filter(|(path, _)| path.starts_with(DIRECTORY) && path.ends_with(".md"))
}

pub(crate) fn unlisted_pages(tree: &Tree) -> Vec<String> {
    let directory = DIRECTORY.trim_end_matches('/');
    let contents = tree.text.get(CONTENTS).map_or("", String::as_str);
    let listed: Vec<String> = links_in(contents).map(|(_, link)| resolve(directory, link)).collect();
    pages(tree)
        .filter(|(path, _)| *path != CONTENTS && !listed.contains(path))
        .map(|(path, _)| format!("{path}: not listed in {CONTENTS}"))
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
        let tree = Tree::of(&[(CONTENTS, "[a](a/a.md)"), ("docs/a/a.md", "[b](b.md)"), ("docs/a/b.md", "")]);
        assert_eq!(unlisted_pages(&tree), ["docs/a/b.md: not listed in docs/README.md"]);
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

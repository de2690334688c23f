//! Checks of words that must not occur in code or in any text.

use crate::source::{line_of, occurrences};
use crate::tree::Tree;
use crate::{DOWNLOADS, PURE, WORDS};

pub(crate) fn words(tree: &Tree) -> Vec<String> {
    let mut found = Vec::new();
    for (path, code) in tree.rust_files() {
        for (word, allowed) in WORDS {
            if !allowed.iter().any(|place| path.contains(place)) {
                found.extend(
                    occurrences(code, word).map(|at| format!("{path}:{}: `{word}`", line_of(code, at))),
                );
            }
        }
        for (_, words) in PURE.iter().filter(|(place, _)| path.starts_with(place)) {
            let hits = words.iter().flat_map(|word| occurrences(code, word).map(move |at| (at, word)));
            found.extend(hits.map(|(at, word)| {
                format!("{path}:{}: `{word}` is not allowed in this crate", line_of(code, at))
            }));
        }
    }
    found
}

/// Finds references to the development environment: its paths, registry hosts and ticket numbers.
pub(crate) fn environment(tree: &Tree) -> Vec<String> {
    let foreign = [
        concat!("/wo", "rk/"),
        concat!("/ro", "ot/"),
        concat!("registry.npm", "js"),
        concat!("repo1.ma", "ven"),
        concat!("repo.ma", "ven"),
        concat!("pypi", ".org"),
        concat!("pythonhosted", ".org"),
        concat!("proxy.go", "lang"),
        concat!("static.crates", ".io"),
    ];
    let mut found = Vec::new();
    for (path, text) in tree.text.iter().filter(|(path, _)| path.as_str() != "Cargo.lock") {
        let is_download = |word: &str| DOWNLOADS.contains(&(path.as_str(), word));
        let hits = foreign.iter().filter(|word| !is_download(word)).flat_map(|word| text.match_indices(word));
        found.extend(hits.map(|(at, word)| format!("{path}:{}: `{word}`", line_of(text, at))));
        let numbered = text.match_indices("ssue ").filter(|(at, word)| {
            let rest = &text.as_bytes()[at + word.len()..];
            rest.first().is_some_and(u8::is_ascii_digit)
                || (rest.first() == Some(&b'#') && rest.get(1).is_some_and(u8::is_ascii_digit))
        });
        found.extend(numbered.map(|(at, _)| format!("{path}:{}: a ticket's number", line_of(text, at))));
    }
    found
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn banned_code_is_found_outside_comments() {
        let tree = Tree::of(&[("protocol/src/a.rs", "// todo!\ndbg!(Instant::now());")]);
        assert_eq!(
            words(&tree),
            ["protocol/src/a.rs:2: `dbg!`", "protocol/src/a.rs:2: `Instant` is not allowed in this crate"]
        );
    }

    #[test]
    fn a_machine_path_and_a_ticket_number_are_found() {
        let tree = Tree::of(&[("a.md", concat!("/ro", "ot/x\nissue", " 1"))]);
        assert_eq!(environment(&tree), [concat!("a.md:1: `/ro", "ot/`"), "a.md:2: a ticket's number"]);
    }
}

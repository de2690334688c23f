//! The check of the types' measures against the general limits, and against the ceilings of the types that
//! exceed them. A ceiling equals the type's count, so it can only fall.

use std::collections::BTreeMap;
use std::{env, fs};

use crate::measures::{Key, Measure, excesses};
use crate::tree::{Tree, root};

type Ceilings<'a> = BTreeMap<Key<'a>, usize>;

const FILE: &str = "broker/tidy/ceilings.txt";
const HEADER: &str = "# Types above the general limits. Never add or raise a number: split the type.\n\
                      # `UPDATE_CEILINGS=1 cargo tidy` lowers the numbers.\n";

pub(crate) fn types(tree: &Tree) -> Vec<String> {
    let listed = tree.text.get(FILE).map(String::as_str);
    if env::var_os("UPDATE_CEILINGS").is_none() {
        return findings(tree, listed.unwrap_or_default());
    }
    let text = lowered(tree, listed);
    fs::write(root().join(FILE), &text).expect("the tree can be written");
    findings(tree, &text)
}

fn findings(tree: &Tree, listed: &str) -> Vec<String> {
    let (counts, ceilings) = (excesses(tree), parse(listed));
    let mut found = Vec::new();
    for (key @ (_, name, measure), (count, path)) in &counts {
        let ceiling = ceilings.get(key).copied().unwrap_or(measure.limit());
        let (what, remedy) = match measure {
            Measure::Cells => ("cells that other modules can write", "make them private, and add methods"),
            Measure::Fields => ("fields", "extract a type with private fields and its own methods"),
            Measure::Files => ("files with an `impl`", "give the new code a type of its own"),
        };
        if *count > ceiling {
            found.push(format!("{path}: `{name}` has {count} {what}, {ceiling} at most; {remedy}"));
        }
    }
    for (key @ (package, name, measure), ceiling) in &ceilings {
        if counts.get(key).is_none_or(|(count, _)| count < ceiling) {
            let row = format!("{package} {name} {}={ceiling}", measure.name());
            found.push(format!("{FILE}: `{row}` is out of date; run `UPDATE_CEILINGS=1 cargo tidy`"));
        }
    }
    found
}

/// The file with each ceiling lowered to its count. If there is no file, it lists every count.
fn lowered(tree: &Tree, listed: Option<&str>) -> String {
    let ceilings = listed.map(parse);
    let mut rows: BTreeMap<_, String> = BTreeMap::new();
    for (key @ (package, name, measure), (count, _)) in excesses(tree) {
        if let Some(ceiling) = ceilings.as_ref().map_or(Some(&count), |it| it.get(&key)) {
            let row = rows.entry((package, name)).or_insert_with(|| format!("{package} {name}"));
            *row += &format!(" {}={}", measure.name(), count.min(*ceiling));
        }
    }
    rows.into_values().fold(HEADER.to_owned(), |text, row| text + &row + "\n")
}

fn parse(listed: &str) -> Ceilings<'_> {
    let mut ceilings = Ceilings::new();
    for line in listed.lines().filter(|line| !line.starts_with('#')) {
        let mut words = line.split_whitespace();
        let (Some(package), Some(name)) = (words.next(), words.next()) else { continue };
        for word in words {
            let parsed = Measure::ALL.into_iter().find_map(|measure| {
                Some((measure, word.strip_prefix(measure.name())?.strip_prefix('=')?.parse().ok()?))
            });
            let (measure, ceiling) = parsed.unwrap_or_else(|| panic!("{FILE}: `{word}` is not a ceiling"));
            ceilings.insert((package, name, measure), ceiling);
        }
    }
    ceilings
}

#[cfg(test)]
mod tests {
    use super::*;

    fn tree() -> Tree {
        let code = "struct A(pub Cell<u8>, pub Cell<u8>);\nstruct B(pub Cell<u8>);";
        Tree::of(&[("x/Cargo.toml", "name = \"p\""), ("x/src/a.rs", code)])
    }

    #[test]
    fn a_count_that_differs_from_its_ceiling_is_found() {
        assert!(findings(&tree(), "# A comment.\np A cells=2\np B cells=1").is_empty());
        assert_eq!(findings(&tree(), "p A cells=1\np B cells=1").len(), 1);
        assert_eq!(
            findings(&tree(), "p A cells=3\np C fields=20"),
            [
                "x/src/a.rs: `B` has 1 cells that other modules can write, 0 at most; make them private, and \
                 add methods",
                "broker/tidy/ceilings.txt: `p A cells=3` is out of date; run `UPDATE_CEILINGS=1 cargo tidy`",
                "broker/tidy/ceilings.txt: `p C fields=20` is out of date; run `UPDATE_CEILINGS=1 cargo tidy`",
            ]
        );
    }

    #[test]
    fn an_update_only_lowers_and_drops() {
        let rows = |listed| lowered(&tree(), listed).replace(HEADER, "");
        assert_eq!(rows(Some("p A cells=3 files=9\np C fields=20")), "p A cells=2\n");
        assert_eq!(rows(Some("p A cells=1")), "p A cells=1\n");
        assert_eq!(rows(None), "p A cells=2\np B cells=1\n");
    }
}

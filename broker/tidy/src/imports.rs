//! Checks of what may use what: the layers of the server, and import cycles in every crate.

use std::collections::BTreeSet;
use std::path::Path;

use crate::LAYERS;
use crate::source::{imports, line_of, occurrences, use_paths};
use crate::tree::Tree;

const SERVER: &str = "broker/server/src/";

/// Pairs of a module and a module that it uses.
type Uses = BTreeSet<(String, String)>;

pub(crate) fn layers(tree: &Tree) -> Vec<String> {
    let mut found = Vec::new();
    let mut uses = Uses::new();
    for (path, code) in tree.sources().filter(|(path, _)| path.starts_with(SERVER)) {
        let own: Vec<&str> = path[SERVER.len()..].trim_end_matches(".rs").split('/').collect();
        if rank(own[0]).is_none() {
            found.push(format!("{path}: `{}` has no layer; name one in broker/tidy/src/lib.rs", own[0]));
        }
        for (at, used) in imports(code, &own) {
            if let Some(why) = misuse(tree, &own, &used) {
                found.push(format!("{path}:{}: {why}", line_of(code, at)));
            }
            uses.extend(used.first().map(|first| (own[0].to_owned(), first.clone())));
        }
    }
    // Imports between layers only point down, so a cycle of modules can only be within a row.
    for a in LAYERS[1..].iter().copied().flatten() {
        for b in LAYERS[1..].iter().copied().flatten().filter(|b| a < *b) {
            if reaches(&uses, a, b) && reaches(&uses, b, a) && rank(a) == rank(b) {
                found.push(format!("`{a}` and `{b}` use each other"));
            }
        }
    }
    found
}

fn rank(module: &str) -> Option<usize> {
    LAYERS.iter().position(|layer| layer.contains(&module))
}

fn misuse(tree: &Tree, own: &[&str], used: &[String]) -> Option<String> {
    let module = used.first()?.as_str();
    if rank(module)? < rank(own[0])? {
        return Some(format!("`{}` is in a lower layer than `{module}` and may not use it", own[0]));
    }
    let name = used.get(1).filter(|_| own[0] == "api" && module == "api" && own.len() > 1)?;
    let is_other = name != own[1] && tree.code.contains_key(&format!("{SERVER}api/{name}.rs"));
    is_other.then(|| "an API file may not use another; move shared code to a lower layer".to_owned())
}

/// Finds import cycles between the files of each crate.
pub(crate) fn cycles(tree: &Tree) -> Vec<String> {
    let mut found = Vec::new();
    for (directory, _) in tree.crates() {
        let root = format!("{directory}/src/");
        let uses = file_uses(tree, &root);
        let cyclic = uses.iter().filter(|(user, used)| reaches(&uses, used, user));
        found.extend(
            cyclic.map(|(user, used)| format!("{root}{user}.rs uses `{used}`, which forms an import cycle")),
        );
    }
    found
}

/// Which file under `root` uses which. A file's uses of its own ancestor modules do not count.
fn file_uses(tree: &Tree, root: &str) -> Uses {
    let code_of = |file: &str| tree.code.get(&format!("{root}{file}.rs"));
    let file_of = |path: &[String]| {
        (1..=path.len()).rev().map(|length| path[..length].join("/")).find(|file| code_of(file).is_some())
    };
    let exports = code_of("lib").or_else(|| code_of("main")).map(|code| use_paths(code)).unwrap_or_default();
    let exported_from = |path: &[String]| file_of(exports.iter().find(|it| it.last() == path.first())?);
    let mut uses = Uses::new();
    for (path, code) in tree.sources().filter(|(path, _)| path.starts_with(root)) {
        let file = path[root.len()..].trim_end_matches(".rs");
        if ["lib", "main"].contains(&file) {
            continue;
        }
        if let Some((parent, name)) = file.rsplit_once('/')
            && code_of(parent).is_some_and(|code| uses_child(code, name))
        {
            uses.insert((parent.to_owned(), file.to_owned()));
        }
        for (_, used) in imports(code, &file.split('/').collect::<Vec<_>>()) {
            let used = file_of(&used).or_else(|| exported_from(&used));
            uses.extend(used.filter(|it| !Path::new(file).starts_with(it)).map(|it| (file.to_owned(), it)));
        }
    }
    uses
}

fn uses_child(code: &str, name: &str) -> bool {
    occurrences(code, &format!("{name}::"))
        .any(|at| !code[..at].ends_with("::") || code[..at].ends_with("self::"))
}

fn reaches(uses: &Uses, from: &str, to: &str) -> bool {
    let (mut seen, mut open) = (BTreeSet::from([from]), vec![from]);
    while let Some(next) = open.pop() {
        let used = uses.range((next.to_owned(), String::new())..).take_while(|(user, _)| user == next);
        open.extend(used.map(|(_, used)| used.as_str()).filter(|used| seen.insert(used)));
    }
    seen.contains(to)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_import_from_a_higher_layer_is_found() {
        let tree = Tree::of(&[
            ("broker/server/src/shard.rs", "use crate::api::Reply;"),
            ("broker/server/src/api.rs", "use crate::shard::Shard;"),
        ]);
        assert_eq!(
            layers(&tree),
            ["broker/server/src/shard.rs:1: `shard` is in a lower layer than `api` and may not use it"]
        );
    }

    #[test]
    fn a_cycle_through_a_child_and_a_reexport_is_found() {
        let tree = |child| {
            Tree::of(&[
                ("x/Cargo.toml", ""),
                ("x/src/lib.rs", "pub use b::B;"),
                ("x/src/a.rs", "use self::child::Child;"),
                ("x/src/a/child.rs", child),
                ("x/src/b.rs", "use crate::{a::A, c::C};"),
            ])
        };
        assert_eq!(
            cycles(&tree("use crate::B;")),
            [
                "x/src/a.rs uses `a/child`, which forms an import cycle",
                "x/src/a/child.rs uses `b`, which forms an import cycle",
                "x/src/b.rs uses `a`, which forms an import cycle",
            ]
        );
        assert!(cycles(&tree("use super::A; // crate::B")).is_empty());
    }
}

//! Finds iteration over a randomly seeded hash map or set, with which a simulation would not repeat.
//!
//! Clippy cannot tell such a map from one with a `FixedState`, and keys that clients choose need the random
//! seed. This check goes by names: it sees a field in its module and that module's children, and a variable
//! in its function. A comment that starts with `// Any order:` exempts the statement below it.

use std::collections::BTreeSet;

use crate::ON_CORES;
use crate::items::until;
use crate::source::{identifiers, line_of, occurrences};
use crate::tree::Tree;

pub(crate) fn iterations(tree: &Tree) -> Vec<String> {
    let mut found = BTreeSet::new();
    for directory in ON_CORES {
        let files: Vec<_> = tree.product_sources(directory).collect();
        let mut types = vec!["HashMap", "HashSet"];
        for line in files.iter().flat_map(|(_, code)| code.lines()).filter(|line| line.contains("Hash")) {
            if let Some((_, alias)) = line.split_once("type ")
                && random_maps(alias, &types).next().is_some()
            {
                types.extend(identifiers(alias).next());
            }
        }
        for &(path, code) in &files {
            let mut report = |path, code, from, name: &str| {
                for line in iterated(code, from, name) {
                    if !is_exempt(&tree.text[path], line) {
                        found.insert(format!("{path}:{line}: `{name}` has a random order; use a B-tree"));
                    }
                }
            };
            let children = path.replace(".rs", "/");
            for at in random_maps(code, &types) {
                let is_field = code[..at].rfind("struct ") > code[..at].rfind("fn ");
                match declared_name(&code[..at]) {
                    Some(name) if is_field => {
                        for &(user, code) in
                            files.iter().filter(|it| it.0 == path || it.0.starts_with(&children))
                        {
                            report(user, code, 0, &format!(".{name}"));
                        }
                    }
                    Some(name) => report(path, up_to_next_function(code, at), at, name),
                    None => {}
                }
            }
        }
    }
    found.into_iter().collect()
}

/// The positions at which one of `types` is named with its default hasher.
fn random_maps<'a>(code: &'a str, types: &'a [&str]) -> impl Iterator<Item = usize> {
    let named = types.iter().flat_map(|name| occurrences(code, name));
    named.filter(|at| !until(&code[*at..], b",;={})>").contains("FixedState"))
}

/// The field or variable whose type or value follows `before`.
fn declared_name(before: &str) -> Option<&str> {
    let statement = before.rsplit([';', '{', '}']).next()?.trim_start();
    if let Some((pattern, values)) = statement.strip_prefix("let ").and_then(|it| it.split_once('=')) {
        let position = if pattern.starts_with('(') { values.matches(',').count() } else { 0 };
        return identifiers(pattern).filter(|it| *it != "mut").nth(position);
    }
    match statement.rsplit_once(": ") {
        Some((name, rest)) if !rest.contains("->") => identifiers(name).last(),
        None if statement.contains("struct ") => Some("0"),
        _ => None,
    }
}

/// The lines after the position `from` that iterate over `name`, or over a variable that borrows it.
fn iterated(code: &str, from: usize, name: &str) -> Vec<usize> {
    let mut lines = Vec::new();
    for at in occurrences(code, name).filter(|at| *at > from && !code[..*at].ends_with('.')) {
        let statement = code[..at].rsplit([';', '{', '}']).next().unwrap_or_default().trim_start();
        let mut rest = code[at + name.len()..].trim_start();
        while let Some(more) = ACCESSORS.iter().find_map(|it| rest.strip_prefix(it)) {
            rest = more.trim_start();
        }
        let method = rest.strip_prefix('.').and_then(|it| identifiers(it).next());
        let is_loop = statement.starts_with("for ") && rest.starts_with('{');
        if is_loop || method.is_some_and(|it| ITERATORS.contains(&it)) {
            lines.push(line_of(code, at - statement.len()));
        } else if rest.starts_with(';')
            && let Some(variable) = declared_name(statement)
        {
            lines.extend(iterated(up_to_next_function(code, at), at, variable));
        }
    }
    lines
}

fn up_to_next_function(code: &str, at: usize) -> &str {
    occurrences(&code[at..], "fn ").next().map_or(code, |next| &code[..at + next])
}

fn is_exempt(text: &str, line: usize) -> bool {
    text.lines().take(line - 1).last().is_some_and(|above| above.contains("// Any order:"))
}

const ACCESSORS: &[&str] = &[".borrow()", ".borrow_mut()", ".take()"];
const ITERATORS: &[&str] = &[
    "difference",
    "drain",
    "extract_if",
    "intersection",
    "into_iter",
    "into_keys",
    "into_values",
    "iter",
    "iter_mut",
    "keys",
    "retain",
    "symmetric_difference",
    "union",
    "values",
    "values_mut",
];

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_iteration_over_a_random_map_is_found() {
        for (declaration, body, expected) in [
            ("struct A { m: HashMap<K, V> }", "self.m\n.iter().min()", 1),
            ("struct A { m: HashMap<K, V> }", "for it in &self.m {}", 1),
            ("struct A { m: HashMap<K, V> }", "self.m.get(k); m.iter()", 0),
            ("struct A { m: HashMap<K, V> }", "// Any order: a sum.\nself.m.values().sum()", 0),
            ("struct A { m: HashMap<K, V, FixedState> }", "self.m.iter()", 0),
            ("struct A(RefCell<HashSet<K>>);", "let mut s = self.0.borrow_mut(); s.drain()", 1),
            ("type M = HashMap<K, V>;\nstruct A { m: M }", "self.m.keys()", 1),
            ("", "let s: HashSet<_> = v.collect(); s.into_iter()", 1),
            ("", "let (v, mut s) = (Vec::new(), HashSet::new()); s.iter()", 1),
            ("", "let (v, mut s) = (Vec::new(), HashSet::new()); v.iter()", 0),
            ("fn g(m: &HashMap<K, V>) { m.keys() }\nfn h(m: &[K]) { m.iter() }", "", 1),
        ] {
            let child = format!("fn f() {{\n{body}\n}}");
            let tree = Tree::of(&[("storage/src/a.rs", declaration), ("storage/src/a/b.rs", &child)]);
            assert_eq!(iterations(&tree).len(), expected, "{declaration} {body}");
        }
    }
}

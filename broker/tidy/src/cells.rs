//! Finds cells, locks and atomics that other modules can write. Their owner cannot keep an invariant.

use std::collections::BTreeMap;

use crate::items::Items;
use crate::source::identifiers;
use crate::tree::Tree;
use crate::{TOOLS, WRITABLE_CELLS};

pub(crate) fn writable(tree: &Tree) -> Vec<String> {
    findings(tree, WRITABLE_CELLS)
}

fn findings(tree: &Tree, exceptions: &[(&str, &str, usize)]) -> Vec<String> {
    let (counts, mut found) = (counts(tree), Vec::new());
    for (&(package, name), &(count, path)) in &counts {
        let allowed = exceptions.iter().find(|it| (it.0, it.1) == (package, name)).map_or(0, |it| it.2);
        if count > allowed {
            found.push(format!("{path}: `{name}` exposes {count}, {allowed} at most; add methods instead"));
        }
    }
    for &(package, name, allowed) in exceptions {
        let count = counts.get(&(package, name)).map_or(0, |it| it.0);
        if count < allowed {
            found.push(format!("`{name}` of {package} now exposes {count}; update `WRITABLE_CELLS`"));
        }
    }
    found
}

/// The number of writable cells and the file, by package and by the name of a type or function.
fn counts(tree: &Tree) -> BTreeMap<(&str, &str), (usize, &str)> {
    let mut found = BTreeMap::new();
    for (directory, package) in tree.packages().filter(|(_, package)| !TOOLS.contains(package)) {
        let mut items = Items::default();
        tree.product_sources(directory).for_each(|(path, code)| items.read(path, code));
        let mut cells = CELLS.to_vec();
        while let Some((name, _)) = items
            .aliases
            .iter()
            .find(|(name, definition)| !cells.contains(name) && has_cell(definition, &cells))
        {
            cells.push(name);
        }
        let mut add = |path, name| found.entry((package, name)).or_insert((0, path)).0 += 1;
        for it in &items.types {
            for _ in it.fields.iter().filter(|it| it.is_visible && has_cell(it.declared_type, &cells)) {
                add(it.path, it.name);
            }
        }
        for it in items.functions.iter().filter(|it| it.is_visible && has_cell(it.result, &cells)) {
            add(it.path, it.owner);
        }
    }
    found
}

/// Whether the holder of this type can write through it. A lock of `()` has nothing to write.
fn has_cell(declared_type: &str, cells: &[&str]) -> bool {
    let text = declared_type.replace("Mutex<()>", "").replace("MutexGuard<'_, ()>", "");
    identifiers(&text).any(|name| {
        let is_atomic = name.strip_prefix("Atomic").is_some_and(|it| it.starts_with(['B', 'I', 'P', 'U']));
        is_atomic || cells.contains(&name)
    })
}

const CELLS: &[&str] = &[
    "Cell",
    "RefCell",
    "OnceCell",
    "UnsafeCell",
    "Mutex",
    "RwLock",
    "OnceLock",
    "RefMut",
    "MutexGuard",
    "RwLockWriteGuard",
];

#[cfg(test)]
mod tests {
    use super::*;

    fn measured(files: &[(&str, &str)]) -> Vec<String> {
        let tree = Tree::of(&[&[("x/Cargo.toml", "name = \"x\"")], files].concat());
        counts(&tree).into_iter().map(|((_, name), (count, _))| format!("{name} {count}")).collect()
    }

    #[test]
    fn cells_that_other_modules_can_write_are_counted() {
        let code = "type Table = Rc<Inner>;\ntype Inner = RefCell<u8>;\n\
            struct A { pub a: Cell<u8>, pub(super) b: Option<Arc<AtomicU8>>, pub(in crate::c) c: Table,\n\
            d: Cell<u8>, pub e: Counter }\n\
            pub struct B(pub(crate) Mutex<u8>);\n\
            impl B {\npub fn a(&self) -> &Cell<u8> {}\npub(crate) async fn b(&self) -> RefMut<'_, u8> {}\n\
            fn c(&self) -> &Cell<u8> {}\npub fn d(&self, e: &Cell<u8>) -> MutexGuard<'_, ()> {}\n}\n\
            pub fn f() -> Table {}\npub enum G { H(Rc<Cell<u8>>), I }";
        assert_eq!(measured(&[("x/src/a.rs", code)]), ["A 3", "B 3", "G 1", "f 1"]);
    }

    #[test]
    fn tests_and_tools_are_not_measured() {
        let code = "struct A(pub Cell<u8>);";
        let files = [
            ("x/src/lib.rs", "#[cfg(test)]\npub(crate) mod fake;"),
            ("x/src/fake.rs", code),
            ("x/src/fake/disk.rs", code),
            ("x/src/a.rs", "#[cfg(test)]\npub mod fake {\nstruct A(pub Cell<u8>);\n}"),
            ("x/tests/a.rs", code),
            ("y/Cargo.toml", "name = \"simulator\""),
            ("y/src/a.rs", code),
        ];
        assert!(measured(&files).is_empty());
    }

    #[test]
    fn a_count_that_differs_from_its_exception_is_found() {
        let code = "struct A(pub Cell<u8>, pub Cell<u8>);\nstruct B(pub Cell<u8>);";
        let tree = Tree::of(&[("x/Cargo.toml", "name = \"p\""), ("x/src/a.rs", code)]);
        assert!(findings(&tree, &[("p", "A", 2), ("p", "B", 1)]).is_empty());
        assert_eq!(findings(&tree, &[("p", "A", 1), ("p", "B", 1)]).len(), 1);
        assert_eq!(
            findings(&tree, &[("p", "A", 3), ("p", "C", 1)]),
            [
                "x/src/a.rs: `B` exposes 1, 0 at most; add methods instead",
                "`A` of p now exposes 2; update `WRITABLE_CELLS`",
                "`C` of p now exposes 0; update `WRITABLE_CELLS`",
            ]
        );
    }
}

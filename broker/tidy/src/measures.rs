//! What is measured of each type of the product: its exposed cells, its fields and its `impl` files.

use std::collections::{BTreeMap, BTreeSet};

use crate::items::{Field, Items, Type};
use crate::source::{identifiers, occurrences};
use crate::tree::Tree;
use crate::{FIELDS_MAX, IMPL_FILES_MAX, TOOLS};

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Measure {
    Cells,
    Fields,
    Files,
}

impl Measure {
    pub(crate) const ALL: [Self; 3] = [Self::Cells, Self::Fields, Self::Files];

    pub(crate) fn name(self) -> &'static str {
        ["cells", "fields", "files"][self as usize]
    }

    pub(crate) fn limit(self) -> usize {
        [0, FIELDS_MAX, IMPL_FILES_MAX][self as usize]
    }
}

/// A package, the name of a type in it, and a measure.
pub(crate) type Key<'a> = (&'a str, &'a str, Measure);

/// Each count above its general limit, with the type's file. Counts of types with the same key are added.
pub(crate) fn excesses(tree: &Tree) -> BTreeMap<Key<'_>, (usize, &str)> {
    let mut found = BTreeMap::new();
    for (directory, package) in tree.packages().filter(|(_, package)| !TOOLS.contains(package)) {
        let mut add = |path, name, measure: Measure, count| {
            if count > measure.limit() {
                found.entry((package, name, measure)).or_insert((0, path)).0 += count;
            }
        };
        let mut items = Items::default();
        tree.product_sources(directory).for_each(|(path, code)| items.read(path, code));
        let types = Types::new(&items);
        for (index, it) in items.types.iter().enumerate() {
            let cells = it.fields.iter().filter(|it| it.is_visible && types.has_cell(it.declared_type));
            add(it.path, it.name, Measure::Cells, cells.count());
            add(it.path, it.name, Measure::Files, types.impls[index].files.len());
            if !it.is_enum && !types.is_plain_data(index) {
                add(it.path, it.name, Measure::Fields, types.field_count(index, &[]));
            }
        }
        for it in items.functions.iter().filter(|it| it.is_visible && types.has_cell(it.result)) {
            add(it.path, it.owner, Measure::Cells, 1);
        }
    }
    found
}

/// The types of one crate.
struct Types<'a> {
    items: &'a Items<'a>,
    /// In the order of `items.types`.
    impls: Vec<Impls<'a>>,
    /// The type names in the signatures of functions.
    passed: BTreeSet<&'a str>,
    cell_aliases: Vec<&'a str>,
}

#[derive(Clone, Default)]
struct Impls<'a> {
    files: BTreeSet<&'a str>,
    has_methods: bool,
    mutates: bool,
}

impl<'a> Types<'a> {
    fn new(items: &'a Items<'a>) -> Self {
        let mut impls = vec![Impls::default(); items.types.len()];
        for block in &items.impls {
            let Some(index) = items.resolve(block.path, block.name) else { continue };
            impls[index].files.insert(block.path);
            impls[index].has_methods |= occurrences(block.body, "self").next().is_some();
            impls[index].mutates |=
                occurrences(block.body, "&mut self").any(|at| !block.body[at..].starts_with("&mut self."));
        }
        let signatures = items.functions.iter().flat_map(|it| [it.parameters, it.result]);
        let passed =
            signatures.flat_map(identifiers).filter(|it| it.as_bytes()[0].is_ascii_uppercase()).collect();
        let mut types = Self { items, impls, passed, cell_aliases: Vec::new() };
        while let Some((name, _)) = items
            .aliases
            .iter()
            .find(|(name, definition)| !types.cell_aliases.contains(name) && types.has_cell(definition))
        {
            types.cell_aliases.push(name);
        }
        types
    }

    /// Whether the holder of this type can write through it. A lock of `()` has nothing to write.
    fn has_cell(&self, declared_type: &str) -> bool {
        let text = declared_type.replace("Mutex<()>", "").replace("MutexGuard<'_, ()>", "");
        identifiers(&text).any(|name| {
            let is_atomic =
                name.strip_prefix("Atomic").is_some_and(|it| it.starts_with(['B', 'I', 'P', 'U']));
            is_atomic || CELLS.contains(&name) || self.cell_aliases.contains(&name)
        })
    }

    /// Whether a struct only carries values, as settings, flags and documents do. It then has no invariant
    /// that grows with its fields: it holds no cell and no component, and either its fields are an external
    /// format, or they are all visible and it is a value: `Clone`, or not changed by any method.
    fn is_plain_data(&self, index: usize) -> bool {
        let Type { attributes, fields, .. } = &self.items.types[index];
        let is_state = |it: &Field<'_>| {
            self.has_cell(it.declared_type)
                || identifiers(it.declared_type).any(|name| HANDLES.contains(&name))
        };
        let is_format = identifiers(attributes).any(|name| FORMATS.contains(&name));
        let is_value = identifiers(attributes).any(|name| name == "Clone") || !self.impls[index].mutates;
        let is_open = is_value && fields.iter().all(|it| it.is_visible);
        !fields.iter().any(is_state) && (is_format || is_open)
    }

    fn field_count(&self, index: usize, holders: &[usize]) -> usize {
        let fields = self.items.types[index].fields.iter();
        fields.map(|field| self.weight(field, &[holders, &[index]].concat())).sum()
    }

    /// The number of fields that a field stands for. A struct that only groups fields hides none of them:
    /// it stands for all of its fields if it has no methods, and for the visible ones if it is embedded. It
    /// is more than a group if functions pass it around, as a value or with its methods.
    fn weight(&self, field: &Field<'_>, holders: &[usize]) -> usize {
        let paths = field.declared_type.split(|c: char| !matches!(c, '_' | ':') && !c.is_alphanumeric());
        let names = paths.map(|path| (path, path.rsplit(':').next().unwrap_or(path)));
        let mut held = names.filter(|(_, name)| name.starts_with(char::is_uppercase));
        let is_container = |name| ["Arc", "Box", "Option", "Rc"].contains(&name) || CELLS.contains(&name);
        let (qualified, name) = held.find(|(_, name)| !is_container(*name)).unwrap_or_default();
        if INSTRUMENTS.contains(&name) {
            return 0;
        }
        let holder = &self.items.types[holders[holders.len() - 1]];
        let Some(index) = self.items.resolve(holder.path, qualified).filter(|it| !holders.contains(it))
        else {
            return 1;
        };
        let inner = &self.items.types[index];
        let is_shared = ["&", "Rc<", "Arc<"].iter().any(|pointer| field.declared_type.contains(pointer));
        let has_methods = self.impls[index].has_methods;
        if inner.is_enum || (self.passed.contains(name) && (has_methods || self.is_plain_data(index))) {
            1
        } else if !has_methods {
            self.field_count(index, holders).max(1)
        } else if is_shared {
            1
        } else {
            let visible = inner.fields.iter().filter(|it| it.is_visible);
            visible.map(|it| self.weight(it, &[holders, &[index]].concat())).sum::<usize>().max(1)
        }
    }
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
const HANDLES: &[&str] = &["Rc", "Weak", "dyn", "mut"];
const FORMATS: &[&str] = &["Args", "Parser", "Serialize", "Deserialize"];
/// Nothing but a scrape reads a metric, so it is not state.
const INSTRUMENTS: &[&str] = &["Counter", "Gauge", "Histogram"];

#[cfg(test)]
mod tests {
    use super::*;

    fn measured(measure: Measure, files: &[(&str, &str)]) -> Vec<String> {
        let tree = Tree::of(&[&[("x/Cargo.toml", "name = \"x\"")], files].concat());
        let found = excesses(&tree).into_iter().filter(|((.., it), _)| *it == measure);
        found.map(|((_, name, _), (count, _))| format!("{name} {count}")).collect()
    }

    fn fields(code: &str) -> Vec<String> {
        measured(Measure::Fields, &[("x/src/a.rs", code)])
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
        assert_eq!(measured(Measure::Cells, &[("x/src/a.rs", code)]), ["A 3", "B 3", "G 1", "f 1"]);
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
        assert!(measured(Measure::Cells, &files).is_empty());
    }

    #[test]
    fn a_wrapper_hides_no_field() {
        let holder =
            |field, inner| fields(&format!("struct A {{ {}b: {field} }}\n\n{inner}", "a: u8,".repeat(15)));
        let methods = "\nimpl B {\nfn f(&self) {}\n}";
        assert!(holder("u8", String::new()).is_empty());
        assert_eq!(holder("B", "struct B { pub c: u8, pub d: u8 }".to_owned()), ["A 17"]);
        assert_eq!(holder("Rc<RefCell<B>>", "struct B { c: u8, d: u8 }".to_owned()), ["A 17"]);
        assert_eq!(holder("B", format!("struct B {{ pub c: Rc<C>, pub d: u8 }}{methods}")), ["A 17"]);
        assert!(holder("B", format!("struct B {{ c: Rc<C>, d: u8 }}{methods}")).is_empty());
        assert!(holder("B", "struct B { pub c: u8, pub d: u8 }\nfn f(b: B) {}".to_owned()).is_empty());
    }

    #[test]
    fn plain_data_and_metrics_may_grow() {
        let of = |before: &str, field: &str, after: &str| {
            fields(&format!("{before}\nstruct A {{ {} }}\n{after}", field.repeat(17))).len()
        };
        assert_eq!(of("", "pub a: u8,", ""), 0);
        assert_eq!(of("#[derive(Args)]", "a: u8,", ""), 0);
        assert_eq!(of("", "a: RefCell<Histogram>, pub b: Counter,", ""), 0);
        assert_eq!(of("", "a: u8,", ""), 1);
        assert_eq!(of("", "pub a: Rc<B>,", ""), 1);
        assert_eq!(of("", "pub a: u8,", "impl A {\nfn f(&mut self) {}\n}"), 1);
    }

    #[test]
    fn impl_files_are_counted_for_the_nearest_type() {
        let (own, other) = ("struct A;\nimpl A {}\nimpl A {}", "impl A {}");
        let files = [
            ("x/src/a.rs", own),
            ("x/src/a/b.rs", other),
            ("x/src/a/c.rs", other),
            ("x/src/a/d.rs", "impl Drop for A {}"),
            ("x/src/e.rs", own),
            ("x/src/e/f.rs", other),
        ];
        assert_eq!(measured(Measure::Files, &files), ["A 3"]);
    }
}

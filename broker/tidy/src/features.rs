//! The check that every Cargo command enables the same features of third-party crates, so that none of them
//! compiles a crate that another has compiled already.

use std::collections::{BTreeMap, BTreeSet};
use std::process::Command;
use std::{env, fs};

use crate::tree::{Tree, root};
use crate::{BUILT_PACKAGES, FEATURES_PACKAGE};

/// A package as Cargo compiles it. Build scripts and macros run on the host, and have their own features.
#[derive(Clone, Default, PartialEq, Eq, PartialOrd, Ord)]
struct Unit {
    name: String,
    /// Empty for a member of the workspace.
    version: String,
    is_host: bool,
}

#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
struct Edge {
    dependent: Unit,
    is_dev: bool,
}

/// The packages that a command selects.
struct Selection<'a> {
    /// `None` selects every member.
    package: Option<&'a str>,
    is_test: bool,
}

/// The output of `cargo tree`.
#[derive(Default)]
struct Graph {
    features: BTreeMap<Unit, BTreeSet<String>>,
    dependencies: BTreeMap<Edge, BTreeSet<Unit>>,
}

/// The units that a command compiles, each with the edges that lead to it.
type Dependents<'a> = BTreeMap<&'a Unit, BTreeSet<&'a Edge>>;

/// Runs Cargo only if an input has changed since the check last passed.
pub(crate) fn one_set(tree: &Tree) -> Vec<String> {
    let is_input = |path: &str| path.contains("Cargo.") || path.starts_with("broker/tidy/src/");
    let inputs: String =
        tree.text.iter().filter(|(path, _)| is_input(path)).map(|(_, it)| it.as_str()).collect();
    let passed = env::current_exe().expect("the test has a file").with_extension("passed");
    if fs::read_to_string(&passed).is_ok_and(|text| text == inputs) {
        return Vec::new();
    }
    let found = resolve_and_compare(tree);
    if found.is_empty() {
        fs::write(passed, inputs).expect("the target directory can be written");
    }
    found
}

fn resolve_and_compare(tree: &Tree) -> Vec<String> {
    let version = cargo(&["-vV"]);
    let host = version.lines().find_map(|line| line.strip_prefix("host: ")).expect("Cargo names its host");
    // Without a target, Cargo merges the host's and the target's unit of a package.
    let common = ["tree", "--locked", "--charset=ascii", "--format={p}|{f}", "--target", host];
    differences(tree, &|selection| {
        let package = selection.package.map_or("--workspace".to_owned(), |name| format!("--package={name}"));
        let edges = if selection.is_test { "--edges=normal,build,dev" } else { "--edges=normal,build" };
        cargo(&[&common[..], &[&package, edges]].concat())
    })
}

/// Cargo uses the network only to download the locked crates that a fresh clone lacks.
fn cargo(arguments: &[&str]) -> String {
    let mut command = Command::new(env!("CARGO"));
    let output = command.arg("--color=never").args(arguments).current_dir(root()).output();
    let output = output.expect("Cargo has built this test");
    assert!(output.status.success(), "{command:?} failed: {}", String::from_utf8_lossy(&output.stderr));
    String::from_utf8_lossy(&output.stdout).into_owned()
}

/// Compares each command with the tests of the whole workspace, which enable the most features.
///
/// A run of Cargo takes most of a second, so most are avoided: a unit has all of its features if its
/// dependents include a set that has enabled all of them before.
fn differences(tree: &Tree, cargo_tree: &dyn Fn(&Selection<'_>) -> String) -> Vec<String> {
    let everything = Selection { package: None, is_test: true };
    let full = Graph::parse(&cargo_tree(&everything));
    let mut sufficient = vec![full.dependents(&everything)];
    let mut selections: Vec<_> = selections(tree).map(|it| (full.dependents(&it), it)).collect();
    selections.sort_by_key(|(dependents, _)| dependents.len());
    let mut found = BTreeMap::new();
    for (mut dependents, selection) in selections {
        let has_features = dependents.keys().any(|unit| unit.name == FEATURES_PACKAGE);
        dependents.retain(|unit, _| !unit.version.is_empty() && !full.features[unit].is_empty());
        let is_settled = |(unit, edges): (&&Unit, &BTreeSet<&Edge>)| {
            sufficient.iter().any(|known| known.get(unit).is_some_and(|known| known.is_subset(edges)))
        };
        if dependents.iter().all(is_settled) {
            continue;
        }
        let graph = Graph::parse(&cargo_tree(&selection));
        let command = selection.command();
        for (unit, features) in graph.features.iter().filter(|(unit, _)| !unit.version.is_empty()) {
            if *features != full.features[unit] && has_features {
                let finding = || lacks_features(&command, unit, &full.features[unit]);
                found.entry(unit.clone()).or_insert_with(finding);
            } else if *features != full.features[unit] {
                let name = selection.package.unwrap_or_default().to_owned();
                let finding =
                    format!("`{command}` lacks features; make `{name}` depend on `{FEATURES_PACKAGE}`");
                found.insert(Unit { name, ..Unit::default() }, finding);
            }
        }
        dependents.retain(|unit, _| graph.features.get(unit) == full.features.get(unit));
        sufficient.push(dependents);
    }
    found.into_values().chain(features_of_members(&full)).collect()
}

/// The crate `features` cannot request these, so each selection would compile the dependents again.
fn features_of_members(full: &Graph) -> impl Iterator<Item = String> {
    let members =
        full.features.iter().filter(|(unit, features)| unit.version.is_empty() && !features.is_empty());
    members.map(|(unit, features)| format!("`cargo test` enables {features:?} of the member `{}`", unit.name))
}

fn selections(tree: &Tree) -> impl Iterator<Item = Selection<'_>> {
    let builds = BUILT_PACKAGES.iter().map(|package| Some(*package)).chain([None]);
    let tests = tree.packages().map(|(_, package)| Selection { package: Some(package), is_test: true });
    builds.map(|package| Selection { package, is_test: false }).chain(tests)
}

fn lacks_features(command: &str, unit: &Unit, features: &BTreeSet<String>) -> String {
    let section = if unit.is_host { "build-dependencies" } else { "dependencies" };
    format!(
        "`{command}` builds `{} {}` with fewer features than `cargo test`; enable {:?} in [{section}] of \
         broker/features/Cargo.toml",
        unit.name,
        unit.version,
        Vec::from_iter(features)
    )
}

impl Selection<'_> {
    fn command(&self) -> String {
        let package = self.package.map(|name| format!(" -p {name}")).unwrap_or_default();
        format!("cargo {}{package}", if self.is_test { "test" } else { "build" })
    }
}

impl Graph {
    fn parse(output: &str) -> Self {
        let mut graph = Self::default();
        // The ancestors of the current line, each with the section of its manifest that is being listed.
        let mut ancestors: Vec<(Unit, &str)> = Vec::new();
        for line in output.lines().filter(|line| !line.is_empty()) {
            let text = line.trim_start_matches(['|', '`', '-', ' ']);
            let depth = (line.len() - text.len()) / 4;
            let Some((package, features)) = text.trim_end_matches(" (*)").rsplit_once('|') else {
                ancestors[depth].1 = text;
                continue;
            };
            ancestors.truncate(depth);
            let mut words = package.split(' ').map(str::to_owned);
            let unit = Unit {
                name: words.next().unwrap_or_default(),
                version: words.next().filter(|_| !package.contains(" (/")).unwrap_or_default(),
                is_host: package.contains("(proc-macro)")
                    || ancestors.last().is_some_and(|(it, section)| it.is_host || section.contains("build")),
            };
            if let Some((dependent, section)) = ancestors.last() {
                let edge = Edge { dependent: dependent.clone(), is_dev: section.contains("dev") };
                graph.dependencies.entry(edge).or_default().insert(unit.clone());
            }
            graph.features.insert(unit.clone(), features.split_terminator(',').map(str::to_owned).collect());
            ancestors.push((unit, ""));
        }
        graph
    }

    fn dependents(&self, selection: &Selection<'_>) -> Dependents<'_> {
        let is_selected =
            |unit: &Unit| unit.version.is_empty() && selection.package.is_none_or(|name| name == unit.name);
        let mut open: Vec<&Unit> = self.features.keys().filter(|unit| is_selected(unit)).collect();
        let mut found: Dependents<'_> = open.iter().map(|unit| (*unit, BTreeSet::new())).collect();
        while let Some(next) = open.pop() {
            let edges = self.dependencies.range(Edge { dependent: next.clone(), is_dev: false }..);
            for (edge, units) in edges.take_while(|(edge, _)| edge.dependent == *next) {
                if edge.is_dev && !(selection.is_test && is_selected(next)) {
                    continue;
                }
                for unit in units {
                    if !found.contains_key(unit) {
                        open.push(unit);
                    }
                    found.entry(unit).or_default().insert(edge);
                }
            }
        }
        found
    }
}

#[cfg(test)]
mod tests {
    use std::cell::RefCell;

    use super::*;

    const WORKSPACE: &str = "\
a v1 (/a)|
|-- features v1 (/features)|
|   `-- x v1|std
`-- y v1|std
[build-dependencies]
`-- x v1|alloc

b v1 (/b)|
`-- x v1|std (*)
[dev-dependencies]
`-- support v1 (/support)|

c v1 (/c)|
|-- features v1 (/features)| (*)
`-- m v1 (proc-macro)|
    `-- x v1|alloc (*)
";

    /// The findings and the commands that were resolved, given the trees of `b` and `c`.
    fn check(b: &str, c: &str) -> (Vec<String>, Vec<String>) {
        let tree = Tree::of(&[
            ("b/Cargo.toml", "name = \"b\""),
            ("c/Cargo.toml", "name = \"c\""),
            ("support/Cargo.toml", "name = \"support\""),
        ]);
        let commands = RefCell::new(Vec::new());
        let found = differences(&tree, &|selection| {
            commands.borrow_mut().push(selection.command());
            match selection.package {
                Some("b") => b.to_owned(),
                Some("c") => c.to_owned(),
                _ => WORKSPACE.to_owned(),
            }
        });
        (found, commands.into_inner())
    }

    #[test]
    fn missing_features_are_found_separately_for_host_and_target() {
        let c = "c v1 (/c)|\n|-- x v1|std\n`-- m v1 (proc-macro)|\n    `-- x v1|";
        assert_eq!(
            check("", c).0,
            ["`cargo test -p c` builds `x v1` with fewer features than `cargo test`; enable [\"alloc\"] in \
              [build-dependencies] of broker/features/Cargo.toml"]
        );
    }

    #[test]
    fn a_member_that_needs_the_features_crate_is_found() {
        let b = "b v1 (/b)|\n`-- x v1|";
        assert_eq!(check(b, "").0, ["`cargo test -p b` lacks features; make `b` depend on `features`"]);
    }

    #[test]
    fn a_feature_of_a_member_is_found() {
        let full = Graph::parse(&WORKSPACE.replace("(/support)|", "(/support)|wire"));
        let found = Vec::from_iter(features_of_members(&full));
        assert_eq!(found, ["`cargo test` enables {\"wire\"} of the member `support`"]);
    }

    #[test]
    fn a_command_is_resolved_only_if_its_features_are_in_doubt() {
        let b = "b v1 (/b)|\n`-- x v1|std";
        let c = "c v1 (/c)|\n|-- x v1|std\n`-- m v1 (proc-macro)|\n    `-- x v1|alloc";
        let (found, commands) = check(b, c);
        assert!(found.is_empty(), "{found:?}");
        assert_eq!(commands, ["cargo test", "cargo test -p b", "cargo test -p c"]);
    }
}

//! Checks of the crates' dependencies.

use crate::source::occurrences;
use crate::tree::{Tree, package_name};
use crate::{CRATES, WORKSPACE_HACK};

struct Dependency<'a> {
    name: &'a str,
    /// `dependencies`, `dev-dependencies` and so on.
    section: &'a str,
}

fn dependencies(manifest: &str) -> Vec<Dependency<'_>> {
    let (mut section, mut found) = ("", Vec::new());
    for line in manifest.lines() {
        if line.starts_with('[') {
            section = line.trim_matches(['[', ']']);
        } else if section.ends_with("dependencies") && line.starts_with(char::is_alphabetic) {
            found.extend(line.split(['=', '.', ' ']).next().map(|name| Dependency { name, section }));
        }
    }
    found
}

/// Finds dependencies that `CRATES` does not allow.
pub(crate) fn crates(tree: &Tree) -> Vec<String> {
    let mut found = Vec::new();
    for (directory, manifest) in tree.crates() {
        let Some((_, _, allowed)) = CRATES.iter().find(|(place, ..)| *place == directory) else {
            found.push(format!("{directory}/Cargo.toml: this crate is not listed in broker/tidy/src/lib.rs"));
            continue;
        };
        for Dependency { name, section } in dependencies(manifest) {
            let is_ours = name != WORKSPACE_HACK && CRATES.iter().any(|(_, package, _)| *package == name);
            if is_ours && !section.contains("dev-") && !allowed.contains(&name) {
                found.push(format!("{directory}/Cargo.toml: may not depend on `{name}`"));
            }
            let is_kernel_crate = ["glommio", "io-uring"].contains(&name);
            if is_kernel_crate && !["broker/reactor", "bench-harness"].contains(&directory) {
                found.push(format!("{directory}/Cargo.toml: only broker/reactor may depend on `{name}`"));
            }
        }
    }
    found
}

/// Finds dependencies that a crate's code does not name, and those of the workspace that no crate has.
pub(crate) fn unused_dependencies(tree: &Tree) -> Vec<String> {
    let mut found = Vec::new();
    for (directory, manifest) in tree.crates().filter(|(_, it)| package_name(it) != WORKSPACE_HACK) {
        let code = |parts: &[&str], with_tests: bool| -> String {
            let prefixes: Vec<String> = parts.iter().map(|part| format!("{directory}/{part}")).collect();
            let files = if with_tests { &tree.code_with_tests } else { &tree.code };
            let own = files.iter().filter(|(path, _)| prefixes.iter().any(|it| path.starts_with(it)));
            own.map(|(_, code)| code.as_str()).collect()
        };
        let (product, all) = (code(&["src/", "build.rs"], false), code(&["src/", "tests/"], true));
        for Dependency { name, section } in dependencies(manifest) {
            let code = if section.contains("dev-") { &all } else { &product };
            if name != WORKSPACE_HACK && !names_crate(code, name) {
                found.push(format!("{directory}/Cargo.toml: `{name}` in [{section}] is not used"));
            }
        }
    }
    let of_crates: Vec<_> = tree.crates().flat_map(|(_, manifest)| dependencies(manifest)).collect();
    let of_workspace = dependencies(tree.text.get("Cargo.toml").map_or("", String::as_str));
    let unused = of_workspace.iter().filter(|it| of_crates.iter().all(|used| used.name != it.name));
    found.extend(unused.map(|it| format!("Cargo.toml: no crate depends on `{}`", it.name)));
    found
}

fn names_crate(code: &str, package: &str) -> bool {
    let name = if package == "broker" { "millstream".to_owned() } else { package.replace('-', "_") };
    occurrences(code, &name).any(|at| {
        let (before, after) = (&code[..at], &code[at + name.len()..]);
        let is_path = after.starts_with("::") && (!before.ends_with("::") || before.ends_with(" ::"));
        is_path || before.ends_with("use ")
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn forbidden_dependencies_and_unlisted_crates_are_found() {
        let manifest = "[dependencies]\nstorage = 1\nglommio = 1\n[dev-dependencies]\ncluster = 1";
        assert_eq!(
            crates(&Tree::of(&[("protocol/Cargo.toml", manifest), ("x/Cargo.toml", "")])),
            [
                "protocol/Cargo.toml: may not depend on `storage`",
                "protocol/Cargo.toml: only broker/reactor may depend on `glommio`",
                "x/Cargo.toml: this crate is not listed in broker/tidy/src/lib.rs",
            ]
        );
    }

    #[test]
    fn the_workspace_hack_is_neither_used_nor_a_user() {
        let tree = Tree::of(&[
            ("f/Cargo.toml", "[package]\nname = \"workspace-hack\"\n[dependencies]\na = 1"),
            ("x/Cargo.toml", "[dev-dependencies]\nworkspace-hack.workspace = true"),
        ]);
        assert!(unused_dependencies(&tree).is_empty());
    }

    #[test]
    fn unused_dependencies_are_found() {
        let tree = Tree::of(&[
            ("Cargo.toml", "[workspace.dependencies]\na-b = 1\nf = 1"),
            ("x/Cargo.toml", "[dependencies]\na-b = 1\nc = 1\nd = 1\n[dev-dependencies]\nd = 1\ne = 1"),
            ("x/src/lib.rs", "use a_b::A; use crate::c::C; // e::E\n#[cfg(test)] mod tests { use d::D; }"),
        ]);
        assert_eq!(
            unused_dependencies(&tree),
            [
                "x/Cargo.toml: `c` in [dependencies] is not used",
                "x/Cargo.toml: `d` in [dependencies] is not used",
                "x/Cargo.toml: `e` in [dev-dependencies] is not used",
                "Cargo.toml: no crate depends on `f`",
            ]
        );
    }
}

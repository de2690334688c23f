//! The repository as text.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::Path;

use crate::source::{blanked, identifiers, occurrences, without_tests};

#[derive(Default)]
pub(crate) struct Tree {
    /// The path from the root of every file and directory.
    pub(crate) paths: BTreeSet<String>,
    /// The contents of every text file.
    pub(crate) text: BTreeMap<String, String>,
    /// Every .rs file with comments and strings blanked.
    pub(crate) code_with_tests: BTreeMap<String, String>,
    /// Every .rs file with comments and strings blanked, up to its inline tests.
    pub(crate) code: BTreeMap<String, String>,
}

impl Tree {
    pub(crate) fn read() -> Self {
        let mut tree = Self::default();
        tree.walk(root(), root());
        tree
    }

    /// A tree of the given paths and contents, for testing a check.
    pub(crate) fn of(files: &[(&str, &str)]) -> Self {
        let mut tree = Self::default();
        for (path, text) in files {
            tree.insert(path, (*text).to_owned());
        }
        tree
    }

    fn walk(&mut self, root: &Path, directory: &Path) {
        for entry in fs::read_dir(directory).expect("the tree can be listed") {
            let path = entry.expect("the tree can be listed").path();
            let name = path.file_name().and_then(|name| name.to_str()).unwrap_or_default();
            let is_build_output = name == "target" && (directory == root || !directory.ends_with("src"));
            if is_build_output || matches!(name, ".git" | "node_modules" | "millstream-data" | "__pycache__")
            {
                continue;
            }
            let name = path.strip_prefix(root).expect("found under the root").to_string_lossy();
            self.paths.insert(name.to_string());
            if path.is_symlink() {
                continue;
            }
            if path.is_dir() {
                self.walk(root, &path);
            } else if let Ok(text) = fs::read_to_string(&path) {
                self.insert(&name, text);
            }
        }
    }

    fn insert(&mut self, path: &str, text: String) {
        if path.ends_with(".rs") {
            let code = blanked(&text);
            self.code.insert(path.to_owned(), without_tests(&code).to_owned());
            self.code_with_tests.insert(path.to_owned(), code);
        }
        self.paths.insert(path.to_owned());
        self.text.insert(path.to_owned(), text);
    }

    pub(crate) fn rust_files(&self) -> impl Iterator<Item = (&str, &str)> {
        self.code.iter().map(|(path, code)| (path.as_str(), code.as_str()))
    }

    /// The files in the crates' `src` directories.
    pub(crate) fn sources(&self) -> impl Iterator<Item = (&str, &str)> {
        self.rust_files().filter(|(path, _)| path.contains("/src/"))
    }

    /// The sources of a crate, without the modules that only its tests compile.
    pub(crate) fn product_sources(&self, directory: &str) -> impl Iterator<Item = (&str, &str)> {
        let prefix = format!("{directory}/src/");
        let files: Vec<_> = self.sources().filter(|(path, _)| path.starts_with(&prefix)).collect();
        let mut of_tests = Vec::new();
        for (path, code) in &files {
            let parent =
                path.trim_end_matches("/lib.rs").trim_end_matches("/main.rs").trim_end_matches(".rs");
            for at in occurrences(code, "#[cfg(test)]") {
                let mut item = identifiers(code[at..].split([';', '{']).next().unwrap_or_default());
                let name = item.find(|word| *word == "mod").and_then(|_| item.next());
                of_tests.extend(name.map(|name| format!("{parent}/{name}")));
            }
        }
        files.into_iter().filter(move |(path, _)| {
            !of_tests.iter().any(|it| path.strip_prefix(it).is_some_and(|rest| rest.starts_with(['.', '/'])))
        })
    }

    /// The directory and the package name of each crate of the workspace.
    pub(crate) fn packages(&self) -> impl Iterator<Item = (&str, &str)> {
        self.crates().map(|(directory, manifest)| (directory, package_name(manifest)))
    }

    /// The directory and the manifest of each crate of the workspace.
    pub(crate) fn crates(&self) -> impl Iterator<Item = (&str, &str)> {
        let members = self.text.iter().filter(|(path, _)| !path.contains("/fuzz/"));
        members.filter_map(|(path, text)| Some((path.strip_suffix("/Cargo.toml")?, text.as_str())))
    }
}

pub(crate) fn root() -> &'static Path {
    let here = Path::new(env!("CARGO_MANIFEST_DIR"));
    here.ancestors().nth(2).expect("broker/tidy is inside the workspace")
}

pub(crate) fn package_name(manifest: &str) -> &str {
    manifest.lines().find_map(|line| line.strip_prefix("name = ")).unwrap_or_default().trim_matches('"')
}

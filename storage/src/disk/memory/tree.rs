//! The in-memory directory tree: visible entries, entries on stable storage, and the changes in between.

use std::collections::{BTreeMap, BTreeSet};
use std::io;

use super::random::Random;

/// An inode number. Numbers are never reused.
pub(super) type Node = u64;

pub(super) const ROOT: Node = 0;

#[derive(Clone, Default)]
struct Directory {
    visible: BTreeMap<String, Node>,
    durable: BTreeMap<String, Node>,
}

/// A journaled change of directory entries: a rename, a creation (no source) or a removal (no target).
#[derive(Clone)]
struct Move {
    node: Node,
    from: Option<(Node, String)>,
    to: Option<(Node, String)>,
}

impl Move {
    fn touches(&self, directory: Node) -> bool {
        [&self.from, &self.to].into_iter().flatten().any(|(touched, _)| *touched == directory)
    }

    fn apply(
        &self,
        names: &mut BTreeMap<Node, Directory>,
        pick: fn(&mut Directory) -> &mut BTreeMap<String, Node>,
    ) {
        if let Some((directory, name)) = &self.from {
            let held = pick(names.entry(*directory).or_default());
            if held.get(name) == Some(&self.node) {
                held.remove(name);
            }
        }
        if let Some((directory, name)) = &self.to {
            pick(names.entry(*directory).or_default()).insert(name.clone(), self.node);
        }
    }
}

#[derive(Clone)]
pub(super) struct Tree {
    directories: BTreeMap<Node, Directory>,
    moves: Vec<Move>,
    next: Node,
}

impl Default for Tree {
    fn default() -> Self {
        Self {
            directories: BTreeMap::from([(ROOT, Directory::default())]),
            moves: Vec::new(),
            next: ROOT + 1,
        }
    }
}

impl Tree {
    pub(super) fn find(&self, path: &str) -> io::Result<Node> {
        let mut node = ROOT;
        for name in path.split('/').filter(|_| !path.is_empty()) {
            check_name(name)?;
            let directory = self.directories.get(&node).ok_or(io::ErrorKind::NotADirectory)?;
            node = *directory.visible.get(name).ok_or(io::ErrorKind::NotFound)?;
        }
        Ok(node)
    }

    pub(super) fn is_directory(&self, node: Node) -> bool {
        self.directories.contains_key(&node)
    }

    pub(super) fn names(&self, directory: Node) -> impl Iterator<Item = (&String, &Node)> {
        self.directories.get(&directory).into_iter().flat_map(|directory| &directory.visible)
    }

    pub(super) fn create_file(&mut self, path: &str) -> io::Result<Node> {
        let place = self.place(path)?;
        let node = self.next;
        self.next += 1;
        self.change(Move { node, from: None, to: Some(place) });
        Ok(node)
    }

    pub(super) fn create_directory(&mut self, path: &str) -> io::Result<()> {
        match self.find(path) {
            Ok(node) if self.is_directory(node) => return Ok(()),
            Ok(_) => return Err(io::ErrorKind::AlreadyExists.into()),
            Err(error) if error.kind() == io::ErrorKind::NotFound => {}
            Err(error) => return Err(error),
        }
        let node = self.create_file(path)?;
        self.directories.insert(node, Directory::default());
        Ok(())
    }

    pub(super) fn rename(&mut self, from: &str, to: &str) -> io::Result<()> {
        let node = self.find(from)?;
        if from == to {
            return Ok(());
        }
        if to.strip_prefix(from).is_some_and(|rest| rest.starts_with('/')) {
            return Err(io::ErrorKind::InvalidInput.into());
        }
        if !self.is_directory(node) && self.find(to).is_ok_and(|target| self.is_directory(target)) {
            return Err(io::ErrorKind::IsADirectory.into());
        }
        if self.is_directory(node) && self.find(to).is_ok() {
            return Err(io::ErrorKind::AlreadyExists.into());
        }
        let (from, to) = (self.place(from)?, self.place(to)?);
        self.change(Move { node, from: Some(from), to: Some(to) });
        Ok(())
    }

    pub(super) fn remove(&mut self, path: &str) -> io::Result<()> {
        let node = self.find(path)?;
        if self.directories.get(&node).is_some_and(|directory| !directory.visible.is_empty()) {
            return Err(io::ErrorKind::DirectoryNotEmpty.into());
        }
        let from = self.place(path)?;
        self.change(Move { node, from: Some(from), to: None });
        Ok(())
    }

    /// Fsyncs a directory. A rename between two directories becomes durable as soon as either is fsynced.
    pub(super) fn sync(&mut self, directory: Node) {
        let moves = std::mem::take(&mut self.moves);
        for change in moves {
            if change.touches(directory) {
                change.apply(&mut self.directories, |directory| &mut directory.durable);
            } else {
                self.moves.push(change);
            }
        }
    }

    /// The tree after a power loss: each directory keeps a prefix of its unsynced changes.
    pub(super) fn after_power_loss(&self, random: &mut Random) -> Self {
        let mut surviving = self.clone();
        let directories: Vec<Node> = surviving.directories.keys().copied().collect();
        for directory in directories {
            let unsynced = surviving.moves.iter().filter(|change| change.touches(directory)).count();
            let mut kept = random.below(unsynced as u64 + 1);
            let moves = std::mem::take(&mut surviving.moves);
            for change in moves {
                if !change.touches(directory) {
                    surviving.moves.push(change);
                } else if kept > 0 {
                    kept -= 1;
                    change.apply(&mut surviving.directories, |directory| &mut directory.durable);
                }
            }
        }
        for directory in surviving.directories.values_mut() {
            directory.visible = directory.durable.clone();
        }
        surviving.forget_unreachable();
        surviving
    }

    /// Files that a visible or durable directory entry still refers to.
    pub(super) fn reachable(&self) -> BTreeSet<Node> {
        let named = self
            .directories
            .values()
            .flat_map(|directory| directory.visible.values().chain(directory.durable.values()));
        named.copied().chain(self.moves.iter().map(|change| change.node)).collect()
    }

    pub(super) fn visible_files(&self) -> BTreeSet<Node> {
        self.directories.values().flat_map(|directory| directory.visible.values().copied()).collect()
    }

    pub(super) fn is_durable(&self, path: &str) -> bool {
        self.find(path).is_ok_and(|node| !self.moves.iter().any(|change| change.node == node))
    }

    /// All paths, with each directory before its content.
    pub(super) fn paths(&self) -> Vec<(String, Node)> {
        let mut found = vec![(String::new(), ROOT)];
        let mut at = 0;
        while at < found.len() {
            let (path, node) = found[at].clone();
            let join = |name: &str| if path.is_empty() { name.to_owned() } else { format!("{path}/{name}") };
            found.extend(self.names(node).map(|(name, child)| (join(name), *child)));
            at += 1;
        }
        found.remove(0);
        found.sort();
        found
    }

    fn forget_unreachable(&mut self) {
        let mut live: BTreeSet<Node> = self.paths().into_iter().map(|(_, node)| node).collect();
        live.insert(ROOT);
        self.directories.retain(|node, _| live.contains(node));
    }

    fn place(&self, path: &str) -> io::Result<(Node, String)> {
        let (parent, name) = path.rsplit_once('/').unwrap_or(("", path));
        check_name(name)?;
        let parent = self.find(parent)?;
        if !self.is_directory(parent) {
            return Err(io::ErrorKind::NotADirectory.into());
        }
        Ok((parent, name.to_owned()))
    }

    fn change(&mut self, change: Move) {
        change.apply(&mut self.directories, |directory| &mut directory.visible);
        self.moves.push(change);
    }
}

fn check_name(name: &str) -> io::Result<()> {
    let is_bad = name.is_empty() || name == "." || name == ".." || name.len() > 255;
    if is_bad { Err(io::ErrorKind::InvalidInput.into()) } else { Ok(()) }
}

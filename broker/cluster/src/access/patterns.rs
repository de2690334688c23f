//! A map from resource patterns to values, queried by resource name. Literal names are in a hash map,
//! prefixes in a radix tree.

use std::collections::HashMap;

use super::words::{PatternType, ResourceType, WILDCARD};

/// The nodes of all trees are stored in one vector, so dropping a deep tree does not recurse.
#[derive(Clone, Debug)]
pub(super) struct Patterns<T> {
    kinds: Vec<OfKind<T>>,
    branches: Vec<Branch<T>>,
    /// Indexes of unused nodes.
    spare: Vec<usize>,
}

#[derive(Clone, Debug)]
struct OfKind<T> {
    kind: ResourceType,
    literal: HashMap<Box<[u8]>, T>,
    root: usize,
}

#[derive(Clone, Debug, Default)]
struct Branch<T> {
    /// The bytes that this node adds to its parent's prefix.
    label: Box<[u8]>,
    /// The value for the prefix that ends at this node.
    prefixed: T,
    /// The children, sorted by the first byte of their labels.
    next: Vec<(u8, usize)>,
}

/// The resource pattern of an ACL.
#[derive(Clone, Copy, Debug)]
pub(super) struct Pattern<'a> {
    pub(super) resource_type: ResourceType,
    pub(super) pattern_type: PatternType,
    pub(super) name: &'a str,
}

/// A value that is removed from the map when it becomes empty.
pub(super) trait Content: Default {
    fn is_empty(&self) -> bool;
}

impl<T: Content> Patterns<T> {
    /// Visits the values of the patterns that match a name or, for a prefix, that match every name with that
    /// prefix.
    pub(super) fn visit<'a>(
        &'a self,
        kind: ResourceType,
        (name, pattern_type): (&[u8], PatternType),
        mut see: impl FnMut(&'a T),
    ) {
        let Some(of) = self.of(kind) else { return };
        if pattern_type == PatternType::Literal {
            of.literal.get(name).into_iter().for_each(&mut see);
        }
        let (mut branch, mut rest) = (&self.branches[of.root], name);
        loop {
            see(&branch.prefixed);
            let Some(next) = rest.first().and_then(|first| branch.after(*first)) else { return };
            branch = &self.branches[next];
            let Some(behind) = rest.strip_prefix(&*branch.label) else { return };
            rest = behind;
        }
    }

    pub(super) fn get(&self, pattern: Pattern<'_>) -> Option<&T> {
        let (path, is_prefix) = pattern.path();
        let of = self.of(pattern.resource_type)?;
        if !is_prefix {
            return of.literal.get(path);
        }
        let (mut branch, mut rest) = (&self.branches[of.root], path);
        while let Some(first) = rest.first() {
            branch = &self.branches[branch.after(*first)?];
            rest = rest.strip_prefix(&*branch.label)?;
        }
        Some(&branch.prefixed)
    }

    /// Updates a pattern's value and removes it if it becomes empty.
    pub(super) fn change(&mut self, pattern: Pattern<'_>, change: impl FnOnce(&mut T)) {
        let (path, is_prefix) = pattern.path();
        let of = self.of_or_new(pattern.resource_type);
        if !is_prefix {
            let literal = &mut self.kinds[of].literal;
            let content = literal.entry(path.into()).or_default();
            change(content);
            if content.is_empty() {
                literal.remove(path);
            }
            return;
        }
        let mut way = self.way(self.kinds[of].root, path);
        change(&mut self.branches[way[way.len() - 1]].prefixed);
        while let [.., above, last] = way[..]
            && self.branches[last].is_empty()
        {
            self.branches[above].next.retain(|(_, next)| *next != last);
            self.branches[last] = Branch::default();
            self.spare.push(last);
            way.pop();
        }
    }

    /// Returns the nodes from the root to the end of `path`, creating the missing ones.
    fn way(&mut self, root: usize, path: &[u8]) -> Vec<usize> {
        let (mut way, mut at, mut rest) = (vec![root], root, path);
        while let Some(&first) = rest.first() {
            let next = match self.branches[at].after(first) {
                Some(next) => self.split(at, next, rest),
                None => {
                    let next = self.add(Branch { label: rest.into(), ..Branch::default() });
                    self.branches[at].put(first, next);
                    next
                }
            };
            rest = &rest[self.branches[next].label.len()..];
            way.push(next);
            at = next;
        }
        way
    }

    /// Returns the node at which `path` continues after `above`: `below`, or a new node for the prefix that
    /// `below`'s label shares with `path`.
    fn split(&mut self, above: usize, below: usize, path: &[u8]) -> usize {
        let label = std::mem::take(&mut self.branches[below].label);
        let shared = label.iter().zip(path).take_while(|(one, other)| one == other).count();
        if shared == label.len() {
            self.branches[below].label = label;
            return below;
        }
        self.branches[below].label = label[shared..].into();
        let between =
            Branch { label: label[..shared].into(), next: vec![(label[shared], below)], ..Branch::default() };
        let between = self.add(between);
        self.branches[above].put(label[0], between);
        between
    }

    fn add(&mut self, branch: Branch<T>) -> usize {
        if let Some(at) = self.spare.pop() {
            self.branches[at] = branch;
            return at;
        }
        self.branches.push(branch);
        self.branches.len() - 1
    }

    /// Whether the predicate holds for any pattern, passed as name and type. `*` is the prefix of all names.
    pub(super) fn any(
        &self,
        kind: ResourceType,
        mut is_wanted: impl FnMut((&[u8], PatternType), &T) -> bool,
    ) -> bool {
        let Some(of) = self.of(kind) else { return false };
        if of.literal.iter().any(|(name, content)| is_wanted((name, PatternType::Literal), content)) {
            return true;
        }
        let mut left = vec![(of.root, 0)];
        let mut name = Vec::new();
        while let Some((at, length)) = left.pop() {
            let branch = &self.branches[at];
            name.truncate(length);
            name.extend_from_slice(&branch.label);
            if is_wanted((&name, PatternType::Prefixed), &branch.prefixed) {
                return true;
            }
            left.extend(branch.next.iter().map(|(_, next)| (*next, name.len())));
        }
        false
    }

    pub(super) fn is_empty(&self) -> bool {
        self.kinds.iter().all(|of| of.literal.is_empty() && self.branches[of.root].is_empty())
    }

    fn of(&self, kind: ResourceType) -> Option<&OfKind<T>> {
        self.kinds.iter().find(|of| of.kind == kind)
    }

    fn of_or_new(&mut self, kind: ResourceType) -> usize {
        self.kinds.iter().position(|of| of.kind == kind).unwrap_or_else(|| {
            let root = self.add(Branch::default());
            self.kinds.push(OfKind { kind, literal: HashMap::new(), root });
            self.kinds.len() - 1
        })
    }
}

impl<T: Content> Branch<T> {
    fn after(&self, first: u8) -> Option<usize> {
        self.next.binary_search_by_key(&first, |(first, _)| *first).ok().map(|at| self.next[at].1)
    }

    fn put(&mut self, first: u8, next: usize) {
        match self.next.binary_search_by_key(&first, |(first, _)| *first) {
            Ok(at) => self.next[at].1 = next,
            Err(at) => self.next.insert(at, (first, next)),
        }
    }

    fn is_empty(&self) -> bool {
        self.prefixed.is_empty() && self.next.is_empty()
    }
}

impl<T> Default for Patterns<T> {
    fn default() -> Self {
        Self { kinds: Vec::new(), branches: Vec::new(), spare: Vec::new() }
    }
}

impl<'a> Pattern<'a> {
    /// The name's bytes, and whether it is a prefix. The literal `*` is the prefix of all names.
    fn path(self) -> (&'a [u8], bool) {
        match self.pattern_type {
            PatternType::Literal if self.name == WILDCARD => (&[], true),
            PatternType::Literal => (self.name.as_bytes(), false),
            PatternType::Prefixed => (self.name.as_bytes(), true),
        }
    }
}

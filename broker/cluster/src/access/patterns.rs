//! Something for each name and each beginning of names, found by a name: names by their hash, beginnings in one walk through a tree
//! of their bytes.

use std::collections::HashMap;

use super::words::{PatternType, ResourceType, WILDCARD};

/// The trees of all types of resources lie in one place: none is so deep that it could not be left.
#[derive(Clone, Debug)]
pub(super) struct Patterns<T> {
    kinds: Vec<OfKind<T>>,
    branches: Vec<Branch<T>>,
    /// Branches that are in no tree any more.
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
    /// What names have here beyond what the branch above has.
    label: Box<[u8]>,
    /// Of all names that come by here.
    prefixed: T,
    /// What is next, by its first byte, in that order.
    next: Vec<(u8, usize)>,
}

/// Which resources something is about.
#[derive(Clone, Copy, Debug)]
pub(super) struct Pattern<'a> {
    pub(super) resource_type: ResourceType,
    pub(super) pattern_type: PatternType,
    pub(super) name: &'a str,
}

/// What can be nothing, and is then not kept.
pub(super) trait Content: Default {
    fn is_empty(&self) -> bool;
}

impl<T: Content> Patterns<T> {
    /// What those patterns have that hold for a name; or for all names that begin so, if the name is a prefix.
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

    /// Changes what a pattern has. What is empty then goes.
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

    /// The branches from the root to where a path ends, made where they are missing.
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

    /// What a path goes on with behind `above`: `below`, or a new branch for the first bytes of its label that the path has, too.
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

    /// Whether something holds for any pattern, which is told as name and type. `*` is the prefix of all names.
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

//! A map from resource patterns to values, queried by resource name. Literal names are in a hash map,
//! prefixes in a radix tree.

use std::collections::HashMap;

use super::codes::{PatternType, ResourceType, WILDCARD};

/// The nodes of all trees are stored in one vector, so dropping a deep tree does not recurse.
#[derive(Clone, Debug)]
pub(super) struct Patterns<T> {
    kinds: Vec<TypeIndex<T>>,
    nodes: Vec<Node<T>>,
    /// Indexes of unused nodes.
    free_nodes: Vec<usize>,
}

#[derive(Clone, Debug)]
struct TypeIndex<T> {
    kind: ResourceType,
    literal: HashMap<Box<[u8]>, T>,
    root: usize,
}

#[derive(Clone, Debug, Default)]
struct Node<T> {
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
        mut visitor: impl FnMut(&'a T),
    ) {
        let Some(of) = self.of(kind) else { return };
        if pattern_type == PatternType::Literal {
            of.literal.get(name).into_iter().for_each(&mut visitor);
        }
        let (mut node, mut rest) = (&self.nodes[of.root], name);
        loop {
            visitor(&node.prefixed);
            let Some(next) = rest.first().and_then(|first| node.child(*first)) else { return };
            node = &self.nodes[next];
            let Some(remainder) = rest.strip_prefix(&*node.label) else { return };
            rest = remainder;
        }
    }

    pub(super) fn get(&self, pattern: Pattern<'_>) -> Option<&T> {
        let (path, is_prefix) = pattern.path();
        let of = self.of(pattern.resource_type)?;
        if !is_prefix {
            return of.literal.get(path);
        }
        let (mut node, mut rest) = (&self.nodes[of.root], path);
        while let Some(first) = rest.first() {
            node = &self.nodes[node.child(*first)?];
            rest = rest.strip_prefix(&*node.label)?;
        }
        Some(&node.prefixed)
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
        let mut trail = self.trail(self.kinds[of].root, path);
        change(&mut self.nodes[trail[trail.len() - 1]].prefixed);
        while let [.., above, last] = trail[..]
            && self.nodes[last].is_empty()
        {
            self.nodes[above].next.retain(|(_, next)| *next != last);
            self.nodes[last] = Node::default();
            self.free_nodes.push(last);
            trail.pop();
        }
    }

    /// Returns the nodes from the root to the end of `path`, creating the missing ones.
    fn trail(&mut self, root: usize, path: &[u8]) -> Vec<usize> {
        let (mut trail, mut at, mut rest) = (vec![root], root, path);
        while let Some(&first) = rest.first() {
            let next = match self.nodes[at].child(first) {
                Some(next) => self.split(at, next, rest),
                None => {
                    let next = self.add(Node { label: rest.into(), ..Node::default() });
                    self.nodes[at].set_child(first, next);
                    next
                }
            };
            rest = &rest[self.nodes[next].label.len()..];
            trail.push(next);
            at = next;
        }
        trail
    }

    /// Returns the node at which `path` continues after `above`: `below`, or a new node for the prefix that
    /// `below`'s label shares with `path`.
    fn split(&mut self, above: usize, below: usize, path: &[u8]) -> usize {
        let label = std::mem::take(&mut self.nodes[below].label);
        let shared = label.iter().zip(path).take_while(|(one, other)| one == other).count();
        if shared == label.len() {
            self.nodes[below].label = label;
            return below;
        }
        self.nodes[below].label = label[shared..].into();
        let between =
            Node { label: label[..shared].into(), next: vec![(label[shared], below)], ..Node::default() };
        let between = self.add(between);
        self.nodes[above].set_child(label[0], between);
        between
    }

    fn add(&mut self, node: Node<T>) -> usize {
        if let Some(at) = self.free_nodes.pop() {
            self.nodes[at] = node;
            return at;
        }
        self.nodes.push(node);
        self.nodes.len() - 1
    }

    /// Whether the predicate holds for any pattern, passed as name and type. `*` is the prefix of all names.
    pub(super) fn any(
        &self,
        kind: ResourceType,
        mut is_wanted: impl FnMut((&[u8], PatternType), &T) -> bool,
    ) -> bool {
        let Some(of) = self.of(kind) else { return false };
        // Any order: the predicate has no side effects.
        if of.literal.iter().any(|(name, content)| is_wanted((name, PatternType::Literal), content)) {
            return true;
        }
        let mut left = vec![(of.root, 0)];
        let mut name = Vec::new();
        while let Some((at, length)) = left.pop() {
            let node = &self.nodes[at];
            name.truncate(length);
            name.extend_from_slice(&node.label);
            if is_wanted((&name, PatternType::Prefixed), &node.prefixed) {
                return true;
            }
            left.extend(node.next.iter().map(|(_, next)| (*next, name.len())));
        }
        false
    }

    pub(super) fn is_empty(&self) -> bool {
        self.kinds.iter().all(|of| of.literal.is_empty() && self.nodes[of.root].is_empty())
    }

    fn of(&self, kind: ResourceType) -> Option<&TypeIndex<T>> {
        self.kinds.iter().find(|of| of.kind == kind)
    }

    fn of_or_new(&mut self, kind: ResourceType) -> usize {
        self.kinds.iter().position(|of| of.kind == kind).unwrap_or_else(|| {
            let root = self.add(Node::default());
            self.kinds.push(TypeIndex { kind, literal: HashMap::new(), root });
            self.kinds.len() - 1
        })
    }
}

impl<T: Content> Node<T> {
    fn child(&self, first: u8) -> Option<usize> {
        self.next.binary_search_by_key(&first, |(first, _)| *first).ok().map(|at| self.next[at].1)
    }

    fn set_child(&mut self, first: u8, next: usize) {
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
        Self { kinds: Vec::new(), nodes: Vec::new(), free_nodes: Vec::new() }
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

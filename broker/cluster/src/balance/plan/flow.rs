//! Maximum flow, by Dinic's algorithm. It uses the shortest paths first.

use std::collections::VecDeque;

pub(super) const SOURCE: usize = 0;
pub(super) const SINK: usize = 1;

pub(super) struct Network {
    /// Each edge is followed by its reverse, so their indexes differ in the lowest bit.
    edges: Vec<Edge>,
    /// By node: the edges that leave it.
    outgoing: Vec<Vec<usize>>,
}

struct Edge {
    to: usize,
    unused: u32,
}

impl Network {
    pub(super) fn new() -> Self {
        Self { edges: Vec::new(), outgoing: vec![Vec::new(); 2] }
    }

    pub(super) fn add_node(&mut self) -> usize {
        self.outgoing.push(Vec::new());
        self.outgoing.len() - 1
    }

    pub(super) fn add_edge(&mut self, from: usize, to: usize, capacity: u32) -> usize {
        let edge = self.edges.len();
        self.edges.extend([Edge { to, unused: capacity }, Edge { to: from, unused: 0 }]);
        self.outgoing[from].push(edge);
        self.outgoing[to].push(edge ^ 1);
        edge
    }

    pub(super) fn has_flow(&self, edge: usize) -> bool {
        self.edges[edge ^ 1].unused > 0
    }

    /// Sends as much as possible from the source to the sink.
    pub(super) fn saturate(&mut self) {
        while let Some(distances) = self.distances() {
            let mut cursors = vec![0; self.outgoing.len()];
            while self.push(SOURCE, &distances, &mut cursors) {}
        }
    }

    /// Returns each node's distance from the source, if the sink can still be reached.
    fn distances(&self) -> Option<Vec<usize>> {
        let mut distances = vec![usize::MAX; self.outgoing.len()];
        distances[SOURCE] = 0;
        let mut queue = VecDeque::from([SOURCE]);
        while let Some(node) = queue.pop_front() {
            for edge in self.outgoing[node].iter().map(|edge| &self.edges[*edge]) {
                if edge.unused > 0 && distances[edge.to] == usize::MAX {
                    distances[edge.to] = distances[node] + 1;
                    if edge.to == SINK {
                        return Some(distances);
                    }
                    queue.push_back(edge.to);
                }
            }
        }
        None
    }

    /// Sends one unit along a shortest path. A node's cursor skips the edges that lead nowhere.
    fn push(&mut self, node: usize, distances: &[usize], cursors: &mut [usize]) -> bool {
        if node == SINK {
            return true;
        }
        while let Some(&edge) = self.outgoing[node].get(cursors[node]) {
            let Edge { to, unused } = self.edges[edge];
            if unused > 0 && distances[to] == distances[node] + 1 && self.push(to, distances, cursors) {
                self.edges[edge].unused -= 1;
                self.edges[edge ^ 1].unused += 1;
                return true;
            }
            cursors[node] += 1;
        }
        false
    }
}

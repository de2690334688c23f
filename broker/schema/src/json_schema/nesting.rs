//! Refuses a schema that applies subschemas to one value without end, or too deeply to be validated.

use super::graph::{Graph, NodeId};
use crate::error::SchemaError;

pub(super) fn check(graph: &Graph) -> Result<(), SchemaError> {
    let mut heights = vec![None; graph.nodes.len()];
    let fits = (0..graph.nodes.len() as u32).all(|id| height(graph, NodeId(id), 0, &mut heights).is_some());
    fits.then_some(()).ok_or_else(|| {
        SchemaError(format!(
            "references and combinations form a cycle that reads no part of the value, or are nested more \
             than {DEPTH_MAX} deep"
        ))
    })
}

/// The length of the longest chain from a node. `None` if that exceeds the limit, as a cycle does.
fn height(graph: &Graph, id: NodeId, depth: usize, heights: &mut [Option<usize>]) -> Option<usize> {
    if depth > DEPTH_MAX {
        return None;
    }
    let known = heights[id.0 as usize].or_else(|| {
        graph[id].in_place().try_fold(0, |max, it| Some(max.max(1 + height(graph, it, depth + 1, heights)?)))
    });
    heights[id.0 as usize] = known;
    known.filter(|height| depth + height <= DEPTH_MAX)
}

const DEPTH_MAX: usize = 200;

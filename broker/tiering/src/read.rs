//! What a reader makes of downloaded bytes: where a segment's chunks are, and the batches in each.

mod chunk;
mod segment_map;
#[cfg(test)]
mod tests;

pub use chunk::{Chunk, ChunkContent, ChunkRange};
pub use segment_map::SegmentMap;

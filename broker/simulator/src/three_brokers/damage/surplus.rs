//! What the files hold beyond the layout. No read notices it, so a scrub must heal it before the next crash.

use super::Run;
use super::plan::DIRECTORY;
use crate::node::Node;
use crate::stored_log::base_offsets;

const GARBAGE: &[u8] = b"what another program has appended";

impl Run {
    /// Appends to a sealed segment of a running broker, or adds a stray file within that segment's offsets.
    pub(super) fn add_surplus_and_heal(&mut self) {
        let node = self.random.below(self.nodes.len() as u64) as usize;
        let (disk, path) =
            (self.nodes[node].disk.clone(), |offset: i64| format!("{DIRECTORY}/{offset:020}.log"));
        let bases = base_offsets(&disk, DIRECTORY);
        let at = self.random.below(bases.len().max(2) as u64 - 1) as usize;
        let Some(&[base_offset, next_offset]) = bases.get(at..at + 2) else { return };
        let is_stray = base_offset + 1 < next_offset && self.random.one_in(2);
        let target = path(base_offset + i64::from(is_stray));
        self.world.trace(format_args!("node {}: {target} gets surplus bytes", node + 1));
        disk.put(&target, &[&disk.contents(&target).unwrap_or_default(), GARBAGE].concat());
        self.eventually(|run| {
            let is_left = disk.contents(&target).is_some_and(|it| it.ends_with(GARBAGE));
            is_left
                .then(|| format!("{target} is not healed"))
                .or_else(|| run.nodes.iter().find_map(Node::reported_damage))
        });
    }
}

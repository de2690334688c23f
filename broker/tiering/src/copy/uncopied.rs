//! How long a leader's records have been without a copy. Their timestamps do not show that, since producers
//! choose them.

use std::collections::BTreeMap;

use crate::leader_log::LeaderLog;

#[derive(Debug, Default)]
pub struct UncopiedSegments {
    /// Since when each has had records, by base offset. `None` before the first observation.
    since_ms: Option<BTreeMap<i64, i64>>,
}

impl UncopiedSegments {
    /// `now_ms` is monotonic. What the first call finds is as old as the newest record of its segment.
    pub fn observe(&mut self, log: &LeaderLog, now_ms: i64, wall_ms: i64) {
        let uncopied = log.local.iter().filter(|it| !log.is_copied(it.base_offset..it.next_offset));
        let since_ms = uncopied.map(|segment| {
            let since_ms = match &self.since_ms {
                Some(known) => known.get(&segment.base_offset).copied().unwrap_or(now_ms),
                None if segment.max_timestamp < 0 => now_ms,
                None => now_ms - (wall_ms - segment.max_timestamp).max(0),
            };
            (segment.base_offset, since_ms)
        });
        self.since_ms = Some(since_ms.collect());
    }

    /// Since when the segments from `offset` on have had an uncopied record.
    pub fn since_ms(&self, offset: i64) -> Option<i64> {
        self.since_ms.as_ref()?.range(offset..).map(|(_, ms)| *ms).min()
    }
}

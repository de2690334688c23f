//! Which revisions of a backup are kept. A mistake is often noticed days later, when the newest ones all have
//! it.

use std::time::Duration;

use super::{Revision, StoredRevision};

/// The second one is for an operator who finds the newest corrupt.
const HIGHEST_KEPT: usize = 2;
const MINUTE_MS: i64 = 60_000;
const HOUR_MS: i64 = 60 * MINUTE_MS;
const DAY_MS: i64 = 24 * HOUR_MS;
/// What was current at each multiple of a step is kept, up to the age that follows it.
const STEPS_MS: [(i64, i64); 3] = [(5 * MINUTE_MS, HOUR_MS), (HOUR_MS, DAY_MS), (DAY_MS, i64::MAX)];

/// `stored` ascends. Ages count from the last write, so no broker's clock matters.
pub(super) fn obsolete(stored: &[StoredRevision], kept_for: Duration) -> Vec<Revision> {
    let mut by_time = stored.to_vec();
    by_time.sort_by_key(|it| it.modified_ms);
    let now_ms = by_time.last().map_or(0, |it| it.modified_ms);
    let kept_ms = i64::try_from(kept_for.as_millis()).unwrap_or(i64::MAX);
    let highest = &stored[stored.len().saturating_sub(HIGHEST_KEPT)..];
    let is_kept = |own: &StoredRevision, replaced_ms: i64| {
        let was_current = |&(step_ms, age_ms): &(i64, i64)| {
            let last_step_ms = (replaced_ms - 1).div_euclid(step_ms) * step_ms;
            own.modified_ms <= last_step_ms && now_ms - last_step_ms <= age_ms.min(kept_ms)
        };
        highest.contains(own) || STEPS_MS.iter().any(was_current)
    };
    by_time.windows(2).filter(|it| !is_kept(&it[0], it[1].modified_ms)).map(|it| it[0].revision).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    const WEEK: Duration = Duration::from_secs(7 * 86_400);

    /// The minutes of the revisions that remain, if one is written at each of `minutes`.
    fn remaining(minutes: impl Iterator<Item = i64>, kept_for: Duration) -> Vec<i64> {
        let mut stored = Vec::new();
        for offset in minutes {
            stored.push(StoredRevision {
                revision: Revision { epoch: 0, offset },
                modified_ms: offset * MINUTE_MS,
            });
            let obsolete = obsolete(&stored, kept_for);
            stored.retain(|it| !obsolete.contains(&it.revision));
        }
        stored.iter().map(|it| it.revision.offset).collect()
    }

    #[test]
    fn older_revisions_are_sparser() {
        let end = 10 * 1440 + 2;
        let days = (4..10).map(|day| day * 1440);
        let hours = (9 * 24 + 1..10 * 24).map(|hour| hour * 60);
        let minutes = (end - 57..end).step_by(5).chain([end - 1, end]);
        assert_eq!(remaining(0..=end, WEEK), Vec::from_iter(days.chain(hours).chain(minutes)));
        assert_eq!(remaining(0..=end, Duration::ZERO), [end - 1, end]);
    }

    #[test]
    fn an_old_revision_stays_if_it_was_current_lately() {
        let end = 30 * 1440;
        assert_eq!(remaining([1, end + 1, end + 2, end + 3].into_iter(), WEEK), [1, end + 2, end + 3]);
    }
}

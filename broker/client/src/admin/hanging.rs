//! Finds hanging transactions, which are open in a partition but unknown to every coordinator. They never end
//! on their own, and they block `read_committed` consumers.

use std::collections::BTreeMap;
use std::time::Duration;

use super::Topic;
use super::transactions::{OpenTransaction, now_ms};
use crate::Client;
use crate::error::ClientError;

mod history;
mod outcomes;

pub use history::History;
pub use outcomes::Outcomes;

impl Client {
    /// Searches the partitions of `topics` that have a leader, for transactions whose producer has not
    /// written for `silent_for`.
    pub fn hanging_transactions(
        &mut self,
        topics: &[Topic],
        silent_for: Duration,
    ) -> Result<Vec<OpenTransaction>, ClientError> {
        let last_write_cutoff_ms = now_ms() - silent_for.as_millis() as i64;
        let mut found = Vec::new();
        for topic in topics {
            let open = self.retry(|client| client.open_transactions(topic))?;
            found.extend(open.into_iter().filter(|it| it.last_write_ms <= last_write_cutoff_ms));
        }
        if found.is_empty() {
            return Ok(found);
        }
        let ids = self.retry(Self::all_transactional_ids)?;
        let ids: BTreeMap<i64, String> = ids.into_iter().map(|it| (it.producer_id, it.id)).collect();
        let mut hanging = Vec::new();
        for open in found {
            let known = match ids.get(&open.producer_id) {
                Some(id) => self.retry(|client| client.transaction(id))?,
                None => None,
            };
            let topics = known.iter().flat_map(|known| &known.topics);
            let is_known =
                topics.filter(|it| it.topic == open.topic).any(|it| it.partitions.contains(&open.index));
            if !is_known {
                hanging.push(open);
            }
        }
        // A transaction that ended while the coordinators were being queried is also unknown to them. Check
        // again, because a marker for it could end its producer's next transaction.
        let mut still_open = Vec::new();
        for topic in topics.iter().filter(|topic| hanging.iter().any(|it| it.topic == topic.name)) {
            still_open.extend(self.retry(|client| client.open_transactions(topic))?);
        }
        hanging.retain(|open| still_open.contains(open));
        Ok(hanging)
    }
}

/// Returns why the transaction must not be ended this way, with a hint. A commit needs proof in the
/// coordinator's log. An abort is the default outcome and only needs the absence of a recorded commit.
pub fn objection(
    open: &OpenTransaction,
    recorded: Outcomes,
    is_commit: bool,
) -> Option<(String, &'static str)> {
    const FORCE_HINT: &str = "a single marker ends all these records: with --force, `transaction commit` makes them all \
         visible to consumers and `transaction abort` discards them all";
    let Outcomes { commits, aborts, is_complete, is_in_progress } = recorded;
    let (why, hint) = match is_commit {
        _ if is_in_progress => (
            "its producer has started another transaction in that partition".to_owned(),
            "stop the producer and try again",
        ),
        _ if commits > 0 && aborts > 0 => {
            (format!("it spans {commits} committed and {aborts} aborted transactions"), FORCE_HINT)
        }
        true if commits > 0 && is_complete => return None,
        false if commits == 0 => return None,
        true if aborts > 0 => (
            "the coordinator recorded an abort".to_owned(),
            "abort it with `millstream transaction abort --hanging`",
        ),
        false if is_complete => (
            "the coordinator recorded a commit".to_owned(),
            "commit it with `millstream transaction commit --hanging`",
        ),
        _ => (
            format!(
                "the coordinator's log does not show the outcome of all its records ({commits} commits \
                 are on record)"
            ),
            FORCE_HINT,
        ),
    };
    Some((format!("{} is left open: {why}", open.location()), hint))
}

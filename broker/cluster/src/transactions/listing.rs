//! DescribeTransactions and ListTransactions.

use super::transaction::Transaction;
use super::{DescribedTransaction, ListFilter, ListedTransaction, Name, Transactions};
use crate::machine::Timestamp;

impl Transactions {
    pub(super) fn described(&self, id: &str) -> Option<DescribedTransaction> {
        self.ids.get(id).cloned()
    }

    pub(super) fn listed(&self, filter: &ListFilter, now: Timestamp) -> Vec<ListedTransaction> {
        let is_wanted = |(_, it): &(&Name, &Transaction)| {
            let has_any_state = filter.states.is_empty() && !filter.is_of_unknown_states;
            let has_state = has_any_state || filter.states.iter().any(|name| name == it.state.name());
            let is_of = filter.producer_ids.is_empty() || filter.producer_ids.contains(&it.producer_id);
            // Kafka: an id that never had a transaction counts as open for a very long time.
            let open_ms = now.0.saturating_sub(it.started_ms);
            has_state && is_of && (filter.duration_ms < 0 || open_ms > filter.duration_ms)
        };
        let listed = |(id, it): (&Name, &Transaction)| ListedTransaction {
            id: id.to_string(),
            producer_id: it.producer_id,
            state: it.state.name(),
        };
        self.ids.iter().filter(is_wanted).map(listed).collect()
    }
}

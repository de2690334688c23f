//! Determines from the coordinator's log how the transactions that are still open in a partition ended.
//!
//! Markers are the only transaction boundaries that a partition sees. If the markers of several transactions
//! were rejected, their records form one open transaction, and a single marker ends them all.

use cluster::transactions::{ClientVersion, Transaction, TransactionState};

use crate::admin::transactions::OpenTransaction;

/// The commit and abort decisions whose markers are missing from a partition.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Outcomes {
    pub commits: usize,
    pub aborts: usize,
    /// Whether the counts are complete: compaction has removed no decision, and no record is newer than the
    /// last decision.
    pub is_complete: bool,
    /// The producer's latest transaction includes the partition, and the coordinator has yet to end it.
    pub is_in_progress: bool,
}

impl Outcomes {
    /// `entries` are the producer's records in `__transaction_state`. They have no gaps, because compaction
    /// removes an ID's older records first. `first_epoch` is the producer epoch of the oldest open record.
    pub fn of(entries: &[Transaction], open: &OpenTransaction, first_epoch: i16) -> Self {
        let includes =
            |it: &Transaction| it.partitions.get(&*open.topic).is_some_and(|of| of.contains(&open.index));
        let mut outcomes = Self::default();
        let mut decided_ms = i64::MAX;
        let mut before: Option<&Transaction> = None;
        for transaction in entries {
            let previous = before.replace(transaction);
            let is_producer_init =
                transaction.state == TransactionState::Empty && transaction.epoch == first_epoch;
            if transaction.epoch < first_epoch || is_producer_init {
                outcomes = Self { is_complete: true, ..Self::default() };
                continue;
            }
            // Partitions rejected only one kind of marker: one that claimed a new epoch but carried the epoch
            // of the records.
            let claims_new_epoch = transaction.client_version == ClientVersion::RaisesEpoch;
            // Compaction has removed the decision, and with it the list of partitions.
            if previous.is_none() && transaction.state == TransactionState::CompleteCommit {
                outcomes.commits += usize::from(claims_new_epoch && transaction.epoch <= open.producer_epoch);
            }
            let is_commit = transaction.state == TransactionState::PrepareCommit;
            if !includes(transaction) || !(is_commit || transaction.state == TransactionState::PrepareAbort) {
                continue;
            }
            decided_ms = transaction.updated_ms;
            if !claims_new_epoch || previous.is_some_and(|it| it.epoch != transaction.epoch) {
                outcomes = Self { is_complete: true, ..Self::default() };
            } else if is_commit {
                outcomes.commits += 1;
            } else {
                outcomes.aborts += 1;
            }
        }
        // While a transaction is open, a partition accepts the producer's records without verifying them with
        // the coordinator.
        outcomes.is_complete &= open.last_write_ms <= decided_ms;
        Self { is_in_progress: before.is_some_and(includes), ..outcomes }
    }
}

#[cfg(test)]
mod tests {
    use protocol::messages::TransactionLogValue;
    use protocol::messages::transaction_log_value::PartitionsSchema;

    use super::*;

    /// Each word of `history` is an epoch and a state: `E`mpty, `O`ngoing, prepare `C`ommit or `A`bort,
    /// `D`one. The suffix `k` marks a decision that keeps the epoch, and `x` a transaction on another
    /// partition.
    fn check(history: &str, first_epoch: i16) -> (usize, usize, bool, bool) {
        check_with(history, first_epoch, 0)
    }

    /// All entries have timestamp 0.
    fn check_with(history: &str, first_epoch: i16, last_ms: i64) -> (usize, usize, bool, bool) {
        let entry = |word: &str| {
            let status = "EOCAD".find(&word[1..2]).unwrap();
            let partition_ids = vec![i32::from(word.contains('x'))];
            let partitions = vec![PartitionsSchema { topic: "t".to_owned(), partition_ids }];
            let value = TransactionLogValue {
                producer_epoch: word[..1].parse().unwrap(),
                transaction_status: status as i8,
                transaction_partitions: (1..=3).contains(&status).then_some(partitions),
                client_transaction_version: if word.contains('k') { 0 } else { 2 },
                ..Default::default()
            };
            Transaction::from(&value)
        };
        let entries: Vec<_> = history.split_whitespace().map(entry).collect();
        let open = OpenTransaction {
            topic: "t".to_owned(),
            index: 0,
            leader: 1,
            producer_id: 0,
            producer_epoch: first_epoch,
            coordinator_epoch: -1,
            start_offset: 0,
            last_write_ms: last_ms,
        };
        let it = Outcomes::of(&entries, &open, first_epoch);
        (it.commits, it.aborts, it.is_complete, it.is_in_progress)
    }

    #[test]
    fn every_decision_since_the_last_marker_counts() {
        assert_eq!(check("0E 0O 0C 0D 0O 0C 0D 1E 1O 1C 1D", 0), (3, 0, true, false));
        assert_eq!(check("0E 0O 0C 0D 0O 0A 0D 0O 0C 0D", 0), (2, 1, true, false));
        assert_eq!(check("0E 0O 0C 0D 0O", 0), (1, 0, true, true));
    }

    #[test]
    fn decisions_about_other_records_do_not_count() {
        assert_eq!(check("0E 0Ox 0Ax 0D 0O 0C 0D 0Ox", 0), (1, 0, true, false), "another partition");
        assert_eq!(check("0E 0O 0A 0D 1E 1O 1C 1D", 1), (1, 0, true, false), "an earlier epoch");
        assert_eq!(check("0E 0O 0Ak 0D 0O 0C 0D", 0), (1, 0, true, false), "its marker was written");
        assert_eq!(
            check("0E 0O 1A 1D 2E 2O 2C 2D", 0),
            (1, 0, true, false),
            "the abort's marker was written"
        );
        assert_eq!(check("0E 0O 0Ck 0D", 0), (0, 0, true, false), "the open records came after the marker");
    }

    #[test]
    fn a_commit_counts_when_only_its_completion_is_left() {
        assert_eq!(check("0D", 0), (1, 0, false, false));
        assert_eq!(check("0Dk", 0), (0, 0, false, false), "its marker was written");
        assert_eq!(check("1D", 0), (0, 0, false, false), "it raised the epoch");
    }

    #[test]
    fn records_newer_than_the_last_decision_are_not_proven() {
        assert_eq!(check_with("0E 0O 0C 0D 0Ox 0Ax 0D", 0, 1), (1, 0, false, false));
    }

    #[test]
    fn a_compacted_history_proves_nothing() {
        assert_eq!(check("", 0), (0, 0, false, false));
        assert_eq!(check("0D 0O 0C 0D", 0), (2, 0, false, false));
        assert_eq!(check("1E 1O 1C 1D", 0), (1, 0, false, false));
        assert_eq!(check("0D 1E 1O 1C 1D", 1), (1, 0, true, false));
    }
}

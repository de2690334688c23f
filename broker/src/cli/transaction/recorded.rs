//! How the transactions ended that a partition has open, by their coordinator's records.
//!
//! A partition knows no boundaries between transactions but markers. If the markers of several were refused, it has
//! their records as one open transaction, and one marker decides them all.

use cluster::transactions::{ClientVersion, Transaction, TransactionState};

/// One record of a producer in `__transaction_state`.
#[derive(Clone, Debug, PartialEq)]
pub(super) struct Entry {
    pub(super) transaction: Transaction,
    /// Version 0 of the record has no such field.
    pub(super) has_client_version: bool,
}

/// The decisions whose markers a partition lacks.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Recorded {
    pub(super) commits: usize,
    pub(super) aborts: usize,
    /// These are all: compaction has removed none.
    pub(super) is_complete: bool,
    /// The producer's latest transaction includes the partition, and the coordinator has yet to end it.
    pub(super) is_in_progress: bool,
}

impl Recorded {
    /// `first_epoch`: no open record is older. Compaction removes an id's older records first, so the entries have no gaps.
    pub(super) fn of(entries: &[Entry], (topic, index): (&str, i32), first_epoch: i16) -> Self {
        let includes = |it: &Transaction| it.partitions.get(topic).is_some_and(|of| of.contains(&index));
        let mut recorded = Self::default();
        let mut before: Option<&Transaction> = None;
        for Entry { transaction, has_client_version } in entries {
            let previous = before.replace(transaction);
            let is_introduction =
                transaction.state == TransactionState::Empty && transaction.epoch == first_epoch;
            if transaction.epoch < first_epoch || is_introduction {
                recorded = Self { is_complete: true, ..Self::default() };
                continue;
            }
            let is_commit = transaction.state == TransactionState::PrepareCommit;
            if !includes(transaction) || !(is_commit || transaction.state == TransactionState::PrepareAbort) {
                continue;
            }
            // The one marker that partitions refused: it claimed a new epoch and had that of the records.
            let claims_new_epoch =
                !has_client_version || transaction.client_version == ClientVersion::RaisesEpoch;
            if !claims_new_epoch || previous.is_some_and(|it| it.epoch != transaction.epoch) {
                recorded = Self { is_complete: true, ..Self::default() };
            } else if is_commit {
                recorded.commits += 1;
            } else {
                recorded.aborts += 1;
            }
        }
        Self { is_in_progress: before.is_some_and(includes), ..recorded }
    }
}

#[cfg(test)]
mod tests {
    use protocol::messages::TransactionLogValue;
    use protocol::messages::transaction_log_value::PartitionsSchema;

    use super::*;

    /// Each word is an epoch and a state: `E`mpty, `O`ngoing, prepare `C`ommit or `A`bort, `D`one. `k` behind it: the
    /// decision says that it keeps the epoch; `x`: of another partition.
    fn check(history: &str, first_epoch: i16) -> (usize, usize, bool, bool) {
        let entry = |word: &str| {
            let status = "EOCAD".find(&word[1..2]).unwrap();
            let partition_ids = vec![i32::from(word.contains('x'))];
            let partitions = vec![PartitionsSchema { topic: "t".to_owned(), partition_ids }];
            let value = TransactionLogValue {
                producer_epoch: word[..1].parse().unwrap(),
                transaction_status: status as i8,
                transaction_partitions: Some(partitions).filter(|_| (1..=3).contains(&status)),
                client_transaction_version: if word.contains('k') { 0 } else { 2 },
                ..Default::default()
            };
            Entry { transaction: Transaction::from(&value), has_client_version: true }
        };
        let entries: Vec<_> = history.split_whitespace().map(entry).collect();
        let it = Recorded::of(&entries, ("t", 0), first_epoch);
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
        assert_eq!(check("0E 0O 1A 1D 2E 2O 2C 2D", 0), (1, 0, true, false), "so was this one's");
        assert_eq!(check("0E 0O 0Ck 0D", 0), (0, 0, true, false), "what is open came after its marker");
    }

    #[test]
    fn a_compacted_history_proves_nothing() {
        assert_eq!(check("", 0), (0, 0, false, false));
        assert_eq!(check("0D 0O 0C 0D", 0), (1, 0, false, false));
        assert_eq!(check("1E 1O 1C 1D", 0), (1, 0, false, false));
        assert_eq!(check("0D 1E 1O 1C 1D", 1), (1, 0, true, false));
    }
}

//! Whether a log continues the one that a stored backup was taken of. Offsets alone do not show that, because
//! an emptied or copied log soon reaches the same ones.

use std::collections::BTreeMap;

use cluster::metadata::Image;
use tiering::backup::{Descent, Revision, Subject};
use tiering::store::{ErrorKind, Store, StoreError};

use crate::tier::cluster_backup::{Header, Registration, registrations};

/// A point in a metadata log. Each start of a broker adds a random id, in which copies of the log differ.
#[derive(Default)]
pub(crate) struct MetadataPoint {
    pub(super) offset: i64,
    pub(super) brokers: BTreeMap<i32, Registration>,
}

/// How far an internal partition has been read.
#[derive(Default)]
pub(super) struct LogPoint {
    next_offset: i64,
    /// The first offset of each leader epoch that compaction has left.
    epochs: BTreeMap<i32, i64>,
}

impl MetadataPoint {
    pub(crate) fn of(image: &Image, node_id: i32) -> Self {
        Self { offset: image.offset, brokers: registrations(image, node_id) }
    }

    /// Of a backup that cannot be decoded, only the offset counts.
    pub(crate) async fn read(store: &dyn Store, revision: Revision) -> Result<Self, StoreError> {
        let header = match Subject::Cluster.read(store, revision).await {
            Err(error) if matches!(error.kind, ErrorKind::Corrupt | ErrorKind::Unsupported) => None,
            read => Header::decode(&read?).ok(),
        };
        Ok(Self { offset: revision.offset, brokers: header.map(|it| it.brokers).unwrap_or_default() })
    }

    /// Whether `stored` lacks a registration that is older than itself. Within one log, that takes a backup
    /// from between a registration's epoch and its record.
    pub(crate) fn contradicts(&self, stored: &Self) -> bool {
        self.brokers
            .iter()
            .any(|(id, own)| own.epoch <= stored.offset && stored.brokers.get(id).is_some_and(|it| it != own))
    }

    pub(crate) fn descent_from(&self, stored: &Self) -> Descent {
        let pairs = || self.brokers.iter().filter_map(|(id, own)| Some((own, stored.brokers.get(id)?)));
        if stored.offset > self.offset || pairs().any(|(own, other)| own != other && own.epoch <= other.epoch)
        {
            Descent::Disproven
        } else if pairs().any(|(own, other)| own == other) {
            Descent::Proven
        } else if self.contradicts(stored) {
            Descent::Disproven
        } else {
            Descent::Plausible
        }
    }
}

impl LogPoint {
    pub(super) fn next_offset(&self) -> i64 {
        self.next_offset
    }

    pub(super) fn skip_to(&mut self, offset: i64) {
        self.next_offset = self.next_offset.max(offset);
    }

    pub(super) fn add_batch(&mut self, epoch: i32, base_offset: i64, next_offset: i64) {
        self.epochs.entry(epoch).or_insert(base_offset);
        self.skip_to(next_offset);
    }

    /// A backup has only committed records, none of which a later leader than its writer can have appended.
    pub(super) fn descent_from(&self, stored: Revision, leader_epoch: i32) -> Descent {
        let is_rewritten =
            self.epochs.iter().any(|(epoch, start)| *epoch > stored.epoch && *start < stored.offset);
        if stored.offset > self.next_offset || is_rewritten {
            Descent::Disproven
        } else if stored.epoch < leader_epoch {
            Descent::Proven
        } else {
            // The revision's epoch was raised, or is that of a twin.
            Descent::Plausible
        }
    }
}

#[cfg(test)]
mod tests {
    use super::Descent::{Disproven, Plausible, Proven};
    use super::*;

    fn point(offset: i64, brokers: &[(i64, &str)]) -> MetadataPoint {
        let registration = |&(epoch, id): &(i64, &str)| Registration { epoch, incarnation_id: id.to_owned() };
        MetadataPoint { offset, brokers: (1..).zip(brokers.iter().map(registration)).collect() }
    }

    #[test]
    fn registrations_tell_copies_of_a_metadata_log_apart() {
        let stored = point(20, &[(5, "a"), (10, "b")]);
        for (case, own, expected) in [
            ("failover", point(20, &[(5, "a"), (10, "b")]), Proven),
            ("one restart", point(30, &[(5, "a"), (21, "c")]), Proven),
            ("all restarted", point(30, &[(21, "c"), (22, "d")]), Plausible),
            ("shorter", point(19, &[(5, "a"), (10, "b")]), Disproven),
            ("the original of a copy", point(30, &[(5, "a"), (6, "c")]), Disproven),
            ("a copy", point(30, &[(20, "c"), (22, "d")]), Disproven),
            ("a second copy", point(30, &[(5, "c"), (10, "d")]), Disproven),
        ] {
            assert_eq!(own.descent_from(&stored), expected, "{case}");
        }
        assert_eq!(stored.descent_from(&point(20, &[])), Plausible);
    }

    #[test]
    fn leader_epochs_show_that_offsets_were_reused() {
        let mut own = LogPoint::default();
        own.add_batch(1, 0, 5);
        own.add_batch(3, 5, 9);
        for (epoch, offset, expected) in [
            (1, 5, Proven),
            (2, 5, Proven),
            (2, 6, Disproven),
            (3, 9, Proven),
            (3, 10, Disproven),
            (4, 9, Plausible),
        ] {
            assert_eq!(own.descent_from(Revision { epoch, offset }, 4), expected, "{epoch}-{offset}");
        }
    }
}

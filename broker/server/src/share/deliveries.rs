//! The deliveries of the partitions that this core leads, and the messages that reach them.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::future::ready;
use std::rc::Rc;
use std::sync::Arc;

use cluster::share_partition::{Acknowledgements, SessionId, Tally};
use cluster::share_state::ShareKey;
use protocol::error_code::ErrorCode;
use protocol::ids::Uuid;
use reactor::host;
use storage::disk::{Class, LocalFuture};

use super::delivery::{Delivery, DeliveryContext, Snapshot};
use super::inbox::FetchId;
use super::losses::Losses;
use super::visit::{Outcome, Visit};
use crate::partition::Partition;
use crate::placement::PartitionId;

/// A delivery is created by the first fetch that visits it.
pub(crate) struct Deliveries {
    context: Rc<DeliveryContext>,
    by_key: RefCell<BTreeMap<ShareKey, Rc<Delivery>>>,
    /// The deliveries that their groups' fetches visit first, out of turn.
    preferred: RefCell<BTreeSet<ShareKey>>,
    losses: Losses,
}

/// A partition's deliveries on their way between cores.
pub(crate) struct DeliveryTransfer(Vec<Snapshot>);

pub(crate) struct DeliveryActivity {
    pub(crate) key: ShareKey,
    pub(crate) in_flight: u64,
    pub(crate) totals: Tally,
}

impl Deliveries {
    pub(super) fn new(context: DeliveryContext) -> Self {
        Self {
            context: Rc::new(context),
            by_key: RefCell::default(),
            preferred: RefCell::default(),
            losses: Losses::default(),
        }
    }

    /// Applies acknowledgements to partitions of any core. Resolves to their results once they are stored.
    pub(crate) fn acknowledge(
        &self,
        group: &Arc<str>,
        session: SessionId,
        partitions: Vec<(PartitionId, Acknowledgements)>,
    ) -> LocalFuture<'static, Vec<ErrorCode>> {
        let items = partitions.into_iter().map(|(id, it)| (id, (key_of(group, id), session, it))).collect();
        self.context.core.mailbox.scatter(items, |this: &Rc<Self>, id, (key, session, acknowledgements)| {
            // Kafka: this is the error for a partition that the group has not fetched from this leader.
            let unknown = || this.led_partition(id).err().unwrap_or(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION);
            match this.find(&key) {
                Some(delivery) => delivery.acknowledge(session, &acknowledgements),
                None => Box::pin(ready(unknown())),
            }
        })
    }

    /// Releases a session's records in partitions of any core.
    pub(super) async fn release(
        &self,
        group: &Arc<str>,
        session: SessionId,
        ids: impl IntoIterator<Item = PartitionId>,
    ) {
        let items = ids.into_iter().map(|id| (id, (key_of(group, id), session))).collect();
        let releasing = self.context.core.mailbox.scatter(items, |this: &Rc<Self>, _, (key, session)| {
            this.find(&key).iter().for_each(|delivery| delivery.release(session));
            Box::pin(ready(()))
        });
        releasing.await;
    }

    /// Visits partitions of this core in order, until the fetch is satisfied.
    pub(super) async fn visit(
        self: Rc<Self>,
        mut visit: Visit,
        mut ids: Vec<PartitionId>,
    ) -> Vec<(PartitionId, Outcome)> {
        self.move_preferred_first(&visit.group, &mut ids);
        let (mut outcomes, mut counted_bytes) = (Vec::new(), 0);
        for id in ids {
            let outcome = self.visit_partition(&visit, id).await;
            visit.advance(&outcome);
            if let Outcome::Waiting { bytes } = outcome {
                counted_bytes += bytes;
            }
            outcomes.push((id, outcome));
            if visit.is_satisfied() || visit.awaited_bytes.is_some_and(|awaited| counted_bytes >= awaited) {
                break;
            }
        }
        outcomes
    }

    fn move_preferred_first(&self, group: &Arc<str>, ids: &mut [PartitionId]) {
        let preferred = self.preferred.borrow();
        let of_group = preferred.range(first_key(group.clone())..).take_while(|key| key.group == *group);
        let first =
            BTreeSet::from_iter(of_group.map(|key| PartitionId { topic: key.topic, index: key.partition }));
        if !first.is_empty() {
            ids.sort_by_key(|id| !first.contains(id));
        }
    }

    async fn visit_partition(self: &Rc<Self>, visit: &Visit, id: PartitionId) -> Outcome {
        let core = &self.context.core;
        let route = core.placement.route(id);
        // A partition that the image lacks has no override, so its owner is unknown.
        if route != Some(core.core) && core.partition_state(id).is_some() {
            let (inboxes, fetch) = (self.context.inboxes.clone(), visit.fetch);
            let wake = move |_| inboxes.wake(fetch, id, ErrorCode::NONE);
            match route {
                Some(owner) => wake(owner),
                None => core.mailbox.hold(wake),
            }
            return Outcome::Loading;
        }
        let key = key_of(&visit.group, id);
        match self.led_partition(id) {
            Ok(partition) => {
                let delivery =
                    self.find(&key).unwrap_or_else(|| self.create(key.clone(), partition, Tally::default()));
                let readers = self.by_key.borrow().len();
                // While this visit waits for the disk, other fetches join it and open no further window.
                self.preferred.borrow_mut().insert(key.clone());
                let outcome = delivery.visit(visit, readers).await;
                match delivery.check_open() && delivery.needs_turn(visit, readers) {
                    true => self.preferred.borrow_mut().insert(key),
                    false => self.preferred.borrow_mut().remove(&key),
                };
                outcome
            }
            Err(error) => Outcome::Failed(error),
        }
    }

    pub(super) fn remove_waiters(&self, group: &Arc<str>, fetch: FetchId, ids: &[PartitionId]) {
        ids.iter().filter_map(|id| self.find(&key_of(group, *id))).for_each(|it| it.remove_waiter(fetch));
    }

    pub(super) fn invalidate(&self, groups: &[String]) {
        groups.iter().flat_map(|group| self.select(Some(group))).for_each(|delivery| delivery.invalidate());
    }

    /// The counts of one group, or of all.
    pub(crate) fn activity(&self, group: Option<&str>) -> Vec<DeliveryActivity> {
        let describe = |delivery: &Rc<Delivery>| {
            let (in_flight, totals) = delivery.counts()?;
            Some(DeliveryActivity { key: delivery.key.clone(), in_flight, totals })
        };
        self.select(group).iter().filter_map(describe).collect()
    }

    pub(super) fn group_totals(&self) -> Vec<(Arc<str>, Tally)> {
        self.losses.totals()
    }

    /// Takes the deliveries of a drained partition off this core.
    pub(crate) fn export(&self, id: PartitionId) -> DeliveryTransfer {
        let by_key = self.by_key.borrow();
        let of_partition = by_key.values().filter(|it| it.id() == id && it.check_open());
        DeliveryTransfer(of_partition.filter_map(|delivery| delivery.export()).collect())
    }

    /// Continues exported deliveries, in the same leader epoch.
    pub(crate) fn import(self: &Rc<Self>, partition: &Rc<Partition>, transfer: DeliveryTransfer) {
        for snapshot in transfer.0 {
            self.create(snapshot.key.clone(), partition.clone(), snapshot.totals).import(snapshot);
        }
    }

    fn led_partition(&self, id: PartitionId) -> Result<Rc<Partition>, ErrorCode> {
        let partition = self.context.partitions.get(id)?;
        partition.check_leader().map(|()| partition)
    }

    fn find(&self, key: &ShareKey) -> Option<Rc<Delivery>> {
        self.by_key.borrow().get(key).filter(|delivery| delivery.check_open()).cloned()
    }

    fn select(&self, group: Option<&str>) -> Vec<Rc<Delivery>> {
        let first = first_key(group.unwrap_or_default().into());
        let by_key = self.by_key.borrow();
        let selected = by_key.range(first..).take_while(|(key, _)| group.is_none_or(|it| *it == *key.group));
        selected.map(|(_, delivery)| delivery).filter(|it| it.check_open()).cloned().collect()
    }

    fn create(self: &Rc<Self>, key: ShareKey, partition: Rc<Partition>, totals: Tally) -> Rc<Delivery> {
        let counts = self.losses.counts(&key.group, totals);
        let delivery = Rc::new(Delivery::new(self.context.clone(), key.clone(), partition, counts));
        self.by_key.borrow_mut().insert(key, delivery.clone());
        let (this, watched) = (self.clone(), delivery.clone());
        let watching = async move {
            watched.watch().await;
            let mut by_key = this.by_key.borrow_mut();
            if by_key.get(&watched.key).is_some_and(|it| Rc::ptr_eq(it, &watched)) {
                by_key.remove(&watched.key);
                this.preferred.borrow_mut().remove(&watched.key);
            }
        };
        host().spawn(Class::Append, Box::pin(watching));
        delivery
    }
}

fn first_key(group: Arc<str>) -> ShareKey {
    ShareKey { group, topic: Uuid([0; 16]), partition: 0 }
}

fn key_of(group: &Arc<str>, id: PartitionId) -> ShareKey {
    ShareKey { group: group.clone(), topic: id.topic, partition: id.index }
}

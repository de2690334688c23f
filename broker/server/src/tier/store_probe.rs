//! Checks, once for each other broker, that its copies are in this broker's store. If a directory store is
//! not shared, each copy is on one broker's disk, and the other replicas must keep their segments.

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::sync::Arc;

use reactor::host;
use storage::disk::Class;
use tiering::layout::{ObjectKind, fetch_manifest, object_key};
use tiering::metadata::deletion_intent::plain_broker_id;
use tiering::segment::{RemotePartition, RemoteSegment};
use tiering::store::{ErrorKind, Store};

use super::status::{Operation, TierStatus};
use crate::partition::Partition;
use crate::placement::PartitionId;

pub(super) struct StoreProbe {
    store: Rc<dyn Store>,
    status: Rc<TierStatus>,
    /// The brokers that are known to use this store.
    sharing: RefCell<BTreeSet<i32>>,
    pending: RefCell<BTreeMap<RemotePartition, Arc<RemoteSegment>>>,
    is_running: Cell<bool>,
}

impl StoreProbe {
    pub(super) fn new(node_id: i32, store: &Rc<dyn Store>, status: &Rc<TierStatus>) -> Rc<Self> {
        let (sharing, (pending, is_running)) = (RefCell::new([node_id].into()), Default::default());
        Rc::new(Self { store: store.clone(), status: status.clone(), sharing, pending, is_running })
    }

    /// Whether the broker that copied `segment` is known to use this store. If not, starts to find out.
    pub(super) fn check(self: &Rc<Self>, partition: &Partition, segment: &Arc<RemoteSegment>) -> bool {
        if self.sharing.borrow().contains(&plain_broker_id(segment)) {
            return true;
        }
        self.pending.borrow_mut().insert(partition.remote_id(), segment.clone());
        if !self.is_running.replace(true) {
            host().spawn(Class::Background, Box::pin(self.clone().run()));
        }
        false
    }

    async fn run(self: Rc<Self>) {
        for (partition, segment) in self.pending.take() {
            let id = PartitionId { topic: partition.topic_id, index: partition.index };
            match self.probe(&partition, &segment).await {
                Ok(()) => self.status.succeeded(id, Operation::Follow),
                Err(error) => self.status.failed(&partition, Operation::Follow, &error),
            }
        }
        self.is_running.set(false);
    }

    async fn probe(&self, partition: &RemotePartition, segment: &RemoteSegment) -> Result<(), String> {
        let (broker, key) = (plain_broker_id(segment), object_key(partition, segment, ObjectKind::Manifest));
        let is_known = self.sharing.borrow().contains(&broker);
        if !is_known && let Err(error) = fetch_manifest(&*self.store, &key).await {
            return Err(match error.kind {
                ErrorKind::NotFound => format!("broker {broker} may use another object store: {error}"),
                _ => error.to_string(),
            });
        }
        self.sharing.borrow_mut().insert(broker);
        Ok(())
    }
}

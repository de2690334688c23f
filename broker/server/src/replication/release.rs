//! Releases the clients of partitions that have a [successor](Successors).

use std::future::ready;
use std::rc::Rc;

use reactor::host;
use storage::disk::Class;

use super::Replication;
use crate::context::CoreContext;
use crate::context::successors::Successors;
use crate::partition::Partition;

impl Replication {
    pub(crate) fn publish_successors(context: &CoreContext, successors: &Successors) {
        for core in 0..context.cores {
            let successors = successors.clone();
            drop(context.mailbox.on_unmetered(core, move |replication: &Rc<Self>| {
                let was_isolated = replication.context.successors.get().is_isolated;
                replication.context.successors.set(successors);
                host().spawn(Class::Append, Box::pin(replication.clone().release_clients(was_isolated)));
                Box::pin(ready(()))
            }));
        }
    }

    async fn release_clients(self: Rc<Self>, was_isolated: bool) {
        let mut release = |partition: &Rc<Partition>| {
            let id = partition.id();
            if self.context.successor(id).is_some() {
                // Order: a coordinator whose write fails would reload itself.
                self.coordinators.update_coordinator(id, false);
                partition.stop_replication();
                partition.notify_all();
            } else if was_isolated && self.is_started.get() && self.context.leads(id) {
                self.coordinators.update_coordinator(id, true);
            }
        };
        self.partitions.scan(&mut release).await;
    }
}

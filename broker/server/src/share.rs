//! Delivers records to share groups. The rules are in [`cluster::share_partition`].
//!
//! A request runs on its connection's core, which normally has its session too (`sessions.rs`). A group's
//! locks and counts for a partition are on the partition's core (`delivery.rs`), and follow it to another.
//! A fetch visits the cores of its partitions in turn until it has enough records (`fetch.rs`). Where it
//! finds none it leaves a waiter (`waiters.rs`), which is woken by a message to its inbox (`inbox.rs`).

use std::rc::Rc;
use std::sync::Arc;

use reactor::host;

use crate::auto_creation::AutoCreation;
use crate::broker_connections::BrokerConnections;
use crate::context::CoreContext;
use crate::coordinator::share_state::ShareStateClient;
use crate::mailbox;
use crate::metrics::state::ShareGauges;
use crate::partition::partitions::Partitions;

mod dead_letters;
pub(crate) mod deliveries;
mod delivery;
pub(crate) mod fetch;
pub(crate) mod inbox;
mod losses;
mod reader;
pub(crate) mod sessions;
pub(crate) mod visit;
mod waiters;

use dead_letters::DeadLetterWriter;
use deliveries::Deliveries;
use delivery::DeliveryContext;
use inbox::Inboxes;
use sessions::Sessions;

/// One core's part in serving share consumers.
pub(crate) struct ShareService {
    context: Rc<CoreContext>,
    pub(crate) inboxes: Rc<Inboxes>,
    pub(crate) deliveries: Rc<Deliveries>,
    pub(crate) sessions: Rc<Sessions>,
}

impl ShareService {
    pub(crate) fn new(
        context: Rc<CoreContext>,
        partitions: Rc<Partitions>,
        store: Rc<ShareStateClient>,
        auto_creation: Rc<AutoCreation>,
        brokers: Rc<BrokerConnections>,
    ) -> Self {
        let dead_letters = DeadLetterWriter::new(context.clone(), partitions.clone(), auto_creation, brokers);
        let inboxes = Rc::new(Inboxes::new(context.core));
        let deliveries = Rc::new(Deliveries::new(DeliveryContext {
            core: context.clone(),
            partitions,
            store,
            dead_letters,
            inboxes: inboxes.clone(),
            failure_log: Default::default(),
        }));
        let sessions = Rc::new(Sessions::new(context.clone(), deliveries.clone()));
        Self { context, inboxes, deliveries, sessions }
    }

    pub(crate) fn register_components(&self) {
        mailbox::register(&self.deliveries);
        mailbox::register(&self.inboxes);
        mailbox::register(&self.sessions);
    }

    /// Call after the stored state of groups was reset or deleted, so that this broker delivers nothing more
    /// from its copies. Other brokers find out by themselves (`delivery/persistence.rs`).
    pub(crate) fn invalidate(&self, groups: impl IntoIterator<Item = String>) {
        let groups = Arc::<[String]>::from_iter(groups);
        for core in (0..self.context.cores).filter(|_| !groups.is_empty()) {
            let groups = groups.clone();
            host().send(core, Box::new(move || mailbox::local::<Deliveries>().invalidate(&groups)));
        }
    }

    pub(crate) fn gauges(&self) -> ShareGauges {
        let in_flight = self.deliveries.activity(None).iter().map(|it| it.in_flight).sum();
        ShareGauges {
            sessions: self.sessions.len() as u64,
            fetches: self.inboxes.len() as u64,
            in_flight,
            groups: self.deliveries.group_totals(),
        }
    }
}

//! Finds damaged segments and repairs them from other replicas or the tier.
//!
//! Readers, recovery and the [`Scrubber`] only report a *suspect* segment. Core 0 keeps a [case](Cases) for each,
//! and has the segment's core [examine and repair](attempt) it until it is intact or gone.

use std::collections::BTreeSet;
use std::rc::Rc;

use protocol::messages::ScrubResponse;
use reactor::host;
use storage::disk::{Class, LocalFuture};
use storage::log::LogIdentity;

use crate::broker_connections::BrokerConnections;
use crate::context::CoreContext;
use crate::coordinator::Coordinators;
use crate::mailbox;
use crate::partition::partitions::Partitions;
use crate::placement::PartitionId;
use crate::promise::spawn_task;

mod attempt;
mod cases;
mod findings;
mod offline;
mod pace;
mod pass;
mod postponed;
mod progress_file;
mod scrub;
mod scrubber;
mod sources;

pub(crate) use self::sources::{Holder, is_eligible};
use cases::Cases;
use pace::Pace;
use scrubber::Scrubber;

/// What each core does for its own replicas.
pub(crate) struct Healer {
    context: Rc<CoreContext>,
    partitions: Rc<Partitions>,
    brokers: Rc<BrokerConnections>,
    coordinators: Rc<Coordinators>,
}

impl Healer {
    pub(crate) fn install(
        context: &Rc<CoreContext>,
        partitions: &Rc<Partitions>,
        brokers: &Rc<BrokerConnections>,
        coordinators: &Rc<Coordinators>,
    ) {
        let (context, partitions) = (context.clone(), partitions.clone());
        let healer = Rc::new(Self {
            context,
            partitions,
            brokers: brokers.clone(),
            coordinators: coordinators.clone(),
        });
        if healer.context.core == 0 {
            let cases = Rc::new(Cases::new(healer.context.clone()));
            let pace = Rc::new(Pace::new(healer.context.clone(), healer.partitions.log_dirs.len()));
            mailbox::register(&Rc::new(Scrubber::new(&healer, cases.clone(), pace.clone())));
            mailbox::register(&pace);
            mailbox::register(&cases);
        }
        mailbox::register(&healer);
    }
}

/// Starts the scrubber. Call it on core 0, once the logs can be opened and before any request arrives.
pub(crate) async fn start() {
    mailbox::local::<Scrubber>().start().await;
}

/// Has a segment examined, and repaired if it is damaged. It may be called on any core, and any number of times.
pub(crate) fn suspect(context: &CoreContext, id: PartitionId, base_offset: i64) {
    let sending = on(context, 0, async move |cases: Rc<Cases>| cases.open(id, base_offset));
    host().spawn(Class::Background, sending);
}

/// What this broker has checked, found and repaired. It may be called on any core.
pub(crate) async fn describe(context: &CoreContext) -> ScrubResponse {
    on(context, 0, async |scrubber: Rc<Scrubber>| scrubber.describe()).await
}

/// Starts to scrub this broker's replicas of `topics`, or all. It may be called on any core.
pub(crate) async fn start_scrub(context: &CoreContext, topics: Option<BTreeSet<String>>) {
    // A task of its own, because a client that leaves must not cancel it halfway.
    on(context, 0, async |scrubber: Rc<Scrubber>| spawn_task(scrubber.request(topics)).await).await;
}

/// Lists a replica that was fetched again in full among the repairs.
pub(crate) async fn report_replaced_log(context: &CoreContext, log: &LogIdentity) {
    let finding = findings::new(log, String::new(), "the whole replica was fetched again".to_owned());
    on(context, 0, async |cases: Rc<Cases>| cases.record_repair(vec![finding])).await;
}

fn on<T: 'static, R: Send + 'static>(
    context: &CoreContext,
    core: usize,
    work: impl AsyncFnOnce(Rc<T>) -> R + Send + 'static,
) -> LocalFuture<'static, R> {
    context.mailbox.on_unmetered(core, move |component: &Rc<T>| Box::pin(work(component.clone())))
}

//! Tasks that await a batch from another core and send its outcomes back. Tasks and their timers are reused,
//! so a request spawns nothing, and a group commit wakes only the tasks whose batches it covers.

use std::cell::{Cell, RefCell};
use std::future::poll_fn;
use std::rc::Rc;
use std::task::{Poll, Waker};

use reactor::{host, stalls};

use storage::disk::Class;

use super::ProduceService;
use super::batch::{Batch, Entry, ProduceParams};
use crate::mailbox;
use crate::mailbox::timed::timed;
use reactor::timeout::Timer;

/// The maximum number of idle tasks. Any further task exits when its batch is done.
const IDLE_MAX: usize = 256;

/// The core that sent a batch, and the batch's id there.
#[derive(Clone, Copy)]
pub(super) struct Origin {
    pub(super) core: usize,
    pub(super) batch_id: u64,
    /// Whether the time spent on the batch counts towards a request quota.
    pub(super) is_timed: bool,
}

#[derive(Default)]
pub(super) struct Responders {
    idle: RefCell<Vec<Rc<Responder>>>,
}

#[derive(Default)]
struct Responder {
    work: Cell<Option<Work>>,
    waker: Cell<Option<Waker>>,
}

struct Work {
    origin: Origin,
    batch: Batch,
    spent_ns: u64,
}

/// Appends a batch from another core, and hands it to a responder.
pub(super) fn serve(
    service: &Rc<ProduceService>,
    origin: Origin,
    entries: Vec<Entry>,
    mut params: ProduceParams,
) {
    stalls::name_work(stalls::Work::Named("Produce"));
    let started_ns = host().now_ns();
    params.transit.hop_ns = started_ns.saturating_sub(params.started_ns);
    let batch = Batch::append(service, entries, &params);
    let spent_ns = if origin.is_timed { host().now_ns() - started_ns } else { 0 };
    let idle = service.responders.idle.borrow_mut().pop();
    let responder = idle.unwrap_or_else(|| {
        let responder = Rc::<Responder>::default();
        host().spawn(Class::Append, Box::pin(responder.clone().run()));
        responder
    });
    responder.work.set(Some(Work { origin, batch, spent_ns }));
    if let Some(waker) = responder.waker.take() {
        waker.wake();
    }
}

impl Responder {
    async fn run(self: Rc<Self>) {
        let timer = Timer::default();
        loop {
            let Work { origin, mut batch, spent_ns } = self.next_work().await;
            let (service, spent_ns) = (mailbox::local::<ProduceService>(), Cell::new(spent_ns));
            let finishing = batch.finish(&service, &timer);
            let finished = if origin.is_timed {
                timed(finishing, |time_ns| spent_ns.set(spent_ns.get() + time_ns)).await
            } else {
                finishing.await
            };
            let deliver =
                move || mailbox::local::<ProduceService>().deliver(origin.batch_id, finished, spent_ns.get());
            host().send(origin.core, Box::new(deliver));
            let mut idle = service.responders.idle.borrow_mut();
            if idle.len() == IDLE_MAX {
                return;
            }
            idle.push(self.clone());
        }
    }

    async fn next_work(&self) -> Work {
        poll_fn(|context| {
            let Some(work) = self.work.take() else {
                self.waker.set(Some(context.waker().clone()));
                return Poll::Pending;
            };
            Poll::Ready(work)
        })
        .await
    }
}

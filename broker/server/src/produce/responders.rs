//! Tasks that await a batch from another core and send it back. Tasks and their timers are reused, so a
//! request spawns nothing. A task runs only when its batch can make progress, usually once.

use std::cell::{OnceCell, RefCell};
use std::future::poll_fn;
use std::rc::Rc;
use std::task::{Context, Poll, Waker};

use reactor::timeout::Timer;
use reactor::{host, recent_ns, stalls};
use storage::disk::Class;

use super::ProduceService;
use super::appends::Appends;
use super::batch::Batch;
use crate::spares::Spares;

/// The maximum number of idle tasks. Any further task exits when its batch is done.
const IDLE_MAX: usize = 256;

#[derive(Default)]
pub(super) struct Responders {
    idle: RefCell<Vec<Rc<Responder>>>,
    spare_appends: Spares<Box<Appends>>,
}

#[derive(Default)]
struct Responder {
    work: RefCell<Option<Work>>,
    timer: Timer,
    /// That of its task, from the first poll on.
    waker: OnceCell<Waker>,
}

struct Work {
    service: Rc<ProduceService>,
    batch: Box<Batch>,
    appends: Box<Appends>,
}

/// Appends a batch from another core, and hands it to a responder.
pub(super) fn serve(service: &Rc<ProduceService>, mut batch: Box<Batch>) {
    stalls::name_work(stalls::Work::Named("Produce"));
    let mut params = batch.params.take().expect("a batch is sent with its parameters");
    let origin = batch.origin;
    let started_ns = if origin.is_timed { host().now_ns() } else { recent_ns() };
    params.transit.hop_ns = started_ns.saturating_sub(params.started_ns);
    let mut appends = service.responders.spare_appends.take();
    appends.start(service, &mut batch, &params);
    batch.spent_ns = if origin.is_timed { host().now_ns() - started_ns } else { 0 };
    let responder = service.responders.idle.borrow_mut().pop().unwrap_or_default();
    responder.work.replace(Some(Work { service: service.clone(), batch, appends }));
    match responder.waker.get() {
        // This only registers the task's waker, which spares the task a poll.
        Some(waker) => {
            let polled = responder.poll(&mut Context::from_waker(waker));
            assert!(polled.is_pending(), "a responder that was idle has a place to return to");
        }
        None => host().spawn(Class::Append, Box::pin(poll_fn(move |context| responder.poll(context)))),
    }
}

impl Responder {
    /// Ready if the task is not needed any more.
    fn poll(self: &Rc<Self>, context: &mut Context<'_>) -> Poll<()> {
        self.waker.get_or_init(|| context.waker().clone());
        let done = self.work.borrow_mut().take_if(|work| work.poll(&self.timer, context).is_ready());
        let Some(Work { service, mut batch, mut appends }) = done else { return Poll::Pending };
        appends.finish(&mut batch, &service);
        service.responders.spare_appends.put(appends);
        host().send_message(batch.origin.core, batch);
        let mut idle = service.responders.idle.borrow_mut();
        if idle.len() == IDLE_MAX {
            return Poll::Ready(());
        }
        idle.push(self.clone());
        Poll::Pending
    }
}

impl Work {
    fn poll(&mut self, timer: &Timer, context: &mut Context<'_>) -> Poll<()> {
        let is_timed = self.batch.origin.is_timed;
        let clock_ns = || if is_timed { host().now_ns() } else { 0 };
        let started_ns = clock_ns();
        let polled = self.appends.poll(&mut self.batch, timer, &|id| self.service.is_replaced(id), context);
        self.batch.spent_ns += clock_ns() - started_ns;
        polled
    }
}

//! A connection's response queue, in request order, with the limits that apply back-pressure.

use std::cell::{Cell, RefCell};
use std::collections::VecDeque;
use std::future::poll_fn;
use std::rc::Rc;
use std::task::{Context, Poll, Waker};

use protocol::api_key::ApiKey;
use reactor::{host, recent_ns};

use super::admission::{self, FREE_BYTES};
use super::recording::{Arrival, Completed, Detail};
use crate::connections::{Caller, Connection};
use crate::memory::{Charge, Lane, Memory, Pace, Use};
use crate::metrics::phases::Completion;
use crate::metrics::{Metrics, RequestTiming};
use crate::request::response::Response;
use crate::request::{CloseReason, Reply};
use crate::spares::Spares;

/// Most requests in flight on one connection.
const PIPELINE_MAX: usize = 128;
/// While memory is scarce, a connection pipelines only if its responses come sooner than this.
const PROMPT_RESPONSE_NS: u64 = 20_000_000;
/// Most bytes per connection in pending requests and unwritten responses.
const QUEUED_BYTES_MAX: usize = 64 << 20;
/// The decoder refuses a request that needs more.
const DECODED_BYTES_PER_BYTE_MAX: usize = 16;
/// One vectored write has about this many inserts and bytes at most.
const WRITE_INSERTS_MAX: usize = 128;
const WRITE_BYTES_MAX: usize = 1 << 20;
/// An idle connection keeps a queue of this capacity, which is the least that one allocates.
const KEPT_REQUESTS_MAX: usize = 4;
const RESPONSES: Lane = Use::Requests.at(Pace::Unchecked);

thread_local! {
    /// Idle connections, which are the majority, hold at most a short queue.
    static QUEUES: Spares<VecDeque<Queued>> = Spares::default();
}

/// A request stays in its place from its handler until its response is written.
struct Queued {
    /// `Nothing` once the writer has the response.
    reply: Reply,
    request: Completed,
    held_bytes: usize,
    charge: Charge,
}

/// The queue between a connection's reader and writer. The writer is polled after every poll of the reader,
/// so the reader does not wake it.
pub(crate) struct ResponseQueue {
    /// Counts the requests that end without a response. The writer counts the others.
    metrics: Rc<Metrics>,
    memory: Rc<Memory>,
    queue: RefCell<VecDeque<Queued>>,
    /// The number of requests at the front whose responses are being written.
    writing: Cell<usize>,
    /// A final response has been passed to the writer.
    is_finished: Cell<bool>,
    /// Bytes of requests that await their response, plus bytes of ready responses.
    held_bytes: Cell<usize>,
    /// Of the last request.
    lane: Cell<Lane>,
    ended: Cell<bool>,
    reader: RefCell<Option<Waker>>,
}

/// The writer's next action.
pub(crate) enum WriteAction {
    /// Responses that are sent with one write, concatenated.
    Write(Response),
    /// There are no more responses; close the connection.
    Done(Option<CloseReason>),
}

impl ResponseQueue {
    pub(crate) fn new(metrics: Rc<Metrics>, memory: Rc<Memory>) -> Self {
        Self {
            metrics,
            memory,
            queue: RefCell::default(),
            writing: Cell::new(0),
            is_finished: Cell::new(false),
            held_bytes: Cell::new(0),
            lane: Cell::new(RESPONSES),
            ended: Cell::new(false),
            reader: RefCell::default(),
        }
    }

    /// Whether the connection must stop handling requests until responses are written.
    #[inline]
    pub(crate) fn is_full(&self, now_ns: impl FnOnce() -> u64) -> bool {
        self.len() >= PIPELINE_MAX || (self.held_bytes.get() >= FREE_BYTES && self.holds_too_much(now_ns()))
    }

    fn holds_too_much(&self, now_ns: u64) -> bool {
        let is_late = || {
            let queue = self.queue.borrow();
            queue
                .get(self.writing.get())
                .is_none_or(|it| now_ns >= it.request.timing.started_ns + PROMPT_RESPONSE_NS)
        };
        self.held_bytes.get() >= QUEUED_BYTES_MAX || (self.memory.is_scarce(self.lane.get()) && is_late())
    }

    pub(super) fn lane(&self) -> Lane {
        self.lane.get()
    }

    /// Whether every response is written.
    fn is_drained(&self) -> bool {
        self.queue.borrow().is_empty()
    }

    /// Waits until another request may be handled, or the connection has ended.
    pub(crate) async fn wait_for_capacity(&self) {
        poll_fn(|context| {
            if !self.is_full(recent_ns) || self.ended.get() {
                return Poll::Ready(());
            }
            *self.reader.borrow_mut() = Some(context.waker().clone());
            Poll::Pending
        })
        .await
    }

    /// Queues a reply. Returns false if it closes the connection, in which case no further request is
    /// handled.
    pub(super) fn push(&self, reply: Reply, lane: Lane, timing: RequestTiming, arrival: Arrival) -> bool {
        self.lane.set(lane);
        let request_bytes = timing.request_bytes as usize;
        let held_bytes = match &reply {
            Reply::Nothing => {
                self.count_without_response(&timing);
                return true;
            }
            Reply::Now(response) => response.bytes(),
            Reply::Later(_) => memory_of(timing.api, request_bytes),
            // The close is queued, so that earlier responses are still written.
            Reply::Close(_) | Reply::Last(_) => 0,
        };
        let charge = match &reply {
            Reply::Now(_) => self.memory.charge(RESPONSES, held_bytes),
            _ => admission::request_charge(&self.memory, timing.api, request_bytes),
        };
        let closes = matches!(reply, Reply::Close(_) | Reply::Last(_));
        self.held_bytes.set(self.held_bytes.get() + held_bytes);
        let mut queue = self.queue.borrow_mut();
        if queue.capacity() == 0 {
            *queue = QUEUES.with(Spares::take);
        }
        let request = Completed { timing, arrival, detail: Detail::None, response_bytes: 0 };
        queue.push_back(Queued { reply, request, held_bytes, charge });
        !closes
    }

    /// The number of requests whose response has not been passed to the writer yet.
    pub(crate) fn len(&self) -> usize {
        self.queue.borrow().len() - self.writing.get()
    }

    /// Marks the end of reading. The writer still finishes the queued responses.
    pub(crate) fn end(&self) {
        self.ended.set(true);
        wake(&self.reader);
    }

    /// Waits until every response is written, or the connection has ended.
    pub(crate) async fn wait_until_drained(&self) {
        poll_fn(|context| {
            if self.ended.get() || self.is_drained() {
                return Poll::Ready(());
            }
            *self.reader.borrow_mut() = Some(context.waker().clone());
            Poll::Pending
        })
        .await;
    }

    pub(crate) fn has_ended(&self) -> bool {
        self.ended.get()
    }

    pub(crate) fn next(&self, connection: &Connection) -> impl Future<Output = WriteAction> {
        poll_fn(|context| if self.is_idle() { Poll::Pending } else { self.poll_next(connection, context) })
    }

    fn is_idle(&self) -> bool {
        self.is_drained() && !self.ended.get() && !self.is_finished.get()
    }

    fn poll_next(&self, connection: &Connection, context: &mut Context<'_>) -> Poll<WriteAction> {
        assert_eq!(self.writing.get(), 0, "one batch is written at a time");
        if self.is_finished.get() {
            return Poll::Ready(WriteAction::Done(Some(CloseReason::AuthenticationFailed)));
        }
        let mut queue = self.queue.borrow_mut();
        let mut batch: Option<Response> = None;
        while let Some(Queued { reply, request, .. }) = queue.get_mut(self.writing.get())
            && batch.as_ref().is_none_or(|it| !fills_write(it) && !self.is_finished.get())
        {
            request.timing.name_work();
            let resolved = match reply {
                Reply::Later(waiting) => {
                    let Poll::Ready(resolved) = waiting.as_mut().poll(context) else { break };
                    *reply = Reply::Nothing;
                    resolved
                }
                _ => std::mem::replace(reply, Reply::Nothing),
            };
            self.is_finished.set(matches!(resolved, Reply::Last(_)));
            match resolved {
                Reply::Now(response) | Reply::Last(response) => {
                    admission::record_completion(connection, &request.timing);
                    request.detail = Detail::take(&connection.caller);
                    request.response_bytes = response.bytes();
                    match &mut batch {
                        Some(batch) => batch.append(response),
                        None => batch = Some(response),
                    }
                    self.writing.update(|it| it + 1);
                }
                Reply::Nothing => {
                    admission::record_completion(connection, &request.timing);
                    self.count_without_response(&request.timing);
                    self.release(queue.remove(self.writing.get()).map_or(0, |it| it.held_bytes));
                }
                Reply::Close(reason) if batch.is_none() => {
                    // A bare SASL token is no request.
                    if reason != CloseReason::AuthenticationFailed {
                        self.count_without_response(&request.timing);
                    }
                    return Poll::Ready(WriteAction::Done(Some(reason)));
                }
                close @ Reply::Close(_) => {
                    *reply = close;
                    break;
                }
                Reply::Later(_) => unreachable!("a waiting part must not resolve to `Later`"),
            }
        }
        match batch {
            Some(batch) => Poll::Ready(WriteAction::Write(batch)),
            None if queue.is_empty() && self.ended.get() => Poll::Ready(WriteAction::Done(None)),
            None => {
                give_back_if_empty(&mut queue);
                Poll::Pending
            }
        }
    }

    /// Call if the socket has not accepted the batch at once. Its responses are then charged instead of their
    /// requests. Returns what the largest one holds up.
    pub(super) fn charge_unwritten(&self, caller: &Caller) -> Use {
        let mut largest = (0, Use::Requests);
        for Queued { request, charge, .. } in self.queue.borrow_mut().range_mut(..self.writing.get()) {
            let usage = admission::response_use(caller, request.timing.api);
            // Records are charged where their buffers are.
            let has_records = matches!(usage, Use::Fetch | Use::Replication);
            *charge = self.memory.charge(RESPONSES, if has_records { 0 } else { request.response_bytes });
            if request.response_bytes >= largest.0 {
                largest = (request.response_bytes, usage);
            }
        }
        largest.1
    }

    fn count_without_response(&self, timing: &RequestTiming) {
        self.metrics.request_completed(timing, 0, &Completion::at(host().now_ns()));
    }

    /// Removes the requests of the batch whose write has ended, after passing each to `record`.
    pub(super) fn end_write(&self, mut record: impl FnMut(&mut Completed)) {
        let mut queue = self.queue.borrow_mut();
        for _ in 0..self.writing.take() {
            let Some(first) = queue.front_mut() else { unreachable!("a batch's requests are queued") };
            record(&mut first.request);
            self.release(first.held_bytes);
            queue.pop_front();
        }
        give_back_if_empty(&mut queue);
    }

    fn release(&self, bytes: usize) {
        self.held_bytes.set(self.held_bytes.get() - bytes);
        wake(&self.reader);
    }
}

fn fills_write(batch: &Response) -> bool {
    batch.insert_count() >= WRITE_INSERTS_MAX || batch.bytes() >= WRITE_BYTES_MAX
}

fn give_back_if_empty(queue: &mut VecDeque<Queued>) {
    if queue.capacity() > KEPT_REQUESTS_MAX && queue.is_empty() {
        QUEUES.with(|spares| spares.put(std::mem::take(queue)));
    }
}

/// The most that a waiting request holds. Only Produce is not decoded.
fn memory_of(api: i16, request_bytes: usize) -> usize {
    request_bytes * if api == ApiKey::Produce as i16 { 1 } else { DECODED_BYTES_PER_BYTE_MAX }
}

fn wake(slot: &RefCell<Option<Waker>>) {
    let waker = slot.borrow_mut().take();
    if let Some(waker) = waker {
        waker.wake();
    }
}

#[cfg(test)]
mod tests {
    use config::MemoryPlan;
    use reactor::buffers::BufferPool;

    use super::*;

    #[test]
    fn pipelining_is_limited_by_the_decoded_size_and_by_memory_once_responses_are_late() {
        for (api, bytes, now_ns, expected) in [
            (ApiKey::Produce, 1 << 20, 0, 64),
            (ApiKey::Metadata, 1 << 20, 0, 4),
            (ApiKey::Produce, 8192, 0, PIPELINE_MAX),
            (ApiKey::Produce, 8192, PROMPT_RESPONSE_NS, 9),
        ] {
            let metrics = Rc::<Metrics>::default();
            let plan = MemoryPlan { produce_bytes: 16 * 8192, ..MemoryPlan::new(1 << 30) };
            let memory = Memory::new(&plan, 1, Rc::new(BufferPool::poisoned()), None);
            let replies = ResponseQueue::new(metrics.clone(), memory);
            let frame = (api as i16).to_be_bytes().repeat(bytes / 2);
            while !replies.is_full(|| now_ns) {
                let reply = Reply::Later(Box::pin(std::future::pending()));
                let lane = admission::request_use(api as i16).at(Pace::Unchecked);
                replies.push(reply, lane, metrics.request_started(&frame, 0), Arrival::default());
            }
            assert_eq!(replies.len(), expected, "{api:?}");
        }
    }
}

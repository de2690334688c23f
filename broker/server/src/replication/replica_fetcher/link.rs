//! A replica fetcher's connection and session, with the fetches and writes that are in flight.
//!
//! A fetch keeps its place in the window until its records are written. The request that reports them then
//! takes that place, so a window of one sends exactly what a fetcher without pipelining does.

use std::collections::VecDeque;
use std::future::poll_fn;
use std::pin::{Pin, pin};
use std::rc::Rc;
use std::task::{Context, Poll};
use std::time::Duration;

use bytes::Bytes;
use client::peer::{Peer, PeerError};
use config::replication::Replication;
use protocol::api_key::ApiKey;
use protocol::messages::FetchRequest;
use reactor::host;
use reactor::timeout::Timer;
use storage::log::Durable;

use super::handover::Handover;
use super::session::Session;
use super::window::Window;
use super::{FollowerState, WRITE_WAIT_MAX};
use crate::partition::follower::FetchPosition;

/// After a leader change, a connection is replaced once a response is overdue by this much.
const HANDOVER_SILENCE_NS: u64 = 300_000_000;

pub(super) struct Link {
    pub(super) peer: Peer,
    pub(super) session: Session,
    pub(super) window: Window,
    /// The partitions that the last request retried after a failure.
    pub(super) retried: Vec<(Rc<FollowerState>, FetchPosition)>,
    /// When each fetch in flight was sent.
    sent_ns: VecDeque<u64>,
    /// The window of the last request, beyond which the leader responds at once.
    announced_window: usize,
    /// The leader has to learn something even if the window is full.
    has_news: bool,
    /// When the wait for the next response started.
    waiting_since_ns: u64,
    /// When the last request should have its response.
    response_due_ns: u64,
    /// Nothing has arrived since a handover started.
    is_in_doubt: bool,
    writes: Writes,
    timer: Timer,
}

pub(super) enum Event {
    Response {
        version: i16,
        body: Bytes,
        sent_ns: u64,
    },
    /// Records have been written, or the fetcher's partitions have changed.
    News,
    /// Like `News`, but these partitions' writes have failed or, without an error, are overdue.
    Unwritten(Vec<(Rc<FollowerState>, Option<storage::Error>)>),
    /// The connection may have died before a leader change.
    Silence,
}

/// The appends of one response.
pub(super) struct Write {
    pub(super) waits: Vec<(Rc<FollowerState>, Durable)>,
    pub(super) bytes: usize,
}

#[derive(Default)]
struct Writes {
    queue: VecDeque<Write>,
    oldest_since_ns: u64,
    timer: Timer,
}

impl Link {
    pub(super) fn new(peer: Peer, session: Session) -> Self {
        Self {
            peer,
            session,
            window: Window::default(),
            retried: Vec::new(),
            sent_ns: VecDeque::new(),
            announced_window: 0,
            has_news: false,
            waiting_since_ns: 0,
            response_due_ns: 0,
            is_in_doubt: false,
            writes: Writes::default(),
            timer: Timer::default(),
        }
    }

    pub(super) fn in_flight(&self) -> usize {
        self.sent_ns.len()
    }

    /// Gives up whatever an ended session has left in flight.
    pub(super) fn clear(&mut self) {
        if self.in_flight() > 0 {
            self.peer.disconnect();
        }
        self.sent_ns.clear();
        self.writes.queue.clear();
        self.is_in_doubt = false;
    }

    pub(super) fn record_news(&mut self) {
        self.has_news = true;
    }

    pub(super) fn add_write(&mut self, write: Write) {
        if self.writes.queue.is_empty() {
            self.writes.oldest_since_ns = host().now_ns();
        }
        self.writes.queue.push_back(write);
    }

    pub(super) fn should_send(&self) -> bool {
        let (window, writes) = (usize::from(self.window.pacing().window), self.writes.queue.len());
        self.in_flight() + writes < window
            || (self.has_news && may_report(window, self.announced_window, self.in_flight(), writes))
    }

    pub(super) async fn send(&mut self, request: &FetchRequest, timeout: Duration) -> Result<(), PeerError> {
        let now_ns = host().now_ns();
        if self.in_flight() == 0 {
            self.waiting_since_ns = now_ns;
        }
        self.sent_ns.push_back(now_ns);
        let due_ns = now_ns + u64::from(request.max_wait_ms.unsigned_abs()) * 1_000_000;
        self.response_due_ns = due_ns + 2 * self.window.round_trip_ns();
        self.announced_window = request.pacing.map_or(0, |it| usize::from(it.window));
        self.has_news = false;
        self.peer.start(request, timeout).await
    }

    pub(super) async fn next_event(
        &mut self,
        handover: &Handover,
        config: &Replication,
    ) -> Result<Event, PeerError> {
        assert!(self.in_flight() + self.writes.queue.len() > 0, "the window has been filled");
        self.is_in_doubt |= handover.take_start();
        let timeout = config.fetch_wait_max + config.socket_timeout;
        let deadline_ns = match self.is_in_doubt {
            true => self.response_due_ns.max(self.waiting_since_ns) + HANDOVER_SILENCE_NS,
            false => self.waiting_since_ns + timeout.as_nanos() as u64,
        };
        // The other responses wait in the socket, and the leader reads no records while that is full.
        let has_memory = self.writes.bytes() <= config.fetch_response_max_bytes.unsigned_abs() as usize / 2;
        let event = match self.wait(handover, has_memory, deadline_ns).await {
            Some(event) => event?,
            None if self.is_in_doubt => Event::Silence,
            None => {
                let address = self.peer.address().clone();
                return Err(PeerError::TimedOut { address, api: ApiKey::Fetch.name(), timeout });
            }
        };
        if matches!(event, Event::Response { .. }) {
            self.sent_ns.pop_front();
            (self.waiting_since_ns, self.is_in_doubt) = (host().now_ns(), false);
        } else {
            self.has_news = true;
        }
        Ok(event)
    }

    /// `None` if no response arrives by the deadline.
    async fn wait(
        &mut self,
        handover: &Handover,
        may_receive: bool,
        deadline_ns: u64,
    ) -> Option<Result<Event, PeerError>> {
        let mut receiving = pin!(self.peer.receive());
        poll_fn(|context| {
            if let Poll::Ready(event) = self.writes.poll(context) {
                return Poll::Ready(Some(Ok(event)));
            }
            if let Some(&sent_ns) = self.sent_ns.front().filter(|_| may_receive) {
                if let Poll::Ready(received) = receiving.as_mut().poll(context) {
                    return Poll::Ready(Some(received.map(|(version, body)| Event::Response {
                        version,
                        body,
                        sent_ns,
                    })));
                }
                if self.timer.poll_until(deadline_ns, context).is_ready() {
                    return Poll::Ready(None);
                }
            }
            handover.poll_changes(context).map(|()| Some(Ok(Event::News)))
        })
        .await
    }
}

/// News waits if a response is due at once, or if writes fill the window. That lets it shrink. But the
/// leader has to learn of surplus fetches, whose records would otherwise fill it again and again.
fn may_report(window: usize, announced_window: usize, in_flight: usize, writes: usize) -> bool {
    in_flight <= announced_window && (writes < window || in_flight > window)
}

impl Writes {
    fn bytes(&self) -> usize {
        self.queue.iter().map(|write| write.bytes).sum()
    }

    /// Ready once the oldest write is complete. Those that shared its group commit are removed with it.
    fn poll(&mut self, context: &mut Context<'_>) -> Poll<Event> {
        let (before, mut unwritten) = (self.queue.len(), Vec::new());
        while let Some(write) = self.queue.front_mut() {
            let Some((follower, mut durable)) = write.waits.pop() else {
                self.queue.pop_front();
                self.oldest_since_ns = host().now_ns();
                continue;
            };
            match Pin::new(&mut durable).poll(context) {
                Poll::Ready(Ok(())) => follower.partition.advance_high_watermark(),
                Poll::Ready(Err(error)) => unwritten.push((follower, Some(error))),
                Poll::Pending => {
                    let deadline_ns = self.oldest_since_ns + WRITE_WAIT_MAX.as_nanos() as u64;
                    if !follower.is_slow.get() && self.timer.poll_until(deadline_ns, context).is_pending() {
                        write.waits.push((follower, durable));
                        break;
                    }
                    unwritten.push((follower, None));
                }
            }
        }
        match unwritten.is_empty() {
            false => Poll::Ready(Event::Unwritten(unwritten)),
            true if self.queue.len() < before => Poll::Ready(Event::News),
            true => Poll::Pending,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::may_report;

    #[test]
    fn a_shrinking_window_does_not_withhold_stored_offsets() {
        assert!(may_report(1, 32, 30, 2), "the leader still holds 30 fetches");
        assert!(!may_report(1, 1, 31, 1), "it is about to respond to them");
        assert!(!may_report(1, 1, 1, 1), "the write takes the only place");
        assert!(may_report(1, 1, 1, 0));
    }
}

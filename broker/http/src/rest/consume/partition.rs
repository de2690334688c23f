//! Reads one partition without a group or an instance: as a page of JSON, or as server-sent events.
//!
//! A worker fills each page. In between, a read waits for its client or for new records without a thread.

use std::convert::Infallible;
use std::num::NonZeroUsize;
use std::os::fd::OwnedFd;
use std::time::{Duration, Instant};

use axum::body::Body;
use axum::response::{IntoResponse, Response};
use bytes::Bytes;
use client::Client;
use client::admin::{EARLIEST, Isolation, LATEST};
use client::consumer::{Consumer, RETRY_BACKOFF, Reset};
use client::fetch::Watch;
use fairness::Reservation;
use futures_util::{StreamExt, stream};
use serde::Deserialize;
use tokio::io::Interest;
use tokio::io::unix::AsyncFd;
use tokio::sync::mpsc;
use tokio::time::{sleep, timeout};

use super::command::{Destination, parse_time};
use super::format::RecordFormat;
use super::options::{WAIT_MAX, parse_format, parse_isolation};
use super::page::Page;
use super::reader::Reader;
use crate::brokers::find_topic;
use crate::error::ApiError;
use crate::guards;
use crate::rest::call::{Call, Path};
use crate::rest::error::RestError;
use crate::rest::media::{self, EmbeddedFormat};
use crate::rest::metadata::find_partition;

const EVENT_STREAM: &str = "text/event-stream";
const RECORDS_DEFAULT: usize = 500;
const KEEP_ALIVE_INTERVAL: Duration = Duration::from_secs(10);
/// A stream ends if its client takes nothing for this long.
const SEND_TIMEOUT: Duration = Duration::from_secs(60);
/// How long a large record waits for the memory of other responses.
const MEMORY_TIMEOUT: Duration = Duration::from_secs(30);
/// How much longer than its own wait a fetch may take.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(5);

#[derive(Deserialize)]
struct Query {
    offset: Option<String>,
    timestamp: Option<String>,
    count: Option<NonZeroUsize>,
    max_bytes: Option<usize>,
    #[serde(default)]
    timeout: u64,
    format: Option<String>,
    #[serde(rename = "key.format")]
    key_format: Option<String>,
    #[serde(rename = "isolation.level")]
    isolation: Option<String>,
}

struct Read {
    consumer: Consumer,
    reader: Reader,
    /// Has the caller's credentials and a connection of its own, on which it waits for records.
    watcher: Client,
    watch: Option<Watch>,
    _place: Reservation,
}

/// The most records, and bytes of keys and values, of a page.
type PageLimits = (Option<usize>, Option<usize>);

pub(super) async fn read(call: Call, Path(partition): Path<(String, i32)>) -> Result<Response, RestError> {
    let is_stream = media::negotiate(&call.headers, &[media::JSON, EVENT_STREAM]) == Some(EVENT_STREAM);
    let query: Query = call.query()?;
    let start = query.start(guards::text(&call.headers, "last-event-id").filter(|it| !it.is_empty()))?;
    let (consumer, reader) = query.reader(&call)?;
    let place = call.gateway().partition_reads.reserve(call.owner().user, 1).ok_or_else(|| {
        let limit = call.settings().limits.partition_reads;
        RestError::new(
            429,
            format!("a node serves at most {limit} reads of partitions at once, half of them to one user"),
        )
    })?;
    let read = Read::open(&call, consumer, reader, place, partition, start).await?;
    if !is_stream {
        let limits = (Some(query.count.map_or(RECORDS_DEFAULT, NonZeroUsize::get)), query.max_bytes);
        let first = read.position();
        let (read, page) =
            read.next_page(&call, limits, Duration::from_millis(query.timeout).min(WAIT_MAX)).await?;
        if page.is_empty() && read.position() == first && !read.consumer.throttle().is_zero() {
            return Err(RestError::new(429, "the user is over its quota for reading; try again later"));
        }
        let json = page.into_json(r#"{"records":"#, &format!(r#","next_offset":{}}}"#, read.position()));
        return Ok(([("content-type", media::JSON)], json).into_response());
    }
    // An error of the first page becomes the response's status.
    let (read, first) = read.next_events(&call, Duration::ZERO).await?;
    let (output, mut chunks) = mpsc::channel(1);
    tokio::spawn(async move {
        tokio::select! {
            () = output.closed() => {}
            () = read.send_events(&call, &output) => {}
        }
    });
    let later = stream::poll_fn(move |context| chunks.poll_recv(context));
    let body = Body::from_stream(stream::iter([first]).chain(later).map(Ok::<_, Infallible>));
    // The second header keeps nginx from collecting events.
    Ok(([("content-type", EVENT_STREAM), ("x-accel-buffering", "no")], body).into_response())
}

async fn wait_for_memory(page: &mut Page, deadline: Instant) -> Result<(), ApiError> {
    while Instant::now() < deadline {
        sleep(RETRY_BACKOFF).await;
        if page.try_resume() {
            return Ok(());
        }
    }
    Err(ApiError::busy())
}

fn error_event(error: RestError) -> Bytes {
    [b"event: error\ndata: ", &media::to_json(&error)[..], b"\n\n"].concat().into()
}

impl Query {
    fn start(&self, last_event_id: Option<&str>) -> Result<Destination, RestError> {
        let offset = |text: &str, shift, why| {
            let offset = text.parse::<i64>().ok().and_then(|it| it.checked_add(shift)).filter(|it| *it >= 0);
            offset.map(Destination::Offset).ok_or_else(|| RestError::bad_request(why))
        };
        match (last_event_id, self.offset.as_deref(), &self.timestamp) {
            (Some(id), ..) => offset(id, 1, "`Last-Event-ID` must be an offset"),
            (_, Some(_), Some(_)) => Err(RestError::bad_request("give either `offset` or `timestamp`")),
            (_, _, Some(time)) => parse_time(time).map(Destination::Time),
            (_, None | Some("earliest"), _) => Ok(Destination::Time(EARLIEST)),
            (_, Some("latest"), _) => Ok(Destination::Time(LATEST)),
            (_, Some(text), _) => offset(text, 0, "`offset` must be an offset, earliest or latest"),
        }
    }

    fn reader(&self, call: &Call) -> Result<(Consumer, Reader), RestError> {
        let accept = guards::text(&call.headers, "accept");
        let value = parse_format("format", self.format.as_deref())?
            .or(accept.and_then(EmbeddedFormat::of_media_type));
        let value = value.unwrap_or(EmbeddedFormat::Binary);
        let key = parse_format("key.format", self.key_format.as_deref())?.unwrap_or(value);
        let isolation = parse_isolation(self.isolation.as_deref())?.unwrap_or(Isolation::ReadCommitted);
        let format = RecordFormat { key, value, has_headers: true, has_timestamp: true };
        Ok((Consumer::new(isolation, Reset::Never), Reader::new(call, format)))
    }
}

impl Read {
    async fn open(
        call: &Call,
        mut consumer: Consumer,
        reader: Reader,
        place: Reservation,
        partition: (String, i32),
        start: Destination,
    ) -> Result<Self, RestError> {
        consumer.assign([(partition.clone(), None)].into());
        let started = Instant::now();
        loop {
            let partition = partition.clone();
            let attempt = call.run(move |_, caller| {
                let client = &mut *caller.client;
                find_partition(&find_topic(client, &partition.0)?.0, partition.1)?;
                let sought = match start {
                    Destination::Offset(offset) => {
                        consumer.positions.seek(partition, offset);
                        Ok(())
                    }
                    Destination::Time(time) => consumer.seek_to_time(client, &partition, time),
                };
                match sought {
                    Ok(()) => Ok((consumer, Some(client.fork(&[], client.timeout())))),
                    Err(error) if error.is_retriable() && started.elapsed() < client.timeout() => {
                        Ok((consumer, None))
                    }
                    Err(error) => Err(error.into()),
                }
            });
            match attempt.await? {
                (consumer, Some(watcher)) => {
                    return Ok(Self { consumer, reader, watcher, watch: None, _place: place });
                }
                (unplaced, None) => consumer = unplaced,
            }
            sleep(3 * RETRY_BACKOFF).await;
        }
    }

    /// Ends at an error, or if the client takes nothing for too long.
    async fn send_events(mut self, call: &Call, output: &mpsc::Sender<Bytes>) {
        loop {
            let (read, chunk) = match self.next_events(call, KEEP_ALIVE_INTERVAL).await {
                Ok((read, events)) => (Some(read), events),
                Err(error) => (None, error_event(error)),
            };
            let is_sent = output.send_timeout(chunk, SEND_TIMEOUT).await.is_ok();
            let Some(read) = read.filter(|_| is_sent) else { return };
            self = read;
        }
    }

    async fn next_events(self, call: &Call, wait: Duration) -> Result<(Self, Bytes), RestError> {
        let (read, page) = self.next_page(call, (None, None), wait).await?;
        // With this id, a client that has no record yet reconnects here, and not at a later end.
        let keep_alive = || format!(": keep-alive\nid: {}\n\n", read.position() - 1).into();
        let events = if page.is_empty() { keep_alive() } else { page.into_events() };
        Ok((read, events))
    }

    /// Reads until the page has records, or the end is reached and `wait` has passed. Records come only
    /// through the user's connections, which are replaced regularly and so notice revoked credentials.
    async fn next_page(
        mut self,
        call: &Call,
        limits: PageLimits,
        wait: Duration,
    ) -> Result<(Self, Page), RestError> {
        let started = Instant::now();
        let mut page = Page::new(call.page_reservation(), limits.0, limits.1);
        loop {
            let (before, left) = (self.position(), wait.saturating_sub(started.elapsed()));
            let filling = call
                .run(move |call, caller| self.fill(call, caller.client, page, left).map(|page| (self, page)));
            (self, page) = filling.await?;
            if page.awaits_memory() {
                wait_for_memory(&mut page, started + wait + MEMORY_TIMEOUT).await?;
                continue;
            }
            let is_skipping = self.position() != before && started.elapsed() < WAIT_MAX;
            if !page.is_empty() || left.is_zero() && !is_skipping && self.consumer.is_settled() {
                return Ok((self, page));
            }
            if !is_skipping {
                self.wait_for_records(left).await;
            }
        }
    }

    /// Blocks for one fetch that does not wait. If there is nothing to read, starts a watch that does.
    fn fill(
        &mut self,
        call: &Call,
        client: &mut Client,
        mut page: Page,
        wait: Duration,
    ) -> Result<Page, RestError> {
        self.watch.take().into_iter().for_each(|watch| self.watcher.end_watch(watch));
        let before = self.position();
        let outcome = self.reader.read(call, client, &mut self.consumer, &mut page, Duration::ZERO);
        let is_throttled = !self.consumer.throttle().is_zero();
        // The user's other requests would wait on the muted connection.
        if is_throttled {
            client.disconnect();
        }
        if !page.is_empty() || page.awaits_memory() {
            return Ok(page);
        }
        outcome?;
        if !wait.is_zero() && !is_throttled && self.position() == before && self.consumer.is_settled() {
            self.watcher.learn_brokers(client);
            self.watch = self.consumer.watch(&mut self.watcher, wait);
        }
        Ok(page)
    }

    async fn wait_for_records(&mut self, wait: Duration) {
        let socket = self.watch.as_ref().and_then(|watch| self.watcher.socket(watch.leader));
        // SAFETY: the registration owns the descriptor, so it stays open and the same until both are dropped.
        #[allow(unsafe_code, reason = "tokio has no safe way to register a blocking socket")]
        let register = |it: OwnedFd| unsafe { AsyncFd::register_with_interest(it, Interest::READABLE) }.ok();
        let Some(socket) = socket.and_then(register) else {
            self.abandon_watch();
            return sleep(self.consumer.throttle().min(wait).max(RETRY_BACKOFF)).await;
        };
        if timeout(wait + RESPONSE_TIMEOUT, socket.readable()).await.is_err() {
            self.abandon_watch();
        }
    }

    fn abandon_watch(&mut self) {
        self.watch = None;
        self.watcher.disconnect();
    }

    fn position(&self) -> i64 {
        self.consumer.positions.wanted().next().map_or(0, |(_, offset)| offset)
    }
}

//! Reads one partition without a group or an instance: as a page of JSON, or as server-sent events.

use std::convert::Infallible;
use std::num::NonZeroUsize;
use std::sync::Arc;
use std::time::{Duration, Instant};

use axum::body::Body;
use axum::extract::State;
use axum::response::{IntoResponse, Response};
use bytes::Bytes;
use client::Client;
use client::admin::{EARLIEST, Isolation, LATEST};
use futures_util::{StreamExt, stream};
use serde::Deserialize;
use tokio::runtime::Handle;
use tokio::sync::{Semaphore, mpsc};

use super::command::{Destination, parse_time};
use super::format::RecordFormat;
use super::instances::spawn;
use super::options::{WAIT_MAX, parse_format, parse_isolation};
use super::page::{Budget, Page};
use super::reader::{Reader, Reset};
use crate::guards;
use crate::rest::call::{Call, Path};
use crate::rest::error::RestError;
use crate::rest::media::{self, EmbeddedFormat};
use crate::rest::metadata::find_partition;
use crate::topics::find_topic;

const EVENT_STREAM: &str = "text/event-stream";
/// Each read occupies a thread.
const READS_MAX: usize = 512;
const RECORDS_DEFAULT: usize = 500;
const KEEP_ALIVE_INTERVAL: Duration = Duration::from_secs(10);
/// A stream ends if its client takes nothing for this long.
const SEND_TIMEOUT: Duration = Duration::from_secs(60);

#[derive(Clone)]
pub(super) struct PartitionReads {
    permits: Arc<Semaphore>,
    budget: Budget,
}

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
    call: Call,
    query: Query,
    reader: Reader,
    /// An error in the first item becomes the response's status.
    output: mpsc::Sender<Result<Bytes, RestError>>,
    runtime: Handle,
}

impl PartitionReads {
    pub(super) fn new(budget: Budget) -> Self {
        Self { permits: Arc::new(Semaphore::new(READS_MAX)), budget }
    }
}

pub(super) async fn read(
    State(reads): State<PartitionReads>,
    call: Call,
    Path(partition): Path<(String, i32)>,
) -> Result<Response, RestError> {
    let is_stream = media::negotiate(&call.headers, &[media::JSON, EVENT_STREAM]) == Some(EVENT_STREAM);
    let query: Query = call.query()?;
    let start = query.start(guards::text(&call.headers, "last-event-id").filter(|it| !it.is_empty()))?;
    let reader = query.reader(guards::text(&call.headers, "accept"), reads.budget)?;
    let too_many =
        |_| RestError::new(429, format!("a node serves at most {READS_MAX} reads of partitions at once"));
    let (permit, (output, mut chunks)) =
        (reads.permits.try_acquire_owned().map_err(too_many)?, mpsc::channel(1));
    let mut read = Read { call, query, reader, output, runtime: Handle::current() };
    spawn("rest-reader", move || {
        let opened = read.call.clone().run_here(|caller| read.open(caller.client, partition, start));
        if let Err(error) =
            opened.and_then(|()| if is_stream { read.send_events() } else { read.send_page() })
        {
            read.send(Err(error));
        }
        drop(permit);
    })?;
    let first = chunks.recv().await.unwrap_or_else(|| Err(RestError::new(500, "the reader failed")))?;
    if !is_stream {
        return Ok(([("content-type", media::JSON)], first).into_response());
    }
    let later =
        stream::poll_fn(move |context| chunks.poll_recv(context)).map(|it| it.unwrap_or_else(error_event));
    let body = Body::from_stream(stream::iter([first]).chain(later).map(Ok::<_, Infallible>));
    // The second header keeps nginx from collecting events.
    Ok(([("content-type", EVENT_STREAM), ("x-accel-buffering", "no")], body).into_response())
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

    fn reader(&self, accept: Option<&str>, budget: Budget) -> Result<Reader, RestError> {
        let value = parse_format("format", self.format.as_deref())?
            .or(accept.and_then(EmbeddedFormat::of_media_type));
        let value = value.unwrap_or(EmbeddedFormat::Binary);
        let key = parse_format("key.format", self.key_format.as_deref())?.unwrap_or(value);
        let isolation = parse_isolation(self.isolation.as_deref())?.unwrap_or(Isolation::ReadCommitted);
        let format = RecordFormat { key, value, has_headers: true, has_timestamp: true };
        Ok(Reader::new(format, isolation, Reset::SkipDeleted, budget))
    }
}

impl Read {
    fn open(
        &mut self,
        client: &mut Client,
        partition: (String, i32),
        start: Destination,
    ) -> Result<(), RestError> {
        find_partition(&find_topic(client, &partition.0)?.0, partition.1)?;
        self.reader.assign([(partition.clone(), None)].into());
        match start {
            Destination::Offset(offset) => self.reader.seek(partition, offset),
            Destination::Time(time) => self.reader.seek_to_time(client, &partition, time)?,
        }
        Ok(())
    }

    fn send_page(&mut self) -> Result<(), RestError> {
        let page = Page::new(
            Some(self.query.count.map_or(RECORDS_DEFAULT, NonZeroUsize::get)),
            self.query.max_bytes,
        );
        let page = self.fill(page, Duration::from_millis(self.query.timeout).min(WAIT_MAX))?;
        let suffix = format!(r#","next_offset":{}}}"#, self.position());
        self.send(Ok(page.into_json(r#"{"records":"#, &suffix)));
        Ok(())
    }

    fn send_events(&mut self) -> Result<(), RestError> {
        let mut wait = Duration::ZERO;
        loop {
            let page = self.fill(Page::new(None, None), wait)?;
            // With this id, a client that has no record yet reconnects here, and not at a later end.
            let keep_alive = || format!(": keep-alive\nid: {}\n\n", self.position() - 1).into();
            if !self.send(Ok(if page.is_empty() { keep_alive() } else { page.into_events() })) {
                return Ok(());
            }
            wait = KEEP_ALIVE_INTERVAL;
        }
    }

    /// Reads until the page has records, or the end is reached and `timeout` has passed. The user's
    /// connections are replaced regularly, which notices revoked credentials.
    fn fill(&mut self, mut page: Page, timeout: Duration) -> Result<Page, RestError> {
        let (started, mut wait, call) = (Instant::now(), Duration::ZERO, self.call.clone());
        let outcome = call.run_here(|caller| {
            while page.is_empty() && !self.output.is_closed() {
                let before = self.position();
                self.reader.read(caller.client, &mut page, wait)?;
                wait = timeout.saturating_sub(started.elapsed());
                let is_skipping = self.position() != before && started.elapsed() < WAIT_MAX;
                if wait.is_zero() && !is_skipping && self.reader.is_settled() {
                    break;
                }
            }
            Ok(())
        });
        if page.is_empty() { outcome.map(|()| page) } else { Ok(page) }
    }

    fn position(&self) -> i64 {
        self.reader.positions().next().map_or(0, |(_, offset)| offset)
    }

    /// Waits until the client has taken the previous chunk. Returns false if it is gone or too slow.
    fn send(&self, chunk: Result<Bytes, RestError>) -> bool {
        // The timer runs on the runtime's thread: here it would panic if the runtime shuts down.
        let output = self.output.clone();
        let sending =
            self.runtime.spawn(async move { output.send_timeout(chunk, SEND_TIMEOUT).await.is_ok() });
        self.runtime.block_on(sending).unwrap_or(false)
    }
}

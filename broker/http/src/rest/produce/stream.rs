//! A request whose records are written, and reported, while it is still open.
//!
//! The connection's thread only moves bytes, into one pipe and out of another. A worker processes them in
//! short turns and never waits for the HTTP client, so an idle or slow stream holds no thread and no Kafka
//! connection. A turn ends with every record reported, so the next may use another producer.

use std::convert::Infallible;
use std::time::{Duration, Instant};

use axum::body::Body;
use axum::http::header;
use futures_util::{StreamExt, stream};
use tokio::time::{sleep, timeout};

use super::json_text::Splitter;
use super::pipe::{Pipe, PipeEnd};
use super::reporter::{Reporter, Reports, write_line};
use super::writer::{Finish, with_writer};
use crate::rest::call::{BODY_BYTES_MAX, Call};
use crate::rest::error::RestError;

/// With the read that fills the pipe, this still makes one batch.
const INPUT_BYTES: usize = 880 << 10;
/// Many HTTP clients read nothing until they have sent everything.
const OUTPUT_BYTES: usize = 32 << 20;
const RECORDS_PER_STEP_MAX: usize = 8192;
const PENDING_RECORDS_MAX: usize = 4 * RECORDS_PER_STEP_MAX;
const TURN: Duration = Duration::from_millis(500);
const IDLE_TIMEOUT: Duration = Duration::from_secs(600);

struct RecordStream {
    input: Pipe,
    splitter: Splitter,
    output: Pipe,
}

/// Returns the body of the response.
pub(super) async fn start(call: Call, cluster: String, topic: String, body: Body) -> Body {
    let [input, output] = [INPUT_BYTES, OUTPUT_BYTES].map(|bytes| Pipe::new(bytes, call.reservation()));
    let records =
        RecordStream { input: input.clone(), splitter: Splitter::default(), output: output.clone() };
    let (reports, is_expecting) = (PipeEnd(output.clone()), call.headers.contains_key(header::EXPECT));
    let reading = tokio::spawn(read(body, PipeEnd(input.clone())));
    // hyper sends `100 Continue` only if the body is read before the response starts.
    if is_expecting {
        let _ = timeout(TURN, input.readable()).await;
    }
    tokio::spawn(async move {
        let output = PipeEnd(output);
        tokio::select! {
            () = output.0.closed() => {}
            result = records.run(call, cluster, topic) => if let Err(error) = result {
                let mut line = Vec::new();
                write_line(&mut line, &error);
                output.0.write(&line);
            }
        }
        reading.abort();
    });
    Body::from_stream(stream::unfold(reports, |reports| async {
        reports.0.readable().await;
        Some((Ok::<_, Infallible>(reports.0.take()?), reports))
    }))
}

async fn read(body: Body, input: PipeEnd) {
    let mut chunks = body.into_data_stream();
    while input.0.writable().await
        && let Some(Ok(chunk)) = chunks.next().await
    {
        input.0.write(&chunk);
    }
}

impl RecordStream {
    /// An error ends the stream.
    async fn run(mut self, call: Call, cluster: String, topic: String) -> Result<(), RestError> {
        let (mut reservation, mut throttle) = (call.reservation(), Duration::ZERO);
        loop {
            let ready = timeout(IDLE_TIMEOUT, self.ready()).await;
            ready.map_err(|_| {
                RestError::new(408, format!("the stream was idle for {} s", IDLE_TIMEOUT.as_secs()))
            })?;
            if self.splitter.is_finished() {
                return Ok(());
            }
            if !throttle.is_zero() {
                sleep(throttle).await;
            }
            let (reports, topic) = (Reports::new(&cluster, 0, call.reservation())?, topic.clone());
            let turn = call.run(move |call, caller| {
                with_writer(call, caller, &topic, |writer| Ok(self.take_turn(Reporter::new(writer, reports))))
            });
            (self, throttle) = turn.await?.finish(&call).await?;
            if self.splitter.pending_bytes() > BODY_BYTES_MAX {
                return Err(RestError::new(413, format!("a record exceeds {} MiB", BODY_BYTES_MAX >> 20)));
            }
            reservation.resize(self.splitter.pending_bytes())?;
        }
    }

    async fn ready(&mut self) {
        self.output.writable().await;
        if self.splitter.needs_input() {
            self.input.readable().await;
            self.refill();
        }
    }

    /// Blocks. The result is the stream, and how long a quota delays its next turn.
    fn take_turn(mut self, mut reporter: Reporter<'_>) -> Finish<(Self, Duration)> {
        let end = Instant::now() + TURN;
        loop {
            let has_input =
                reporter.reports.pending_records() < PENDING_RECORDS_MAX && self.push_records(&mut reporter);
            if has_input {
                reporter.send();
            } else if reporter.writer.producer.is_idle() {
                break;
            } else {
                reporter.writer.producer.advance(reporter.writer.client);
            }
            let producer = &mut *reporter.writer.producer;
            self.output.write(&reporter.reports.lines(producer));
            let must_wait = producer.pause().is_some() || !producer.throttle().is_zero();
            let is_too_large = self.splitter.pending_bytes() > BODY_BYTES_MAX;
            if must_wait || is_too_large || !self.output.is_writable() || Instant::now() >= end {
                break;
            }
        }
        self.splitter.release();
        let mut reports = reporter.into_reports();
        Box::new(move |producer| {
            self.output.write(&reports.lines(producer));
            (self, producer.throttle())
        })
    }

    /// Returns whether there was any input.
    fn push_records(&mut self, reporter: &mut Reporter<'_>) -> bool {
        if self.splitter.needs_input() {
            self.refill();
        }
        let has_input = !self.splitter.needs_input() && !self.splitter.is_finished();
        for _ in 0..RECORDS_PER_STEP_MAX {
            let Some(record) = self.splitter.next_value() else { break };
            reporter.push(record);
        }
        has_input
    }

    fn refill(&mut self) {
        match self.input.take() {
            Some(bytes) => self.splitter.extend(bytes),
            None => self.splitter.close(),
        }
    }
}

//! Fills pages from a consumer. Nothing is buffered between pages, so an idle reader holds no records, and
//! the brokers authorize every page.

use std::ops::ControlFlow;
use std::time::Duration;

use client::Client;
use client::consumer::Consumer;
use client::fetch::Fetched;
use protocol::records::compression::Decompressor;

use super::format::{RecordFormat, RecordWriter, undecodable};
use super::page::Page;
use crate::rest::call::Call;
use crate::rest::converter::Converter;
use crate::rest::error::RestError;

const USUAL_BATCH_BYTES_MAX: usize = 2 << 20;
const BATCH_BYTES_MAX: usize = 128 << 20;
/// A round lasts until its last leader responds, so with several leaders this is also a record's delay.
const ROUND_WAIT_MAX: Duration = Duration::from_millis(250);

pub(super) struct Reader {
    writer: RecordWriter,
}

impl Reader {
    pub(super) fn new(call: &Call, format: RecordFormat) -> Self {
        Self { writer: RecordWriter::new(call, format) }
    }

    /// Fetches once. The page may have gained records even if this fails; the error then recurs later.
    pub(super) fn read(
        &mut self,
        call: &Call,
        client: &mut Client,
        consumer: &mut Consumer,
        page: &mut Page,
        wait: Duration,
    ) -> Result<(), RestError> {
        if !page.try_resume() {
            return Ok(());
        }
        // A reader that waits is at the end of its partitions, and needs no large page.
        if wait.is_zero() {
            page.enlarge();
        }
        let poll = consumer.poll(client, wait.min(ROUND_WAIT_MAX), page.fetch_bytes(), page.fetch_bytes());
        let mut converter = Converter::new(call);
        let filled = poll
            .fetched
            .iter()
            .try_for_each(|it| self.fill(call, client, consumer, &mut converter, page, it));
        self.writer.trim(call);
        page.shrink();
        filled.and(poll.error.map_or(Ok(()), |error| Err(error.into())))
    }

    fn fill(
        &mut self,
        call: &Call,
        client: &mut Client,
        consumer: &mut Consumer,
        converter: &mut Converter,
        page: &mut Page,
        fetched: &Fetched,
    ) -> Result<(), RestError> {
        let mut attempt = |converter: &mut Converter, batch_bytes_max| {
            consumer.read(fetched, &mut Decompressor::new(), batch_bytes_max, |consumed| {
                let bytes =
                    [consumed.record.key, consumed.record.value].into_iter().flatten().map(<[u8]>::len).sum();
                if !page.admit(bytes) {
                    return ControlFlow::Break(Ok(()));
                }
                let written = self.writer.write(client, converter, &fetched.topic, consumed);
                match written.map(|json| page.push(consumed.offset, bytes, json)) {
                    Ok(true) => ControlFlow::Continue(()),
                    refused => ControlFlow::Break(refused.map(drop)),
                }
            })
        };
        let flow = attempt(converter, USUAL_BATCH_BYTES_MAX).or_else(|_| {
            // Order: the holder of the lock may be waiting for a converter.
            converter.release();
            let _only_one = call.gateway().lock_large_batch();
            attempt(converter, BATCH_BYTES_MAX)
        });
        flow.map_err(undecodable)?.break_value().unwrap_or(Ok(()))
    }
}

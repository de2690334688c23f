//! Writes records to standard output, and tracks up to which offsets they have been written.
#![allow(clippy::disallowed_methods, reason = "commands run without a reactor and read the clock")]

use std::collections::VecDeque;
use std::fs::File;
use std::io::{self, ErrorKind, Write};
use std::mem;
use std::os::fd::AsFd;
use std::rc::Rc;
use std::time::{Duration, Instant};

use client::admin::groups::CommittedOffsets;
use rustix::event::PollFlags;

use super::reader::Consumed;
use super::template::Template;
use crate::envelope::{Envelope, Headers, Text};
use crate::failure::Failure;
use crate::interrupt::{CHECK_INTERVAL, becomes_ready};

pub(super) enum OutputFormat {
    Text { template: Template, shows_null: bool },
    Json,
}

impl OutputFormat {
    pub(super) fn prints_key(&self) -> bool {
        match self {
            Self::Text { template, .. } => template.prints_key(),
            Self::Json => true,
        }
    }
}

pub(super) struct Printer {
    out: File,
    is_file: bool,
    write_bytes_max: usize,
    buffer: Vec<u8>,
    /// How much of the buffer has been written.
    written_bytes: usize,
    /// Where the first record that is not completely written starts.
    record_start: usize,
    marks: VecDeque<Mark>,
    /// For each assigned partition, the offset after the records that are completely written.
    written: CommittedOffsets,
    /// The number of records that are written or buffered.
    records: u64,
}

/// The end of a record in the buffer, or of offsets that have nothing to print.
struct Mark {
    end: usize,
    is_record: bool,
    /// The topic, the partition and its next offset. `None` once the partition is revoked.
    position: Option<(Rc<str>, i32, i64)>,
}

/// A pipe that is ready takes this much at once without blocking.
const PIPE_BUF: usize = 4096;
const BUFFER_BYTES: usize = 64 << 10;
const COMPLETION_TIMEOUT: Duration = Duration::from_secs(1);

impl Printer {
    /// Unless it `may_block`, the printer writes only as much at a time as a pipe takes immediately.
    pub(super) fn stdout(may_block: bool) -> Result<Self, Failure> {
        let out =
            io::stdout().as_fd().try_clone_to_owned().map_err(|error| Failure::from_output_error(&error))?;
        Ok(Self::new(out.into(), may_block))
    }

    fn new(out: File, may_block: bool) -> Self {
        let is_file = out.metadata().is_ok_and(|metadata| metadata.is_file());
        Self {
            out,
            is_file,
            write_bytes_max: if may_block || is_file { usize::MAX } else { PIPE_BUF },
            buffer: Vec::new(),
            written_bytes: 0,
            record_start: 0,
            marks: VecDeque::new(),
            written: CommittedOffsets::new(),
            records: 0,
        }
    }

    pub(super) fn push(&mut self, format: &OutputFormat, topic: &Rc<str>, consumed: &Consumed<'_>) {
        match format {
            OutputFormat::Text { template, shows_null } => {
                template.render(topic, consumed, *shows_null, &mut self.buffer);
            }
            OutputFormat::Json => {
                serde_json::to_writer(&mut self.buffer, &envelope(topic, consumed))
                    .expect("an envelope has string keys, and writing to memory does not fail");
                self.buffer.push(b'\n');
            }
        }
        self.mark(true, (topic.clone(), consumed.partition, consumed.offset + 1));
    }

    /// Advances a partition's offset past transaction markers and aborted records, once the records before
    /// them are written.
    pub(super) fn skip_to(&mut self, topic: &Rc<str>, partition: i32, offset: i64) {
        self.mark(false, (topic.clone(), partition, offset));
    }

    pub(super) fn records(&self) -> u64 {
        self.records
    }

    /// Includes a record that is partly written.
    pub(super) fn unwritten_records(&self) -> usize {
        self.marks.iter().filter(|mark| mark.is_record).count()
    }

    pub(super) fn written(&self) -> &CommittedOffsets {
        &self.written
    }

    /// Sets the partitions to track, with their current offsets.
    pub(super) fn track(&mut self, offsets: CommittedOffsets) {
        self.written = offsets;
    }

    pub(super) fn is_empty(&self) -> bool {
        self.marks.is_empty()
    }

    pub(super) fn is_full(&self) -> bool {
        self.buffer.len() >= BUFFER_BYTES || self.marks.len() >= BUFFER_BYTES
    }

    fn is_inside_record(&self) -> bool {
        self.written_bytes > self.record_start
    }

    /// Whether the reader of the pipe has exited.
    pub(super) fn is_closed(&self) -> bool {
        becomes_ready(&self.out, PollFlags::empty(), Duration::ZERO)
    }

    pub(super) fn becomes_ready(&self, wait: Duration) -> bool {
        becomes_ready(&self.out, PollFlags::OUT, wait)
    }

    /// Writes once, if the output is ready within `wait`.
    pub(super) fn write(&mut self, wait: Duration) -> Result<(), Failure> {
        if self.written_bytes < self.buffer.len() && self.becomes_ready(wait) {
            let end = self.write_end();
            match self.out.write(&self.buffer[self.written_bytes..end]) {
                Ok(bytes) => self.written_bytes += bytes,
                Err(error) if matches!(error.kind(), ErrorKind::Interrupted | ErrorKind::WouldBlock) => {}
                Err(error) => return Err(Failure::from_output_error(&error)),
            }
        }
        let complete = self.marks.partition_point(|mark| mark.end <= self.written_bytes);
        for Mark { end, position, .. } in self.marks.drain(..complete) {
            self.record_start = end;
            if let Some((topic, partition, offset)) = position
                && let Some(offsets) = self.written.get_mut(&*topic)
            {
                offsets.insert(partition, offset);
            }
        }
        if self.marks.is_empty() {
            self.buffer.clear();
            (self.written_bytes, self.record_start) = (0, 0);
        }
        Ok(())
    }

    /// Tries briefly to write the rest of a partly written record.
    pub(super) fn complete_record(&mut self) -> Result<(), Failure> {
        let deadline = Instant::now() + COMPLETION_TIMEOUT;
        while self.is_inside_record() && Instant::now() < deadline {
            self.write(CHECK_INTERVAL)?;
        }
        Ok(())
    }

    /// Makes what was written durable, if the output is a file.
    pub(super) fn sync(&self) -> Result<(), Failure> {
        if self.is_file {
            self.out.sync_data().map_err(|error| Failure::from_output_error(&error))?;
        }
        Ok(())
    }

    /// Drops the buffered records, which their partitions' next owner will read. The rest of a partly written
    /// record is kept, so that the output stays well-formed.
    pub(super) fn discard(&mut self) {
        let mut dropped = mem::take(&mut self.marks);
        if self.is_inside_record() {
            self.marks.extend(dropped.pop_front().map(|mark| Mark { position: None, ..mark }));
        }
        self.records -= dropped.iter().filter(|mark| mark.is_record).count() as u64;
        self.buffer.truncate(self.marks.front().map_or(self.written_bytes, |mark| mark.end));
    }

    fn mark(&mut self, is_record: bool, position: (Rc<str>, i32, i64)) {
        self.records += u64::from(is_record);
        self.marks.push_back(Mark { end: self.buffer.len(), is_record, position: Some(position) });
    }

    /// Ends a write at the end of a record if possible, so that stopping leaves no partial record.
    fn write_end(&self) -> usize {
        let limit = self.written_bytes.saturating_add(self.write_bytes_max);
        let fitting = self.marks.partition_point(|mark| mark.end <= limit);
        let end = fitting.checked_sub(1).map(|last| self.marks[last].end);
        end.filter(|end| *end > self.written_bytes).unwrap_or(limit)
    }
}

fn envelope<'a>(topic: &'a str, consumed: &Consumed<'a>) -> Envelope<'a> {
    Envelope {
        topic,
        partition: consumed.partition,
        offset: consumed.offset,
        tstype: if consumed.is_log_append_time { "logappend" } else { "create" },
        ts: consumed.timestamp,
        broker: consumed.leader,
        delivery_count: consumed.delivery_count,
        headers: Headers(consumed.record.headers().map(|header| (header.key, header.value)).collect()),
        key: Text(consumed.record.key),
        payload: Text(consumed.record.value),
    }
}

#[cfg(test)]
mod tests {
    use std::io::Read;
    use std::os::fd::OwnedFd;

    use super::*;

    #[test]
    fn offsets_advance_only_over_completely_written_records() {
        let (mut pipe, out) = io::pipe().unwrap();
        let mut printer = Printer::new(OwnedFd::from(out).into(), false);
        printer.track([("t".to_owned(), [(0, 0)].into())].into());
        for (next_offset, bytes) in [(1, 3000), (2, 5000), (3, 10)] {
            printer.buffer.resize(printer.buffer.len() + bytes, b'0' + next_offset);
            printer.mark(true, ("t".into(), 0, next_offset.into()));
        }
        let write = |printer: &mut Printer| {
            printer.write(Duration::ZERO).unwrap();
            (printer.written()["t"][&0], printer.is_inside_record())
        };
        assert_eq!(write(&mut printer), (1, false));
        assert_eq!(write(&mut printer), (1, true));
        assert_eq!(printer.unwritten_records(), 2);
        printer.discard();
        assert_eq!(write(&mut printer), (1, false), "a revoked partition does not advance");
        assert_eq!((printer.records(), printer.is_empty(), printer.is_closed()), (2, true, false));
        drop(printer);
        let mut text = String::new();
        pipe.read_to_string(&mut text).unwrap();
        assert_eq!(text, "1".repeat(3000) + &"2".repeat(5000));
    }
}

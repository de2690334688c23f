//! Writes records to standard output, and tracks up to which offsets they have been delivered.
//!
//! A record in a pipe is lost if the reader exits, so it is delivered only once it has left the pipe. What the
//! reader does with it then cannot be known. Any other output delivers a record when it is written.
#![allow(clippy::disallowed_methods, reason = "commands run without a reactor and read the clock")]

use std::collections::VecDeque;
use std::fs::File;
use std::io::{self, ErrorKind, IsTerminal, Write};
use std::mem;
use std::os::fd::AsFd;
use std::rc::Rc;
use std::thread;
use std::time::{Duration, Instant};

use client::admin::groups::CommittedOffsets;
use client::group::Assignment;
use rustix::event::PollFlags;

use super::pipe::Pipe;
use super::reader::Consumed;
use super::template::{Template, escape_from};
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
    is_terminal: bool,
    /// The output if it is a pipe, and a group depends on what is read from it.
    pipe: Option<Pipe>,
    write_bytes_max: usize,
    buffer: Vec<u8>,
    /// This and the other positions count the bytes of the whole output.
    buffer_start: usize,
    written_bytes: usize,
    written_at: Instant,
    /// Where the first record that is not delivered starts.
    record_start: usize,
    /// What is not known to be delivered, whether it is written or buffered.
    marks: VecDeque<Mark>,
    /// For each assigned partition, the offset after the records that are delivered.
    delivered: CommittedOffsets,
    /// The number of records that are written or buffered.
    records: u64,
}

/// The end of a record in the output, or of offsets that have nothing to print.
struct Mark {
    end: usize,
    is_record: bool,
    /// The topic, the partition and its next offset. `None` once the partition is revoked.
    position: Option<(Rc<str>, i32, i64)>,
}

/// A pipe that is ready takes this much at once without blocking.
const PIPE_BUF: usize = 4096;
const BUFFER_BYTES: usize = 64 << 10;
const MARKS_MAX: usize = 64 << 10;
const COMPLETION_TIMEOUT: Duration = Duration::from_secs(1);
const READER_PAUSE_MIN: Duration = Duration::from_micros(20);

impl Printer {
    /// For a group's member, which must not block, it writes only as much at a time as a pipe takes immediately.
    pub(super) fn stdout(is_member: bool) -> Result<Self, Failure> {
        let out =
            io::stdout().as_fd().try_clone_to_owned().map_err(|error| Failure::from_output_error(&error))?;
        Ok(Self::new(out.into(), is_member))
    }

    fn new(out: File, is_member: bool) -> Self {
        let kind = out.metadata().ok().map(|metadata| metadata.file_type());
        let is_file = kind.is_some_and(|it| it.is_file());
        Self {
            is_file,
            is_terminal: out.is_terminal(),
            pipe: kind.filter(|_| is_member).and_then(Pipe::of),
            out,
            write_bytes_max: if is_member && !is_file { PIPE_BUF } else { usize::MAX },
            buffer: Vec::new(),
            buffer_start: 0,
            written_bytes: 0,
            written_at: Instant::now(),
            record_start: 0,
            marks: VecDeque::new(),
            delivered: CommittedOffsets::new(),
            records: 0,
        }
    }

    pub(super) fn push(&mut self, format: &OutputFormat, topic: &Rc<str>, consumed: &Consumed<'_>) {
        match format {
            OutputFormat::Text { template, shows_null } => {
                template.render(topic, consumed, *shows_null, self.is_terminal, &mut self.buffer);
            }
            OutputFormat::Json => {
                let start = self.buffer.len();
                serde_json::to_writer(&mut self.buffer, &envelope(topic, consumed))
                    .expect("an envelope has string keys, and writing to memory does not fail");
                self.buffer.push(b'\n');
                if self.is_terminal {
                    escape_from(start, &mut self.buffer);
                }
            }
        }
        self.mark(true, (topic.clone(), consumed.partition, consumed.offset + 1));
    }

    /// Advances a partition's offset past transaction markers and aborted records, once the records before
    /// them are delivered.
    pub(super) fn skip_to(&mut self, topic: &Rc<str>, partition: i32, offset: i64) {
        self.mark(false, (topic.clone(), partition, offset));
    }

    pub(super) fn records(&self) -> u64 {
        self.records
    }

    pub(super) fn undelivered_records(&self) -> usize {
        self.marks.iter().filter(|mark| mark.is_record).count()
    }

    pub(super) fn delivered(&self) -> &CommittedOffsets {
        &self.delivered
    }

    /// Sets the partitions to track, with their current offsets.
    pub(super) fn track(&mut self, offsets: CommittedOffsets) {
        self.delivered = offsets;
    }

    /// Whether the caller must call [`Self::advance`] before it pushes more.
    pub(super) fn is_busy(&self) -> bool {
        !self.buffer.is_empty() || self.marks.len() >= MARKS_MAX
    }

    pub(super) fn is_delivered(&self) -> bool {
        self.marks.is_empty()
    }

    pub(super) fn is_full(&self) -> bool {
        self.buffer.len() >= BUFFER_BYTES || self.marks.len() >= MARKS_MAX
    }

    /// Whether the reader of the pipe has exited.
    pub(super) fn is_closed(&self) -> bool {
        becomes_ready(&self.out, PollFlags::empty(), Duration::ZERO)
    }

    pub(super) fn becomes_ready(&self, wait: Duration) -> bool {
        becomes_ready(&self.out, PollFlags::OUT, wait)
    }

    /// Writes once if the output is ready within `wait`. With nothing to write, it waits briefly for the reader.
    pub(super) fn advance(&mut self, wait: Duration) -> Result<(), Failure> {
        if self.buffer.is_empty() {
            return self.await_reader(wait);
        }
        let is_ready = self.becomes_ready(wait);
        if is_ready {
            let (start, end) = (self.written_bytes - self.buffer_start, self.write_end() - self.buffer_start);
            match self.out.write(&self.buffer[start..end]) {
                Ok(bytes) => self.written_bytes += bytes,
                Err(error) if matches!(error.kind(), ErrorKind::Interrupted | ErrorKind::WouldBlock) => {}
                Err(error) => return Err(Failure::from_output_error(&error)),
            }
            self.release_buffer();
        }
        // A pipe that keeps up is asked once per buffer, not once per write.
        if self.pipe.is_none() || !is_ready || self.buffer.is_empty() {
            self.check_delivery();
        }
        Ok(())
    }

    /// Advances the offsets over what has left the pipe. Bytes of other writers in it only delay that.
    pub(super) fn check_delivery(&mut self) {
        let pipe = self.pipe.filter(|_| !self.marks.is_empty());
        let held = pipe.map_or(0, |it| it.held_bytes(&self.out).unwrap_or(usize::MAX));
        let count = self.marks_up_to(self.written_bytes.saturating_sub(held));
        for Mark { end, position, .. } in self.marks.drain(..count) {
            self.record_start = end;
            if let Some((topic, partition, offset)) = position
                && let Some(offsets) = self.delivered.get_mut(&*topic)
            {
                offsets.insert(partition, offset);
            }
        }
    }

    /// Drops the records that are not yet written, and tries briefly to deliver the others. The rest of a partly
    /// written record is kept, so that the output stays well-formed.
    pub(super) fn stop(&mut self) -> Result<(), Failure> {
        let written = self.marks_up_to(self.written_bytes);
        let is_inside_record = self.end_of(written) < self.written_bytes;
        let dropped = self.marks.split_off(written + usize::from(is_inside_record));
        self.records -= dropped.iter().filter(|mark| mark.is_record).count() as u64;
        self.buffer.truncate(self.end_of(self.marks.len()) - self.buffer_start);
        self.release_buffer();
        let deadline = Instant::now() + COMPLETION_TIMEOUT;
        while !self.is_delivered() && Instant::now() < deadline {
            self.advance(CHECK_INTERVAL)?;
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

    /// Returns the delivered offsets, and tracks no partition until [`Self::track`].
    pub(super) fn untrack(&mut self) -> CommittedOffsets {
        mem::take(&mut self.delivered)
    }

    /// Returns where to continue after a rebalance. A partition that is back at the offset that it had `before`
    /// continues after its records in the pipe, which would otherwise be printed twice.
    pub(super) fn resume(&mut self, before: &CommittedOffsets, assignment: &Assignment) -> Assignment {
        let mut next = assignment.clone();
        for mark in &mut self.marks {
            let Some((topic, partition, offset)) = &mark.position else { continue };
            let committed = assignment.get(&**topic).and_then(|it| *it.get(partition)?);
            if committed.is_some()
                && committed == before.get(&**topic).and_then(|it| it.get(partition).copied())
            {
                next.get_mut(&**topic).expect("the topic is assigned").insert(*partition, Some(*offset));
            } else {
                mark.position = None;
            }
        }
        next
    }

    fn mark(&mut self, is_record: bool, position: (Rc<str>, i32, i64)) {
        self.records += u64::from(is_record);
        let end = self.buffer_start + self.buffer.len();
        self.marks.push_back(Mark { end, is_record, position: Some(position) });
    }

    /// No event reports that a pipe is empty, so it pauses, for longer the longer the reader has taken.
    fn await_reader(&mut self, wait: Duration) -> Result<(), Failure> {
        let is_closed = self.is_closed();
        self.check_delivery();
        if self.is_delivered() {
            return Ok(());
        }
        if is_closed {
            return Err(Failure::BrokenPipe);
        }
        thread::sleep((self.written_at.elapsed() / 8).max(READER_PAUSE_MIN).min(wait));
        Ok(())
    }

    /// Empties the buffer if all of it is written.
    fn release_buffer(&mut self) {
        if self.written_bytes == self.buffer_start + self.buffer.len() {
            self.buffer.clear();
            (self.buffer_start, self.written_at) = (self.written_bytes, Instant::now());
        }
    }

    /// Ends a write at the end of a record if possible, so that stopping leaves no partial record.
    fn write_end(&self) -> usize {
        let limit = self.written_bytes.saturating_add(self.write_bytes_max);
        let end = self.end_of(self.marks_up_to(limit));
        if end > self.written_bytes { end } else { limit }
    }

    fn marks_up_to(&self, position: usize) -> usize {
        self.marks.partition_point(|mark| mark.end <= position)
    }

    /// Where the first `count` marks end.
    fn end_of(&self, count: usize) -> usize {
        count.checked_sub(1).map_or(self.record_start, |last| self.marks[last].end)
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
    use std::io::{PipeReader, Read};
    use std::os::fd::OwnedFd;

    use super::*;

    /// Returns a printer with a record of each size in partition 0 of `t`.
    fn piped(sizes: &[usize]) -> (Printer, PipeReader) {
        let (pipe, out) = io::pipe().unwrap();
        let mut printer = Printer::new(OwnedFd::from(out).into(), true);
        printer.track([("t".to_owned(), [(0, 0)].into())].into());
        for (next_offset, bytes) in (1..).zip(sizes) {
            printer.buffer.resize(printer.buffer.len() + bytes, b'0' + next_offset);
            printer.mark(true, ("t".into(), 0, next_offset.into()));
        }
        (printer, pipe)
    }

    #[test]
    fn offsets_advance_only_over_records_that_have_left_the_pipe() {
        let (mut printer, mut pipe) = piped(&[3000, 5000, 10]);
        while printer.is_busy() {
            printer.advance(Duration::ZERO).unwrap();
        }
        for (bytes, offset) in [(0, 0), (2999, 0), (1, 1), (5009, 2)] {
            pipe.read_exact(&mut vec![0; bytes]).unwrap();
            printer.advance(Duration::ZERO).unwrap();
            assert_eq!(printer.delivered()["t"][&0], offset);
        }
        drop(pipe);
        assert!(matches!(printer.advance(Duration::ZERO), Err(Failure::BrokenPipe)));
        assert_eq!((printer.delivered()["t"][&0], printer.undelivered_records()), (2, 1));
    }

    #[test]
    fn rebalance_completes_a_record_and_repeats_none_of_a_partition_that_stays() {
        for (committed, next, delivered) in [(0, 2, 2), (1, 1, 1)] {
            let (mut printer, mut pipe) = piped(&[3000, 5000, 10]);
            (0..2).for_each(|_| printer.advance(Duration::ZERO).unwrap());
            assert_eq!(printer.written_bytes, 3000 + PIPE_BUF);
            printer.stop().unwrap();
            let before = printer.untrack();
            let assignment = [("t".to_owned(), [(0, Some(committed))].into())].into();
            assert_eq!((printer.records(), printer.resume(&before, &assignment)["t"][&0]), (2, Some(next)));
            printer.track([("t".to_owned(), [(0, committed)].into())].into());
            let mut text = vec![0; 8000];
            pipe.read_exact(&mut text).unwrap();
            assert!(text == ("1".repeat(3000) + &"2".repeat(5000)).as_bytes());
            printer.check_delivery();
            assert_eq!((printer.delivered()["t"][&0], printer.is_delivered()), (delivered, true));
        }
    }
}

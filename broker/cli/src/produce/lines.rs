//! The loop of `produce`: reads lines, makes a record of each, and sends them in batches.

use std::mem;
use std::sync::Once;
use std::time::Duration;

use super::input::{Input, Next};
use super::line_format::LineFormat;
use super::partitioner::Partitioner;
use super::receipt::Position;
use super::sender::Sender;
use crate::envelope::ProducerRecord;
use crate::failure::Failure;
use crate::interrupt::CHECK_INTERVAL;
use crate::output::remark;
use crate::progress::Progress;

/// Progress is reported in steps, since a report costs about as much as a short record.
const PROGRESS_STEP_BYTES: u64 = 16 << 10;

/// Pushes the lines of an input from `next` on, and leaves `next` at the first line that was not pushed.
pub(super) fn send_lines(
    input: &mut Input,
    format: &LineFormat,
    partitioner: &mut Partitioner,
    sender: &mut Sender,
    next: &mut Position,
    progress: &mut Progress,
) -> Result<(), Failure> {
    let (mut to_skip, mut wait, mut unreported) = (next.line - 1, Duration::ZERO, 0);
    loop {
        let read = input.next_line(wait)?;
        // Order: Ctrl-C also ends the writer of a pipe, whose last line may then be incomplete.
        sender.interrupt.check()?;
        let line = match read {
            Next::Line(line) => line,
            Next::Pending => {
                sender.flush()?;
                wait = CHECK_INTERVAL;
                continue;
            }
            Next::End if to_skip > 0 => {
                let lines = next.line - 1 - to_skip;
                return Err(Failure::failed(format!("{} has only {lines} lines", input.name())));
            }
            Next::End => {
                progress.advance(unreported);
                return Ok(());
            }
        };
        wait = Duration::ZERO;
        unreported += line.len() as u64 + 1;
        if unreported >= PROGRESS_STEP_BYTES {
            progress.advance(mem::take(&mut unreported));
        }
        if to_skip > 0 {
            to_skip -= 1;
            continue;
        }
        if !format.skips(line) {
            let record = format.record(line);
            let failure = |why: String| Failure::failed(format!("{}: {why}", input.location()));
            let record = record.map_err(failure)?;
            warn_of_surprises(&record, format, sender.limits.oldest_kept_ms, input);
            let partition =
                partitioner.partition_of(sender.topic(), &record).map_err(|why| match format.partition {
                    Some(_) => Failure::failed(why),
                    None => failure(why).hint(
                        "choose partitions by key with --ignore-partitions, or create the topic with as many \
                     partitions as the source",
                    ),
                })?;
            sender.push(&record, partition, *next)?;
        }
        next.line += 1;
    }
}

/// Warns once of each kind of record that is valid, but probably not what the user meant.
fn warn_of_surprises(record: &ProducerRecord, format: &LineFormat, oldest_kept_ms: i64, input: &Input) {
    static WARNINGS: [Once; 3] = [const { Once::new() }; 3];
    let (kind, why) = match record.timestamp {
        Some(1_000_000_000..10_000_000_000) if !record.is_copy => {
            (0, "ts is in milliseconds, so this record is dated January 1970; multiply seconds by 1000")
        }
        Some(timestamp) if (0..oldest_kept_ms).contains(&timestamp) => (
            1,
            "this record is older than the topic's retention, which may delete it within minutes; raise the \
             topic's retention.ms, and then check that the records are still there",
        ),
        _ if record.key.is_none() && format.key_delimiter.is_some() && !format.is_empty_null => {
            (2, "this line has no key delimiter, so it is sent without a key, as are any others like it")
        }
        _ => return,
    };
    WARNINGS[kind].call_once(|| remark(&format!("warning: {}: {why}", input.location())));
}

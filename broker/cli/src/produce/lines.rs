//! The loop of `produce`: reads lines, makes a record of each, and sends them in batches.

use std::mem;
use std::time::Duration;

use super::input::{Input, Next};
use super::line_format::LineFormat;
use super::partitioner::Partitioner;
use super::receipt::Position;
use super::sender::Sender;
use crate::failure::Failure;
use crate::interrupt::CHECK_INTERVAL;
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
            if !format.allows_old_timestamps {
                sender.limits.check_timestamp(&record).map_err(failure)?;
            }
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

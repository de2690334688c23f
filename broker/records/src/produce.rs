//! The loop of `produce`: reads lines, makes a record of each, and sends them in batches.

use std::io::{self, Write};
use std::mem;
use std::sync::Once;
use std::time::Duration;

pub use self::encoders::Encoders;
pub use self::input::Input;
use self::input::Next;
pub use self::line_format::LineFormat;
pub use self::receipt::{Position, Receipt};
pub use self::sender::{Sender, Settings};
use crate::envelope::ProducerRecord;
use crate::failure::Failure;
use crate::interrupt::CHECK_INTERVAL;
use crate::progress::Progress;

mod encoders;
mod input;
mod line_format;
mod partitioner;
mod receipt;
mod sender;

/// Progress is reported in steps, since a report costs about as much as a short record.
const PROGRESS_STEP_BYTES: u64 = 16 << 10;

/// Pushes the lines of an input from `next` on, and leaves `next` at the first line that was not pushed.
pub fn send_lines(
    input: &mut Input,
    format: &LineFormat,
    sender: &mut Sender,
    next: &mut Position,
    progress: &mut Progress,
) -> Result<(), Failure> {
    let (mut to_skip, mut wait, mut unreported) = (next.line - 1, Duration::ZERO, 0);
    loop {
        let read = input.next_line(wait)?;
        // Order: Ctrl-C also ends the writer of a pipe, whose last line may then be incomplete.
        sender.interrupt().check()?;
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
            warn_of_seconds(&record, input);
            let partition = sender.partition_of(&record).map_err(|why| match format.partition {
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

/// A timestamp in seconds is valid, but dates the record to 1970, so that retention soon deletes it.
fn warn_of_seconds(record: &ProducerRecord, input: &Input) {
    static WARNING: Once = Once::new();
    if !record.is_copy && matches!(record.timestamp, Some(1_000_000_000..10_000_000_000)) {
        WARNING.call_once(|| {
            let why = "ts is in milliseconds, so this record is dated January 1970; multiply seconds by 1000";
            let _ = writeln!(io::stderr(), "millstream: warning: {}: {why}", input.location());
        });
    }
}

//! Sets the pace of the scrubber's reads in each log directory, and counts them. It lives on core 0.

use std::cell::Cell;
use std::rc::Rc;
use std::time::Duration;

use futures_util::future::join_all;
use reactor::host;

use super::{Healer, on};
use crate::context::CoreContext;

/// A commit may queue behind one read, which takes half a millisecond at 125 MB/s.
pub(super) const READ_BYTES_MIN: u64 = 64 << 10;
/// However little there is to check in a period, it is read at this many bytes per second.
const BYTE_RATE_MIN: u64 = 1 << 20;
/// While clients use the disk, the scrubber has it for one part in this many of the time.
const SHARE_ONE_IN: u64 = 10;
/// A read may also have waited for a stopped process or a disk that hung.
const PAUSE_NS_MAX: u64 = 5_000_000_000;
/// Timers and reads that are late by this much are made up for.
const SLACK_NS: u64 = 20_000_000;
const CLIENT_POLL_INTERVAL_NS: u64 = 200_000_000;

pub(super) struct Pace {
    context: Rc<CoreContext>,
    dirs: Vec<DirectoryPace>,
    /// Since the broker started: the bytes of periodic scrubs, and of requested ones.
    bytes: [Cell<u64>; 2],
}

#[derive(Clone, Default)]
struct DirectoryPace {
    byte_rate: Cell<Option<u64>>,
    due_ns: Cell<u64>,
    has_clients: Cell<bool>,
    poll_due_ns: Cell<u64>,
}

impl Pace {
    pub(super) fn new(context: Rc<CoreContext>, dirs: usize) -> Self {
        Self { context, dirs: vec![DirectoryPace::default(); dirs], bytes: Default::default() }
    }

    pub(super) fn bytes(&self, is_requested: bool) -> u64 {
        self.bytes[usize::from(is_requested)].get()
    }

    /// `None` cancels the directory's step.
    pub(super) fn set_byte_rate(&self, dir: usize, needed: Option<u64>) {
        self.dirs[dir]
            .byte_rate
            .set(needed.map(|it| it.max(BYTE_RATE_MIN).min(self.context.config.scrub_byte_rate)));
    }

    /// Counts `bytes` and waits until more are due. Returns how many, or `None` if the step is cancelled.
    pub(super) async fn after_read(
        &self,
        dir: usize,
        is_requested: bool,
        bytes: u64,
        took_ns: u64,
    ) -> Option<u64> {
        self.bytes[usize::from(is_requested)].update(|it| it + bytes);
        let has_clients = self.has_clients(dir).await;
        let (it, now_ns) = (&self.dirs[dir], host().now_ns());
        let byte_rate = it.byte_rate.get()?;
        // Small files take their time mostly outside the device.
        let pauses = if bytes < READ_BYTES_MIN { 1 } else { SHARE_ONE_IN - 1 };
        let pause_ns = if has_clients { (took_ns * pauses).min(PAUSE_NS_MAX) } else { 0 };
        let due_ns = it.due_ns.get().max(now_ns.saturating_sub(took_ns + SLACK_NS));
        it.due_ns.set(due_ns + bytes * 1_000_000_000 / byte_rate);
        if let wait_ns @ 1.. = it.due_ns.get().saturating_sub(now_ns).max(pause_ns) {
            host().sleep(Duration::from_nanos(wait_ns)).await;
        }
        // Two milliseconds' worth, so that messages between the cores do not limit the rate.
        Some(if has_clients { READ_BYTES_MIN } else { (byte_rate / 500).clamp(READ_BYTES_MIN, 4 << 20) })
    }

    /// The clients of any core count.
    async fn has_clients(&self, dir: usize) -> bool {
        let it = &self.dirs[dir];
        if host().now_ns() >= it.poll_due_ns.get() {
            let ask = async move |healer: Rc<Healer>| healer.partitions.log_dirs[dir].health.has_clients();
            let answers = join_all((0..self.context.cores).map(|core| on(&self.context, core, ask))).await;
            it.has_clients.set(answers.contains(&true));
            it.poll_due_ns.set(host().now_ns() + CLIENT_POLL_INTERVAL_NS);
        }
        it.has_clients.get()
    }
}

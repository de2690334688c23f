//! Arms the watches of a fetch that has too little to respond, and waits for them.

use std::task::{Context, Poll, ready};

use reactor::recent_ns;
use reactor::timeout::Timer;

use super::ActiveFetch;
use super::delays::Wakeup;
use crate::fetch::links::LinkState;
use crate::fetch::messages::Command;
use crate::fetch::send_command;

impl ActiveFetch<'_> {
    /// Kafka: a fetch waits `remote.fetch.max.wait.ms` for remote records, however short its own wait is.
    pub(super) fn deadline_ns(&self, awaits_download: bool) -> u64 {
        if !awaits_download {
            return self.limits.deadline_ns;
        }
        let wait = self.service.context.live.get().tiering.fetch_wait;
        self.limits.deadline_ns.max(self.started_ns + wait.as_nanos() as u64)
    }

    /// Returns false if the fetch has to end instead.
    pub(super) fn start_wait(&mut self, deadline_ns: u64) -> bool {
        let (connection, now_ns) = (self.connection, recent_ns());
        if now_ns >= deadline_ns {
            if self.wakeup.is_some() {
                self.trace_wakeup(Wakeup::Other, deadline_ns);
            }
            return false;
        }
        self.load_rounds = 0;
        self.fetcher.has_waited = true;
        connection.tracer.start_wait(now_ns);
        self.arm();
        true
    }

    /// Waits for a push. False if the fetch has to end instead.
    pub(super) fn poll_wait(
        &mut self,
        deadline_ns: u64,
        timer: &Timer,
        context: &mut Context<'_>,
    ) -> Poll<bool> {
        let is_open = !self.connection.poll_disconnected(context) && !self.service.context.is_closing();
        if is_open && !self.inbox.reports.is_empty() {
            self.trace_wakeup(Wakeup::Report, deadline_ns);
            self.receive_next();
            return Poll::Ready(true);
        }
        if is_open && !self.connection.pipeline.interrupts() {
            self.inbox.reports.wake_on_push(context);
            ready!(timer.poll_until(deadline_ns, context));
        }
        self.trace_wakeup(Wakeup::Other, deadline_ns);
        Poll::Ready(false)
    }

    #[inline]
    fn arm(&mut self) {
        let partitions = &mut self.fetcher.partitions;
        let plan = self.counts_bytes.then(|| {
            let bytes = partitions.bytes() + partitions.links.counted_bytes();
            // Any record ends the longer wait for a download.
            let bytes_min =
                if bytes == 0 && partitions.awaits_download() { 1 } else { self.limits.bytes_min };
            partitions.links.threshold(bytes_min - bytes)
        });
        for link in partitions.links.all_mut().iter_mut().filter(|it| it.partitions > 0) {
            assert!(!link.is_ahead, "a watch advances only past records that complete the fetch");
            let command = match (link.state, plan) {
                (LinkState::Pending, None) => {
                    link.state = LinkState::Armed;
                    Command::Arm { sequence: link.sequence, threshold: None }
                }
                (LinkState::Pending, Some((threshold, _))) => {
                    link.state = LinkState::Counting { bytes: 0, step_bytes: threshold.step_bytes };
                    Command::Arm { sequence: link.sequence, threshold: Some(threshold) }
                }
                (LinkState::Counting { bytes, .. }, Some((threshold, true))) => {
                    link.state = LinkState::Counting { bytes, step_bytes: threshold.step_bytes };
                    Command::SetThreshold(threshold)
                }
                _ => continue,
            };
            send_command(self.service, link.core, self.fetcher.id, command);
        }
    }
}

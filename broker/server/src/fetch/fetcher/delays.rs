//! Finds the moment at which a waiting fetch could have responded, and the reports that came late.

use reactor::recent_ns;
use reactor::stalls::STALL_NS;

use super::ActiveFetch;
use crate::fetch::messages::{Report, ReportKind};
use crate::flight_recorder::trace::ReadTrace;

/// Timers are rounded, so a wait that exceeds its deadline by less has ended on time.
const TIMER_SLACK_NS: u64 = 5_000_000;

/// What ended the last wait.
#[derive(Clone, Copy)]
pub(super) enum Wakeup {
    /// A report, so far without progress.
    Report,
    /// Records that were available from this time on.
    Records(u64),
    /// The deadline or an interruption.
    Other,
}

impl ActiveFetch<'_> {
    pub(super) fn trace_wakeup(&mut self, wakeup: Wakeup, deadline_ns: u64) {
        let now_ns = recent_ns();
        let is_overdue = now_ns.saturating_sub(deadline_ns) > TIMER_SLACK_NS;
        self.connection.tracer.end_wait(if is_overdue { deadline_ns } else { now_ns });
        self.wakeup = Some(wakeup);
    }

    /// Call before the report is applied.
    pub(super) fn trace_report(&mut self, report: &Report) {
        let link = &self.fetcher.partitions.links[report.core];
        if report.sequence != link.sequence || link.is_ahead {
            return;
        }
        let available_ns = report.timing.available_ns.map(|it| it.max(self.started_ns));
        let is_reply = matches!(report.kind, ReportKind::Reply { .. } | ReportKind::Loaded);
        let due_ns = if is_reply { Some(link.asked_ns) } else { available_ns };
        let trip = due_ns.unwrap_or(report.timing.started_ns)..recent_ns();
        // A report that takes less than half of a slow request is not its cause.
        if trip.end > trip.start + STALL_NS / 2 {
            let id = report.main_slot().and_then(|slot| self.fetcher.partitions.id_of(slot));
            let started_ns = report.timing.awaited.map_or(report.sent_ns, |_| report.timing.started_ns);
            let pass = started_ns..report.sent_ns;
            self.connection.tracer.record_read(ReadTrace { core: report.core, id, trip, pass });
        }
        if let Some(available_ns) = available_ns.filter(|_| !is_reply && report.is_progress()) {
            self.trace_records(available_ns);
        }
    }

    /// A late core finds several reports at once. The wait ended with the one that reached `min_bytes`.
    fn trace_records(&mut self, available_ns: u64) {
        let (partitions, bytes_min) = (&self.fetcher.partitions, self.limits.bytes_min);
        let had_enough = || partitions.has_enough(bytes_min.saturating_sub(partitions.links.counted_bytes()));
        let end_ns = match self.wakeup {
            Some(Wakeup::Report) => available_ns,
            Some(Wakeup::Records(end_ns)) if bytes_min == 1 => end_ns.min(available_ns),
            Some(Wakeup::Records(end_ns)) if !had_enough() => end_ns.max(available_ns),
            _ => return,
        };
        self.wakeup = Some(Wakeup::Records(end_ns));
        self.connection.tracer.end_wait(end_ns);
    }
}

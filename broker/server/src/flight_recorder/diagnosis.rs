//! Names the cause of a slow request: an event that explains most of its longest stage, or else that stage.
//! If the stage does not prove a cause, the text says so.

use std::cmp::Reverse;

use protocol::api_key::ApiKey;
use reactor::stalls::UNSEEN_PAUSE_NS;

use super::events::{Event, EventKind};
use super::request::{FollowerTime, SlowRequest, Stage};

/// An event is shown with a request if it covers this part of it. That includes a `slow_write` to a data
/// directory, which is never the cause.
const RELEVANT_ONE_IN: u64 = 10;
const EVENTS_MAX: usize = 8;

pub(crate) struct Finding {
    /// A stable name: that of a stage or of a kind of event.
    pub(crate) kind: &'static str,
    pub(crate) text: String,
}

pub(crate) fn cause(request: &SlowRequest, events: &[Event]) -> Finding {
    let (stage, stage_ns) = request.timeline.longest_stage();
    let stalls = coverage(request, stage, events, &[EventKind::Stall, EventKind::Descheduled]);
    let rolls = coverage(request, stage, events, &[EventKind::SegmentRoll]);
    // A stall looks like a slow write too, because the core does not notice the write's completion.
    if let Some((_, event)) = stalls.into_iter().chain(rolls).find(|(sum_ns, _)| *sum_ns > stage_ns / 2) {
        return describe(event);
    }
    let text = explain_stage(request, stage, stage_ns);
    let paused_ns_max = stalls.map_or(0, |(sum_ns, _)| sum_ns) + UNSEEN_PAUSE_NS;
    let text = match stage {
        Stage::Handler => format!("unknown: {text}"),
        Stage::CommitLog | Stage::Device | Stage::DiskRead if paused_ns_max > stage_ns / 2 => {
            format!("the disk or a short pause: {text}")
        }
        _ => text,
    };
    Finding { kind: stage.name(), text }
}

/// What else happened on the request's cores, most relevant first.
pub(crate) fn concurrent<'a>(request: &SlowRequest, events: &'a [Event]) -> Vec<&'a Event> {
    let covered_ns = |event: &Event| request.timeline.overlap_ns(&event.time, |_| true);
    let (total_ns, on_its_cores) =
        (request.timeline.total_ns(), events.iter().filter(|it| request.cores().any(|core| core == it.core)));
    let mut relevant: Vec<_> =
        on_its_cores.filter(|it| covered_ns(it) * RELEVANT_ONE_IN >= total_ns).collect();
    relevant.sort_by_key(|it| Reverse(covered_ns(it)));
    relevant.truncate(EVENTS_MAX);
    relevant
}

pub(crate) fn describe(event: &Event) -> Finding {
    let (Event { core, subject, .. }, time) = (event, milliseconds(event.time.end - event.time.start));
    let (kind, text) = match event.kind {
        EventKind::Stall => ("stall", format!("core {core} was held for {time} by {subject}")),
        EventKind::Descheduled => {
            ("descheduled", format!("core {core} was off its CPU for {time} in {subject}"))
        }
        EventKind::SlowWrite => ("slow_write", format!("a write to {subject} took {time}")),
        EventKind::SegmentRoll => {
            ("segment_roll", format!("starting a new segment in {subject} took {time}"))
        }
    };
    Finding { kind, text }
}

/// The most nanoseconds of `stage` that one core's events of these kinds cover, and the main one of them.
fn coverage<'a>(
    request: &SlowRequest,
    stage: Stage,
    events: &'a [Event],
    kinds: &[EventKind],
) -> Option<(u64, &'a Event)> {
    let covered_ns = |event: &Event| request.timeline.overlap_ns(&event.time, |it| it == stage);
    let on_core = |core: usize| {
        events
            .iter()
            .filter(move |it| it.core == core && kinds.contains(&it.kind) && can_delay(it, request, stage))
    };
    let (sum_ns, core) =
        request.cores().map(|core| (on_core(core).map(covered_ns).sum::<u64>(), core)).max()?;
    Some((sum_ns, on_core(core).max_by_key(|it| covered_ns(it))?))
}

fn can_delay(event: &Event, request: &SlowRequest, stage: Stage) -> bool {
    let append = request.append.as_deref();
    let is_on_owner = request.partition_core == Some(event.core);
    match stage {
        Stage::CommitLog | Stage::Device if event.kind == EventKind::SegmentRoll => {
            is_on_owner && append.is_some_and(|it| it.follows_roll)
        }
        _ if event.kind == EventKind::SegmentRoll => false,
        Stage::CommitLog | Stage::Device => {
            is_on_owner || append.is_some_and(|it| it.commit_log_core == Some(event.core))
        }
        Stage::DiskRead | Stage::Append | Stage::Replication => is_on_owner,
        Stage::OtherCore => is_on_owner || event.core == request.core,
        Stage::Throttle => false,
        _ => event.core == request.core,
    }
}

fn explain_stage(request: &SlowRequest, stage: Stage, stage_ns: u64) -> String {
    let (time, append) = (milliseconds(stage_ns), request.append.as_deref());
    let owner = request.partition_core.unwrap_or(request.core);
    let log_dir = append.map_or(String::new(), |it| it.log_dir.display().to_string());
    let beside = match append {
        Some(it) if it.has_background_writes => format!(", beside background writes of core {owner}"),
        _ => String::new(),
    };
    match stage {
        Stage::Receive => format!("the request took {time} to arrive from the client"),
        Stage::Memory => {
            format!("it waited {time} for memory within `memory_bytes` or `queued.max.request.bytes`")
        }
        Stage::Queue => format!("it waited {time} for core {}", request.core),
        Stage::EarlierRequests => format!("it waited {time} for earlier requests of its connection"),
        Stage::Handler => format!("handling it took {time}"),
        Stage::OtherCore => format!("the messages to and from core {owner} took {time}"),
        Stage::DiskRead => format!("reading the records from disk took {time}"),
        Stage::Append if request.api != ApiKey::Produce => {
            format!("the coordinator took {time} to load or decide")
        }
        Stage::Append => format!("opening the log or validating the records took {time}"),
        Stage::CommitLog => format!("it waited {time} for earlier writes to {log_dir}{beside}"),
        Stage::Device => format!("the write to {log_dir} took {time}{beside}"),
        Stage::Replication => explain_replication(
            append.map_or(&[], |it| &it.followers),
            append.map_or(&[], |it| &it.outside_isr),
            stage_ns,
        ),
        Stage::Send => {
            format!("the response took {time} to send: the client, its network or `read_shares` limited it")
        }
        Stage::Throttle => format!("a quota throttled the client for {time}"),
    }
}

/// A follower that lacks the records may have left the ISR before another did, so it is blamed last.
fn explain_replication(followers: &[(i32, FollowerTime)], outside_isr: &[i32], stage_ns: u64) -> String {
    let (missing, reached): (Vec<(i32, _)>, Vec<_>) = followers
        .iter()
        .filter(|it| !outside_isr.contains(&it.0))
        .partition(|it| it.1 == FollowerTime::Never);
    let missing: Vec<_> = missing.iter().map(|(id, _)| id.to_string()).collect();
    match reached.into_iter().max_by_key(|(_, time)| *time) {
        Some((id, FollowerTime::After(time_ns))) if time_ns > stage_ns / 2 => {
            format!("follower {id} took {} to replicate the records", milliseconds(time_ns))
        }
        _ if missing.is_empty() => format!("replication took {}", milliseconds(stage_ns)),
        _ => format!(
            "follower {} did not replicate the records in {}",
            missing.join(" and "),
            milliseconds(stage_ns)
        ),
    }
}

fn milliseconds(time_ns: u64) -> String {
    format!("{:.1} ms", time_ns as f64 / 1e6)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_follower_outside_the_isr_is_not_blamed() {
        let followers = [(2, FollowerTime::Never), (3, FollowerTime::Earlier)];
        assert!(explain_replication(&followers, &[], 9_000_000).starts_with("follower 2 did not"));
        assert_eq!(explain_replication(&followers, &[2], 9_000_000), "replication took 9.0 ms");
    }
}

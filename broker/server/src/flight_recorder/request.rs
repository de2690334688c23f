//! A slow request, and the stages in which it spent its time.

use std::net::IpAddr;
use std::ops::Range;
use std::path::PathBuf;
use std::sync::Arc;

use cluster::access::Principal;
use protocol::api_key::ApiKey;

use crate::placement::PartitionId;

#[derive(Debug)]
pub(crate) struct SlowRequest {
    pub(crate) api: ApiKey,
    /// The core of its connection.
    pub(crate) core: usize,
    /// When its response was written.
    pub(crate) ended_ms: i64,
    pub(crate) client_id: Option<Arc<str>>,
    pub(crate) principal: Arc<Principal>,
    pub(crate) host: IpAddr,
    pub(crate) timeline: Timeline,
    /// The partition that it waited for.
    pub(crate) partition: Option<PartitionId>,
    pub(crate) partition_core: Option<usize>,
    pub(crate) append: Option<Box<AppendTrace>>,
}

/// Requests compete for the recorder's memory only within their category.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Category {
    Produce,
    Fetch,
    Other,
    /// The client chose the delay, so it must not hide what the broker did to others.
    SlowClient,
}

/// An append for which a Produce request or a coordinator waited, as the partition's core saw it.
#[derive(Debug)]
pub(crate) struct AppendTrace {
    pub(crate) id: PartitionId,
    pub(crate) core: usize,
    /// The core that may have written its records to a shared commit log.
    pub(crate) commit_log_core: Option<usize>,
    pub(crate) log_dir: PathBuf,
    /// Whether the log started a new segment meanwhile.
    pub(crate) follows_roll: bool,
    /// Whether the core also wrote to that directory in the background.
    pub(crate) has_background_writes: bool,
    /// From when the request turned to that core until it had the result. Unbounded if it did nothing else.
    pub(crate) trip: Range<u64>,
    /// The time at which each stage on that core ended.
    pub(crate) stages: [(Stage, u64); 5],
    pub(crate) followers: Vec<(i32, FollowerTime)>,
    /// The followers that were outside the ISR all along, and so delayed nothing.
    pub(crate) outside_isr: Vec<i32>,
}

/// When a follower had the records.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum FollowerTime {
    /// It has reported later records since, so the time is no longer known.
    Earlier,
    /// Nanoseconds after the append.
    After(u64),
    Never,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Stage {
    Receive,
    Memory,
    #[default]
    Queue,
    EarlierRequests,
    Handler,
    OtherCore,
    DiskRead,
    Append,
    CommitLog,
    Device,
    Replication,
    Send,
    Throttle,
}

/// Consecutive spans of time. A wait that the client requested is a gap between two.
#[derive(Debug)]
pub(crate) struct Timeline {
    spans: Vec<(Stage, Range<u64>)>,
    time: Range<u64>,
}

impl SlowRequest {
    pub(crate) fn category(&self) -> Category {
        match self.timeline.longest_stage().0 {
            Stage::Receive | Stage::Send | Stage::Throttle | Stage::EarlierRequests => Category::SlowClient,
            _ => Category::of(self.api as i16),
        }
    }

    /// The cores that worked for it, possibly with duplicates.
    pub(crate) fn cores(&self) -> impl Iterator<Item = usize> {
        let commit_log_core = self.append.as_ref().and_then(|it| it.commit_log_core);
        [self.partition_core, commit_log_core, Some(self.core)].into_iter().flatten()
    }
}

impl AppendTrace {
    pub(crate) fn ended_ns(&self) -> u64 {
        self.stages.iter().map(|(_, end_ns)| *end_ns).max().unwrap_or(0)
    }
}

impl Category {
    pub(crate) fn of(api_key: i16) -> Self {
        match api_key {
            _ if api_key == ApiKey::Produce as i16 => Self::Produce,
            _ if api_key == ApiKey::Fetch as i16 => Self::Fetch,
            _ => Self::Other,
        }
    }
}

impl Stage {
    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Receive => "receive",
            Self::Memory => "memory",
            Self::Queue => "queue",
            Self::EarlierRequests => "earlier_requests",
            Self::Handler => "handler",
            Self::OtherCore => "other_core",
            Self::DiskRead => "disk_read",
            Self::Append => "append",
            Self::CommitLog => "commit_log",
            Self::Device => "device",
            Self::Replication => "replication",
            Self::Send => "send",
            Self::Throttle => "throttle",
        }
    }
}

impl Timeline {
    pub(crate) fn starting_at(start_ns: u64) -> Self {
        Self { spans: Vec::new(), time: start_ns..start_ns }
    }

    /// Does nothing if the timeline has passed `end_ns`.
    pub(crate) fn extend(&mut self, stage: Stage, end_ns: u64) {
        if end_ns > self.time.end {
            self.spans.push((stage, self.time.end..end_ns));
            self.time.end = end_ns;
        }
    }

    pub(crate) fn skip_to(&mut self, end_ns: u64) {
        self.time.end = self.time.end.max(end_ns);
    }

    pub(crate) fn time(&self) -> Range<u64> {
        self.time.clone()
    }

    pub(crate) fn total_ns(&self) -> u64 {
        self.overlap_ns(&self.time, |_| true)
    }

    /// How much of `time` the request spent in the selected stages.
    pub(super) fn overlap_ns(&self, time: &Range<u64>, is_selected: impl Fn(Stage) -> bool) -> u64 {
        self.spans
            .iter()
            .filter(|(stage, _)| is_selected(*stage))
            .map(|(_, span)| span.end.min(time.end).saturating_sub(span.start.max(time.start)))
            .sum()
    }

    /// The nanoseconds in each stage that has any.
    pub(crate) fn stages(&self) -> Vec<(Stage, u64)> {
        let mut stages: Vec<_> = self.spans.iter().map(|(stage, _)| *stage).collect();
        stages.sort_unstable();
        stages.dedup();
        stages.into_iter().map(|stage| (stage, self.overlap_ns(&self.time, |it| it == stage))).collect()
    }

    pub(super) fn longest_stage(&self) -> (Stage, u64) {
        self.stages().into_iter().max_by_key(|(_, duration_ns)| *duration_ns).unwrap_or_default()
    }
}

//! Decides a round: which waits are granted, what each core may take without asking, and what is left for its
//! cache. Nothing here does I/O.

use std::array;

use config::MemoryPlan;

use super::account::{AccountAllotment, AccountReport, LaneState};
use super::cache_shares::{CacheShares, CoreUsage, MemorySample};
use super::lane::{Lane, OVERDRAWN_WATERMARK, Pace, Use};

/// A core counts as a heavy user of a lane for this long after it had to ask.
const BUSY_NS: u64 = 10_000_000_000;

#[derive(Clone, Debug, Default)]
pub(super) struct Report {
    pub(super) usage: CoreUsage,
    pub(super) accounts: [AccountReport; Lane::COUNT],
}

#[derive(Clone, Debug, Default)]
pub(super) struct Allotment {
    /// For what the core holds and its cache together.
    pub(super) bytes: usize,
    /// The cache needs some memory to work at all.
    pub(super) cache_bytes_min: usize,
    pub(super) accounts: [AccountAllotment; Lane::COUNT],
}

pub(super) struct Allotter {
    plan: MemoryPlan,
    caches: CacheShares,
    /// By core and lane.
    busy_until_ns: Vec<[u64; Lane::COUNT]>,
}

/// One lane's sums over the cores.
struct Balance {
    lane: Lane,
    share_bytes: usize,
    /// What the caches, or the other lanes under the same cap, can give up for this one.
    room_bytes: usize,
    used_bytes: usize,
    /// What all lanes, the tails and the writes hold.
    committed_bytes: usize,
}

impl Allotter {
    pub(super) fn new(plan: &MemoryPlan, cores: usize) -> Self {
        let caches = CacheShares::new(plan, cores);
        Self { plan: *plan, caches, busy_until_ns: vec![[0; Lane::COUNT]; cores] }
    }

    pub(super) fn limit_compaction(&mut self, bytes: usize) {
        self.plan.compaction_bytes = bytes;
    }

    pub(super) fn decide(
        &mut self,
        reports: &[Report],
        sample: Option<MemorySample>,
        now_ns: u64,
    ) -> Vec<Allotment> {
        let mut cores: Vec<_> = reports.iter().map(|it| it.usage).collect();
        if let Some(sample) = sample {
            self.caches.record(sample, &cores);
        }
        let mut allotments = vec![Allotment::default(); cores.len()];
        let mut committed_bytes = reports.iter().map(|it| it.usage.committed_bytes).sum();
        let mut used = array::from_fn(|index| reports.iter().map(|it| it.accounts[index].used_bytes).sum());
        for lane in Lane::checked() {
            // No cache makes up for what such a lane's cores take while the round is under way.
            if lane.watermark() == 0 {
                let accounts = reports.iter().map(|it| &it.accounts[lane.index()]);
                used[lane.index()] = accounts.map(|it| it.used_bytes.max(it.limit_bytes)).sum();
            }
            let mut balance = Balance {
                lane,
                share_bytes: lane.guaranteed_bytes(&self.plan),
                room_bytes: self.room_bytes(lane, &used, committed_bytes),
                used_bytes: used[lane.index()],
                committed_bytes,
            };
            let has_served_all = balance.grant(reports, &mut allotments);
            self.set_limits(&balance, has_served_all, reports, &mut allotments, now_ns);
            committed_bytes = balance.committed_bytes;
            used[lane.index()] = balance.used_bytes;
        }
        for (core, allotment) in cores.iter_mut().zip(&allotments) {
            core.held_bytes += allotment.accounts.iter().map(granted_bytes).sum::<usize>();
        }
        for (core, cache_bytes) in self.caches.divide(&cores).into_iter().enumerate() {
            allotments[core].cache_bytes_min = self.caches.share_min();
            allotments[core].bytes = cores[core].held_bytes + cache_bytes.max(self.caches.share_min());
        }
        allotments
    }

    fn room_bytes(&self, lane: Lane, used: &[usize; Lane::COUNT], committed_bytes: usize) -> usize {
        let Some(cap_bytes) = lane.usage.cap_bytes(&self.plan) else {
            let watermark_bytes = self.caches.usable_bytes() / 16 * lane.watermark();
            return watermark_bytes.saturating_sub(committed_bytes) / lane.footprint();
        };
        let others = Lane::checked().filter(|it| it.usage == lane.usage && *it != lane);
        let kept_bytes: usize = others.map(|it| used[it.index()].max(it.guaranteed_bytes(&self.plan))).sum();
        cap_bytes.saturating_sub(kept_bytes + used[lane.index()])
    }

    /// All cores divide a quarter of what is free, and those that have had to ask divide another. They go on
    /// using that during a round, so the rest is kept back.
    fn set_limits(
        &mut self,
        balance: &Balance,
        has_served_all: bool,
        reports: &[Report],
        allotments: &mut [Allotment],
        now_ns: u64,
    ) {
        let index = balance.lane.index();
        let is_overdrawn = balance.lane.usage == Use::Fetch
            && balance.used_bytes > balance.share_bytes
            && balance.committed_bytes > self.caches.usable_bytes() / 16 * OVERDRAWN_WATERMARK;
        let is_contended = !has_served_all || is_overdrawn;
        let state = LaneState { offered_bytes: balance.offered_bytes(), is_contended, is_overdrawn };
        for (until_ns, report) in self.busy_until_ns.iter_mut().zip(reports) {
            if !report.accounts[index].waiting.is_empty() {
                until_ns[index] = now_ns + BUSY_NS;
            }
        }
        let is_busy = |core: usize| self.busy_until_ns[core][index] > now_ns;
        let busy_cores = (0..reports.len()).filter(|core| is_busy(*core)).count();
        let quarter = balance.unused_share_bytes().max(balance.room_bytes / 2) / 4;
        for (core, (allotment, report)) in allotments.iter_mut().zip(reports).enumerate() {
            let account = &mut allotment.accounts[index];
            account.state = state;
            // Nobody overtakes a wait, and compactions divide their memory exactly.
            if !is_contended && balance.lane.usage != Use::Compaction {
                let headroom = quarter / reports.len() + if is_busy(core) { quarter / busy_cores } else { 0 };
                account.limit_bytes = report.accounts[index].used_bytes + granted_bytes(account) + headroom;
            }
        }
    }
}

impl Balance {
    fn unused_share_bytes(&self) -> usize {
        self.share_bytes.saturating_sub(self.used_bytes)
    }

    /// Responses get short when the share is used up. Those of slow clients get shorter still with the room,
    /// because only that reflects the tails which they keep alive.
    fn offered_bytes(&self) -> usize {
        let floor = self.share_bytes / 32;
        let bytes = (self.unused_share_bytes() / 4 * 3).max(floor).min(self.room_bytes / 8);
        if self.lane.pace == Pace::Prompt { bytes.max(floor) } else { bytes }
    }

    /// Grants the oldest waits. Returns false if one is left.
    fn grant(&mut self, reports: &[Report], allotments: &mut [Allotment]) -> bool {
        let index = self.lane.index();
        let mut line = Vec::new();
        for (core, report) in reports.iter().enumerate() {
            line.extend(report.accounts[index].waiting.iter().map(|(ticket, need)| (*ticket, core, *need)));
        }
        line.sort_unstable_by_key(|(ticket, core, _)| (*ticket, *core));
        let blocked_bytes: usize = reports.iter().map(|it| it.accounts[index].blocked_bytes).sum();
        for (place, &(ticket, core, need)) in line.iter().enumerate() {
            let free_bytes = self.unused_share_bytes().max(self.room_bytes);
            // Waiting work releases nothing. If the rest is going to release little, the oldest passes, whatever
            // its size.
            let active_bytes = self.used_bytes.saturating_sub(blocked_bytes);
            let is_stuck =
                active_bytes <= self.share_bytes.saturating_sub(need.bytes_min).max(self.share_bytes / 8);
            if need.bytes_min > free_bytes && (need.is_optional || !is_stuck) {
                return false;
            }
            let bytes = (free_bytes / (line.len() - place)).clamp(need.bytes_min, need.bytes_max);
            self.used_bytes += bytes;
            self.room_bytes = self.room_bytes.saturating_sub(bytes);
            self.committed_bytes += bytes * self.lane.footprint();
            allotments[core].accounts[index].grants.push((ticket, bytes));
        }
        true
    }
}

fn granted_bytes(account: &AccountAllotment) -> usize {
    account.grants.iter().map(|(_, bytes)| bytes).sum()
}

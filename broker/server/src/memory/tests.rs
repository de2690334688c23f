use super::account::AccountReport;
use super::cache_shares::CacheShares;
use super::*;

const MIB: usize = 1 << 20;
const SLOW_FETCH: Lane = Use::Fetch.at(Pace::Slow);
const SLOW_PRODUCE: Lane = Use::Produce.at(Pace::Slow);

/// 840 MiB are usable. Slow lanes grow up to 682, and prompt ones up to 735.
fn plan() -> MemoryPlan {
    MemoryPlan { produce_bytes: 64 * MIB, fetch_bytes: 128 * MIB, ..MemoryPlan::new(1024 * MIB) }
}

/// A core that holds `used_mib` in one lane. Each wait has its age, where 0 is the oldest, and its need.
fn core(lane: Lane, used_mib: usize, waits: &[(u64, Need)]) -> Report {
    let mut report = Report::default();
    report.usage.committed_bytes = used_mib * MIB;
    report.usage.held_bytes = used_mib * MIB;
    report.accounts[lane.index()] = AccountReport {
        used_bytes: used_mib * MIB,
        limit_bytes: 0,
        blocked_bytes: waits.iter().map(|(_, need)| need.held_bytes).sum(),
        waiting: waits.iter().map(|(age, need)| ((*age, 0), *need)).collect(),
    };
    report
}

fn mib(mib: usize) -> Need {
    Need::exactly(mib * MIB)
}

/// The age and the MiB of each wait that is granted.
fn granted(plan: MemoryPlan, cores: &[Report]) -> Vec<(u64, usize)> {
    let allotments = Allotter::new(&plan, cores.len()).decide(cores, None, 0);
    let grants = allotments.iter().flat_map(|it| &it.accounts).flat_map(|it| &it.grants);
    grants.map(|((age, _), bytes)| (*age, bytes / MIB)).collect()
}

#[test]
fn a_lane_grows_into_the_cache_and_serves_the_oldest_of_all_cores_first() {
    let cores = [
        core(SLOW_FETCH, 660, &[(1, mib(10)), (3, mib(1))]),
        core(SLOW_FETCH, 0, &[(0, mib(10)), (2, mib(10))]),
    ];
    assert_eq!(granted(plan(), &cores), [(1, 10), (0, 10)]);
}

#[test]
fn slow_clients_leave_room_for_prompt_ones_and_every_share_is_guaranteed() {
    for (slow_mib, prompt_mib) in [(682, 0), (840, 50), (600, 100)] {
        let prompt = core(Use::Fetch.at(Pace::Prompt), prompt_mib, &[(1, mib(10))]);
        assert_eq!(granted(plan(), &[core(SLOW_FETCH, slow_mib, &[(0, mib(10))]), prompt]), [(1, 10)]);
    }
}

#[test]
fn the_oldest_upload_finishes_if_partial_ones_fill_the_lane_or_it_exceeds_the_limit() {
    let capped = MemoryPlan { queued_bytes_max: Some(64 * MIB), ..plan() };
    let partial = Need { held_bytes: 8 * MIB, ..mib(16) };
    assert_eq!(granted(capped, &[core(SLOW_PRODUCE, 16, &[(0, partial), (1, partial)])]), [(0, 16)]);
    assert_eq!(granted(capped, &[core(SLOW_PRODUCE, 24, &[(1, partial)])]), []);
    assert_eq!(granted(plan(), &[core(SLOW_PRODUCE, 0, &[(0, mib(2000)), (1, mib(1))])]), [(0, 2000)]);
    assert_eq!(granted(plan(), &[core(SLOW_PRODUCE, 0, &[(0, mib(2000).optional())])]), []);
}

#[test]
fn lanes_under_a_cap_take_what_the_others_leave_but_not_their_guarantees() {
    let capped = MemoryPlan { queued_bytes_max: Some(64 * MIB), ..plan() };
    let waits: Vec<_> = (0..64).map(|age| (age, mib(1))).collect();
    let prompt = Use::Produce.at(Pace::Prompt);
    assert_eq!(granted(capped, &[core(SLOW_PRODUCE, 0, &waits)]).len(), 32);
    assert_eq!(granted(capped, &[core(SLOW_PRODUCE, 0, &waits), core(prompt, 30, &[])]).len(), 18);
    assert_eq!(granted(capped, &[core(SLOW_PRODUCE, 70, &[]), core(prompt, 0, &waits)]).len(), 16);
    assert_eq!(granted(capped, &[core(SLOW_PRODUCE, 0, &waits), core(prompt, 0, &waits)]).len(), 48);
    let partial: Vec<_> = (0..40).map(|age| (age, Need { held_bytes: MIB, ..mib(2) })).collect();
    assert_eq!(granted(capped, &[core(SLOW_PRODUCE, 40, &partial)]).len(), 8, "waits leave the guarantee");
}

#[test]
fn a_fixed_share_keeps_back_what_cores_may_still_take() {
    let (plan, lane) =
        (MemoryPlan { validation_bytes: 32 * MIB, ..plan() }, Use::Validation.at(Pace::Prompt));
    let mut cores = [core(lane, 20, &[(0, mib(5)), (1, mib(5))]), core(lane, 0, &[])];
    assert_eq!(granted(plan, &cores), [(0, 5), (1, 5)]);
    cores[1].accounts[lane.index()].limit_bytes = 5 * MIB;
    assert_eq!(granted(plan, &cores), [(0, 5)]);
}

#[test]
fn partial_uploads_cannot_fill_a_cap() {
    let capped = MemoryPlan { queued_bytes_max: Some(64 * MIB), ..plan() };
    let memory = Memory::new(&capped, 1, Rc::new(BufferPool::new(drop)), None);
    let unproven = Use::Produce.at(Pace::Unproven);
    let blocked = memory.account(SLOW_PRODUCE).borrow().charge(30 * MIB);
    memory.account(SLOW_PRODUCE).borrow_mut().enqueue(0, mib(40).holding(&blocked), promise().0);
    assert!(memory.admits_partial_upload(unproven) && !memory.admits_partial_upload(SLOW_PRODUCE));
    let _arriving = memory.account(unproven).borrow().charge(10 * MIB);
    assert!(!memory.admits_partial_upload(unproven));
}

#[test]
fn a_lone_compaction_gets_everything_and_waiting_ones_divide_it() {
    let plan = MemoryPlan { compaction_bytes: 120 * MIB, ..plan() };
    let waiting = |age| core(Use::Compaction.at(Pace::Prompt), 0, &[(age, Need::between(MIB, 500 * MIB))]);
    assert_eq!(granted(plan, &[waiting(0)]), [(0, 120)]);
    assert_eq!(granted(plan, &[0, 1, 2].map(waiting)), [(0, 40), (1, 40), (2, 40)]);
}

#[test]
fn the_cache_gets_what_no_buffer_takes_and_a_response_from_it_costs_nothing() {
    let memory = Memory::new(&plan(), 1, Rc::new(BufferPool::new(drop)), None);
    let _upload = memory.buffers.take(40 * MIB);
    let _response = memory.charge(SLOW_FETCH, 50 * MIB);
    assert!(memory.fit());
    assert_eq!(memory.cache.usage().limit_bytes, 800 * MIB);
}

#[test]
fn full_caches_follow_the_write_rates() {
    let (mut shares, mut cores) = (CacheShares::new(&plan(), 4), [CoreUsage::default(); 4]);
    for _ in 0..200 {
        let divided = shares.divide(&cores);
        assert!(divided.iter().sum::<usize>() <= 840 * MIB);
        // The cores without writes replay, and so fill whatever they get too.
        for ((core, share), rate) in cores.iter_mut().zip(divided).zip([30, 10, 0, 0]) {
            (core.cache_bytes, core.written_bytes) = (share, core.written_bytes + (rate << 20));
        }
    }
    assert_eq!(cores.map(|it| it.cache_bytes / MIB), [558, 186, 47, 47]);
}

#[test]
fn the_cache_gives_way_to_uncharged_memory_and_to_the_host() {
    let cores = [CoreUsage { resident_bytes: 600 * MIB, held_bytes: 100 * MIB, ..CoreUsage::default() }];
    for (resident, spare, expected) in [(600, 9000, 740), (1000, 9000, 365), (600, 40, 500), (600, -200, 275)]
    {
        let mut shares = CacheShares::new(&plan(), 1);
        shares.record(MemorySample { resident_bytes: resident * MIB, spare_bytes: spare << 20 }, &cores);
        assert_eq!(shares.divide(&cores), [expected * MIB]);
    }
}

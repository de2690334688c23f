use std::iter::from_fn;
use std::pin::{Pin, pin};
use std::task::{Context, Poll, Waker};

use super::cache_shares::CacheShares;
use super::lender::Lender;
use super::*;

const MIB: usize = 1 << 20;

/// One core, with 16 MiB of its own for Produce and 32 for Fetch.
fn memory() -> Rc<Memory> {
    Memory::new(&MemoryPlan::new(256 * MIB), (0, 1), Rc::new(TailCache::new(0)), None)
}

fn poll(future: Pin<&mut impl Future<Output = Charge>>) -> Option<Charge> {
    match future.poll(&mut Context::from_waker(Waker::noop())) {
        Poll::Ready(charge) => Some(charge),
        Poll::Pending => None,
    }
}

fn reductions(memory: &Memory) -> Vec<(u64, usize)> {
    let reduction = |message| match message {
        LoanMessage::Reduce(_, id, bytes) => Some((id.number, bytes)),
        LoanMessage::Request(..) | LoanMessage::Limit(..) => None,
    };
    memory.outbox.take().into_iter().filter_map(reduction).collect()
}

#[test]
fn the_cache_shrinks_and_fetches_get_shorter_until_the_account_is_used_up() {
    let memory = memory();
    let held: Vec<_> = from_fn(|| memory.try_acquire(Use::Fetch, Need::between(4 * MIB, 50 * MIB))).collect();
    assert_eq!(
        held.iter().map(|it| it.bytes() >> 10).collect::<Vec<_>>(),
        [8192, 6144, 4608, 4096, 4096, 4096]
    );
    assert_eq!(memory.cache.usage().limit_bytes, 128 * MIB - memory.used_bytes(Use::Fetch));
    assert!(memory.try_acquire(Use::Produce, Need::exactly(MIB)).is_some());
    drop(held);
    assert_eq!((memory.usage().charged_bytes, memory.cache.usage().limit_bytes), (0, 128 * MIB));
}

#[test]
fn waiting_work_is_served_in_order_but_a_huge_request_holds_up_nobody() {
    let memory = memory();
    let mut held = memory.charge(Use::Produce, 15 * MIB);
    let mut huge = Box::pin(memory.acquire(Use::Produce, Need::exactly(100 * MIB)));
    let mut first = pin!(memory.acquire(Use::Produce, Need::exactly(2 * MIB)));
    assert!(poll(huge.as_mut()).is_none() && poll(first.as_mut()).is_none());
    assert!(memory.try_acquire(Use::Produce, Need::exactly(MIB)).is_none());
    held.resize(14 * MIB);
    assert_eq!(poll(first).map(|it| it.bytes()), Some(2 * MIB));
    drop(huge);
    assert_eq!(reductions(&memory), [(1, 0), (0, 0)]);
    memory.receive_loan(Use::Produce, 0, 100 * MIB);
    assert_eq!(memory.used_bytes(Use::Produce), 14 * MIB, "the loan crossed its withdrawal");
}

#[test]
fn a_loan_is_returned_as_its_charge_shrinks() {
    let memory = memory();
    let mut waiting = pin!(memory.acquire(Use::Compaction, Need::between(1, 100)));
    assert!(poll(waiting.as_mut()).is_none());
    memory.receive_loan(Use::Compaction, 0, 80);
    let mut charge = poll(waiting).unwrap();
    for bytes in [90, 30, 50] {
        charge.resize(bytes);
        assert_eq!(memory.used_bytes(Use::Compaction), bytes);
    }
    drop(charge);
    assert_eq!(reductions(&memory), [(0, 30), (0, 0)]);
}

#[test]
fn oversized_requests_are_lent_one_at_a_time_beside_the_others() {
    let (mut lender, id) = (Lender::new(10), |core| LoanId { core, number: 0 });
    for (core, bytes) in [4, 100, 1, 6, 4, 4, 1].into_iter().enumerate() {
        lender.request(id(core), Need::exactly(bytes));
    }
    lender.reduce(id(2), 0);
    for loans in [[(0, 4), (4, 4), (1, 100)], [(5, 4), (6, 1), (3, 6)]] {
        assert_eq!(
            from_fn(|| lender.next_loan()).collect::<Vec<_>>(),
            loans.map(|(core, it)| (id(core), it))
        );
        loans.into_iter().for_each(|(core, _)| lender.reduce(id(core), 0));
    }
    assert_eq!((lender.lent_bytes(), lender.is_contended()), (0, false));
}

#[test]
fn without_a_reserve_a_lone_need_gets_everything_and_waiting_ones_divide_it() {
    let (mut lender, id) = (Lender::new(1000), |core| LoanId { core, number: 0 });
    let need = Need::between(10, 500).without_reserve();
    lender.set_limit(120);
    lender.request(id(0), need);
    assert_eq!(lender.next_loan(), Some((id(0), 120)));
    (1..4).for_each(|core| lender.request(id(core), need));
    assert_eq!(lender.next_loan(), None);
    lender.reduce(id(0), 0);
    assert_eq!(from_fn(|| lender.next_loan()).collect::<Vec<_>>(), [1, 2, 3].map(|core| (id(core), 40)));
}

#[test]
fn full_caches_follow_the_write_rates() {
    let (mut shares, mut cores) = (CacheShares::new(1024 * MIB, 4), [CoreUsage::default(); 4]);
    for _ in 0..200 {
        let divided = shares.divide(&cores);
        assert!(divided.iter().sum::<usize>() <= 896 * MIB);
        // The cores without writes replay, and so fill whatever they get too.
        for ((core, share), rate) in cores.iter_mut().zip(divided).zip([30, 10, 0, 0]) {
            (core.cache_bytes, core.written_bytes) = (share, core.written_bytes + (rate << 20));
        }
    }
    assert_eq!(cores.map(|it| it.cache_bytes / MIB), [595, 198, 50, 50]);
}

#[test]
fn the_cache_gives_way_to_uncharged_memory_and_to_the_host() {
    let cores = [CoreUsage { charged_bytes: 96 * MIB, cache_bytes: 500 * MIB, ..CoreUsage::default() }];
    for (resident, spare, expected) in [(596, 9000, 800), (996, 9000, 400), (596, 20, 520), (596, -200, 300)]
    {
        let mut shares = CacheShares::new(1024 * MIB, 1);
        shares.record(MemorySample { resident_bytes: resident * MIB, spare_bytes: spare << 20 }, &cores);
        assert_eq!(shares.divide(&cores), [expected * MIB]);
    }
}

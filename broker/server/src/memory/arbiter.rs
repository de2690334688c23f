//! Core 0's part: it passes loans to the cores, and in each *round* collects their usage and allots them the
//! memory that is left.

use std::cell::{Cell, RefCell};

use config::MemoryPlan;
use reactor::host;

use super::cache_shares::{CacheShares, CoreUsage, MemorySample};
use super::lender::Lender;
use super::{Allotment, LoanMessage, Memory, Use};
use crate::mailbox::local;

pub(crate) struct MemoryArbiter {
    lenders: RefCell<[Lender; Use::ALL.len()]>,
    shares: RefCell<CacheShares>,
    sample: Cell<Option<MemorySample>>,
    usage: RefCell<Vec<CoreUsage>>,
    awaited_cores: Cell<usize>,
    /// Loans of this size displace other cores' caches at once, and not only in the next regular round.
    step_bytes: usize,
    lent_at_last_round: Cell<usize>,
}

impl MemoryArbiter {
    pub(crate) fn new(plan: &MemoryPlan, cores: usize) -> Self {
        Self {
            lenders: RefCell::new(Use::ALL.map(|usage| Lender::new(usage.lent_bytes(plan)))),
            shares: RefCell::new(CacheShares::new(plan.limit_bytes, cores)),
            sample: Cell::new(None),
            usage: RefCell::new(vec![CoreUsage::default(); cores]),
            awaited_cores: Cell::new(0),
            step_bytes: plan.limit_bytes / 32,
            lent_at_last_round: Cell::new(0),
        }
    }

    pub(crate) fn record_sample(&self, sample: MemorySample) {
        self.sample.set(Some(sample));
        self.start_round();
    }

    /// Does nothing while a round is in progress.
    pub(crate) fn start_round(&self) {
        if self.awaited_cores.get() > 0 {
            return;
        }
        self.awaited_cores.set(host().cores());
        self.lent_at_last_round.set(self.lent_bytes());
        for core in 0..host().cores() {
            let report = move || {
                let usage = local::<Memory>().usage();
                host().send(0, Box::new(move || local::<Self>().record_usage(core, usage)));
            };
            host().send(core, Box::new(report));
        }
    }

    pub(crate) fn lent_bytes(&self) -> usize {
        self.lenders.borrow().iter().map(Lender::lent_bytes).sum()
    }

    pub(super) fn receive(&self, messages: Vec<LoanMessage>) {
        let mut lenders = self.lenders.borrow_mut();
        for message in messages {
            match message {
                LoanMessage::Request(usage, id, need) => lenders[usage as usize].request(id, need),
                LoanMessage::Limit(usage, bytes) => lenders[usage as usize].set_limit(bytes),
                LoanMessage::Reduce(usage, id, bytes) => lenders[usage as usize].reduce(id, bytes),
            }
        }
        for usage in Use::ALL {
            while let Some((id, bytes)) = lenders[usage as usize].next_loan() {
                host()
                    .send(id.core, Box::new(move || local::<Memory>().receive_loan(usage, id.number, bytes)));
            }
        }
        drop(lenders);
        if self.lent_bytes() > self.lent_at_last_round.get() + self.step_bytes {
            self.start_round();
        }
    }

    fn record_usage(&self, core: usize, usage: CoreUsage) {
        self.usage.borrow_mut()[core] = usage;
        self.awaited_cores.set(self.awaited_cores.get() - 1);
        if self.awaited_cores.get() == 0 {
            self.finish_round();
        }
    }

    fn finish_round(&self) {
        let (usage, mut shares) = (self.usage.borrow(), self.shares.borrow_mut());
        if let Some(sample) = self.sample.take() {
            shares.record(sample, &usage);
        }
        let is_contended = self.lenders.borrow().each_ref().map(Lender::is_contended);
        for (core, cache_bytes) in shares.divide(&usage).into_iter().enumerate() {
            let bytes = usage[core].charged_bytes + cache_bytes;
            let allotment = Allotment { bytes, cache_bytes_min: shares.share_min(), is_contended };
            host().send(core, Box::new(move || local::<Memory>().set_allotment(allotment)));
        }
    }
}

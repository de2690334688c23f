//! Lends the shared half of one pool, in the order of the requests. A request that exceeds it is granted when
//! nothing else is lent, so the largest permitted one fits in the end.

use std::collections::{BTreeMap, VecDeque};

use super::pool::{Need, Pool};

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct LoanId {
    pub(super) core: usize,
    pub(super) number: u64,
}

pub(super) struct Lender {
    pool: Pool,
    loans: BTreeMap<LoanId, usize>,
    requests: VecDeque<(LoanId, Need)>,
}

impl Lender {
    pub(super) fn new(limit_bytes: usize) -> Self {
        Self { pool: Pool::new(limit_bytes), loans: BTreeMap::new(), requests: VecDeque::new() }
    }

    pub(super) fn set_limit(&mut self, bytes: usize) {
        self.pool.set_limit(bytes);
    }

    pub(super) fn request(&mut self, id: LoanId, need: Need) {
        self.requests.push_back((id, need));
    }

    pub(super) fn reduce(&mut self, id: LoanId, bytes: usize) {
        if let Some(before) = self.loans.remove(&id) {
            assert!(bytes <= before, "a loan never grows");
            self.pool.resize(before, bytes);
            self.loans.extend((bytes > 0).then_some((id, bytes)));
        } else if let Some(at) = self.requests.iter().position(|(requested, _)| *requested == id) {
            self.requests.remove(at);
        }
    }

    pub(super) fn next_loan(&mut self) -> Option<(LoanId, usize)> {
        let &(id, need) = self.requests.front()?;
        let bytes = self
            .pool
            .offer_among(need, self.requests.len())
            .or(self.loans.is_empty().then_some(need.bytes_min))?;
        self.requests.pop_front();
        self.pool.resize(0, bytes);
        self.loans.extend((bytes > 0).then_some((id, bytes)));
        Some((id, bytes))
    }

    pub(super) fn lent_bytes(&self) -> usize {
        self.pool.used_bytes()
    }

    pub(super) fn is_contended(&self) -> bool {
        !self.requests.is_empty()
    }
}

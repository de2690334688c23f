//! Lends the shared half of one pool, in the order of the requests. Those for most of it, or for more, have a
//! line of their own and are lent one at a time. So the largest permitted request fits, and holds up nobody.

use std::collections::{BTreeMap, VecDeque};

use super::pool::{Need, Pool};

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct LoanId {
    pub(super) core: usize,
    pub(super) number: u64,
}

pub(super) struct Lender {
    ordinary: Line,
    oversized: Line,
}

struct Line {
    pool: Pool,
    loans: BTreeMap<LoanId, usize>,
    requests: VecDeque<(LoanId, Need)>,
}

impl Lender {
    pub(super) fn new(limit_bytes: usize) -> Self {
        Self { ordinary: Line::new(limit_bytes), oversized: Line::new(0) }
    }

    pub(super) fn set_limit(&mut self, bytes: usize) {
        self.ordinary.pool.set_limit(bytes);
    }

    pub(super) fn request(&mut self, id: LoanId, need: Need) {
        let is_oversized = need.leaves_reserve && need.bytes_min > self.ordinary.pool.limit_bytes() / 2;
        let line = if is_oversized { &mut self.oversized } else { &mut self.ordinary };
        line.requests.push_back((id, need));
    }

    pub(super) fn reduce(&mut self, id: LoanId, bytes: usize) {
        self.ordinary.reduce(id, bytes);
        self.oversized.reduce(id, bytes);
    }

    pub(super) fn next_loan(&mut self) -> Option<(LoanId, usize)> {
        self.ordinary.next_loan().or_else(|| self.oversized.next_loan())
    }

    pub(super) fn lent_bytes(&self) -> usize {
        self.ordinary.pool.used_bytes() + self.oversized.pool.used_bytes()
    }

    pub(super) fn is_contended(&self) -> bool {
        !self.ordinary.requests.is_empty() || !self.oversized.requests.is_empty()
    }
}

impl Line {
    fn new(limit_bytes: usize) -> Self {
        Self { pool: Pool::new(limit_bytes), loans: BTreeMap::new(), requests: VecDeque::new() }
    }

    fn reduce(&mut self, id: LoanId, bytes: usize) {
        if let Some(before) = self.loans.remove(&id) {
            assert!(bytes <= before, "a loan never grows");
            self.pool.resize(before, bytes);
            self.loans.extend((bytes > 0).then_some((id, bytes)));
        } else if let Some(at) = self.requests.iter().position(|(requested, _)| *requested == id) {
            self.requests.remove(at);
        }
    }

    fn next_loan(&mut self) -> Option<(LoanId, usize)> {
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
}

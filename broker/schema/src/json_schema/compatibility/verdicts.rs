//! The verdicts on pairs so far, and the pairs that remain to be compared.

use std::collections::{BTreeSet, HashMap};

use super::term::Pair;
use crate::json_schema::budget::{Abort, Budget};

pub(super) struct Verdicts {
    entries: Vec<Entry>,
    indexes: HashMap<Pair, usize>,
    pending: BTreeSet<usize>,
    current: usize,
}

struct Entry {
    pair: Pair,
    is_refuted: bool,
    /// The entries whose comparison assumed that this pair is compatible.
    dependents: Vec<usize>,
}

impl Verdicts {
    pub(super) fn new(root: Pair) -> Self {
        let mut verdicts =
            Self { entries: Vec::new(), indexes: HashMap::new(), pending: BTreeSet::new(), current: 0 };
        verdicts.add(root);
        verdicts
    }

    /// Makes the newest pending pair current, so that children settle before their parent is repeated.
    pub(super) fn advance(&mut self) -> Option<Pair> {
        self.current = self.pending.pop_last()?;
        Some(self.entries[self.current].pair)
    }

    /// Whether `pair` is compatible as far as is known. If that changes, the current pair is pending again.
    pub(super) fn holds(&mut self, pair: Pair, budget: &mut Budget<'_>) -> Result<bool, Abort> {
        let known = self.indexes.get(&pair).copied();
        budget.spend(if known.is_some() { 1 } else { STEPS_PER_PAIR })?;
        let index = known.unwrap_or_else(|| self.add(pair));
        let entry = &mut self.entries[index];
        if !entry.is_refuted && entry.dependents.last() != Some(&self.current) {
            entry.dependents.push(self.current);
        }
        Ok(!entry.is_refuted)
    }

    pub(super) fn refute_current(&mut self) {
        self.entries[self.current].is_refuted = true;
        let dependents = std::mem::take(&mut self.entries[self.current].dependents);
        self.pending.extend(dependents.into_iter().filter(|index| !self.entries[*index].is_refuted));
    }

    fn add(&mut self, pair: Pair) -> usize {
        let index = self.entries.len();
        self.entries.push(Entry { pair, is_refuted: false, dependents: Vec::new() });
        self.indexes.insert(pair, index);
        self.pending.insert(index);
        index
    }
}

/// Makes the budget a limit on memory too.
const STEPS_PER_PAIR: usize = 12;

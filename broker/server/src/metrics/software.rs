//! Open connections by the software that their clients report (KIP-511). Each scrape recounts them, so a
//! name has a series only while it is among the most common.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use super::exposition::OTHER;

const NAMED_MAX: usize = 100;
const NAME_BYTES_MAX: usize = 128;

#[derive(Debug, Default)]
pub(crate) struct ClientSoftware {
    /// By name and version, separated by a space.
    named: BTreeMap<Box<str>, u64>,
    others: u64,
}

impl ClientSoftware {
    /// `None` counts the connections without naming their software.
    pub(crate) fn count(&mut self, software: Option<&str>, connections: u64) {
        let Some(software) = software.filter(|it| it.len() <= NAME_BYTES_MAX) else {
            self.others += connections;
            return;
        };
        match self.named.get_mut(software) {
            Some(count) => *count += connections,
            None => _ = self.named.insert(software.into(), connections),
        }
    }

    pub(super) fn combine<'a>(cores: impl Iterator<Item = &'a Self>) -> Self {
        let mut sum = Self::default();
        for core in cores {
            core.named.iter().for_each(|(software, count)| sum.count(Some(software), *count));
            sum.others += core.others;
        }
        let mut ranked: Vec<_> = sum.named.into_iter().collect();
        ranked.sort_by_key(|(_, count)| Reverse(*count));
        let others = sum.others + ranked.iter().skip(NAMED_MAX).map(|(_, count)| count).sum::<u64>();
        Self { named: ranked.into_iter().take(NAMED_MAX).collect(), others }
    }

    /// Each name and version, with its connections.
    pub(super) fn series(&self) -> impl Iterator<Item = ((&str, &str), u64)> {
        let named = self.named.iter().map(|(it, count)| (it.split_once(' ').unwrap_or((it, "")), *count));
        named.chain([((OTHER, OTHER), self.others)])
    }
}

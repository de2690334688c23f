//! Which clients were throttled by a quota, and for how long.

use std::collections::BTreeMap;

use cluster::quota::{Holder, QuotaType};

/// Most quota entities per core that get their own series; further ones are aggregated.
const EXPORTED_MAX: usize = 1000;

/// Throttling on one core since startup.
#[derive(Clone, Debug, Default)]
pub(crate) struct QuotaMetrics {
    /// Entities beyond `EXPORTED_MAX` are aggregated under an empty user and client id.
    pub(crate) throttled: BTreeMap<(QuotaType, Holder), Throttled>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Throttled {
    pub(crate) times: u64,
    pub(crate) time_ms: u64,
}

impl QuotaMetrics {
    pub(crate) fn add(&mut self, quota_type: QuotaType, holder: Option<&Holder>, throttled: Throttled) {
        let mut key = (quota_type, holder.cloned().unwrap_or_default());
        if self.throttled.len() >= EXPORTED_MAX && !self.throttled.contains_key(&key) {
            key.1 = Holder::default();
        }
        let total = self.throttled.entry(key).or_default();
        total.times += throttled.times;
        total.time_ms += throttled.time_ms;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn entities_beyond_the_limit_are_aggregated() {
        let mut metrics = QuotaMetrics::default();
        for round in 0..2 {
            for at in 0..EXPORTED_MAX + 5 {
                let holder = Holder { user: at.to_string().into(), ..Holder::default() };
                metrics.add(QuotaType::Fetch, Some(&holder), Throttled { times: 1, time_ms: round + 1 });
            }
        }
        assert_eq!(metrics.throttled.len(), EXPORTED_MAX + 1);
        let others = metrics.throttled[&(QuotaType::Fetch, Holder::default())];
        assert_eq!(others, Throttled { times: 10, time_ms: 15 });
    }
}

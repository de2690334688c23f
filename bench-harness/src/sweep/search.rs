//! The search for the highest rate at which a target meets a p99 limit.

use crate::caveat::Caveat;
use crate::number;
use crate::result::RunResult;
use crate::trial::invalid_reason;

/// The search stops when the gap between the passing and the failing rate is at most this fraction of the
/// passing one.
const TOLERANCE: f64 = 0.03;
/// The fraction of the offered rate that must be acknowledged in the measurement window.
const HELD_MIN: f64 = 0.99;
/// The maximum number of runs in the search.
const TRIES: usize = 8;

/// A binary search for the highest rate that meets the limit.
#[derive(Debug, PartialEq)]
pub(super) struct Search {
    pub(super) good: Option<f64>,
    pub(super) bad: Option<f64>,
    tries_left: usize,
    peak: f64,
}

impl Search {
    /// The state after the known points, of which the search chose `tries`. A passing rate above a failing one
    /// is ignored.
    pub(super) fn after(known: &[(f64, bool)], peak: f64, tries: usize) -> Self {
        let bad = known.iter().filter(|(_, passed)| !passed).map(|(rate, _)| *rate).min_by(f64::total_cmp);
        let below = known.iter().filter(|(rate, passed)| *passed && bad.is_none_or(|bad| *rate < bad));
        let good = below.map(|(rate, _)| *rate).max_by(f64::total_cmp);
        Self { good, bad, tries_left: TRIES - tries, peak }
    }

    /// The next rate to try; `None` once the result is precise enough or the tries are used up.
    pub(super) fn next_rate(&self) -> Option<f64> {
        let next = match (self.good, self.bad) {
            (Some(good), Some(bad)) => (bad - good > good * TOLERANCE).then_some(f64::midpoint(good, bad)),
            // Rates above the peak are not tried.
            (Some(good), None) => Some(self.peak).filter(|peak| good < *peak),
            (None, Some(bad)) => Some(bad / 2.0).filter(|rate| *rate > self.peak / 1000.0),
            (None, None) => Some(self.peak / 2.0),
        };
        next.filter(|_| self.tries_left > 0)
    }
}

/// Explains why a run does not show that its rate meets the limit; `None` if it does.
pub(super) fn why_missed(result: &RunResult, limit_p99_ms: f64) -> Option<String> {
    let p99_ms = result.latency.as_ref().map(|latency| latency.ack.p99_us / 1e3);
    let is_short =
        result.workload.produce.rate.is_some_and(|rate| result.records.acked_per_s < HELD_MIN * rate);
    let caveat = result.caveats().first().copied().or(is_short.then_some(Caveat::MissedRate));
    invalid_reason(result).or_else(|| match (p99_ms, caveat) {
        (Some(p99_ms), _) if p99_ms > limit_p99_ms => Some(format!("p99 is {} ms", number::plain(p99_ms))),
        (None, _) | (_, Some(Caveat::MissedRate)) => {
            Some(format!("{} records/s acknowledged", number::plain(result.records.acked_per_s)))
        }
        (_, caveat) => caveat.map(|caveat| caveat.explain(result)),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Runs the search against a target that sustains rates up to `threshold`.
    fn found(known: &[f64], threshold: f64, peak: f64) -> (Search, usize) {
        let mut known: Vec<(f64, bool)> = known.iter().map(|rate| (*rate, *rate <= threshold)).collect();
        let mut search = Search::after(&known, peak, 0);
        let mut tries = 0;
        while let Some(rate) = search.next_rate() {
            known.push((rate, rate <= threshold));
            tries += 1;
            search = Search::after(&known, peak, tries);
        }
        (search, tries)
    }

    #[test]
    fn search_converges_on_the_threshold() {
        let tenths: Vec<f64> = (1..10).map(|tenth| f64::from(tenth) * 100.0).collect();
        for threshold in [110.0, 333.0, 555.0, 899.0, 950.0] {
            let (search, tries) = found(&tenths, threshold, 1000.0);
            let (good, bad) = (search.good.unwrap(), search.bad.unwrap());
            assert!(
                good <= threshold && bad > threshold && bad - good <= good * TOLERANCE,
                "{threshold}: {search:?}"
            );
            assert!(tries <= TRIES);
        }
    }

    #[test]
    fn search_stops_if_all_or_no_rates_pass() {
        let (search, tries) = found(&[500.0], 1e9, 1000.0);
        assert_eq!((search.good, search.bad, tries), (Some(1000.0), None, 1));
        let (search, tries) = found(&[500.0], 0.0, 1000.0);
        assert!(search.good.is_none() && tries <= TRIES, "{search:?}");
        let (search, _) = found(&[], 300.0, 1000.0);
        assert!(search.good.unwrap() <= 300.0 && search.bad.unwrap() > 300.0);
    }

    #[test]
    fn passing_rate_above_a_failing_one_is_ignored() {
        let search = Search::after(&[(100.0, true), (200.0, false), (300.0, true)], 1000.0, 0);
        assert_eq!((search.good, search.bad), (Some(100.0), Some(200.0)));
    }
}

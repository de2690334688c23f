//! A sampled rate, measured as in Kafka.

use super::Window;
use crate::machine::Uptime;

/// Usage samples. Kafka keeps one more than the window has, for the partly expired one.
#[derive(Clone, Debug, Default)]
pub struct Rate {
    samples: Vec<Sample>,
    current: usize,
}

#[derive(Clone, Debug)]
struct Sample {
    started_ms: i64,
    last_ms: i64,
    taken: f64,
}

impl Sample {
    fn new(now_ms: i64) -> Self {
        Self { started_ms: now_ms, last_ms: now_ms, taken: 0.0 }
    }
}

impl Rate {
    /// Records the usage and returns the throttle time that brings the rate back to the limit.
    pub fn take(&mut self, amount: f64, limit: f64, window: Window, now: Uptime) -> i64 {
        self.count(amount, window, now);
        self.excess_ms(limit, window, now)
    }

    /// As [`Rate::take`], but usage that would exceed the limit is not recorded. An idle client may use any
    /// amount, since an oversized request could otherwise never succeed.
    pub fn take_if_within(&mut self, amount: f64, limit: f64, window: Window, now: Uptime) -> i64 {
        self.forget_old(window, now);
        let is_first = self.samples.iter().all(|sample| sample.taken <= 0.0);
        let wait_ms = self.take(amount, limit, window, now);
        if is_first || wait_ms == 0 {
            return 0;
        }
        self.samples[self.current].taken -= amount;
        wait_ms
    }

    pub fn count(&mut self, amount: f64, window: Window, Uptime(now_ms): Uptime) {
        if self.samples.is_empty() {
            self.samples.push(Sample::new(now_ms));
        } else if now_ms - self.samples[self.current].started_ms >= window.sample_ms {
            self.current = (self.current + 1) % (window.samples as usize + 1);
            match self.samples.get_mut(self.current) {
                Some(oldest) => *oldest = Sample::new(now_ms),
                None => self.samples.push(Sample::new(now_ms)),
            }
        }
        let sample = &mut self.samples[self.current];
        sample.taken += amount;
        sample.last_ms = now_ms;
    }

    /// Whether all samples have expired.
    pub fn is_idle(&self, window: Window, Uptime(now_ms): Uptime) -> bool {
        self.samples.iter().all(|sample| now_ms - sample.last_ms >= window.length_ms())
    }

    /// For an observed rate O over a window W and a limit T, solves O * W / (W + X) = T for the throttle time
    /// X.
    fn excess_ms(&mut self, limit: f64, window: Window, now: Uptime) -> i64 {
        self.forget_old(window, now);
        let length_ms = self.length_ms(window, now) as f64;
        let rate = self.samples.iter().map(|sample| sample.taken).sum::<f64>() / (length_ms / 1000.0);
        if rate <= limit { 0 } else { ((rate - limit) / limit * length_ms).round() as i64 }
    }

    fn forget_old(&mut self, window: Window, Uptime(now_ms): Uptime) {
        let is_old = |sample: &&mut Sample| now_ms - sample.last_ms >= window.length_ms();
        self.samples.iter_mut().filter(is_old).for_each(|sample| *sample = Sample::new(now_ms));
    }

    /// Kafka: all samples but the last count at full length, even those that do not exist yet.
    fn length_ms(&self, window: Window, Uptime(now_ms): Uptime) -> i64 {
        let started_ms = self.samples.iter().map(|sample| sample.started_ms).min().unwrap_or(now_ms);
        let elapsed_ms = now_ms - started_ms;
        let missing = (window.samples - 1 - elapsed_ms / window.sample_ms).max(0);
        (elapsed_ms + missing * window.sample_ms).max(1)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const WINDOW: Window = Window { samples: 11, sample_ms: 1000 };

    #[test]
    fn burst_of_one_window_is_free_and_excess_is_throttled() {
        let mut rate = Rate::default();
        assert_eq!(rate.take(10_000.0, 1000.0, WINDOW, Uptime(5)), 0);
        assert_eq!(rate.take(1000.0, 1000.0, WINDOW, Uptime(5)), 1000);
        assert_eq!(rate.take(0.0, 1000.0, WINDOW, Uptime(505)), 500);
        // Kafka: the window is ten to eleven seconds long, and only older usage is dropped.
        assert_eq!(rate.take(0.0, 1000.0, WINDOW, Uptime(1005)), 1000);
        assert_eq!(rate.take(0.0, 1000.0, WINDOW, Uptime(12_005)), 0);
    }

    #[test]
    fn client_that_obeys_throttling_stays_at_the_limit() {
        let (mut rate, mut now, mut taken) = (Rate::default(), 0, 0.0);
        while now < 120_000 {
            taken += 700.0;
            now += 1 + rate.take(700.0, 1000.0, WINDOW, Uptime(now));
        }
        let per_second = taken / now as f64 * 1000.0;
        assert!((950.0..1100.0).contains(&per_second), "{per_second}");
    }

    #[test]
    fn rejected_usage_is_not_counted_and_an_idle_client_may_exceed_the_limit() {
        let mut rate = Rate::default();
        assert_eq!(rate.take_if_within(50_000.0, 1000.0, WINDOW, Uptime(0)), 0);
        assert_eq!(rate.take_if_within(1.0, 1000.0, WINDOW, Uptime(0)), 40_001);
        assert_eq!(rate.take_if_within(1.0, 1000.0, WINDOW, Uptime(0)), 40_001);
        assert!(!rate.is_idle(WINDOW, Uptime(10_999)));
        assert!(rate.is_idle(WINDOW, Uptime(11_000)));
        assert_eq!(rate.take_if_within(50_000.0, 1000.0, WINDOW, Uptime(11_000)), 0);
    }
}

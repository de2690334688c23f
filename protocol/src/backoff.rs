//! Exponential backoff with jitter. The caller counts the failures, and supplies randomness and time.

use std::time::Duration;

/// Kafka: clients vary their backoff by a fifth too.
const JITTER_DIVISOR: u32 = 5;
const JITTER_STEPS: u32 = 1000;

/// The delays between the attempts of an operation that fails.
#[derive(Clone, Copy, Debug)]
pub struct Backoff {
    first: Duration,
    max: Duration,
    factor: u32,
}

impl Backoff {
    /// Each delay is twice the one before, up to `max`.
    pub const fn new(first: Duration, max: Duration) -> Self {
        Self { first, max, factor: 2 }
    }

    pub const fn from_millis(first_ms: u64, max_ms: u64) -> Self {
        Self::new(Duration::from_millis(first_ms), Duration::from_millis(max_ms))
    }

    pub const fn with_factor(self, factor: u32) -> Self {
        Self { factor, ..self }
    }

    /// The delay before the next attempt, after `retries` earlier delays. `random` shortens it by up to a
    /// fifth, so that operations that failed together do not retry together; 0 leaves it whole.
    pub fn delay(&self, retries: u32, random: u64) -> Duration {
        let whole = self.first.saturating_mul(self.factor.saturating_pow(retries)).min(self.max);
        whole - whole / (JITTER_DIVISOR * JITTER_STEPS) * (random % u64::from(JITTER_STEPS)) as u32
    }

    /// Like [`Self::delay`], but `None` if the delay would use up `time_left`.
    pub fn delay_within(&self, time_left: Duration, retries: u32, random: u64) -> Option<Duration> {
        Some(self.delay(retries, random)).filter(|delay| *delay < time_left)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const BACKOFF: Backoff = Backoff::from_millis(100, 1000);

    #[test]
    fn delays_grow_up_to_the_limit() {
        let delays_ms =
            |backoff: Backoff| [0, 1, 2, 3, 4, u32::MAX].map(|it| backoff.delay(it, 0).as_millis());
        assert_eq!(delays_ms(BACKOFF), [100, 200, 400, 800, 1000, 1000]);
        assert_eq!(delays_ms(BACKOFF.with_factor(3)), [100, 300, 900, 1000, 1000, 1000]);
        assert_eq!(delays_ms(Backoff::from_millis(100, 30)), [30; 6]);
        assert_eq!(Backoff::new(Duration::MAX, Duration::MAX).delay(9, 0), Duration::MAX);
    }

    #[test]
    fn jitter_takes_off_less_than_a_fifth() {
        let delays_us = [0, 500, 999, 1000].map(|random| BACKOFF.delay(0, random).as_micros());
        assert_eq!(delays_us, [100_000, 90_000, 80_020, 100_000]);
    }

    #[test]
    fn no_delay_reaches_the_deadline() {
        let within = |left_ms| BACKOFF.delay_within(Duration::from_millis(left_ms), 1, 0);
        assert_eq!([0, 200, 201].map(within), [None, None, Some(Duration::from_millis(200))]);
    }
}

//! How long a peer takes when it is healthy, so that one that has always been far away is not slow.

use std::time::Duration;

use super::thresholds::{USUAL_FALL, USUAL_RISE};

/// Starts as the first sample. It is in seconds, because a rise is made of steps far below a nanosecond.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct UsualDelay(Option<f64>);

impl UsualDelay {
    pub(crate) fn get(self) -> Option<Duration> {
        self.0.map(|seconds| Duration::from_micros((seconds * 1e6) as u64))
    }

    /// Takes a sample that is not slow, and that stands for the time `weight`.
    pub(crate) fn learn(&mut self, delay: Duration, weight: Duration) {
        let delay = delay.as_secs_f64();
        let usual = self.0.get_or_insert(delay);
        let period = if delay < *usual { USUAL_FALL } else { USUAL_RISE };
        *usual += (delay - *usual) * weight.div_duration_f64(period);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn it_falls_within_seconds_and_rises_within_minutes() {
        // One time constant leaves 1/e of the difference.
        for (first_ms, later_ms, seconds, expected_ms) in [(100, 0, 1, 36), (0, 100, 600, 63), (0, 100, 5, 0)]
        {
            let mut usual = UsualDelay::default();
            for delay_ms in std::iter::once(first_ms).chain(std::iter::repeat_n(later_ms, seconds * 100)) {
                usual.learn(Duration::from_millis(delay_ms), Duration::from_millis(10));
            }
            assert_eq!(usual.get().map(|it| it.as_millis()), Some(expected_ms));
        }
    }
}

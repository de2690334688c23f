//! Keeps a node that fails again and again out for ever longer.

use std::time::Duration;

use super::thresholds::{HOLD_MAX, HOLD_MIN};

#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct FlapDamper {
    /// The hold after the last failure.
    hold: Duration,
}

impl FlapDamper {
    pub(crate) fn hold(self) -> Duration {
        self.hold
    }

    /// Records a failure that comes `quiet` after the end of the last hold. The hold doubles with each failure,
    /// and halves with each [`HOLD_MAX`] without one.
    pub(crate) fn record_failure(&mut self, quiet: Duration) {
        let halvings = (quiet.as_secs() / HOLD_MAX.as_secs()).min(31);
        self.hold = (2 * self.hold / (1 << halvings)).clamp(HOLD_MIN, HOLD_MAX);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_hold_doubles_with_each_failure_and_halves_with_each_quiet_minute() {
        let mut damper = FlapDamper::default();
        let holds = [0, 0, 59, 0, 0, 0, 0, 0, 60, 180, u64::MAX].map(|quiet_s| {
            damper.record_failure(Duration::from_secs(quiet_s));
            damper.hold().as_secs()
        });
        assert_eq!(holds, [1, 2, 4, 8, 16, 32, 60, 60, 60, 15, 1]);
    }
}

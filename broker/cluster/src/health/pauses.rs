//! Tells from a periodic tick whether this node itself was running. What its peers sent during a pause has not
//! been read, so that time is evidence against none of them.

use std::collections::VecDeque;
use std::time::Duration;

use super::thresholds::{EVIDENCE_WINDOW, PAUSE};

/// All times are readings of the monotonic clock.
#[derive(Debug)]
pub struct PauseDetector {
    period: Duration,
    /// The time of the last tick, while ticks are expected.
    ticked: Option<Duration>,
    running_since: Duration,
    /// The times and lateness of the recent ticks that no later one has exceeded.
    peaks: VecDeque<(Duration, Duration)>,
}

#[derive(Clone, Copy, Debug, Default)]
pub struct Tick {
    /// The time since the previous tick, without what is certain to have been a pause.
    pub running: Duration,
    pub was_paused: bool,
    /// How late the worst recent tick was.
    pub lateness: Duration,
}

impl PauseDetector {
    pub fn new(period: Duration) -> Self {
        Self { period, ticked: None, running_since: Duration::ZERO, peaks: VecDeque::new() }
    }

    /// Call at least once per period, or [`Self::stop`] first.
    pub fn tick(&mut self, now: Duration) -> Tick {
        let elapsed = now.saturating_sub(self.ticked.replace(now).unwrap_or(now));
        let lateness = elapsed.saturating_sub(self.period);
        let was_paused = lateness >= PAUSE;
        if was_paused {
            self.running_since = now;
        }
        self.peaks.retain(|(at, peak)| *peak > lateness && now.saturating_sub(*at) < EVIDENCE_WINDOW);
        self.peaks.push_back((now, lateness));
        Tick { running: elapsed.min(self.period + PAUSE), was_paused, lateness: self.peaks[0].1 }
    }

    pub fn stop(&mut self) {
        self.ticked = None;
    }

    /// When the last pause ended.
    pub(crate) fn running_since(&self) -> Duration {
        self.running_since
    }

    /// How late the worst tick since `start` was, or the next one already is.
    pub(crate) fn lateness_since(&self, start: Duration, now: Duration) -> Duration {
        let overdue = self.ticked.map(|it| now.saturating_sub(it + self.period));
        let peak = self.peaks.iter().find(|(at, _)| *at > start).map(|(_, peak)| *peak);
        overdue.max(peak).unwrap_or_default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const fn ms(count: u64) -> Duration {
        Duration::from_millis(count)
    }

    #[test]
    fn a_late_tick_is_a_pause_and_is_remembered_for_a_while() {
        let mut pauses = PauseDetector::new(ms(100));
        let mut tick = |now_ms| {
            let Tick { running, was_paused, lateness } = pauses.tick(ms(now_ms));
            (running.as_millis(), was_paused, lateness.as_millis())
        };
        assert_eq!([1000, 1150, 2150].map(&mut tick), [(0, false, 0), (150, false, 50), (300, true, 900)]);
        assert_eq!(tick(2280), (130, false, 900));
        assert_eq!((2380..5200).step_by(100).map(tick).last(), Some((100, false, 30)));
        assert_eq!(pauses.running_since(), ms(2150));
    }

    #[test]
    fn lateness_counts_before_the_tick_runs_but_not_while_ticks_are_stopped() {
        let mut pauses = PauseDetector::new(ms(25));
        for now_ms in [0, 65, 90] {
            pauses.tick(ms(now_ms));
        }
        assert_eq!([10, 65].map(|start_ms| pauses.lateness_since(ms(start_ms), ms(100))), [ms(40), ms(0)]);
        assert_eq!(pauses.lateness_since(ms(95), ms(135)), ms(20));
        pauses.stop();
        assert_eq!(pauses.lateness_since(ms(95), ms(9000)), ms(0));
        assert!(!pauses.tick(ms(9000)).was_paused);
    }
}

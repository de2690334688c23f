//! A token bucket, for bursty usage. A sampled rate would throttle a large burst for longer than needed to
//! compensate for it.

use super::Window;
use crate::machine::Uptime;

#[derive(Clone, Debug)]
pub struct TokenBucket {
    tokens: f64,
    /// Tokens per second.
    rate: f64,
    refilled: Uptime,
}

impl TokenBucket {
    /// Creates a full bucket.
    pub fn new(rate: f64, window: Window, now: Uptime) -> Self {
        Self { tokens: burst(rate, window), rate, refilled: now }
    }

    /// Adds the tokens earned since the last refill, at the current rate.
    pub fn refill(&mut self, rate: f64, window: Window, now: Uptime) {
        let elapsed_ms = (now.0 - self.refilled.0) as f64;
        self.tokens = (self.tokens + rate * elapsed_ms / 1000.0).min(burst(rate, window));
        (self.rate, self.refilled) = (rate, now);
    }

    /// The balance may become negative; refills then repay the debt.
    pub fn take(&mut self, tokens: f64) {
        self.tokens -= tokens;
    }

    /// The time until the balance is no longer negative.
    pub fn debt_ms(&self) -> i64 {
        if self.tokens < 0.0 { (-self.tokens / self.rate * 1000.0).round() as i64 } else { 0 }
    }

    /// Whether the bucket will be full at `now`, and so equal to a new one.
    pub fn is_full_at(&self, window: Window, now: Uptime) -> bool {
        let mut then = self.clone();
        then.refill(self.rate, window, now);
        then.tokens >= burst(self.rate, window)
    }
}

fn burst(rate: f64, window: Window) -> f64 {
    rate * window.length_ms() as f64 / 1000.0
}

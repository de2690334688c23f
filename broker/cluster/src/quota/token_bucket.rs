//! What may be taken at once, and comes back bit by bit. For what comes in bursts: a rate would hold a large one against its
//! owner for longer than it takes to make up for it.

use super::Window;
use crate::machine::Uptime;

#[derive(Clone, Debug)]
pub struct TokenBucket {
    tokens: f64,
    /// Tokens a second.
    rate: f64,
    refilled: Uptime,
}

impl TokenBucket {
    /// A full one.
    pub fn new(rate: f64, window: Window, now: Uptime) -> Self {
        Self { tokens: burst(rate, window), rate, refilled: now }
    }

    /// What has come back meanwhile, at the rate that holds now.
    pub fn refill(&mut self, rate: f64, window: Window, now: Uptime) {
        let elapsed_ms = (now.0 - self.refilled.0) as f64;
        self.tokens = (self.tokens + rate * elapsed_ms / 1000.0).min(burst(rate, window));
        (self.rate, self.refilled) = (rate, now);
    }

    /// More than there is may be taken: it is missing until it has come back.
    pub(super) fn take(&mut self, tokens: f64) {
        self.tokens -= tokens;
    }

    /// How long something is missing.
    pub(super) fn missing_ms(&self) -> i64 {
        if self.tokens < 0.0 { (-self.tokens / self.rate * 1000.0).round() as i64 } else { 0 }
    }

    /// Whether nobody could tell it from a new one then.
    pub fn is_full_at(&self, window: Window, now: Uptime) -> bool {
        let mut then = self.clone();
        then.refill(self.rate, window, now);
        then.tokens >= burst(self.rate, window)
    }
}

fn burst(rate: f64, window: Window) -> f64 {
    rate * window.length_ms() as f64 / 1000.0
}

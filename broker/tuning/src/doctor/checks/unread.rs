//! The verdict on a fact that cannot be read.

use crate::doctor::facts::Facts;
use crate::doctor::finding::{Remedy, Severity, Verdict};

/// Reports that `what` cannot be read, and where it could be.
pub(super) fn unread(facts: &Facts, what: &str) -> Verdict {
    let remedy = if !facts.is_live {
        "Run this command on the machine itself."
    } else if facts.platform.is_container {
        "Run this command on the container's host."
    } else {
        "Run this command as root, with /proc and /sys mounted."
    };
    Severity::Unknown.because(format!("{what} cannot be read"), Remedy::new(remedy))
}

//! Checks of the kernel's version and of io_uring.

use reactor::Kind;

use super::unread::unread;
use crate::cores::Cores;
use crate::doctor::facts::Facts;
use crate::doctor::finding::Severity::{Note, Problem, Unknown, Warning};
use crate::doctor::finding::{Remedy, Verdict};

pub(super) fn version(facts: &Facts, _: &Cores) -> Verdict {
    let (Some(release), Some(version)) = (&facts.kernel.release, facts.kernel.version()) else {
        return unread(facts, "the kernel's version");
    };
    if version < RING_VERSION_MIN {
        Warning.because(format!("Linux {release}; the io_uring backend needs 5.13"), upgrade())
    } else if version < (5, 19) {
        Note.because(
            format!("Linux {release}; before 5.19, each I/O completion interrupts a core"),
            upgrade(),
        )
    } else {
        Verdict::ok(format!("Linux {release}"))
    }
}

pub(super) fn io_uring(facts: &Facts, _: &Cores) -> Verdict {
    let in_use = facts.broker.as_ref().and_then(|broker| broker.uses_io_uring);
    let works = in_use.or(facts.io_uring.as_ref().map(Result::is_ok));
    if in_use == Some(true) {
        return Verdict::ok("the broker uses it");
    }
    if facts.setup.reactor == Kind::Portable {
        let remedy = Remedy::new("Set `reactor = \"auto\"`.");
        return Note.because("the slower epoll backend is configured", remedy);
    }
    if works == Some(true) {
        return Verdict::ok("available");
    }
    let is_old = facts.kernel.version().is_some_and(|version| version < RING_VERSION_MIN);
    let (cause, remedy) = obstacle(facts, is_old);
    if works.is_none() && !is_old && facts.kernel.io_uring_disabled != Some(2) {
        return Unknown.because(format!("not tried; {cause}"), remedy);
    }
    match facts.setup.reactor {
        Kind::Ring => {
            Problem.because(format!("{cause}; with `reactor = \"ring\"`, the broker will not start"), remedy)
        }
        _ => Warning.because(format!("{cause}; the broker falls back to the slower epoll backend"), remedy),
    }
}

/// Returns the most likely reason why io_uring does not work.
fn obstacle(facts: &Facts, is_old: bool) -> (String, Remedy) {
    let error = facts.io_uring.as_ref().and_then(|result| result.as_ref().err());
    let has_filter = facts.process.has_seccomp_filter == Some(true);
    if let Some(value) = facts.kernel.io_uring_disabled.filter(|value| *value > 0) {
        let remedy = Remedy::new("Enable it on the host:").sysctl("kernel.io_uring_disabled", 0);
        (format!("kernel.io_uring_disabled is {value}"), remedy)
    } else if is_old {
        ("the kernel is too old".to_owned(), upgrade())
    } else if let Some(error) = error {
        // The probe's message ends with its remedy.
        let (cause, remedy) = error.split_once(": ").unwrap_or((error, "see the kernel's log"));
        (cause.to_owned(), Remedy::new(format!("To fix it: {remedy}.")))
    } else if has_filter && facts.is_broker_in_container() {
        let remedy = "Start the container with `--security-opt seccomp=deploy/container/seccomp.json`.";
        (
            "a seccomp filter applies, and those of container runtimes forbid io_uring".to_owned(),
            Remedy::new(remedy),
        )
    } else if facts.broker.is_some() {
        let cause = if has_filter { "a seccomp filter or a setting" } else { "a limit or a setting" };
        let remedy = Remedy::new("See the `io_uring` and `reactor` lines of the broker's startup summary.");
        (format!("{cause} may keep the broker from using it"), remedy)
    } else {
        let cause = if has_filter { "a seccomp filter applies" } else { "no kernel setting forbids it" };
        (cause.to_owned(), Remedy::new("Run this command on the machine itself."))
    }
}

fn upgrade() -> Remedy {
    Remedy::new("Upgrade to Linux 5.19 or newer.")
}

const RING_VERSION_MIN: (u32, u32) = (5, 13);

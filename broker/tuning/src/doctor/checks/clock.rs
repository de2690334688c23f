//! Checks of the clock's speed and accuracy.

use super::unread::unread;
use crate::cores::Cores;
use crate::doctor::facts::Facts;
use crate::doctor::finding::Severity::{Unknown, Warning};
use crate::doctor::finding::{Remedy, Verdict};
use crate::system::FAST_CLOCKS;

pub(super) fn source(facts: &Facts, _: &Cores) -> Verdict {
    let Some(source) = &facts.kernel.clock_source else { return unread(facts, "the clock source") };
    let current = source.current.as_str();
    if FAST_CLOCKS.contains(&current) {
        return Verdict::ok(current);
    }
    let remedy = match FAST_CLOCKS.iter().find(|fast| source.available.iter().any(|it| it == *fast)) {
        Some(fast) => Remedy::new(format!("Select {fast}, until the next boot:"))
            .write("/sys/devices/system/clocksource/clocksource0/current_clocksource", fast),
        None => Remedy::new("Find out why the kernel offers no faster one:")
            .command("sudo dmesg | grep -i -e clocksource -e tsc"),
    };
    match SLOW_SOURCES.contains(&current) {
        true => Warning.because(format!("{current}; each reading of the clock is a system call"), remedy),
        false => Unknown.because(format!("{current}, whose speed is not known"), remedy),
    }
}

pub(super) fn synchronization(facts: &Facts, _: &Cores) -> Verdict {
    let remedy = match facts.time_daemon {
        _ if facts.platform.is_container => {
            Remedy::new("Check it on the container's host:").command("timedatectl status")
        }
        Some("chronyd") => Remedy::new("Check chrony's sources:").command("chronyc sources"),
        Some("ntpd") => Remedy::new("Check ntpd's sources:").command("ntpq -p"),
        Some("systemd-timesyn") => Remedy::new("Check the server:").command("timedatectl timesync-status"),
        Some(_) => Remedy::new("Check the time daemon's log."),
        None => Remedy::new("Run a time daemon, such as chrony. With systemd:")
            .command("sudo timedatectl set-ntp true"),
    };
    match (facts.is_clock_synchronized, facts.time_daemon) {
        (Some(true), _) => Verdict::ok("synchronized"),
        (Some(false), _) => Warning
            .because("not synchronized; timestamps, retention and token expiry depend on the clock", remedy),
        (None, Some(_)) => {
            Unknown.because("a time daemon is running, but the clock's state cannot be read", remedy)
        }
        (None, None) => {
            Unknown.because("no time daemon is visible, and the clock's state cannot be read", remedy)
        }
    }
}

const SLOW_SOURCES: [&str; 6] =
    ["hpet", "acpi_pm", "xen", "jiffies", "refined-jiffies", "hyperv_clocksource_msr"];

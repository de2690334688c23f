//! Checks of the network cards.

use crate::cores::Cores;
use crate::doctor::facts::Facts;
use crate::doctor::finding::Severity::{Note, Unknown};
use crate::doctor::finding::{Remedy, Verdict, quote};

pub(super) fn coalescing(facts: &Facts, _: &Cores) -> Verdict {
    let cards: Vec<_> = facts.network_cards.iter().filter(|card| card.is_up).collect();
    let mut remedy = Remedy::new("If latency matters more than CPU time, shorten it until the next boot:");
    let mut found = Vec::new();
    for (name, setting) in cards.iter().filter_map(|card| Some((&card.name, card.coalescing?))) {
        let (value, switch) = match setting.is_adaptive {
            true => ("adaptive".to_owned(), " adaptive-rx off"),
            false => (format!("rx-usecs {}", setting.rx_us), ""),
        };
        found.push(format!("{value} on {name}"));
        if setting.is_adaptive || setting.rx_us > RX_US_MAX {
            remedy = remedy.command(format!("sudo ethtool -C {}{switch} rx-usecs {RX_US_MAX}", quote(name)));
        }
    }
    if !remedy.commands.is_empty() {
        return Note.because(format!("{}; a request waits for its interrupt", found.join(", ")), remedy);
    }
    match cards.iter().find(|card| card.coalescing.is_none()) {
        Some(card) => Unknown.because(
            format!("the interrupt delay of {} cannot be read", card.name),
            Remedy::new("Check it on the host:").command(format!("ethtool -c {}", quote(&card.name))),
        ),
        None if cards.is_empty() => {
            Unknown.because("no network card is visible", Remedy::new("Run this command on the host."))
        }
        None => Verdict::ok(found.join(", ")),
    }
}

/// About the cost of the interrupt and the wakeup themselves.
const RX_US_MAX: u32 = 10;

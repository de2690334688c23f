//! Finds the busiest interrupts and their CPUs. A CPU that handles a disk's interrupts has less time for the
//! broker.

use super::{Interrupt, Root};

const SHOWN: usize = 8;
/// Interrupts with a lower count since boot are ignored.
const COUNT_MIN: u64 = 1000;

/// Returns the busiest device interrupts. Inter-processor interrupts have no number and are skipped.
pub(super) fn busiest(root: &Root) -> Vec<Interrupt> {
    let Some(text) = root.text("proc/interrupts") else { return Vec::new() };
    let mut lines = text.lines();
    let cpus = lines.next().map_or(0, |line| line.split_whitespace().count());
    let mut all: Vec<Interrupt> = lines.filter_map(|line| read(line, cpus)).collect();
    all.retain(|it| it.count >= COUNT_MIN);
    all.sort_by_key(|it| (std::cmp::Reverse(it.count), it.number));
    all.truncate(SHOWN);
    for interrupt in &mut all {
        let directory = format!("proc/irq/{}", interrupt.number);
        let cpus = root.text(&format!("{directory}/effective_affinity_list"));
        interrupt.cpus =
            cpus.or_else(|| root.text(&format!("{directory}/smp_affinity_list"))).unwrap_or_default();
    }
    all
}

fn read(line: &str, cpus: usize) -> Option<Interrupt> {
    let (number, rest) = line.split_once(':')?;
    let number = number.trim().parse().ok()?;
    let words: Vec<&str> = rest.split_whitespace().collect();
    let counts = words.iter().take(cpus).map_while(|it| it.parse::<u64>().ok());
    let name = words.last().filter(|it| it.parse::<u64>().is_err())?;
    Some(Interrupt { number, name: (*name).to_owned(), count: counts.sum(), cpus: String::new() })
}

//! Checks of swap and huge pages.

use super::unread::unread;
use crate::cores::Cores;
use crate::doctor::facts::Facts;
use crate::doctor::finding::Severity::{Note, Warning};
use crate::doctor::finding::{Remedy, Verdict};
use crate::measure::format_bytes;

pub(super) fn swap(facts: &Facts, _: &Cores) -> Verdict {
    let swapped = facts.process.swapped_bytes.filter(|bytes| *bytes > 0 && facts.broker.is_some());
    if let Some(bytes) = swapped {
        let fact =
            format!("{} of the broker is in swap; a core stalls when it needs that", format_bytes(bytes));
        return Warning.because(
            fact,
            Remedy::new("If the host has enough memory, disable swap:").command("sudo swapoff -a"),
        );
    }
    match (facts.memory.swap_bytes, facts.memory.swappiness) {
        (Some(0), _) => Verdict::ok("none"),
        (Some(bytes), Some(swappiness)) => {
            let fact = format!("{}, with vm.swappiness {swappiness}", format_bytes(bytes));
            if swappiness <= SWAPPINESS_MAX {
                return Verdict::ok(fact);
            }
            let remedy = Remedy::new("Make swapping a last resort:").sysctl("vm.swappiness", 1);
            Note.because(format!("{fact}; the kernel may swap out the cores' caches"), remedy)
        }
        _ => unread(facts, "the swap configuration"),
    }
}

pub(super) fn huge_pages(facts: &Facts, _: &Cores) -> Verdict {
    let memory = &facts.memory;
    if let (Some(unused), Some(total)) = (memory.free_huge_page_bytes, memory.total_bytes)
        && unused > total / 10
    {
        let fact =
            format!("{} is reserved for huge pages, which the broker cannot use", format_bytes(unused));
        return Note
            .because(fact, Remedy::new("Unless another program needs them:").sysctl("vm.nr_hugepages", 0));
    }
    let Some(mode) = &memory.transparent_huge_pages else {
        return unread(facts, "the mode of transparent huge pages");
    };
    let fact = format!("transparent huge pages: {}", mode.current);
    if mode.current != "always" {
        return Verdict::ok(fact);
    }
    let remedy = Remedy::new("Limit them to programs that request them, until the next boot:")
        .write("/sys/kernel/mm/transparent_hugepage/enabled", "madvise");
    Note.because(format!("{fact}; compacting memory for them can delay the cores"), remedy)
}

const SWAPPINESS_MAX: u32 = 10;

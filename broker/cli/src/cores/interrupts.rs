//! `/proc/interrupts`: a line per source, with a count for each CPU.

use std::collections::BTreeMap;
use std::time::Duration;

/// Device interrupt counts, by CPU and device.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Interrupts(BTreeMap<(usize, String), u64>);

impl Interrupts {
    pub(super) fn parse(text: &str) -> Self {
        let mut lines = text.lines();
        let head = lines.next().unwrap_or_default();
        // An offline CPU has no column.
        let cpus = head.split_whitespace().filter_map(|cpu| cpu.strip_prefix("CPU")?.parse().ok());
        let cpus: Vec<usize> = cpus.collect();
        let mut counts = BTreeMap::new();
        for line in lines {
            let mut words = line.split_whitespace();
            // Device interrupts have numbers. The others are internal to the CPU, such as timers and
            // inter-processor calls.
            let is_devices =
                words.next().is_some_and(|source| source.trim_end_matches(':').parse::<u32>().is_ok());
            let Some(device) = line.split_whitespace().last().filter(|_| is_devices) else { continue };
            for (cpu, count) in cpus.iter().zip(words) {
                let Ok(count) = count.parse::<u64>() else { break };
                *counts.entry((*cpu, device.to_owned())).or_default() += count;
            }
        }
        Self(counts)
    }

    /// Returns the interrupts per second since `before`, for each device that raised any on `cpu`.
    pub(super) fn since(&self, before: &Self, cpu: usize, elapsed: Duration) -> BTreeMap<String, f64> {
        let here = self.0.iter().filter(|((at, _), _)| *at == cpu);
        let new = here.map(|(key, count)| (key, count - before.0.get(key).copied().unwrap_or(0).min(*count)));
        let new = new.filter(|(_, count)| *count > 0);
        new.map(|((_, device), count)| (device.clone(), count as f64 / elapsed.as_secs_f64())).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn devices_are_counted_by_cpu_and_the_cpus_own_interrupts_left_out() {
        let text = "            CPU0       CPU2\n\
                    \x20 36:         10         20 PCI-MSIX-0000:00:02.0   1-edge      nvme0q1\n\
                    \x20 37:          1          0 PCI-MSIX-0000:00:02.0   2-edge      eth0-rx\n\
                    LOC:       1000       2000   Local timer interrupts\n\
                    ERR:          0\n";
        let found = Interrupts::parse(text);
        let counted = found.since(&Interrupts::default(), 2, Duration::from_secs(2));
        assert_eq!(counted, BTreeMap::from([("nvme0q1".to_owned(), 10.0)]));
        assert_eq!(found.since(&found, 0, Duration::from_secs(1)), BTreeMap::new());
        assert_eq!(Interrupts::parse(""), Interrupts::default());
    }
}

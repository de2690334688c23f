//! What the page and the Markdown both say in words.

use super::Report;
use super::run::Standing;
use super::section::Machine;
use crate::doctor;
use crate::machine::Facts;
use crate::number;
use crate::workload::{Arrivals, From, Keys, Workload};

/// What a reader must know before any figure.
pub(super) fn warnings(report: &Report) -> Vec<String> {
    let mut warnings = Vec::new();
    if report.machines.len() > 1 {
        warnings.push(format!(
            "These results come from {} machines. Each has its own part below; figures of different machines do not \
             compare.",
            report.machines.len()
        ));
    }
    if report.machines.iter().any(|machine| machine.facts.is_none()) {
        warnings.push(
            "Some results do not say which machine they were made on; they may come from different ones."
                .to_owned(),
        );
    }
    let standings =
        || report.runs().map(|run| &run.standing).chain(report.groups().map(|groups| &groups.standing));
    let (bad, all) = (standings().filter(|it| **it != Standing::Good).count(), standings().count());
    if bad > 0 {
        warnings.push(format!(
            "{bad} of {all} runs may not be used: they are marked, and are in no median and no plot."
        ));
    }
    warnings
}

pub(super) fn machine_title(machine: &Machine) -> String {
    machine.facts.as_ref().map_or_else(|| "A machine that was not written down".to_owned(), Facts::title)
}

/// What was wrong with the machine while it measured, as `doctor` would say it.
pub(super) fn spoilers(facts: &Facts) -> Vec<String> {
    let findings = doctor::examine(facts, None, &[]);
    let bad = findings.into_iter().filter(|finding| finding.level != doctor::Level::Good);
    bad.map(|finding| format!("{}: {}", finding.what, finding.found)).collect()
}

/// The load in one sentence, with what its kind of arrivals means for the figures.
pub(super) fn what_was_asked(workload: &Workload) -> String {
    let (topics, records, produce) = (&workload.topics, &workload.records, &workload.produce);
    let arrivals = match produce.arrivals {
        Arrivals::Fixed => "open loop at an even pace",
        Arrivals::Poisson => "open loop with random (Poisson) arrivals",
        Arrivals::Closed => "closed loop: the latency of a lone caller that waits, not of a service",
        Arrivals::Max => "as fast as records are taken: throughput; latency says how deep queues are",
    };
    let keys = match records.keys {
        Keys::None => "no keys".to_owned(),
        Keys::Uniform { count } => format!("{count} keys"),
        Keys::Zipf { count, exponent } => format!("{count} keys, zipf {exponent}"),
    };
    let from = if workload.consume.from == From::Beginning { " from the beginning" } else { "" };
    let burst = produce.burst.map_or_else(String::new, |burst| {
        format!(", in bursts of {} s every {} s", burst.lasts_s, burst.every_s)
    });
    let acks = if produce.acks == -1 { "all".to_owned() } else { produce.acks.to_string() };
    let idempotent = if produce.idempotent { ", idempotent" } else { "" };
    format!(
        "{arrivals}{burst}; {}, acks {acks}, linger {} ms, batches of up to {} bytes, codec {}{idempotent}; values of \
         {} bytes, {keys}; {} of {}; {}{from}; {} s measured after {} s of warm-up.",
        number::of(produce.producers, "producer"),
        produce.linger_ms,
        number::whole(produce.batch_bytes.into()),
        produce.codec,
        number::whole(records.bytes.into()),
        number::of(topics.count, "topic"),
        number::of(topics.partitions, "partition"),
        number::of(workload.consume.consumers, "consumer"),
        workload.duration_s,
        workload.warm_up_s
    )
}

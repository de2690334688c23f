//! The `merge` command: combines the results of generators that ran at the same time into one result.
//!
//! They are either the shares of one run, or independent runs of one workload on topics of their own.

mod latencies;
mod shares;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::ops::Range;
use std::path::{Path, PathBuf};

use crate::failure::Failure;
use crate::machine::{CpuUtilization, HostFacts};
use crate::result::{BrokerCost, ClusterFacts, FORMAT, Generator, Outcome, RecordCounts, RunResult, Traffic};
use crate::run;
use crate::session::{prepare_output, write_json};

#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    /// The result files of all shares of a run
    #[arg(required = true)]
    files: Vec<PathBuf>,
    /// Write the merged result to this file as JSON
    #[arg(short, long, value_name = "FILE.json")]
    output: Option<PathBuf>,
}

/// A result and the path of its file.
type Named = (String, RunResult);

pub(crate) fn main(args: &Args) -> Result<(), Failure> {
    prepare_output(args.output.as_deref())?;
    let mut sets = sets(args.files.iter().map(|path| read(path)).collect::<Result<_, _>>()?);
    if let [one, other, ..] = &sets[..] {
        return Err(Failure::usage(format!(
            "{} and {} are not of one run: shares need the same workload, --start-at and number of shares",
            one[0].0, other[0].0
        )));
    }
    let (_, result) = merge_set(sets.remove(0)).map_err(Failure::usage)?;
    if let Some(path) = &args.output {
        write_json(path, &result)?;
    }
    run::conclude(&result)
}

fn read(path: &Path) -> Result<Named, Failure> {
    let name = path.display().to_string();
    let text = security::text::read(path).map_err(|error| Failure::usage(format!("{name}: {error}")))?;
    match serde_json::from_str::<RunResult>(&text) {
        Ok(result) if result.format == FORMAT => Ok((name, result)),
        Ok(result) => Err(Failure::usage(format!("{name}: unknown format {}", result.format))),
        Err(error) => Err(Failure::usage(format!("{name}: not the result of a run: {error}"))),
    }
}

/// Replaces each set of simultaneous generators by its merged result, under its first path. Also returns a
/// line for each set that cannot be merged, and is therefore left out.
pub(crate) fn combine(runs: Vec<Named>) -> (Vec<Named>, Vec<String>) {
    let (mut combined, mut skipped) = (Vec::<Named>::new(), Vec::new());
    let identity = |it: &RunResult| (it.began_ms, it.command.clone(), it.generator.count, it.records.sent);
    for set in sets(runs) {
        match merge_set(set) {
            // A directory may hold the output of `merge` next to its input.
            Ok((_, run))
                if is_merged(&run) && combined.iter().any(|it| identity(&it.1) == identity(&run)) => {}
            Ok(run) => combined.push(run),
            Err(why) => skipped.push(why),
        }
    }
    (combined, skipped)
}

fn is_merged(run: &RunResult) -> bool {
    run.generator.count.is_some()
}

/// Groups the results that belong together, in the order of each set's first one.
fn sets(mut runs: Vec<Named>) -> Vec<Vec<Named>> {
    let mut sets = Vec::new();
    while !runs.is_empty() {
        let mut set = vec![runs.remove(0)];
        while let Some(at) = runs.iter().position(|run| set.iter().any(|it| belong_together(&it.1, &run.1))) {
            let run = runs.remove(at);
            // A copy of a file is not another generator.
            if set.iter().all(|it| it.1 != run.1) {
                set.push(run);
            }
        }
        sets.push(set);
    }
    sets
}

fn belong_together(one: &RunResult, other: &RunResult) -> bool {
    match (&one.share, &other.share) {
        (Some(ours), Some(theirs)) => ours.run == theirs.run && one.began_ms == other.began_ms,
        (None, None) => are_simultaneous(one, other),
        _ => false,
    }
}

/// Whether two independent runs put the same kind of load on the same cluster at the same time.
fn are_simultaneous(one: &RunResult, other: &RunResult) -> bool {
    let is_plain = |it: &RunResult| {
        it.session.is_none() && !is_merged(it) && it.command.get(1).is_some_and(|command| command == "run")
    };
    let load = |it: &RunResult| {
        let mut workload = it.workload.clone();
        (workload.seed, workload.produce.rate) = (0, None);
        (workload, it.target.title(), it.target.bootstrap.clone(), it.generator.client.clone())
    };
    // The same loopback address on two hosts is not the same broker.
    let is_local = ["localhost", "127.", "[::1]"].iter().any(|it| one.target.bootstrap.starts_with(it));
    let (ours, theirs) = (window_s(one, one), window_s(other, one));
    ours.start.max(theirs.start) < ours.end.min(theirs.end)
        && is_plain(one)
        && is_plain(other)
        && load(one) == load(other)
        && (!is_local || host(one) == host(other))
}

fn host(run: &RunResult) -> Option<String> {
    serde_json::from_value::<HostFacts>(run.machine.clone()).ok().map(|it| it.identity_without_disk())
}

/// The measurement window of `run`, in seconds since that of `first` started. It is shorter than the
/// workload's duration if the run ended early.
fn window_s(run: &RunResult, first: &RunResult) -> Range<f64> {
    let start = (run.began_ms as f64 - first.began_ms as f64) / 1e3;
    let records = &run.records;
    let count = (records.measured_acked + records.measured_delivered) as f64;
    let length = count / (records.acked_per_s + records.delivered_per_s);
    start..start + if length.is_normal() { length } else { run.workload.duration_s }
}

fn merge_set(mut set: Vec<Named>) -> Result<Named, String> {
    if set.len() == 1 && set[0].1.share.is_none() {
        return Ok(set.remove(0));
    }
    let (mut names, parts): (Vec<String>, Vec<RunResult>) = set.into_iter().unzip();
    let merged = merge(parts).map_err(|why| format!("{}: {why}", names.join(", ")))?;
    Ok((names.remove(0), merged))
}

fn merge(mut parts: Vec<RunResult>) -> Result<RunResult, String> {
    parts.sort_by_key(|it| (it.began_ms, it.share.as_ref().map(|share| share.part.index())));
    let records = records(&parts);
    let isr_min = parts.iter().filter_map(|it| it.cluster?.isr_min).min();
    let mut merged = RunResult {
        outcome: parts
            .iter()
            .enumerate()
            .map(|(at, it)| attributed_outcome(at, it))
            .fold(Outcome::Valid, worse),
        latency: latencies::total(&parts)?,
        seconds: latencies::seconds(&parts)?,
        generator: generator(&parts, &records)?,
        all_cpus: parts.iter().filter_map(|it| it.all_cpus).reduce(|one, other| CpuUtilization {
            busy: one.busy.max(other.busy),
            steal: one.steal.max(other.steal),
        }),
        broker: broker_cost(&parts, &records),
        traffic: parts.iter().filter_map(|it| it.traffic).reduce(Traffic::merge),
        cluster: parts[0].cluster.map(|it| ClusterFacts { isr_min, ..it }),
        records,
        share: None,
        ..parts[0].clone()
    };
    if parts[0].share.is_some() {
        shares::reconcile(&parts, &mut merged)?;
    } else {
        let (workload, count) = (&mut merged.workload, parts.len() as u32);
        workload.produce.rate = parts.iter().map(|it| it.workload.produce.rate).sum();
        workload.produce.producers *= count;
        workload.about.clear();
        if workload.topics.existing.is_empty() {
            workload.topics.count *= count;
        } else {
            workload.consume.consumers *= count;
        }
    }
    if merged.records.unread > 0 {
        merged.drop_end_to_end_latency();
    }
    Ok(merged)
}

fn attributed_outcome(at: usize, part: &RunResult) -> Outcome {
    let mut outcome = part.outcome.clone();
    if let Outcome::Invalid { why } | Outcome::Incomplete { why } = &mut outcome {
        *why = match &part.share {
            Some(share) => format!("share {}: {why}", share.part),
            None => format!("generator {}: {why}", at + 1),
        };
    }
    outcome
}

/// Returns the worse outcome, with the reasons of both.
fn worse(one: Outcome, other: Outcome) -> Outcome {
    use Outcome::{Incomplete, Invalid, Valid};
    match (one, other) {
        (Valid, it) | (it, Valid) => it,
        (Invalid { why }, Invalid { why: more }) => Invalid { why: format!("{why}; {more}") },
        (Invalid { why } | Incomplete { why }, Invalid { why: more } | Incomplete { why: more }) => {
            Incomplete { why: format!("{why}; {more}") }
        }
    }
}

fn records(parts: &[RunResult]) -> RecordCounts {
    let sum = |of: fn(&RecordCounts) -> u64| parts.iter().map(|it| of(&it.records)).sum();
    // Rates are means from the first start to the last end. A plain sum would overstate the load of
    // generators whose windows overlap only in part.
    let span_s = parts.iter().map(|it| window_s(it, &parts[0]).end).fold(0.0, f64::max);
    let rate = |of: fn(&RecordCounts) -> f64| {
        parts.iter().map(|it| of(&it.records) * window_s(it, it).end / span_s).sum()
    };
    RecordCounts {
        sent: sum(|it| it.sent),
        acked: sum(|it| it.acked),
        failed: sum(|it| it.failed),
        retried: sum(|it| it.retried),
        delivered: sum(|it| it.delivered),
        lost: sum(|it| it.lost),
        unread: sum(|it| it.unread),
        duplicated: sum(|it| it.duplicated),
        reordered: sum(|it| it.reordered),
        corrupted: sum(|it| it.corrupted),
        acked_per_s: rate(|it| it.acked_per_s),
        acked_mib_per_s: rate(|it| it.acked_mib_per_s),
        delivered_per_s: rate(|it| it.delivered_per_s),
        measured_acked: sum(|it| it.measured_acked),
        measured_acked_bytes: sum(|it| it.measured_acked_bytes),
        measured_delivered: sum(|it| it.measured_delivered),
        is_cold: parts.iter().filter_map(|it| it.records.is_cold).min(),
        by_partition: parts.iter().flat_map(|it| it.records.by_partition.clone()).collect(),
    }
}

fn generator(parts: &[RunResult], records: &RecordCounts) -> Result<Generator, String> {
    let all = || parts.iter().map(|it| &it.generator);
    let (user_s, system_s): (f64, f64) = (all().map(|it| it.user_s).sum(), all().map(|it| it.system_s).sum());
    let handled = (records.measured_acked + records.measured_delivered) as f64;
    let cpus_by_host: BTreeMap<_, _> = parts.iter().map(|it| (host(it), it.generator.cpus)).collect();
    Ok(Generator {
        client: parts[0].generator.client.clone(),
        count: Some(parts.len() as u32),
        cpus: cpus_by_host.into_values().sum(),
        threads: all().map(|it| it.threads).sum(),
        user_s,
        system_s,
        records_per_cpu_s: if user_s + system_s > 0.0 { handled / (user_s + system_s) } else { 0.0 },
        lag: latencies::percentiles(all().filter_map(|it| it.lag.as_ref()))?,
        reading_lag: latencies::percentiles(all().filter_map(|it| it.reading_lag.as_ref()))?,
        overrun_s: all().map(|it| it.overrun_s).max().unwrap_or(0),
        nice: all().map(|it| it.nice).max().unwrap_or(0),
        is_only_late: all().any(|it| it.is_only_late)
            && parts.iter().all(|it| it.generator.is_only_late || it.outcome == Outcome::Valid),
        sender_busy: all().filter_map(|it| it.sender_busy).reduce(f64::max),
    })
}

/// Each generator that watched the brokers saw the cost of the entire load. This takes one measurement, and
/// relates it to the records of all generators.
fn broker_cost(parts: &[RunResult], all: &RecordCounts) -> Option<BrokerCost> {
    let cpu_s = |cost: &BrokerCost| cost.user_s + cost.system_s;
    let measured = parts.iter().filter_map(|it| Some((it.broker.as_ref()?, &it.records)));
    let (cost, own) = measured.max_by(|one, other| cpu_s(one.0).total_cmp(&cpu_s(other.0)))?;
    let of_window = own.measured_acked as f64 / all.measured_acked.max(1) as f64;
    let of_run = own.acked as f64 / all.acked.max(1) as f64;
    Some(BrokerCost {
        cpu_us_per_record: cost.cpu_us_per_record * of_window,
        cpu_s_per_gib: cost.cpu_s_per_gib * of_window,
        write_amplification: cost.write_amplification.map(|it| it * of_window),
        disk_write_amplification: cost.disk_write_amplification.map(|it| it * of_run),
        ..cost.clone()
    })
}

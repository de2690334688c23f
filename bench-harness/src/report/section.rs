//! Groups comparable runs: those from one host with the same workload, apart from the rate.

use std::collections::BTreeSet;

use super::chapter::Chapter;
use super::groups::GroupsRun;
use super::probe::Probe;
use super::queue::QueueComparison;
use super::recovery::Recovery;
use super::run::Run;
use super::sweep::SweepChapter;
use crate::caveat;
use crate::conditions::Conditions;
use crate::figure::Figure;
use crate::machine::HostFacts;
use crate::result::RunResult;
use crate::suite::findings::Findings as Suite;

/// All results from one host.
#[derive(Debug, Default)]
pub(super) struct Machine {
    pub(super) facts: Option<HostFacts>,
    pub(super) sections: Vec<Section>,
    /// The baseline first, then in the order of their first runs.
    /// A target has the same color in all of a host's plots.
    pub(super) targets: Vec<String>,
    /// The host's hardware baselines.
    pub(super) probes: Vec<Probe>,
    pub(super) recoveries: Vec<Recovery>,
    pub(super) groups: Vec<GroupsRun>,
    pub(super) sweeps: Vec<SweepChapter>,
    pub(super) suites: Vec<Suite>,
    pub(super) queues: Vec<QueueComparison>,
}

/// The runs of one workload.
#[derive(Debug)]
pub(super) struct Section {
    pub(super) runs: Vec<Run>,
}

pub(super) fn group(runs: Vec<Run>) -> Vec<Machine> {
    let mut machines = Vec::new();
    for run in runs {
        host(run.facts.as_ref(), &mut machines).add(run);
    }
    for machine in &mut machines {
        let baseline = machine.sections.iter().find_map(Section::baseline);
        machine.targets.sort_by_key(|it| Some(it) != baseline.as_ref());
    }
    machines
}

/// Returns the host with these facts, which is added if it is new.
pub(super) fn host<'m>(facts: Option<&HostFacts>, machines: &'m mut Vec<Machine>) -> &'m mut Machine {
    let at = machines.iter().position(|it| it.is(facts)).unwrap_or_else(|| {
        machines.push(Machine { facts: facts.cloned(), ..Machine::default() });
        machines.len() - 1
    });
    &mut machines[at]
}

/// Adds each `groups` result to its host. A result from an external broker has no disk facts, and is matched
/// without them.
pub(super) fn place_groups(mut loads: Vec<GroupsRun>, machines: &mut Vec<Machine>) {
    loads.sort_by_key(|load| load.facts.disk.is_none());
    for load in loads {
        let is_exact = load.facts.disk.is_some() || machines.iter().any(|it| it.is(Some(&load.facts)));
        let is_similar = |it: &HostFacts| it.identity_without_disk() == load.facts.identity_without_disk();
        match machines.iter_mut().find(|it| it.facts.iter().any(is_similar)) {
            Some(machine) if !is_exact => machine.groups.push(load),
            _ => host(Some(&load.facts), machines).groups.push(load),
        }
    }
    for machine in machines {
        machine.groups.sort_by(|one, other| one.file.cmp(&other.file));
    }
}

impl Machine {
    pub(super) fn is(&self, facts: Option<&HostFacts>) -> bool {
        self.facts.as_ref().map(HostFacts::identity) == facts.map(HostFacts::identity)
    }

    pub(super) fn chapters(&self) -> impl Iterator<Item = &dyn Chapter> {
        let sweeps = self.sweeps.iter().map(|sweep| sweep as &dyn Chapter);
        let suites = self.suites.iter().map(|suite| suite as &dyn Chapter);
        suites.chain(sweeps).chain(self.queues.iter().map(|queue| queue as &dyn Chapter))
    }

    fn add(&mut self, run: Run) {
        let target = run.target();
        if !self.targets.contains(&target) {
            self.targets.push(target);
        }
        let own = work(&run);
        match self.sections.iter_mut().find(|section| work(&section.runs[0]) == own) {
            Some(section) => section.runs.push(run),
            None => self.sections.push(Section { runs: vec![run] }),
        }
    }
}

impl Section {
    fn baseline(&self) -> Option<String> {
        self.runs.iter().find(|run| run.is_baseline).map(Run::target)
    }

    /// Those of the host's targets that ran this workload, the baseline first.
    pub(super) fn targets<'t>(&self, all: &'t [String]) -> Vec<&'t String> {
        let mut targets: Vec<&String> = all.iter().filter(|it| self.runs_of(it).next().is_some()).collect();
        let baseline = self.baseline();
        targets.sort_by_key(|it| Some(*it) != baseline.as_ref());
        targets
    }

    pub(super) fn runs_of(&self, target: &str) -> impl Iterator<Item = &Run> {
        self.runs.iter().filter(move |run| run.target() == target)
    }

    /// The results behind a target's medians at `rate`.
    pub(super) fn counted(&self, target: &str, rate: Option<f64>) -> impl Iterator<Item = &RunResult> {
        self.valid_at(rate).filter(move |run| run.target() == target).map(|run| &run.result)
    }

    pub(super) fn figure(
        &self,
        target: &str,
        rate: Option<f64>,
        of: fn(&RunResult) -> Option<f64>,
    ) -> Option<Figure> {
        Figure::of_runs(self.counted(target, rate), of)
    }

    /// A target's title, with the caveats of its medians at `rate`.
    pub(super) fn label(&self, target: &str, rate: Option<f64>) -> String {
        caveat::marked(target, &caveat::of_runs(self.counted(target, rate)))
    }

    /// A line for each target, with the conditions of all its runs.
    pub(super) fn conditions(&self, targets: &[String]) -> Vec<String> {
        let line = |target: &String| conditions_line(target, self.runs_of(target).map(|run| &run.result));
        self.targets(targets).into_iter().filter_map(line).collect()
    }

    /// A line for each target, with the conditions of its medians at `rate`.
    pub(super) fn conditions_at(&self, targets: &[String], rate: Option<f64>) -> Vec<String> {
        let line = |target: &String| conditions_line(&self.label(target, rate), self.counted(target, rate));
        self.targets(targets).into_iter().filter_map(line).collect()
    }

    /// The offered rates, in ascending order.
    pub(super) fn rates(&self) -> Vec<f64> {
        let mut rates: Vec<f64> = self.runs.iter().filter_map(Run::rate).collect();
        rates.sort_by(f64::total_cmp);
        rates.dedup();
        rates
    }

    /// Selects the highest of the rates at which the most targets have valid runs, preferably without caveats.
    /// The inner `None` stands for a workload without a rate. If the targets share no rate, only the plots by
    /// rate compare them.
    pub(super) fn comparison_rate(&self) -> Option<Option<f64>> {
        let targets = |runs: &mut dyn Iterator<Item = &Run>| -> usize {
            runs.map(Run::target).collect::<BTreeSet<String>>().len()
        };
        let at = |rate: f64| targets(&mut self.valid_at(Some(rate)));
        let is_unmarked = |rate: f64| self.valid_at(Some(rate)).all(|run| run.result.caveats().is_empty());
        let best =
            self.rates().into_iter().max_by_key(|rate| (at(*rate), is_unmarked(*rate), rate.to_bits()));
        best.is_none_or(|rate| at(rate) > 1 || targets(&mut self.runs.iter()) == 1).then_some(best)
    }

    pub(super) fn valid_at(&self, rate: Option<f64>) -> impl Iterator<Item = &Run> {
        self.runs.iter().filter(move |run| run.rate() == rate && run.is_valid())
    }

    /// Returns the target's run with the median p99.
    pub(super) fn median_run(&self, target: &str, rate: Option<f64>) -> Option<&Run> {
        let mut runs: Vec<&Run> = self.valid_at(rate).filter(|run| run.target() == target).collect();
        runs.sort_by(|a, b| {
            a.ack_p99_us().unwrap_or(f64::INFINITY).total_cmp(&b.ack_p99_us().unwrap_or(f64::INFINITY))
        });
        runs.get(runs.len().saturating_sub(1) / 2).copied()
    }
}

fn conditions_line<'r>(title: &str, results: impl Iterator<Item = &'r RunResult>) -> Option<String> {
    Some(format!("{title}: {}", Conditions::of_runs(results)?.without_fsync()))
}

/// Returns the run's workload without its rate, seed and description, for grouping.
pub(super) fn work(run: &Run) -> crate::workload::Workload {
    let mut work = run.result.workload.clone();
    work.produce.rate = None;
    work.seed = 0;
    work.about.clear();
    work
}

//! The contents of `suite.json`, and the figures that follow from them.

use serde::{Deserialize, Serialize};

use super::plan::{Case, Plan};
use super::sample::{Phase, SUSTAINED, Sample};
use crate::clock;
use crate::figure::{Figure, ROUNDS_MIN};
use crate::machine::HostFacts;
use crate::result::{FORMAT, TargetFacts};
use crate::runner::WarmUp;
use crate::session::Session;
use crate::target::Target;

pub(crate) const KIND: &str = "suite";
/// The least run-in of a broker that has no code to compile.
const NATIVE_RUN_IN_S: f64 = 5.0;

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct Findings {
    format: u32,
    kind: String,
    harness: String,
    pub(crate) session: String,
    pub(crate) began_ms: i64,
    pub(crate) machine: HostFacts,
    /// The limits and the generator's options, only to be compared when resuming.
    settings: String,
    pub(crate) targets: [Entrant; 2],
    pub(crate) plan: Plan,
    /// The seconds of load in each target's latest warm-up. Older files had only the `run_in_s`.
    #[serde(default)]
    pub(super) warmed_s: [Option<f64>; 2],
    pub(crate) complete: bool,
    pub(crate) samples: Vec<Sample>,
}

/// One of the two targets.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct Entrant {
    /// Its `--target`, without the process IDs, which change when it is restarted.
    pub(crate) argument: String,
    pub(crate) facts: TargetFacts,
    /// The least duration of its warm-up.
    run_in_s: f64,
    /// Whether its data is on this host, so that its write-back can be measured.
    pub(crate) is_local: bool,
}

impl Entrant {
    pub(super) fn new(argument: &str, target: &Target, plan: &Plan) -> Self {
        let parts: Vec<&str> = argument.split(',').filter(|part| !part.starts_with("pid=")).collect();
        let facts = target.facts();
        // Only Millstream reports a build profile.
        let default_run_in_s = if facts.build_profile.is_some() { NATIVE_RUN_IN_S } else { plan.run_in_s };
        Self {
            argument: parts.join(","),
            facts,
            run_in_s: target.run_in_s.unwrap_or(default_run_in_s),
            is_local: target.file.start.is_some() || parts.iter().any(|part| part.starts_with("data=")),
        }
    }

    /// Unless the command line has chosen the run-in, every broker gets as much time to settle as a JVM.
    pub(super) fn warm_up(&self, plan: &Plan, loads: usize) -> WarmUp {
        let is_chosen = self.argument.contains(",run-in=");
        WarmUp::new(self.run_in_s, if is_chosen { self.run_in_s } else { plan.run_in_s }, loads)
    }
}

impl Findings {
    pub(super) fn new(session: &Session, plan: Plan, targets: [Entrant; 2], settings: String) -> Self {
        Self {
            format: FORMAT,
            kind: KIND.to_owned(),
            harness: env!("CARGO_PKG_VERSION").to_owned(),
            session: session.id.clone(),
            began_ms: clock::wall_ms(),
            machine: serde_json::from_value(session.machine.clone()).unwrap_or_default(),
            settings,
            targets,
            plan,
            warmed_s: [None; 2],
            complete: false,
            samples: Vec::new(),
        }
    }

    pub(crate) fn parse(text: &str) -> Result<Self, String> {
        let findings: Self =
            serde_json::from_str(text).map_err(|error| format!("not a result of suite: {error}"))?;
        if findings.format != FORMAT {
            return Err(format!("unsupported format {}; this program reads {FORMAT}", findings.format));
        }
        match findings.samples.iter().find(|sample| sample.slot.target >= findings.targets.len()) {
            Some(sample) => Err(format!("{}: there is no such target", sample.slot)),
            None => Ok(findings),
        }
    }

    /// What keeps `other` from continuing this suite.
    pub(super) fn difference(&self, other: &Self) -> Option<&'static str> {
        let differences = [
            (self.plan != other.plan, "other cases or timings"),
            (self.targets != other.targets, "other targets, or other versions of them"),
            (self.settings != other.settings, "other limits or generator options"),
            (self.machine.identity() != other.machine.identity(), "another machine or disk"),
            (self.harness != other.harness, "another version of millstream-bench"),
        ];
        differences.into_iter().find_map(|(differs, what)| differs.then_some(what))
    }

    /// The command that chose these targets and cases.
    pub(crate) fn command(&self) -> String {
        let targets = self.targets.iter().map(|target| format!("--target {}", target.argument));
        let options: Vec<String> = targets.chain(self.plan.options.iter().cloned()).collect();
        format!("millstream-bench suite {} --output DIR", options.join(" "))
    }

    pub(crate) fn name(&self, target: usize) -> &str {
        self.targets[target].facts.name()
    }

    /// A target's facts, with the fsync policy that its first run observed if none was stated.
    pub(crate) fn facts(&self, target: usize) -> TargetFacts {
        let mut facts = self.targets[target].facts.clone();
        let cases = self.plan.cases.iter().filter(|case| case.fsync.is_none());
        let runs = cases.flat_map(|case| self.runs(case, target));
        // A run that contradicted the stated policy has failed.
        let _ = facts
            .observe_fsync(runs.filter_map(|it| it.conditions.as_ref()).find_map(|it| it.fsync.as_deref()));
        facts
    }

    pub(crate) fn warm_up_s(&self, target: usize) -> f64 {
        self.warmed_s[target].unwrap_or(self.targets[target].run_in_s)
    }

    /// The replication factor of a target's topics, which is its cluster's default.
    pub(crate) fn replicas(&self, target: usize) -> Option<u32> {
        self.samples
            .iter()
            .filter(|it| it.slot.target == target)
            .find_map(|it| it.conditions.as_ref()?.replicas)
    }

    /// A target's runs of a case, except those that failed.
    pub(crate) fn runs(&self, case: &Case, target: usize) -> Vec<&Sample> {
        let is_wanted =
            |it: &&Sample| it.slot.case == case.name() && it.slot.target == target && it.failure.is_none();
        self.samples.iter().filter(is_wanted).collect()
    }

    pub(crate) fn runs_in(&self, case: &Case, target: usize, phase: Phase) -> Vec<&Sample> {
        self.runs(case, target).into_iter().filter(|it| it.slot.phase == phase).collect()
    }

    pub(crate) fn counted(&self, case: &Case, target: usize) -> Vec<&Sample> {
        self.counted_in(case, target, Phase::Main)
    }

    /// The runs behind the figures. Disturbed ones are left out if enough others remain.
    pub(crate) fn counted_in(&self, case: &Case, target: usize, phase: Phase) -> Vec<&Sample> {
        let all = self.runs_in(case, target, phase);
        let others: Vec<&Sample> = all.iter().copied().filter(|it| !it.is_disturbed()).collect();
        if others.len() >= ROUNDS_MIN { others } else { all }
    }

    pub(crate) fn is_left_out(&self, run: &Sample) -> bool {
        let slot = &run.slot;
        let mut cases = self.plan.cases.iter().filter(|case| case.name() == slot.case);
        let is_repeated = run.is_disturbed() && !matches!(slot.phase, Phase::Limit(_));
        is_repeated && cases.any(|case| !self.counted_in(case, slot.target, slot.phase).contains(&run))
    }

    pub(crate) fn capacity(&self, case: &Case, target: usize) -> Option<Figure> {
        figure(&self.counted_in(case, target, Phase::Capacity), SUSTAINED)
    }

    /// The runs of the search for the highest rate within the p99 limit.
    pub(crate) fn probes(&self, case: &Case, target: usize) -> Vec<&Sample> {
        self.runs(case, target).into_iter().filter(|it| matches!(it.slot.phase, Phase::Limit(_))).collect()
    }

    /// The highest rate within the p99 limit. A round that passed no rung counts as the main runs' rate if most
    /// of those were within the limit, and otherwise as 0.
    pub(crate) fn highest_rate(&self, case: &Case, target: usize) -> Option<Figure> {
        let lowest = Phase::Limit(self.plan.ladder.len().checked_sub(1)?);
        let main = self.counted(case, target);
        let is_main_within = 2 * main.iter().filter(|it| it.is_within_limit()).count() > main.len();
        let floor = main.first().and_then(|it| it.rate).filter(|_| is_main_within).unwrap_or(0.0);
        let mut last = self.probes(case, target);
        last.retain(|it| it.is_within_limit() || it.slot.phase == lowest);
        let rates = last.iter().map(|it| it.get(SUSTAINED).filter(|_| it.is_within_limit()).unwrap_or(floor));
        Some(Figure::of(rates)?.with_caveats(last.iter().flat_map(|it| it.caveats.clone())))
    }

    /// The next rate above [`Self::highest_rate`] that was tried. The true limit lies between the two.
    pub(crate) fn ceiling(&self, case: &Case, target: usize) -> Option<f64> {
        let highest = self.highest_rate(case, target)?.max;
        let missed = self.probes(case, target).into_iter().filter(|it| !it.is_within_limit());
        let above = missed.filter_map(|it| it.rate).filter(|rate| *rate > highest);
        Some(above.fold(self.capacity(case, target)?.max, f64::min))
    }
}

/// One metric of these runs, with their caveats.
pub(crate) fn figure(samples: &[&Sample], key: &str) -> Option<Figure> {
    let figure = Figure::of(samples.iter().filter_map(|it| it.get(key)))?;
    Some(figure.with_caveats(samples.iter().flat_map(|it| it.caveats.clone())))
}

//! Summary statistics of one metric over several runs, and its ratio to a baseline. All tables use these.

use serde::{Deserialize, Serialize};

use crate::caveat::{self, Caveat};
use crate::cost::CPU_SCOPE;
use crate::markdown::escaped;
use crate::number;
use crate::result::{ClusterFacts, RunResult, TargetFacts};

/// The minimum number of runs needed to estimate noise.
pub(crate) const ROUNDS_MIN: usize = 3;

/// Stands in for the ratio of figures that cannot be compared.
pub(crate) const NO_RATIO: &str = "no ratio";

/// The values of one metric over several runs.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct Figure {
    pub(crate) median: f64,
    pub(crate) min: f64,
    pub(crate) max: f64,
    pub(crate) values: Vec<f64>,
    /// The caveats of the runs behind the values.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(crate) caveats: Vec<Caveat>,
    /// The replication factor of those runs, if known.
    #[serde(skip)]
    replicas: Option<u32>,
    #[serde(skip)]
    target: Option<Box<TargetFacts>>,
}

/// The ratio of a target's median to the baseline's.
#[derive(Clone, Copy, Debug, PartialEq, Serialize)]
pub(crate) struct Ratio {
    /// `None` if the baseline's median is 0.
    pub(crate) ratio: Option<f64>,
    verdict: Verdict,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "kebab-case")]
enum Verdict {
    Higher,
    Lower,
    /// The ranges overlap, so a repeat might reverse the order.
    Noise,
    /// There are too few runs to decide.
    Unknown,
}

/// One metric of several targets. The first target is the baseline.
#[derive(Clone, Debug, PartialEq, Serialize)]
pub(crate) struct Row {
    name: &'static str,
    unit: &'static str,
    /// `None` if neither direction is better.
    lower_is_better: Option<bool>,
    /// One entry per target; `None` if no counted run has this metric.
    figures: Vec<Option<Figure>>,
    /// One entry per target, except the baseline.
    ratios: Vec<Option<Ratio>>,
}

impl Figure {
    pub(crate) fn of(values: impl IntoIterator<Item = f64>) -> Option<Self> {
        let values: Vec<f64> = values.into_iter().filter(|value| value.is_finite()).collect();
        let mut sorted = values.clone();
        sorted.sort_by(f64::total_cmp);
        let (min, max) = (*sorted.first()?, *sorted.last()?);
        let (half, is_odd) = (sorted.len() / 2, sorted.len() % 2 == 1);
        let median = if is_odd { sorted[half] } else { f64::midpoint(sorted[half - 1], sorted[half]) };
        Some(Self { median, min, max, values, caveats: Vec::new(), replicas: None, target: None })
    }

    /// One metric of these runs, with their caveats.
    pub(crate) fn of_runs<'r>(
        runs: impl IntoIterator<Item = &'r RunResult>,
        metric: impl Fn(&RunResult) -> Option<f64>,
    ) -> Option<Self> {
        let (values, runs): (Vec<f64>, Vec<&RunResult>) =
            runs.into_iter().filter_map(|run| Some((metric(run)?, run))).unzip();
        let replicas = runs.first()?.cluster.map(|it| it.replicas);
        let figure = Self::of(values)?.measured_on(runs[0].target.clone(), replicas);
        Some(figure.with_caveats(caveat::of_runs(runs)))
    }

    pub(crate) fn measured_on(self, target: TargetFacts, replicas: Option<u32>) -> Self {
        Self { target: Some(Box::new(target)), replicas, ..self }
    }

    /// Adds the conditions of a command without a workload file.
    pub(crate) fn under(self, target: &TargetFacts, cluster: Option<ClusterFacts>) -> Self {
        let unsettled = (target.settled == Some(false)).then_some(Caveat::Unsettled);
        let shrunken = cluster.and_then(ClusterFacts::shrunken_isr).map(|_| Caveat::UnderReplicated);
        let figure = self.measured_on(target.clone(), cluster.map(|it| it.replicas));
        figure.with_caveats(unsettled.into_iter().chain(shrunken))
    }

    pub(crate) fn with_caveats(self, caveats: impl IntoIterator<Item = Caveat>) -> Self {
        Self { caveats: caveat::distinct(self.caveats.into_iter().chain(caveats)), ..self }
    }

    pub(crate) fn without_lateness(mut self) -> Self {
        self.caveats.retain(|it| *it != Caveat::LateGenerator);
        self
    }

    pub(crate) fn format(&self) -> String {
        let [median, min, max] = [self.median, self.min, self.max].map(number::plain);
        if self.min == self.max { median } else { format!("{median} [{min} … {max}]") }
    }

    /// The only way to compare two figures. Returns `None` if either has a caveat, or their targets differ
    /// in replicas or unintentionally.
    pub(crate) fn ratio_to(&self, baseline: &Self) -> Option<Ratio> {
        let is_unequal = self.replicas.zip(baseline.replicas).is_some_and(|(own, other)| own != other);
        let targets = self.target.as_ref().zip(baseline.target.as_ref());
        let is_unintended = targets.is_some_and(|(own, other)| own.has_unintended_difference(other));
        if is_unequal || is_unintended || !self.caveats.is_empty() || !baseline.caveats.is_empty() {
            return None;
        }
        let verdict = if self.values.len().min(baseline.values.len()) < ROUNDS_MIN {
            Verdict::Unknown
        } else if self.min > baseline.max {
            Verdict::Higher
        } else if self.max < baseline.min {
            Verdict::Lower
        } else {
            Verdict::Noise
        };
        Some(Ratio { ratio: (baseline.median != 0.0).then(|| self.median / baseline.median), verdict })
    }
}

impl Ratio {
    pub(crate) fn format(&self) -> String {
        let Some(ratio) = self.ratio.map(number::plain) else { return "–".to_owned() };
        match self.verdict {
            Verdict::Noise => format!("noise ({ratio}×)"),
            Verdict::Unknown => format!("{ratio}× ?"),
            Verdict::Higher | Verdict::Lower => format!("{ratio}×"),
        }
    }
}

impl Row {
    pub(crate) fn new(
        name: &'static str,
        unit: &'static str,
        lower_is_better: Option<bool>,
        figures: Vec<Option<Figure>>,
    ) -> Self {
        let ratio = |other: &Option<Figure>| other.as_ref()?.ratio_to(figures[0].as_ref()?);
        let ratios = figures.iter().skip(1).map(ratio).collect();
        Self { name, unit, lower_is_better, figures, ratios }
    }

    pub(crate) fn has_figures(&self) -> bool {
        self.figures.iter().any(Option::is_some)
    }
}

/// A table with a column for each target and each ratio, without a final newline.
pub(crate) fn markdown(labels: &[String], rows: &[Row]) -> String {
    let ratios = labels.iter().skip(1).map(|label| format!("{label} / {}", labels[0]));
    let mut text = markdown_head(&Vec::from_iter(labels.iter().cloned().chain(ratios)));
    for row in rows {
        let ratios = row.ratios.iter().zip(&row.figures[1..]).map(|(ratio, figure)| {
            let absent = if figure.is_some() && row.figures[0].is_some() { NO_RATIO } else { "-" };
            ratio.as_ref().map_or_else(|| absent.to_owned(), Ratio::format)
        });
        text +=
            &markdown_row(row.name, row.unit, row.figures.iter().map(Option::as_ref).map(cell).chain(ratios));
    }
    text
}

/// The head of a table whose rows start with a name and a unit.
pub(crate) fn markdown_head(headings: &[String]) -> String {
    let headings = Vec::from_iter(headings.iter().map(|it| escaped(it)));
    format!("| | | {} |\n|--|--|{}", headings.join(" | "), "--:|".repeat(headings.len()))
}

/// Starts with a newline.
pub(crate) fn markdown_row(name: &str, unit: &str, cells: impl IntoIterator<Item = String>) -> String {
    format!("\n| {name} | {unit} | {} |", Vec::from_iter(cells).join(" | "))
}

pub(crate) fn cell(figure: Option<&Figure>) -> String {
    figure.map_or_else(|| "-".to_owned(), Figure::format)
}

pub(crate) fn legend() -> String {
    format!(
        "Median [min … max] of the counted runs. A ratio is marked as noise if the two ranges overlap, and \
         with ? if a target has fewer than {ROUNDS_MIN} runs. {CPU_SCOPE}"
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    fn figure(values: &[f64]) -> Figure {
        Figure::of(values.to_vec()).unwrap()
    }

    #[test]
    fn the_median_is_in_the_middle() {
        assert_eq!(figure(&[3.0, 1.0, 2.0]).median, 2.0);
        assert_eq!(figure(&[4.0, 1.0, 2.0, 3.0]).median, 2.5);
        let one = figure(&[7.0]);
        assert_eq!((one.median, one.min, one.max), (7.0, 7.0, 7.0));
        assert_eq!(Figure::of(vec![]), None);
        assert_eq!(Figure::of(vec![f64::NAN]), None);
        assert_eq!(figure(&[f64::NAN, 1.0]).values, [1.0]);
    }

    #[test]
    fn overlapping_ranges_are_noise() {
        let verdict =
            |other: &[f64], baseline: &[f64]| figure(other).ratio_to(&figure(baseline)).unwrap().verdict;
        assert_eq!(verdict(&[4.0, 5.0, 6.0], &[1.0, 2.0, 3.0]), Verdict::Higher);
        assert_eq!(verdict(&[1.0, 2.0, 3.0], &[4.0, 5.0, 6.0]), Verdict::Lower);
        assert_eq!(verdict(&[3.0, 5.0, 6.0], &[1.0, 2.0, 3.0]), Verdict::Noise);
        assert_eq!(verdict(&[2.0, 2.0, 2.0], &[1.0, 2.0, 3.0]), Verdict::Noise);
        assert_eq!(verdict(&[5.0, 6.0], &[1.0, 2.0, 3.0]), Verdict::Unknown);
        let formatted =
            |other: &[f64], baseline: &[f64]| figure(other).ratio_to(&figure(baseline)).unwrap().format();
        assert_eq!(formatted(&[5.0; 3], &[2.0; 3]), "2.50×");
        assert_eq!(formatted(&[5.0; 2], &[2.0; 2]), "2.50× ?");
        assert_eq!(formatted(&[2.0, 2.0, 3.0], &[2.0; 3]), "noise (1.00×)");
        assert_eq!(formatted(&[5.0; 3], &[0.0; 3]), "–");
    }
}

//! Plots and tables of a sweep over partition counts or core counts. A sweep over rates needs none of its own,
//! because its runs form an ordinary section.

use serde::Deserialize;
use tuning::system::format_cpu_list;

use super::chapter::{Chapter, color_of};
use super::description::describe_workload;
use super::plot::{Axis, Kind, Plot, Series, heights, segments};
use super::table::{Column, Row, Table};
use crate::caveat::{self, Caveat};
use crate::conditions::Conditions;
use crate::figure::Figure;
use crate::heading;
use crate::machine::HostFacts;
use crate::number;
use crate::result::TargetFacts;
use crate::sweep::findings::{
    ACKED, BARE_DISK, BUSY, CPU, Dimension, Findings, MEMORY, Metric, P50, P99, Pace, Point,
};
use crate::sweep::placement::Placement;
use crate::variant::name_of;

/// Each column's heading, display unit, divisor and metric.
const COLUMNS: &[(&str, &str, f64, Metric)] = &[
    ("ack p50", "ms", 1e3, P50),
    ("ack p99", "ms", 1e3, P99),
    ("acknowledged", "records/s", 1.0, ACKED),
    ("CPU", "µs/record", 1.0, CPU),
    ("memory", "MiB", 1.0, MEMORY),
];

/// A reason why a point's figures may not be the broker's own.
struct Limitation {
    applies_to: fn(&Point<'_>) -> bool,
    remark: &'static str,
    warning: &'static str,
}

const LIMITATIONS: &[Limitation] = &[
    Limitation {
        applies_to: |point| point.runs_with(Caveat::SaturatedGenerator) > 0,
        remark: "generator saturated",
        warning: "The load generator was the limit in peak runs, so the broker's own peak may differ. Leave it \
                  more CPUs, or change --threads.",
    },
    Limitation {
        applies_to: |point| point.undelivered() > 0,
        remark: "consumers behind",
        warning: "In peak runs the consumers received less than 90% of what was acknowledged, so the peak is \
                  that of the writes alone.",
    },
    Limitation {
        applies_to: |point| point.runs_with(Caveat::LateGenerator) > 0,
        remark: "generator late",
        warning: "The load generator was late in fixed-rate runs. They are counted, and their latency includes \
                  its delay.",
    },
    Limitation {
        applies_to: |point| point.runs_with(Caveat::MissedRate) > 0,
        remark: "rate not sustained",
        warning: "The fixed rate was not sustained, so latency may grow with the length of the run. Lower it \
                  with --rate.",
    },
    Limitation {
        applies_to: |point| point.runs_with(Caveat::Throttled) > 0,
        remark: "throttled",
        warning: "The broker throttled the load, so the figures are those of a quota.",
    },
];

#[derive(Debug, Deserialize)]
pub(super) struct SweepChapter {
    pub(super) machine: HostFacts,
    #[serde(flatten)]
    pub(super) findings: Findings,
}

/// A line that a plot has for each target: the suffix of its label, its style and its values.
type Line<'l> = (&'l str, Kind, &'l dyn Fn(&Point<'_>) -> Option<Figure>);

impl Chapter for SweepChapter {
    fn title(&self) -> &'static str {
        match self.findings.dimension {
            Dimension::Partitions => "By partition count",
            Dimension::Cores => "By core count",
        }
    }

    fn description(&self) -> String {
        let mut workload = self.findings.workload.at_rate(Some(1.0));
        if self.findings.dimension == Dimension::Cores {
            return format!(
                "{}: {} At each core count, all targets run on the same CPUs: first at peak, and then at one \
                 rate, for latency.",
                workload.name,
                describe_workload(&workload)
            );
        }
        workload.topics.count = 1;
        workload.topics.partitions = self.findings.samples.first().map_or(0, |it| it.count.value());
        format!(
            "{} The workload is then repeated with more partitions, with the targets interleaved. The \
             bare-disk baseline is one thread that makes the same records durable by group commit, with \
             no network and no linger.",
            describe_workload(&workload)
        )
    }

    fn warnings(&self) -> Vec<String> {
        let findings = &self.findings;
        let mut warnings = Vec::new();
        if !findings.complete {
            warnings.push("Incomplete: not all rounds were run.".to_owned());
        }
        warnings
            .extend(findings.floor_error.iter().map(|it| format!("The bare-disk baseline is missing: {it}")));
        warnings.extend(findings.warnings());
        for limitation in LIMITATIONS {
            let places = places(findings.points().filter(limitation.applies_to));
            warnings.extend(places.map(|places| format!("{} Affected: {places}.", limitation.warning)));
        }
        for it in findings.samples.iter().filter(|sample| sample.measurement.is_none()) {
            let run = format!("{}, {}, {}, round {}", it.target, it.count, name_of(it.pace), it.round);
            let why = caveat::marked(it.trouble.as_deref().unwrap_or("no result"), &it.caveats);
            warnings.push(format!("Not counted: {run}: {why}"));
        }
        warnings
    }

    fn plots(&self, palette: &[String], id: &str) -> Vec<Plot> {
        let plot = |pace, title: &str, lines: &[Line<'_>]| {
            self.plot(id, pace, title, self.series(palette, pace, lines))
        };
        let [acked, p50, p99] = [ACKED, P50, P99].map(|metric| move |it: &Point<'_>| it.figure(metric));
        let linear = |it: &Point<'_>| self.findings.linear_peak(it).filter(|it| it.caveats.is_empty());
        let plots = match self.findings.dimension {
            Dimension::Partitions => [
                plot(
                    Pace::Paced,
                    &format!("Latency to acknowledgement by partitions {}", self.at(Pace::Paced)),
                    &[(": p50", Kind::Main, &p50), (": p99", Kind::Dotted, &p99)],
                ),
                plot(Pace::Peak, "Peak throughput by partitions", &[("", Kind::Main, &acked)]),
            ],
            Dimension::Cores => [
                plot(
                    Pace::Peak,
                    "Peak throughput by cores",
                    &[("", Kind::Main, &acked), (": linear", Kind::Guide, &linear)],
                ),
                plot(Pace::Paced, "Ack p99 by cores, at the table's rates", &[("", Kind::Main, &p99)]),
            ],
        };
        plots.into_iter().filter(|plot| !plot.series.is_empty()).collect()
    }

    fn tables(&self) -> Vec<Table> {
        let figures = match self.findings.dimension {
            Dimension::Partitions => [self.table_at(Pace::Paced), self.table_at(Pace::Peak)],
            Dimension::Cores => [self.scaling_table(), self.placement_table()],
        };
        figures.into_iter().chain([self.conditions_table()]).filter(|table| !table.rows.is_empty()).collect()
    }
}

impl SweepChapter {
    pub(super) fn read(value: &serde_json::Value) -> Result<Self, String> {
        let mut sweep: Self = heading::parse(value, "the result of a sweep")?;
        sweep.findings.upgrade();
        Ok(sweep)
    }

    fn plot(&self, id: &str, pace: Pace, title: &str, series: Vec<Series>) -> Plot {
        let is_by_cores = self.findings.dimension == Dimension::Cores;
        let mut counts: Vec<f64> = self.findings.samples.iter().map(|it| it.count.value().into()).collect();
        counts.dedup();
        let values = heights(&series);
        let (name, y) = match pace {
            Pace::Paced => ("latency", Axis::log("latency", values, number::rounded_time)),
            // Both axes are logarithmic, so that linear scaling is a straight line.
            Pace::Peak if is_by_cores => ("peak", Axis::log("records per second", values, number::count)),
            Pace::Peak => {
                ("peak", Axis::linear("records per second", values.fold(0.0, f64::max), number::count))
            }
        };
        let x_label = if is_by_cores { "broker cores" } else { "partitions" };
        Plot {
            id: format!("{id}-{name}"),
            title: title.to_owned(),
            about: "Medians of the counted runs. See the tables for exact values.".to_owned(),
            x: Axis::log_at(x_label, &counts, |count| number::integer(count as u64)),
            y,
            series,
            notes: self.notes(pace),
        }
    }

    /// A line has a gap at each count where the target has no counted run.
    fn series(&self, palette: &[String], pace: Pace, lines: &[Line<'_>]) -> Vec<Series> {
        let mut palette = palette.to_vec();
        let mut series = Vec::new();
        for target in self.findings.targets.iter().map(|target| target.name.as_str()).chain([BARE_DISK]) {
            let (title, points) = (self.title_of(target), self.findings.curve(target, pace));
            let color = color_of(&title, &mut palette);
            for &(suffix, kind, of) in lines {
                let place = |point: &Point<'_>| Some((f64::from(point.count.value()), of(point)?.median));
                let parts = segments(points.iter().map(place));
                let caveats = caveat::distinct(points.iter().filter_map(of).flat_map(|it| it.caveats));
                let label = caveat::marked(&format!("{title}{suffix}"), &caveats);
                series.push(Series { label, color, kind, parts });
            }
        }
        series.retain(|it| !it.parts.is_empty());
        series
    }

    /// Each target's conditions, the points that have each caveat, and the warnings about the setup.
    fn notes(&self, pace: Pace) -> Vec<String> {
        let conditions = self.findings.targets.iter().filter_map(|TargetFacts { name, .. }| {
            let points = self.findings.curve(name, pace);
            Conditions::combined(points.iter().filter_map(Point::conditions))
                .map(|it| format!("{name}: {it}"))
        });
        let points = || self.findings.points().filter(|it| it.pace == pace);
        let caveats =
            caveat::distinct(points().flat_map(|it| it.caveats())).into_iter().filter_map(|caveat| {
                Some(format!("{caveat}: {}", places(points().filter(|it| it.runs_with(caveat) > 0))?))
            });
        conditions.chain(caveats).chain(self.findings.warnings()).collect()
    }

    fn table_at(&self, pace: Pace) -> Table {
        let points: Vec<Point<'_>> = self.findings.points().filter(|point| point.pace == pace).collect();
        let shown: Vec<_> =
            COLUMNS.iter().filter(|(.., of)| points.iter().any(|it| it.figure(*of).is_some())).collect();
        let columns = shown.iter().map(|(heading, unit, ..)| Column::number(*heading, unit));
        let rows = points.iter().map(|point| {
            let cells = shown.iter().map(|(_, _, unit, of)| point.in_units(*of, *unit).map(|it| it.format()));
            self.row(point, cells.chain([Some(point.run_counts())]))
        });
        let caption = format!("Medians {}, [min … max] of the counted runs.", self.at(pace));
        self.table(&caption, columns.chain([Column::number("runs counted", "")]), rows)
    }

    fn scaling_table(&self) -> Table {
        let columns = [
            Column::number("peak", "records/s"),
            Column::number("efficiency", "%"),
            Column::number("broker CPU at peak", "%"),
            Column::number("fixed rate", "records/s"),
            Column::number("ack p99", "ms"),
            Column::number("runs counted", ""),
            Column::text("remarks"),
        ];
        let percent = |share: f64| format!("{:.0}", share * 100.0);
        let rows = self.findings.pairs().map(|(peak, paced)| {
            let counted = peak.counted().count() + paced.counted().count();
            let of_cpus = match self.findings.placement(peak.count) {
                Some(placement) if placement.is_oversubscribed => Some("oversubscribed"),
                Some(placement) if placement.has_siblings => Some("SMT"),
                _ => None,
            };
            let of_runs = LIMITATIONS.iter().filter(|it| [&peak, &paced].into_iter().any(it.applies_to));
            let cells = [
                peak.figure(ACKED).map(|it| it.format()),
                self.findings.efficiency(&peak).map(percent),
                peak.figure(BUSY).map(|it| percent(it.median)),
                paced.rate().map(number::plain),
                paced.in_units(P99, 1e3).map(|it| it.format()),
                Some(format!("{counted} of {}", peak.samples.len() + paced.samples.len())),
                Some(of_cpus.into_iter().chain(of_runs.map(|it| it.remark)).collect::<Vec<_>>().join(", ")),
            ];
            Row { is_invalid: counted == 0, ..self.row(&peak, cells) }
        });
        let caption = "Medians, [min … max] of the counted runs. Efficiency is the peak per core, relative to \
                       the target's smallest count with a peak; 100 is linear. The p99 is at the fixed rate.";
        self.table(caption, columns, rows)
    }

    fn placement_table(&self) -> Table {
        let row = |it: &Placement| {
            let (broker, generator) = (format_cpu_list(&it.broker_cpus), format_cpu_list(&it.generator_cpus));
            Row { cells: vec![it.cores.to_string(), broker, generator], is_invalid: false }
        };
        Table {
            caption: "The CPUs at each count.".to_owned(),
            columns: vec![
                Column::number("cores", ""),
                Column::text("broker"),
                Column::text("load generator"),
            ],
            rows: self.findings.placements.iter().map(row).collect(),
        }
    }

    fn conditions_table(&self) -> Table {
        let rows = self.findings.points().filter_map(|point| {
            let cells =
                [name_of(point.pace), point.conditions()?.to_string(), caveat::list(&point.caveats())];
            Some(self.row(&point, cells.map(Some)))
        });
        let caption = "The conditions of the counted runs. A figure with a caveat yields no ratio.";
        self.table(caption, ["pace", "conditions", "caveats"].map(Column::text), rows)
    }

    /// A table whose first two columns are the count and the target.
    fn table(
        &self,
        caption: &str,
        columns: impl IntoIterator<Item = Column>,
        rows: impl Iterator<Item = Row>,
    ) -> Table {
        let first = [Column::number(self.findings.dimension.name(), ""), Column::text("target")];
        let columns = first.into_iter().chain(columns).collect();
        Table { caption: caption.to_owned(), columns, rows: rows.collect() }
    }

    fn row(&self, point: &Point<'_>, values: impl IntoIterator<Item = Option<String>>) -> Row {
        let mut cells = vec![number::integer(point.count.value().into()), self.title_of(point.target)];
        cells.extend(values.into_iter().map(|value| value.unwrap_or_else(|| "–".to_owned())));
        Row { cells, is_invalid: point.counted().next().is_none() }
    }

    fn title_of(&self, target: &str) -> String {
        self.findings.target(target).map_or_else(|| target.to_owned(), TargetFacts::title)
    }

    fn at(&self, pace: Pace) -> String {
        match (pace, self.findings.workload.produce.rate) {
            (Pace::Paced, Some(rate)) => format!("at {} records/s", number::plain(rate)),
            _ => "at peak".to_owned(),
        }
    }
}

/// As in `a at 4 cores, b at 8 cores`; `None` without a point.
fn places<'f>(points: impl Iterator<Item = Point<'f>>) -> Option<String> {
    let mut places = Vec::new();
    for place in points.map(|it| format!("{} at {}", it.target, it.count)) {
        if !places.contains(&place) {
            places.push(place);
        }
    }
    (!places.is_empty()).then(|| places.join(", "))
}

#[cfg(test)]
mod tests;

//! Plots and tables of a partition sweep, with the bare disk as a baseline.

use serde::Deserialize;

use super::chapter::{Chapter, color_of};
use super::description::describe_workload;
use super::plot::{Axis, Kind, Plot, Series};
use super::table::{Column, Row, Table};
use crate::figure::Figure;
use crate::machine::HostFacts;
use crate::number;
use crate::partitions::findings::{BARE_DISK, Pace, PartitionsResult, Point};
use crate::result::{FORMAT, TargetFacts};

#[derive(Debug, Deserialize)]
pub(super) struct PartitionSweep {
    format: u32,
    pub(super) machine: HostFacts,
    #[serde(flatten)]
    pub(super) findings: PartitionsResult,
}

type FigureOf = fn(&Point) -> Option<&Figure>;

const P50: FigureOf = |point| point.ack_p50_us.as_ref();
const P99: FigureOf = |point| point.ack_p99_us.as_ref();
const THROUGHPUT: FigureOf = |point| point.acked_per_s.as_ref();

/// Each column's heading, display unit, divisor and accessor.
const COLUMNS: &[(&str, &str, f64, FigureOf)] = &[
    ("ack p50", "ms", 1e3, P50),
    ("ack p99", "ms", 1e3, P99),
    ("acknowledged", "records/s", 1.0, THROUGHPUT),
    ("CPU", "µs/record", 1.0, |point| point.cpu_us_per_record.as_ref()),
    ("memory", "MiB", 1.0, |point| point.resident_mib.as_ref()),
];

impl Chapter for PartitionSweep {
    fn title(&self) -> &'static str {
        "By partition count"
    }

    fn description(&self) -> String {
        let mut smallest = self.findings.workload.clone();
        smallest.topics.count = 1;
        smallest.topics.partitions = self.counts().first().map_or(0, |count| *count as u32);
        format!(
            "{} The workload is then repeated with more partitions, with the targets interleaved. The \
             bare-disk baseline is one thread that makes the same records durable by group commit, with \
             no network and no linger.",
            describe_workload(&smallest)
        )
    }

    fn warnings(&self) -> Vec<String> {
        let findings = &self.findings;
        let mut warnings = Vec::new();
        if !findings.complete {
            warnings.push("Incomplete: not all rounds were run.".to_owned());
        }
        warnings.extend(
            findings.floor_error.iter().map(|error| format!("The bare-disk baseline is missing: {error}")),
        );
        let late: usize = findings.points.iter().map(|point| point.late).sum();
        if late > 0 {
            warnings.push(format!(
                "The load generator lagged in {late} of these runs. Unlike elsewhere in this report they \
                 are counted, and marked as late in the table; their latencies include the generator's \
                 lag."
            ));
        }
        for sample in findings.samples.iter().filter(|sample| sample.measurement.is_none()) {
            warnings.push(format!(
                "Not counted: {}, {}, {}, round {}: {}",
                sample.target,
                number::with_noun(sample.partitions, "partition"),
                sample.pace.name(),
                sample.round,
                sample.trouble.as_deref().unwrap_or("no result")
            ));
        }
        warnings
    }

    fn plots(&self, palette: &[String], id: &str) -> Vec<Plot> {
        let values = |series: &[Series]| -> Vec<f64> {
            series.iter().flat_map(|it| it.parts.iter().flatten()).map(|(_, y)| *y).collect()
        };
        let x = || Axis::log_at("partitions", &self.counts(), |count| number::integer(count as u64));
        let latency =
            self.series(palette, Pace::Paced, &[(": p50", Kind::Main, P50), (": p99", Kind::Dotted, P99)]);
        let peak = self.series(palette, Pace::Peak, &[("", Kind::Main, THROUGHPUT)]);
        let about = "Medians of the counted runs. See the tables for exact values.";
        let plots = [
            Plot {
                id: format!("{id}-latency"),
                title: format!("Latency to acknowledgement by partitions {}", self.at(Pace::Paced)),
                about: about.to_owned(),
                x: x(),
                y: Axis::log("latency", values(&latency).into_iter(), number::rounded_time),
                series: latency,
            },
            Plot {
                id: format!("{id}-peak"),
                title: "Peak throughput by partitions".to_owned(),
                about: about.to_owned(),
                x: x(),
                y: Axis::linear(
                    "records per second",
                    values(&peak).into_iter().fold(0.0, f64::max),
                    number::count,
                ),
                series: peak,
            },
        ];
        plots.into_iter().filter(|plot| !plot.series.is_empty()).collect()
    }

    fn tables(&self) -> Vec<Table> {
        [Pace::Paced, Pace::Peak].into_iter().filter_map(|pace| self.table(pace)).collect()
    }
}

impl PartitionSweep {
    pub(super) fn read(value: serde_json::Value) -> Result<Self, String> {
        let sweep: Self =
            serde_json::from_value(value).map_err(|error| format!("not a result of partitions: {error}"))?;
        if sweep.format != FORMAT {
            return Err(format!("unsupported format {}; this program reads {FORMAT}", sweep.format));
        }
        Ok(sweep)
    }

    fn table(&self, pace: Pace) -> Option<Table> {
        let points: Vec<&Point> = self.findings.points.iter().filter(|point| point.pace == pace).collect();
        let shown: Vec<_> =
            COLUMNS.iter().filter(|(.., of)| points.iter().any(|it| of(it).is_some())).collect();
        let mut columns = vec![Column::number("partitions", ""), Column::text("target")];
        columns.extend(shown.iter().map(|(heading, unit, ..)| Column::number(*heading, unit)));
        columns.push(Column::number("runs counted", ""));
        let row = |point: &&Point| {
            let mut cells = vec![number::integer(point.partitions.into()), self.title_of(&point.target)];
            cells.extend(shown.iter().map(|(_, _, size, of)| {
                let scaled = Figure::of(of(point).iter().flat_map(|it| &it.values).map(|value| value / size));
                scaled.map_or_else(|| "–".to_owned(), |figure| figure.format())
            }));
            cells.push(point.run_counts());
            Row { cells, is_invalid: point.counted == 0 }
        };
        let caption = format!("Medians {}, [min … max] of the counted runs.", self.at(pace));
        (!points.is_empty()).then(|| Table { caption, columns, rows: points.iter().map(row).collect() })
    }

    /// Builds the series. A line has a gap at each count where the target has no counted run.
    fn series(&self, palette: &[String], pace: Pace, lines: &[(&str, Kind, FigureOf)]) -> Vec<Series> {
        let mut palette = palette.to_vec();
        let mut series = Vec::new();
        for target in self.findings.targets.iter().map(|target| target.name.as_str()).chain([BARE_DISK]) {
            let title = self.title_of(target);
            let color = color_of(&title, &mut palette);
            let points: Vec<&Point> =
                self.findings.points.iter().filter(|it| it.target == target && it.pace == pace).collect();
            for (suffix, kind, of) in lines {
                let place = |point: &&Point| Some((f64::from(point.partitions), of(point)?.median));
                let parts = points.split(|point| of(point).is_none()).filter(|part| !part.is_empty());
                let parts = parts.map(|part| part.iter().filter_map(place).collect()).collect();
                series.push(Series { label: format!("{title}{suffix}"), color, kind: *kind, parts });
            }
        }
        series.retain(|it| !it.parts.is_empty());
        series
    }

    fn title_of(&self, target: &str) -> String {
        let facts = self.findings.targets.iter().find(|facts| facts.name == target);
        facts.map_or_else(|| target.to_owned(), TargetFacts::title)
    }

    /// The partition counts, in ascending order.
    fn counts(&self) -> Vec<f64> {
        let mut counts: Vec<f64> = self.findings.points.iter().map(|point| point.partitions.into()).collect();
        counts.sort_by(f64::total_cmp);
        counts.dedup();
        counts
    }

    fn at(&self, pace: Pace) -> String {
        match (pace, self.findings.workload.produce.rate) {
            (Pace::Paced, Some(rate)) => format!("at {} records/s", number::plain(rate)),
            _ => "at peak".to_owned(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::super::{Report, csv, html, markdown};
    use super::*;
    use crate::partitions::findings::{Measurement, Sample};

    /// A broker whose p50 in µs equals its partition count and which fails at 100 partitions, and a disk that
    /// takes 300 µs.
    fn report() -> Report {
        let mut findings = PartitionsResult::new(crate::workload::load("partitions-1k").unwrap());
        findings.targets.push(TargetFacts { name: "a".into(), ..TargetFacts::default() });
        for partitions in [8, 100, 1000, 10_000] {
            for (target, p50_us) in [("a", f64::from(partitions)), (BARE_DISK, 300.0)] {
                let fails = target == "a" && partitions == 100;
                let measurement = (!fails).then_some(Measurement {
                    acked_per_s: 60_000.0,
                    ack_p50_us: Some(p50_us),
                    ack_p99_us: Some(p50_us * 10.0),
                    cpu_us_per_record: None,
                    resident_mib: None,
                });
                let (target, trouble) = (target.to_owned(), fails.then(|| "7 records lost".to_owned()));
                let pace = Pace::Paced;
                findings.add(Sample { target, partitions, pace, round: 1, file: None, trouble, measurement });
            }
        }
        let mut document = serde_json::to_value(findings).unwrap();
        (document["kind"], document["format"]) = ("partitions".into(), 1.into());
        document["machine"] = serde_json::to_value(HostFacts::default()).unwrap();
        Report::of(&[("partitions.json".to_owned(), document.to_string())])
    }

    #[test]
    fn the_plot_has_p50_and_p99_of_each_target_and_of_the_bare_disk() {
        let report = report();
        let [plot] = &report.machines[0].partition_sweeps[0].plots(&[], "p")[..] else {
            panic!("expected only the latency plot, since there is no peak run")
        };
        let labels: Vec<&str> = plot.series.iter().map(|series| series.label.as_str()).collect();
        assert_eq!(
            labels,
            ["a, fsync: unknown: p50", "a, fsync: unknown: p99", "bare disk: p50", "bare disk: p99"]
        );
        assert_eq!(
            plot.series[1].parts,
            [vec![(8.0, 80.0)], vec![(1000.0, 10_000.0), (10_000.0, 100_000.0)]]
        );
        assert_eq!(plot.series[2].parts, [[8.0, 100.0, 1000.0, 10_000.0].map(|count| (count, 300.0))]);
        for drawn in [html::page(&report), html::picture(&report).unwrap()] {
            assert_eq!(drawn.matches("class=\"pt\"").count(), 14);
        }
    }

    #[test]
    fn tables_show_medians_and_uncounted_runs() {
        let (text, csv) = (markdown::page(&report()), csv::table(&report()));
        assert!(text.contains("| 10,000 | a, fsync: unknown | 10.0 | 100 | 60,000 | 1 of 1 |"), "{text}");
        assert!(text.contains("| 100 | a, fsync: unknown | – | – | – | 0 of 1 |"), "{text}");
        assert!(text.contains("Not counted: a, 100 partitions, paced, round 1: 7 records lost"), "{text}");
        assert!(csv.contains(",bare disk,VALID,,1000,60000,300,3000,,\n"), "{csv}");
    }
}

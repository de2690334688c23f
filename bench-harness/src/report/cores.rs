//! Plots and tables of a core sweep.

use serde::Deserialize;

use super::chapter::{Chapter, color_of};
use super::description::describe_workload;
use super::plot::{Axis, Kind, Plot, Series};
use super::table::{Column, Row, Table};
use crate::cores::findings::{CoresResult, Point};
use crate::cores::placement::{self, Placement};
use crate::figure::Figure;
use crate::machine::HostFacts;
use crate::number;
use crate::partitions::findings::Pace;
use crate::result::{FORMAT, TargetFacts};

#[derive(Debug, Deserialize)]
pub(super) struct CoreSweep {
    format: u32,
    pub(super) machine: HostFacts,
    #[serde(flatten)]
    pub(super) findings: CoresResult,
}

impl Chapter for CoreSweep {
    fn title(&self) -> &'static str {
        "By core count"
    }

    fn description(&self) -> String {
        let workload = &self.findings.workload;
        format!(
            "{}: {} At each core count, all targets run on the same CPUs: first at peak, and then at one \
             rate, for latency.",
            workload.name,
            describe_workload(&workload.at_rate(Some(1.0)))
        )
    }

    fn warnings(&self) -> Vec<String> {
        let findings = &self.findings;
        let mut warnings = Vec::new();
        if !findings.complete {
            warnings.push("Incomplete: not all rounds were run.".to_owned());
        }
        warnings.extend(findings.placements.iter().filter_map(Placement::warning));
        let partitions = findings.workload.topics.count * findings.workload.topics.partitions;
        if findings.placements.iter().any(|placement| placement.cores > partitions) {
            let partitions = number::with_noun(partitions, "partition");
            warnings.push(format!("The workload has only {partitions}, too few to load every core."));
        }
        for limitation in LIMITATIONS {
            let points = findings.points.iter().filter(|point| (limitation.applies_to)(point));
            let places: Vec<String> = points
                .map(|it| format!("{} at {}", it.target, number::with_noun(it.cores, "core")))
                .collect();
            if !places.is_empty() {
                warnings.push(format!("{} Affected: {}.", limitation.warning, places.join(", ")));
            }
        }
        for sample in findings.samples.iter().filter(|sample| sample.measurement.is_none()) {
            warnings.push(format!(
                "Not counted: {}, {}, {}, round {}: {}",
                sample.target,
                number::with_noun(sample.cores, "core"),
                Pace::of(sample.rate).name(),
                sample.round,
                sample.trouble.as_deref().unwrap_or("no result")
            ));
        }
        warnings
    }

    fn plots(&self, palette: &[String], id: &str) -> Vec<Plot> {
        let counts: Vec<f64> = self.findings.placements.iter().map(|it| it.cores.into()).collect();
        let plot =
            |name: &str, title: &str, y_label: &str, format: fn(f64) -> String, series: Vec<Series>| {
                let values = series.iter().flat_map(|it| it.parts.iter().flatten()).map(|(_, y)| *y);
                Plot {
                    id: format!("{id}-{name}"),
                    title: title.to_owned(),
                    about: "Medians of the counted runs. See the table for exact values.".to_owned(),
                    x: Axis::log_at("broker cores", &counts, |count| number::integer(count as u64)),
                    // Both axes are logarithmic, so that linear scaling is a straight line.
                    y: Axis::log(y_label, values, format),
                    series,
                }
            };
        let mut peak = self.series(palette, "", Kind::Main, |point| Some(point.peak_per_s.as_ref()?.median));
        peak.extend(self.series(palette, ": linear", Kind::Guide, |point| {
            Some(point.peak_per_s.as_ref()?.median / point.efficiency?)
        }));
        let p99 = self.series(palette, "", Kind::Main, |point| Some(point.ack_p99_us.as_ref()?.median));
        let plots = [
            plot("peak", "Peak throughput by cores", "records per second", number::count, peak),
            plot("latency", "Ack p99 by cores, at the table's rates", "latency", number::rounded_time, p99),
        ];
        plots.into_iter().filter(|plot| !plot.series.is_empty()).collect()
    }

    fn tables(&self) -> Vec<Table> {
        let columns = vec![
            Column::number("cores", ""),
            Column::text("target"),
            Column::number("peak", "records/s"),
            Column::number("efficiency", "%"),
            Column::number("broker CPU at peak", "%"),
            Column::number("fixed rate", "records/s"),
            Column::number("ack p99", "ms"),
            Column::number("runs counted", ""),
            Column::text("remarks"),
        ];
        let caption =
            "Medians, [min … max] of the counted runs. Efficiency is the peak per core, relative to \
                       the target's smallest count with a peak; 100 is linear. The p99 is at the fixed rate."
                .to_owned();
        let rows = self.findings.points.iter().map(|point| self.row(point)).collect();
        vec![Table { caption, columns, rows }, self.placement_table()]
    }
}

impl CoreSweep {
    pub(super) fn read(value: serde_json::Value) -> Result<Self, String> {
        let sweep: Self =
            serde_json::from_value(value).map_err(|error| format!("not a result of cores: {error}"))?;
        if sweep.format != FORMAT {
            return Err(format!("unsupported format {}; this program reads {FORMAT}", sweep.format));
        }
        Ok(sweep)
    }

    /// Builds a line per target, with a gap at each count that has no value.
    fn series(
        &self,
        palette: &[String],
        suffix: &str,
        kind: Kind,
        of: fn(&Point) -> Option<f64>,
    ) -> Vec<Series> {
        let mut palette = palette.to_vec();
        let line = |target: &TargetFacts| {
            let points: Vec<&Point> =
                self.findings.points.iter().filter(|it| it.target == target.name).collect();
            let place = |point: &&Point| Some((f64::from(point.cores), of(point)?));
            let parts = points.split(|point| of(point).is_none()).filter(|part| !part.is_empty());
            let parts = parts.map(|part| part.iter().filter_map(place).collect()).collect();
            let title = target.title();
            Series { label: format!("{title}{suffix}"), color: color_of(&title, &mut palette), kind, parts }
        };
        self.findings.targets.iter().map(line).filter(|series| !series.parts.is_empty()).collect()
    }

    fn row(&self, point: &Point) -> Row {
        let shown = |text: Option<String>| text.unwrap_or_else(|| "–".to_owned());
        let percent = |share: f64| format!("{:.0}", share * 100.0);
        let p99_ms = Figure::of(point.ack_p99_us.iter().flat_map(|it| &it.values).map(|us| us / 1e3));
        let target = self.findings.targets.iter().find(|facts| facts.name == point.target);
        let cells = vec![
            point.cores.to_string(),
            shown(target.map(TargetFacts::title)),
            shown(point.peak_per_s.as_ref().map(Figure::format)),
            shown(point.efficiency.map(percent)),
            shown(point.broker_busy.as_ref().map(|busy| percent(busy.median))),
            shown(point.rate.map(number::plain)),
            shown(p99_ms.as_ref().map(Figure::format)),
            format!("{} of {}", point.counted, point.runs),
            self.remarks(point).join(", "),
        ];
        Row { cells, is_invalid: point.counted == 0 }
    }

    fn remarks(&self, point: &Point) -> Vec<&'static str> {
        let of_cpus = match self.findings.placements.iter().find(|it| it.cores == point.cores) {
            Some(placement) if placement.is_oversubscribed => Some("oversubscribed"),
            Some(placement) if placement.has_siblings => Some("SMT"),
            _ => None,
        };
        let of_runs = LIMITATIONS.iter().filter(|it| (it.applies_to)(point)).map(|it| it.remark);
        of_cpus.into_iter().chain(of_runs).collect()
    }

    fn placement_table(&self) -> Table {
        let row = |it: &Placement| {
            let (broker, generator) = (placement::list(&it.broker_cpus), placement::list(&it.generator_cpus));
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
}

/// A reason why a point's figures may not be the broker's own.
struct Limitation {
    applies_to: fn(&Point) -> bool,
    remark: &'static str,
    warning: &'static str,
}

const LIMITATIONS: &[Limitation] = &[
    Limitation {
        applies_to: |point| point.saturated > 0,
        remark: "generator saturated",
        warning: "The load generator was the limit in peak runs, so the broker's own peak may differ. Leave it \
                  more CPUs with smaller --counts, or change --threads.",
    },
    Limitation {
        applies_to: |point| point.undelivered > 0,
        remark: "consumers behind",
        warning: "In peak runs the consumers received less than 90% of what was acknowledged, so the peak is \
                  that of the writes alone.",
    },
    Limitation {
        applies_to: |point| point.late > 0,
        remark: "generator late",
        warning: "The load generator was late in fixed-rate runs. They are counted, and their latency includes \
                  its delay.",
    },
    Limitation {
        applies_to: Point::is_overloaded,
        remark: "rate not sustained",
        warning: "The fixed rate was not sustained, so latency may grow with the length of the run. Lower it \
                  with --rate.",
    },
];

#[cfg(test)]
mod tests {
    use super::super::{Report, csv, html, markdown};
    use super::*;
    use crate::cores::findings::Sample;
    use crate::cores::tests::placement;
    use crate::partitions::findings::Measurement;

    /// A broker that saturates the generator at 4 cores, and is oversubscribed and overloaded at 8.
    fn report() -> Report {
        let placements =
            vec![placement(2), placement(4), Placement { is_oversubscribed: true, ..placement(8) }];
        let mut findings = CoresResult::new(crate::workload::load("keyed-1k").unwrap(), placements);
        let target = TargetFacts { name: "a".into(), ..TargetFacts::default() };
        for (cores, peak, paced) in [(2, 2000.0, 500.0), (4, 3600.0, 500.0), (8, 4000.0, 400.0)] {
            for (rate, acked_per_s) in [(None, peak), (Some(500.0), paced)] {
                let measurement = Measurement {
                    acked_per_s,
                    ack_p50_us: None,
                    ack_p99_us: rate.map(|_| f64::from(cores) * 1e3),
                    cpu_us_per_record: None,
                    resident_mib: None,
                };
                let sample = Sample {
                    target: "a".into(),
                    cores,
                    rate,
                    measurement: Some(measurement),
                    broker_busy: Some(0.8),
                    is_generator_limited: cores == 4 && rate.is_none(),
                    ..Sample::default()
                };
                findings.add(&target, sample);
            }
        }
        let mut document = serde_json::to_value(findings).unwrap();
        (document["kind"], document["format"]) = ("cores".into(), 1.into());
        document["machine"] = serde_json::to_value(HostFacts::default()).unwrap();
        Report::of(&[("cores.json".to_owned(), document.to_string())])
    }

    #[test]
    fn the_table_has_efficiency_and_names_the_limits() {
        let (text, csv) = (markdown::page(&report()), csv::table(&report()));
        for expected in [
            "| 2 | a, fsync: unknown | 2,000 | 100 | 80 | 500 | 2.00 | 2 of 2 |  |",
            "| 4 | a, fsync: unknown | 3,600 | 90 | 80 | 500 | 4.00 | 2 of 2 | generator saturated |",
            "| 4,000 | 50 | 80 | 500 | 8.00 | 2 of 2 | oversubscribed, rate not sustained |",
            "> Oversubscribed at 8 cores:",
            "> The load generator was the limit in peak runs",
            "--threads. Affected: a at 4 cores.",
            "| 4 | 0-3 | 8-9 |",
        ] {
            assert!(text.contains(expected), "{expected}\n{text}");
        }
        assert!(csv.contains("\"keyed-1k, peak\",a,VALID,,4,3600,,,,,,false,true\n"), "{csv}");
        assert!(csv.contains("\"keyed-1k, paced\",a,VALID,,8,400,,8000,,,500,true,false\n"), "{csv}");
    }

    #[test]
    fn the_plots_have_the_peak_its_linear_guide_and_the_p99() {
        let report = report();
        let [peak, p99] = &report.machines[0].core_sweeps[0].plots(&[], "p")[..] else { panic!("two plots") };
        assert_eq!(peak.series[0].parts, [[(2.0, 2000.0), (4.0, 3600.0), (8.0, 4000.0)]]);
        assert_eq!(peak.series[1].parts, [[(2.0, 2000.0), (4.0, 4000.0), (8.0, 8000.0)]]);
        assert_eq!(p99.series[0].parts, [[(2.0, 2000.0), (4.0, 4000.0), (8.0, 8000.0)]]);
        assert_eq!(html::page(&report).matches("class=\"pt\"").count(), 6);
        assert_eq!(html::picture(&report).unwrap().matches("class=\"pt\"").count(), 3);
    }
}

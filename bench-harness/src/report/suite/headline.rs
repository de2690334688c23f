//! The suite's main picture: the latency and CPU time of its first cases, as bars with their ranges.

use std::fmt::Write as _;

use super::line::Line;
use super::{TARGETS, left_out_p99, shared_conditions, titles, traffic};
use crate::report::plot::wrapped;
use crate::report::table::escaped;
use crate::suite::findings::Findings;
use crate::suite::plan::Case;
use crate::suite::sample::Phase;
use crate::{caveat, number};

const TITLE: &str = "Latency and CPU time (lower is better)";
const PANELS: [&str; 3] = ["ack_p50_us", "ack_p99_us", "cpu_us_per_record"];
const CASES: usize = 2;
const WIDTH: f64 = 720.0;
const MARGIN: f64 = 20.0;
const PANELS_LEFT: f64 = 130.0;
const PANEL_WIDTH: f64 = 192.0;
/// Leaves room for the value after the longest bar.
const BAR_WIDTH_MAX: f64 = 135.0;
const BAR_ROW: f64 = 24.0;
const TEXT_ROW: f64 = 17.0;

/// A drawing that grows downwards.
struct Canvas {
    body: String,
    y: f64,
}

/// The suites must be of the same brokers and machine.
pub(super) fn svg(suites: &[&Findings], style: &str) -> String {
    let mut canvas = Canvas { body: String::new(), y: 28.0 };
    canvas.text("title", MARGIN, canvas.y, TITLE);
    let about = format!(
        "Bars and numbers are medians, and whiskers the range of the rounds, on {} CPUs.",
        suites[0].machine.cpu.logical
    );
    canvas.y += 4.0;
    canvas.note(&format!("{}.", titles(suites[0])));
    canvas.note(&about);
    for findings in suites {
        for case in findings.plan.cases.iter().take(CASES) {
            canvas.case(findings, case);
        }
    }
    let (height, body) = (canvas.y + MARGIN, canvas.body);
    format!(
        "<svg xmlns=\"http://www.w3.org/2000/svg\" viewBox=\"0 0 {WIDTH} {height}\" width=\"{WIDTH}\" height=\"{height}\" \
         role=\"img\" font-family=\"system-ui, sans-serif\">\n<title>{TITLE}</title><desc>{about}</desc>\n\
         <style>\n{style}</style>\n<rect class=\"paper\" width=\"{WIDTH}\" height=\"{height}\" rx=\"6\"/>\n{body}</svg>\n"
    )
}

impl Canvas {
    fn case(&mut self, findings: &Findings, case: &Case) {
        let _ = writeln!(
            self.body,
            "<path class=\"grid\" d=\"M{MARGIN} {}H{}\"/>",
            self.y + 14.0,
            WIDTH - MARGIN
        );
        self.y += 36.0;
        let replicas = findings.replicas(0).filter(|count| Some(*count) == findings.replicas(1));
        let replicas =
            replicas.map(|count| format!(", {}", number::with_noun(count, "replica"))).unwrap_or_default();
        self.text(
            "label",
            MARGIN,
            self.y,
            &format!("{}{replicas}: {}", case.name(), traffic(findings, case)),
        );
        self.y += BAR_ROW;
        for target in TARGETS {
            self.text("label", MARGIN, self.bar_middle(target) + 4.0, findings.name(target));
        }
        for (at, line) in PANELS.iter().filter_map(|key| Line::metric(findings, case, key)).enumerate() {
            self.panel(&line, PANELS_LEFT + PANEL_WIDTH * at as f64);
        }
        self.y += 2.0 * BAR_ROW + 8.0;
        self.note(&shared_conditions(findings, case));
        for target in TARGETS {
            let counted = findings.counted(case, target);
            let caveats = caveat::distinct(counted.iter().flat_map(|it| it.caveats.clone()));
            if !caveats.is_empty() {
                self.note(&format!(
                    "Includes marked runs of {}.",
                    caveat::marked(findings.name(target), &caveats)
                ));
            }
            let all = findings.runs_in(case, target, Phase::Main).len();
            let late = all - counted.len();
            if let Some(p99) = left_out_p99(findings, case, target) {
                self.note(&format!(
                    "Left out for a late generator: {late} of {all} runs of {}, with a p99 of up to {p99}.",
                    findings.name(target)
                ));
            }
        }
    }

    /// Each panel has its own scale, which starts at 0.
    fn panel(&mut self, line: &Line, left: f64) {
        let level = if line.is_firm() && line.leader().is_none() { ": level" } else { "" };
        self.text("tick", left, self.y, &(line.heading() + level));
        let greatest =
            line.figures.iter().flatten().map(|figure| figure.max).fold(f64::MIN_POSITIVE, f64::max);
        for (target, figure) in line.figures.iter().enumerate() {
            let Some(figure) = figure else { continue };
            let [min, median, max] =
                [figure.min, figure.median, figure.max].map(|it| it / greatest * BAR_WIDTH_MAX);
            let y = self.bar_middle(target);
            let _ = writeln!(
                self.body,
                "<g class=\"c{target}\" transform=\"translate({left} {y})\">\
                 <rect class=\"pt bar\" y=\"-9\" width=\"{median:.1}\" height=\"18\"><title>{}</title></rect>\
                 <path class=\"range\" d=\"M{min:.1} -4v8m0 -4H{max:.1}m0 -4v8\"/></g>",
                escaped(&line.cell(target))
            );
            self.text("label", left + max + 6.0, y + 4.0, &number::plain(figure.median));
        }
    }

    fn bar_middle(&self, target: usize) -> f64 {
        self.y + 18.0 + BAR_ROW * target as f64
    }

    fn note(&mut self, note: &str) {
        for line in wrapped(note) {
            self.y += TEXT_ROW;
            self.text("tick", MARGIN, self.y, &line);
        }
    }

    fn text(&mut self, class: &str, x: f64, y: f64, text: &str) {
        let _ =
            writeln!(self.body, "<text class=\"{class}\" x=\"{x:.1}\" y=\"{y:.1}\">{}</text>", escaped(text));
    }
}

//! Draws line plots and bar charts as SVG. Colors come from the style sheet, so one drawing serves both light
//! and dark mode.

use std::fmt::Write as _;

use super::table::{escaped, html_notes};
use crate::number;

/// A line plot.
pub(super) struct Plot {
    /// Unique in the page.
    pub(super) id: String,
    pub(super) title: String,
    /// The description for screen readers.
    pub(super) about: String,
    /// The lines below the legend, which state each target's conditions.
    pub(super) notes: Vec<String>,
    pub(super) x: Axis,
    pub(super) y: Axis,
    pub(super) series: Vec<Series>,
}

/// Maps values to positions.
pub(super) struct Axis {
    pub(super) label: String,
    pub(super) is_log: bool,
    pub(super) from: f64,
    pub(super) to: f64,
    /// The values and labels of the grid lines.
    pub(super) ticks: Vec<(f64, String)>,
    /// Formats a value for a marker's tooltip.
    pub(super) format: fn(f64) -> String,
}

pub(super) struct Series {
    pub(super) label: String,
    /// The index of the color and of the marker shape.
    pub(super) color: usize,
    pub(super) kind: Kind,
    /// Line segments, with a gap between them.
    pub(super) parts: Vec<Vec<(f64, f64)>>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Kind {
    /// A line with markers.
    Main,
    /// A thin line without markers, for another run of the same target.
    Faint,
    /// A dotted line with markers.
    Dotted,
    /// A thin reference line that is not a measurement.
    Guide,
    /// Crosses without a line, for invalid or marked runs.
    Invalid,
}

const WIDTH: f64 = 720.0;
const HEIGHT: f64 = 360.0;
const LEFT: f64 = 74.0;
const RIGHT: f64 = 686.0;
const TOP: f64 = 14.0;
const BOTTOM: f64 = 310.0;
/// In a standalone SVG, the height of the title and of each legend row.
const HEAD: f64 = 36.0;
const NAME_ROW: f64 = 22.0;
const NOTE_ROW: f64 = 17.0;
/// The longest line of a note that fits, even in a wide font.
const NOTE_CHARS_MAX: usize = 96;
/// The longest label that fits in a legend with two columns.
const HALF_ROW_CHARS_MAX: usize = 36;
/// More markers would hide the line.
const MARKS_MAX: usize = 150;
const COLORS: usize = 6;

impl Axis {
    pub(super) fn log(label: &str, values: impl Iterator<Item = f64>, format: fn(f64) -> String) -> Self {
        let (least, greatest) = values
            .filter(|it| *it > 0.0 && it.is_finite())
            .fold((f64::INFINITY, 0.0), |(least, greatest), it| (it.min(least), it.max(greatest)));
        let (least, greatest) = if greatest > 0.0 { (least, greatest) } else { (1.0, 10.0) };
        let low = (least.log10() + 1e-9).floor() as i32;
        let high = ((greatest.log10() - 1e-9).ceil() as i32).max(low + 1);
        let steps: &[f64] = if high - low <= 2 { &[1.0, 2.0, 5.0] } else { &[1.0] };
        let to = 10f64.powi(high);
        let values = (low..=high).flat_map(|decade| steps.iter().map(move |step| step * 10f64.powi(decade)));
        let ticks = values.filter(|it| *it <= to * 1.001).map(|it| (it, format(it))).collect();
        Self { label: label.to_owned(), is_log: true, from: 10f64.powi(low), to, ticks, format }
    }

    /// A logarithmic axis with grid lines exactly at `values`, which must be ascending.
    pub(super) fn log_at(label: &str, values: &[f64], format: fn(f64) -> String) -> Self {
        const MARGIN: f64 = 1.25;
        let (least, greatest) = (values.first().unwrap_or(&1.0), values.last().unwrap_or(&1.0));
        let ticks = values.iter().map(|it| (*it, format(*it))).collect();
        Self {
            label: label.to_owned(),
            is_log: true,
            from: least / MARGIN,
            to: greatest * MARGIN,
            ticks,
            format,
        }
    }

    /// A linear axis that starts at 0.
    pub(super) fn linear(label: &str, greatest: f64, format: fn(f64) -> String) -> Self {
        let greatest = if greatest > 0.0 && greatest.is_finite() { greatest } else { 1.0 };
        let rough = greatest / 5.0;
        let decade = 10f64.powf(rough.log10().floor());
        let step = [1.0, 2.0, 5.0, 10.0].map(|it| it * decade).into_iter().find(|it| *it >= rough * 0.999);
        let step = step.unwrap_or(decade * 10.0);
        let count = (greatest / step - 1e-9).ceil().max(1.0);
        let ticks = (0..=count as u32).map(|n| f64::from(n) * step).map(|it| (it, format(it))).collect();
        Self { label: label.to_owned(), is_log: false, from: 0.0, to: step * count, ticks, format }
    }

    /// A percentile axis on which each step adds a nine (90, 99, 99.9).
    pub(super) fn nines(end: f64) -> Self {
        let end = end.max(1.0);
        let mut ticks = vec![(0.0, "0 %".to_owned()), (2f64.log10(), "50 %".to_owned())];
        ticks.extend((1..=end as u32).map(|nines| (f64::from(nines), percentile(f64::from(nines)))));
        Self {
            label: "percentile of records".to_owned(),
            is_log: false,
            from: 0.0,
            to: end,
            ticks,
            format: percentile,
        }
    }

    /// A value's position on the axis, from 0 to 1; outside that range if the value is off the axis.
    fn share(&self, value: f64) -> f64 {
        match self.is_log {
            true => (value / self.from).log10() / (self.to / self.from).log10(),
            false => (value - self.from) / (self.to - self.from),
        }
    }
}

fn percentile(nines: f64) -> String {
    let left = 100.0 * 10f64.powf(-nines);
    let decimals = (nines - 2.0 - 1e-9).ceil().max(0.0) as usize;
    format!("{:.decimals$} %", 100.0 - left)
}

impl Plot {
    pub(super) fn svg(&self) -> String {
        let mut out = open_figure(&self.id, &self.title, &self.about, HEIGHT);
        self.draw(&mut out);
        out.push_str("</svg>\n");
        self.legend(&mut out);
        out.push_str(&html_notes(&self.notes));
        out.push_str("</figure>\n");
        out
    }

    /// Renders a standalone SVG with title and legend, which follows the viewer's color scheme.
    pub(super) fn file(&self, style: &str) -> String {
        let named: Vec<_> = self.series.iter().filter(|it| it.kind != Kind::Faint).collect();
        let columns =
            if named.iter().all(|it| it.label.chars().count() <= HALF_ROW_CHARS_MAX) { 2 } else { 1 };
        let rows = named.len().div_ceil(columns) as f64;
        let notes: Vec<String> = self.notes.iter().flat_map(|note| wrapped(note)).collect();
        let notes_top = HEIGHT + rows * NAME_ROW + 10.0;
        let height = HEAD + notes_top + notes.len() as f64 * NOTE_ROW;
        let mut out = format!(
            "<svg xmlns=\"http://www.w3.org/2000/svg\" viewBox=\"0 -{HEAD} {WIDTH} {height}\" width=\"{WIDTH}\" \
             height=\"{height}\" role=\"img\" font-family=\"system-ui, sans-serif\">\n<title>{}</title><desc>{}</desc>\n\
             <style>\n{style}</style>\n<rect class=\"paper\" y=\"-{HEAD}\" width=\"{WIDTH}\" height=\"{height}\" rx=\"6\"/>\n\
             <text class=\"title\" x=\"{:.1}\" y=\"-10\" text-anchor=\"middle\">{}</text>\n",
            escaped(&self.title),
            escaped(&self.about),
            WIDTH / 2.0,
            escaped(&self.title)
        );
        self.draw(&mut out);
        let step = (RIGHT - LEFT) / columns as f64;
        for (at, series) in named.into_iter().enumerate() {
            let x = LEFT + step * (at % columns) as f64;
            let y = HEIGHT + NAME_ROW * (at / columns) as f64;
            let _ = writeln!(
                out,
                "<g class=\"{}\" transform=\"translate({x:.1} {y:.1})\">{}<text class=\"label\" x=\"34\" y=\"10.5\">{}</text></g>",
                class_of(series),
                sample(series),
                escaped(&series.label)
            );
        }
        for (at, line) in notes.iter().enumerate() {
            let y = notes_top + NOTE_ROW * at as f64;
            let _ = writeln!(out, "<text class=\"tick\" x=\"{LEFT}\" y=\"{y:.1}\">{}</text>", escaped(line));
        }
        out.push_str("</svg>\n");
        out
    }

    fn draw(&self, out: &mut String) {
        self.grid(out);
        let mut layers: Vec<&Series> = self.series.iter().collect();
        layers.sort_by_key(|it| (it.kind == Kind::Invalid, it.kind == Kind::Main));
        for series in layers {
            self.draw_series(series, out);
        }
    }

    /// The number of markers drawn.
    #[cfg(test)]
    pub(super) fn marks(&self) -> usize {
        self.svg().matches("class=\"pt\"").count()
    }

    fn grid(&self, out: &mut String) {
        for (value, label) in &self.x.ticks {
            let x = self.x_of(*value);
            let _ = writeln!(
                out,
                "<path class=\"grid\" d=\"M{x:.1} {TOP}V{BOTTOM}\"/><text class=\"tick\" x=\"{x:.1}\" y=\"{:.1}\" \
                 text-anchor=\"middle\">{}</text>",
                BOTTOM + 18.0,
                escaped(label)
            );
        }
        for (value, label) in &self.y.ticks {
            let y = self.y_of(*value);
            let _ = writeln!(
                out,
                "<path class=\"grid\" d=\"M{LEFT} {y:.1}H{RIGHT}\"/><text class=\"tick\" x=\"{:.1}\" y=\"{:.1}\" \
                 text-anchor=\"end\">{}</text>",
                LEFT - 8.0,
                y + 4.0,
                escaped(label)
            );
        }
        let _ = writeln!(
            out,
            "<text class=\"label\" x=\"{:.1}\" y=\"{:.1}\" text-anchor=\"middle\">{}</text>\n\
             <text class=\"label\" transform=\"translate(14 {:.1}) rotate(-90)\" text-anchor=\"middle\">{}</text>",
            f64::midpoint(LEFT, RIGHT),
            HEIGHT - 8.0,
            escaped(&self.x.label),
            f64::midpoint(TOP, BOTTOM),
            escaped(&self.y.label)
        );
    }

    fn draw_series(&self, series: &Series, out: &mut String) {
        let count: usize = series.parts.iter().map(Vec::len).sum();
        let _ = writeln!(
            out,
            "<g class=\"s {}\" data-series=\"{}\" data-points=\"{count}\">",
            class_of(series),
            escaped(&series.label)
        );
        if series.kind != Kind::Invalid {
            for part in series.parts.iter().filter(|part| part.len() > 1) {
                let places: Vec<String> =
                    part.iter().map(|(x, y)| format!("{:.1} {:.1}", self.x_of(*x), self.y_of(*y))).collect();
                let _ = writeln!(out, "<path class=\"ln\" d=\"M{}\"/>", places.join("L"));
            }
        }
        let has_marks = !matches!(series.kind, Kind::Faint | Kind::Guide);
        for part in series.parts.iter().filter(|part| has_marks && (count <= MARKS_MAX || part.len() == 1)) {
            for (x, y) in part {
                self.mark(series, *x, *y, out);
            }
        }
        out.push_str("</g>\n");
    }

    fn mark(&self, series: &Series, x: f64, y: f64, out: &mut String) {
        let _ = writeln!(
            out,
            "<path class=\"pt\" d=\"M{:.1} {:.1}{}\"><title>{}: {}, {}</title></path>",
            self.x_of(x),
            self.y_of(y),
            shape(series),
            escaped(&series.label),
            escaped(&(self.x.format)(x)),
            escaped(&(self.y.format)(y))
        );
    }

    fn legend(&self, out: &mut String) {
        out.push_str("<ul class=\"legend\">\n");
        for series in self.series.iter().filter(|it| it.kind != Kind::Faint) {
            let _ = writeln!(
                out,
                "<li class=\"{}\"><svg viewBox=\"0 0 26 12\" aria-hidden=\"true\">{}</svg>{}</li>",
                class_of(series),
                sample(series),
                escaped(&series.label)
            );
        }
        out.push_str("</ul>\n");
    }

    fn x_of(&self, value: f64) -> f64 {
        LEFT + self.x.share(value).clamp(0.0, 1.0) * (RIGHT - LEFT)
    }

    fn y_of(&self, value: f64) -> f64 {
        BOTTOM - self.y.share(value).clamp(0.0, 1.0) * (BOTTOM - TOP)
    }
}

/// The parts of a line, which has a gap wherever a point is missing.
pub(super) fn segments(points: impl Iterator<Item = Option<(f64, f64)>>) -> Vec<Vec<(f64, f64)>> {
    let points = Vec::from_iter(points);
    let parts = points.split(Option::is_none).filter(|part| !part.is_empty());
    parts.map(|part| part.iter().flatten().copied().collect()).collect()
}

pub(super) fn points(series: &[Series]) -> impl Iterator<Item = (f64, f64)> {
    series.iter().flat_map(|it| it.parts.iter().flatten().copied())
}

pub(super) fn heights(series: &[Series]) -> impl Iterator<Item = f64> {
    points(series).map(|(_, y)| y)
}

fn open_figure(id: &str, title: &str, about: &str, height: f64) -> String {
    let [id, title, about] = [id, title, about].map(escaped);
    format!(
        "<figure class=\"plot\" id=\"{id}\">\n<figcaption>{title}</figcaption>\n\
        <svg viewBox=\"0 0 {WIDTH} {height}\" role=\"img\" aria-labelledby=\"{id}-t {id}-d\">\n\
        <title id=\"{id}-t\">{title}</title><desc id=\"{id}-d\">{about}</desc>\n"
    )
}

/// Breaks a note into lines, which SVG does not do.
pub(super) fn wrapped(note: &str) -> Vec<String> {
    let mut lines: Vec<String> = Vec::new();
    for word in note.split(' ') {
        match lines.last_mut() {
            Some(line) if line.chars().count() + word.chars().count() < NOTE_CHARS_MAX => {
                line.extend([" ", word])
            }
            _ => lines.push(word.to_owned()),
        }
    }
    lines
}

/// The CSS classes of a series and of its legend entry.
fn class_of(series: &Series) -> String {
    let class = match series.kind {
        Kind::Dotted => "dotted",
        Kind::Guide => "guide",
        Kind::Invalid => "crosses",
        Kind::Faint => "faint",
        Kind::Main => "main",
    };
    format!("c{} {class}", series.color % COLORS)
}

/// The symbol of a series' legend entry, 26 by 12 units.
fn sample(series: &Series) -> String {
    let line = if series.kind == Kind::Invalid { "" } else { "<path class=\"ln\" d=\"M0 6H26\"/>" };
    match series.kind {
        Kind::Guide => line.to_owned(),
        _ => format!("{line}<path class=\"sample\" d=\"M13 6{}\"/>", shape(series)),
    }
}

/// The marker shape, so that series differ by more than color.
fn shape(series: &Series) -> &'static str {
    if series.kind == Kind::Invalid {
        return "m-4 -4l8 8m0 -8l-8 8";
    }
    match series.color % COLORS {
        0 => "m-3 0a3 3 0 1 0 6 0a3 3 0 1 0 -6 0",
        1 => "m-3 -3h6v6h-6z",
        2 => "m0 -4l4 4l-4 4l-4 -4z",
        3 => "m0 -4l4 7h-8z",
        4 => "m0 4l-4 -7h8z",
        _ => "m-4 -1h3v-3h2v3h3v2h-3v3h-2v-3h-3z",
    }
}

/// A horizontal bar with two stacked parts.
pub(super) struct Bar {
    pub(super) label: String,
    pub(super) color: usize,
    /// The name and length of each part.
    pub(super) parts: [(&'static str, f64); 2],
    /// The minimum and maximum total over all runs.
    pub(super) range: (f64, f64),
}

pub(super) fn bars(id: &str, title: &str, about: &str, unit: &str, bars: &[Bar], notes: &[String]) -> String {
    const ROW: f64 = 54.0;
    let greatest =
        bars.iter().map(|bar| bar.range.1.max(bar.parts[0].1 + bar.parts[1].1)).fold(0.0, f64::max);
    let axis = Axis::linear(unit, greatest, number::count);
    let height = ROW * bars.len() as f64 + 50.0;
    let end = height - 44.0;
    let place = |value: f64| LEFT + axis.share(value).clamp(0.0, 1.0) * (RIGHT - LEFT - 60.0);
    let mut out = open_figure(id, title, about, height);
    for (value, label) in &axis.ticks {
        let x = place(*value);
        let _ = writeln!(
            out,
            "<path class=\"grid\" d=\"M{x:.1} 4V{end:.1}\"/><text class=\"tick\" x=\"{x:.1}\" y=\"{:.1}\" \
             text-anchor=\"middle\">{label}</text>",
            end + 16.0
        );
    }
    for (row, bar) in bars.iter().enumerate() {
        draw_bar(bar, ROW * row as f64, place, &mut out);
    }
    let _ = writeln!(
        out,
        "<text class=\"label\" x=\"{:.1}\" y=\"{:.1}\" text-anchor=\"middle\">{}</text>\n</svg>\n{}</figure>",
        f64::midpoint(LEFT, RIGHT),
        height - 8.0,
        escaped(unit),
        html_notes(notes)
    );
    out
}

fn draw_bar(bar: &Bar, top: f64, place: impl Fn(f64) -> f64, out: &mut String) {
    let [(first, user), (second, system)] = bar.parts;
    let (start, middle, stop) = (place(0.0), place(user), place(user + system));
    let total = user + system;
    let _ = writeln!(
        out,
        "<g class=\"s c{}\"><text class=\"tick\" x=\"{start:.1}\" y=\"{:.1}\">{}</text>\n\
         <rect class=\"pt bar\" x=\"{start:.1}\" y=\"{:.1}\" width=\"{:.1}\" height=\"18\"><title>{first}: {}</title></rect>\n\
         <rect class=\"pt bar second\" x=\"{middle:.1}\" y=\"{:.1}\" width=\"{:.1}\" height=\"18\"><title>{second}: {}</title></rect>",
        bar.color % COLORS,
        top + 18.0,
        escaped(&bar.label),
        top + 25.0,
        (middle - start).max(0.0),
        number::plain(user),
        top + 25.0,
        (stop - middle).max(0.0),
        number::plain(system),
    );
    let (least, greatest) = (place(bar.range.0), place(bar.range.1));
    let y = top + 34.0;
    let _ = writeln!(
        out,
        "<path class=\"range\" d=\"M{least:.1} {y:.1}H{greatest:.1}m0 -4v8M{least:.1} {:.1}v8\"/>\
         <text class=\"tick\" x=\"{:.1}\" y=\"{:.1}\">{}</text></g>",
        y - 4.0,
        greatest.max(stop) + 6.0,
        y + 4.0,
        number::plain(total)
    );
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn log_axes_reach_over_all_values_and_no_further_than_a_decade() {
        let axis = Axis::log("t", [12.0, 0.0, 3400.0].into_iter(), number::time);
        assert_eq!((axis.from, axis.to), (10.0, 10_000.0));
        let labels: Vec<&str> = axis.ticks.iter().map(|(_, labels)| labels.as_str()).collect();
        assert_eq!(labels, ["10 µs", "100 µs", "1 ms", "10 ms"]);
        assert!((axis.share(10.0)).abs() < 1e-9 && (axis.share(10_000.0) - 1.0).abs() < 1e-9);
        let narrow = Axis::log("t", [100.0].into_iter(), number::time);
        assert_eq!((narrow.from, narrow.to), (100.0, 1000.0));
        assert_eq!(narrow.ticks.len(), 4);
        let nothing = Axis::log("t", std::iter::empty(), number::time);
        assert_eq!((nothing.from, nothing.to), (1.0, 10.0));
    }

    #[test]
    fn linear_axes_have_round_steps() {
        let check = |greatest: f64, to: f64, ticks: usize| {
            let axis = Axis::linear("n", greatest, number::count);
            assert!((axis.to - to).abs() < to * 1e-9, "{greatest}: {}", axis.to);
            assert_eq!(axis.ticks.len(), ticks, "{greatest}");
        };
        check(100_000.0, 100_000.0, 6);
        check(73.0, 80.0, 5);
        check(0.0, 1.0, 6);
        check(1.0, 1.0, 6);
    }

    #[test]
    fn percentiles_are_named_by_their_nines() {
        for (nines, expected) in
            [(0.0, "0 %"), (1.0, "90 %"), (2.0, "99 %"), (3.0, "99.9 %"), (4.5, "99.997 %")]
        {
            assert_eq!(percentile(nines), expected);
        }
    }

    #[test]
    fn long_labels_get_a_legend_row_each() {
        let second_entry = |label: &str| {
            let series = || Series { label: label.into(), color: 0, kind: Kind::Main, parts: Vec::new() };
            let axis = || Axis::linear("n", 1.0, number::plain);
            let (id, title, about, notes) = Default::default();
            let file =
                Plot { id, title, about, notes, x: axis(), y: axis(), series: vec![series(), series()] }
                    .file("");
            file.rsplit("translate(").next().unwrap().split(')').next().unwrap().to_owned()
        };
        assert_eq!(second_entry("bare disk: p50"), "380.0 360.0");
        assert_eq!(second_entry("millstream 0.2.0, fsync: every-ack: p50"), "74.0 382.0");
    }

    #[test]
    fn gaps_are_not_bridged_and_markers_are_clamped() {
        let parts = vec![vec![(0.0, 10.0), (1.0, 20.0)], vec![(3.0, 1e9)]];
        let series = Series { label: "a <b>".into(), color: 7, kind: Kind::Main, parts };
        let plot = Plot {
            id: "p".into(),
            title: "t & u".into(),
            about: "d".into(),
            notes: Vec::new(),
            x: Axis::linear("x", 3.0, number::plain),
            y: Axis::log("y", [10.0, 100.0].into_iter(), number::time),
            series: vec![series],
        };
        let svg = plot.svg();
        assert_eq!((plot.marks(), svg.matches("class=\"ln\" d=\"M74").count()), (3, 1));
        assert!(
            svg.contains("a &lt;b&gt;") && svg.contains("t &amp; u") && svg.contains("class=\"s c1 main\"")
        );
        assert!(!svg.contains("NaN") && !svg.contains("inf"));
        assert!(
            svg.contains(&format!("M{RIGHT:.1} {TOP:.1}")),
            "a value beyond the axis must be clamped to its end:\n{svg}"
        );
    }
}

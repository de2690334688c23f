//! Draws the sweep in SVG: a column per device, with the peak above the latency. All axes are logarithmic.

use super::load::{KEYED, STICKY, Workload};

pub(super) const CORES: [usize; 7] = [1, 2, 4, 8, 16, 32, 64];
pub(super) const WORKLOADS: [Workload; 2] = [STICKY, KEYED];
const COLORS: [&str; 2] = ["#0b6bcb", "#c2410c"];
const PANEL_WIDTH: f64 = 300.0;
const PANEL_HEIGHT: f64 = 160.0;

/// The predictions for one device.
pub(super) struct Curves {
    pub(super) device: &'static str,
    pub(super) fixed_mb_per_s: f64,
    /// By workload and number of cores.
    pub(super) points: [[Point; CORES.len()]; WORKLOADS.len()],
}

#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) struct Point {
    pub(super) peak_mb_per_s: f64,
    pub(super) p99_ms: f64,
}

pub(super) fn draw(devices: &[Curves; 2]) -> String {
    let mut parts = vec![
        r#"<svg xmlns="http://www.w3.org/2000/svg" viewBox="0 0 760 510" font-family="sans-serif" font-size="12">"#
            .to_owned(),
        r#"<rect width="760" height="510" fill="white"/>"#.to_owned(),
        text((20.0, 24.0), r#"font-size="15" font-weight="bold""#, "Simulated, not measured: one broker by cores"),
    ];
    for (at, (workload, color)) in WORKLOADS.iter().zip(COLORS).enumerate() {
        let name = format!("● {} producers", workload.name);
        parts.push(text((510.0 + 120.0 * at as f64, 24.0), &format!(r#"fill="{color}""#), &name));
    }
    for (column, curves) in devices.iter().enumerate() {
        let (left, Curves { device, fixed_mb_per_s, .. }) = (60.0 + 375.0 * column as f64, curves);
        parts.extend(panel((left, 70.0), &format!("{device}: peak MB/s"), curves, |it| it.peak_mb_per_s));
        let title = format!("{device}: p99 in ms at {fixed_mb_per_s} MB/s");
        parts.extend(panel((left, 305.0), &title, curves, |it| it.p99_ms));
    }
    parts.join("\n") + "\n</svg>\n"
}

fn panel((left, top): (f64, f64), title: &str, curves: &Curves, value: fn(&Point) -> f64) -> Vec<String> {
    let values = curves.points.iter().flatten().map(|it| value(it).log10());
    let low = values.clone().fold(f64::MAX, f64::min).floor() as i32;
    let high = values.fold(f64::MIN, f64::max).floor() as i32 + 1;
    let x = |at: usize| left + PANEL_WIDTH * at as f64 / (CORES.len() - 1) as f64;
    let y = |value: f64| top + PANEL_HEIGHT * (f64::from(high) - value.log10()) / f64::from(high - low);
    let mut parts = vec![text((left, top - 14.0), r#"font-weight="bold""#, title)];
    let ticks = (low..=high).flat_map(|power| [1, 2, 5].map(|digit| format!("{digit}e{power}")));
    for tick in ticks.take(3 * (high - low) as usize + 1).filter_map(|it| it.parse().ok()) {
        parts.push(format!(r##"<path d="M{left} {:.1}h{PANEL_WIDTH}" stroke="#ddd"/>"##, y(tick)));
        parts.push(text((left - 8.0, y(tick) + 4.0), r#"text-anchor="end""#, &tick.to_string()));
    }
    let centered = |x, y, label: &str| text((x, top + PANEL_HEIGHT + y), r#"text-anchor="middle""#, label);
    parts.extend(CORES.iter().enumerate().map(|(at, cores)| centered(x(at), 16.0, &cores.to_string())));
    parts.push(centered(left + PANEL_WIDTH / 2.0, 32.0, "cores"));
    for (points, color) in curves.points.iter().zip(COLORS) {
        let points = points.iter().enumerate().map(|(at, it)| format!("{:.1},{:.1}", x(at), y(value(it))));
        let points = points.collect::<Vec<_>>().join(" ");
        parts.push(format!(r#"<polyline points="{points}" fill="none" stroke="{color}" stroke-width="2"/>"#));
    }
    parts
}

fn text((x, y): (f64, f64), attributes: &str, text: &str) -> String {
    format!(r#"<text x="{x:.1}" y="{y:.1}" {attributes}>{text}</text>"#)
}

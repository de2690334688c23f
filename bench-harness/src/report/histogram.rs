//! Decodes the latency histograms in result files into curves for plotting.

use hdrhistogram::Histogram;

use crate::latency;
use crate::result::Percentiles;

/// Points per decade ("nine") of the percentile axis.
const STEPS: f64 = 10.0;
const NS_PER_US: f64 = 1000.0;
/// Stored percentiles and their histogram come from the same samples, so they may differ only by the bucket
/// width.
pub(super) const TOLERANCE: f64 = 0.01;

/// Latency by percentile, as (number of nines, microseconds). The last point is the maximum.
#[derive(Clone, Debug, PartialEq)]
pub(super) struct Curve(pub(super) Vec<(f64, f64)>);

/// Returns `None` if the histogram has no samples.
pub(super) fn curve(percentiles: &Percentiles) -> Result<Option<Curve>, String> {
    if percentiles.count == 0 {
        return Ok(None);
    }
    let histogram = latency::decode(&percentiles.histogram)?;
    check_percentiles(percentiles, &histogram)?;
    let end = (histogram.len() as f64).log10();
    let steps = (end * STEPS + 1e-9).floor() as u32;
    let mut points: Vec<(f64, f64)> = (0..=steps)
        .map(|step| f64::from(step) / STEPS)
        .map(|nines| (nines, histogram.value_at_quantile(1.0 - 10f64.powf(-nines)) as f64 / NS_PER_US))
        .collect();
    let last = (end, histogram.max() as f64 / NS_PER_US);
    match points.last_mut() {
        Some(point) if end - point.0 < 1e-9 => *point = last,
        _ => points.push(last),
    }
    Ok(Some(Curve(points)))
}

/// Checks the stored percentiles against the histogram. A mismatch means that the file was edited or written
/// incorrectly.
fn check_percentiles(percentiles: &Percentiles, histogram: &Histogram<u64>) -> Result<(), String> {
    if histogram.len() != percentiles.count {
        return Err(format!("its histogram holds {} records, not {}", histogram.len(), percentiles.count));
    }
    let named = [
        ("p50", 0.5, percentiles.p50_us),
        ("p99", 0.99, percentiles.p99_us),
        ("p99.9", 0.999, percentiles.p99_9_us),
        ("max", 1.0, percentiles.max_us),
    ];
    for (name, quantile, figure) in named {
        let us = histogram.value_at_quantile(quantile) as f64 / NS_PER_US;
        if (us - figure).abs() > TOLERANCE * us.max(1.0) {
            return Err(format!("its {name} is {figure} µs, but {us} µs in its histogram"));
        }
    }
    Ok(())
}

//! Predicts the peak throughput, and the latency at a fixed load, for each number of cores.

use super::Model;
use super::device::{CLOUD_VOLUME, Device, NVME};
use super::load::{Phase, Workload};
use super::plot::{self, CORES, Curves, Point, WORKLOADS};

/// Each with a load in MB/s that one core sustains.
const DEVICES: [(&str, Device, f64); 2] = [("NVMe", NVME, 100.0), ("3,000 IOPS", CLOUD_VOLUME, 25.0)];
/// 512 MiB, which is twice what the tails of all partitions can hold.
const REQUESTS: u64 = 32 << 10;

/// Prints each prediction to standard error, and returns their plot in SVG.
pub fn run() -> String {
    eprintln!("{:<11}{:<9}cores  peak MB/s  p99 ms", "device", "workload");
    let curves = |(name, device, fixed_mb_per_s)| {
        let point = |workload: Workload, cores| {
            let it = predict(&Model::start(cores, device, workload), fixed_mb_per_s, REQUESTS);
            eprintln!("{name:<11}{:<9}{cores:5}{:11.0}{:8.2}", workload.name, it.peak_mb_per_s, it.p99_ms);
            it
        };
        let points = WORKLOADS.map(|workload| CORES.map(|cores| point(workload, cores)));
        Curves { device: name, fixed_mb_per_s, points }
    };
    plot::draw(&std::thread::scope(|scope| {
        DEVICES.map(|it| scope.spawn(move || curves(it))).map(|it| it.join().expect("the model runs"))
    }))
}

/// The first half of each load is its warm-up.
pub(super) fn predict(model: &Model, fixed_mb_per_s: f64, requests: u64) -> Point {
    let measure = |mb_per_s, requests| {
        model.measure(Phase { mb_per_s, requests });
        model.measure(Phase { mb_per_s, requests }).0
    };
    let peak_mb_per_s = measure(None, requests).mb_per_s;
    let paced = measure(Some(fixed_mb_per_s), requests / 4);
    assert!(paced.mb_per_s > 0.9 * fixed_mb_per_s, "the fixed load is not sustained: {paced:?}");
    Point { peak_mb_per_s, p99_ms: paced.p99_ms }
}

//! Puts the same loads on a real broker and on the model. The first three workloads isolate the costs of
//! requests, batches and bytes, and are those that most costs were fitted to. The others show the error.

use std::net::SocketAddr;
use std::sync::{Arc, mpsc};

use reactor::{Pin, Plan};
use storage::disk::LocalFuture;

use super::Model;
pub use super::device::Device;
use super::load::{KEYED, Load, Measurement, Phase, STICKY, Workload};

/// Each with its number of requests per phase, and a light and a moderate load in MB/s.
const CASES: [(Workload, u64, [f64; 2]); 5] = [
    (Workload { name: "requests", batches: 1, records_per_batch: 1 }, 20_000, [5.0, 15.0]),
    (Workload { name: "batches", batches: 64, records_per_batch: 1 }, 2500, [25.0, 60.0]),
    (Workload { name: "bytes", batches: 1, records_per_batch: 128 }, 2500, [60.0, 150.0]),
    (STICKY, 10_000, [25.0, 60.0]),
    (KEYED, 10_000, [25.0, 60.0]),
];

/// A running broker with default settings, on this machine.
#[derive(Clone, Copy)]
pub struct RealBroker {
    pub address: SocketAddr,
    pub pid: u64,
    pub cores: usize,
    pub device: Device,
}

/// Prints a line of CSV per workload and load. Writes about 3 GB to the broker.
pub fn run(broker: RealBroker) {
    println!(
        "workload,offered_mb_per_s,real_mb_per_s,mb_per_s,real_cpu_us,cpu_us,real_p50_ms,p50_ms,real_p99_ms,\
         p99_ms,batches,kib,messages,wakeups,transfers"
    );
    for (workload, requests, [light, moderate]) in CASES {
        // The first phase is the warm-up.
        let phases = [None, None, Some(light), Some(moderate)].map(|mb_per_s| Phase { mb_per_s, requests });
        let measured = measure_real(broker, workload, phases);
        let model = Model::start(broker.cores, broker.device, workload);
        let predicted = phases.map(|phase| model.measure(phase));
        for ((phase, (real, cpu_us)), (it, work)) in phases.iter().zip(measured).zip(predicted).skip(1) {
            let cpu_us = [cpu_us, work.cpu_ns() / 1000].map(|total| total as f64 / requests as f64);
            let counts = [
                work.batches,
                work.appended_bytes / 1024,
                work.message_ends / 2,
                work.wakeups,
                work.transfers,
            ];
            let figures = [
                real.mb_per_s,
                it.mb_per_s,
                cpu_us[0],
                cpu_us[1],
                real.p50_ms,
                it.p50_ms,
                real.p99_ms,
                it.p99_ms,
            ];
            let figures = figures.into_iter().chain(counts.map(|total| total as f64 / requests as f64));
            let offered = phase.mb_per_s.map_or("peak".to_owned(), |rate| rate.to_string());
            println!(
                "{},{offered},{}",
                workload.name,
                figures.map(|it| format!("{it:.2}")).collect::<Vec<_>>().join(",")
            );
        }
    }
}

/// Also returns the broker's CPU time in each phase, in microseconds.
fn measure_real(broker: RealBroker, workload: Workload, phases: [Phase; 4]) -> Vec<(Measurement, u64)> {
    let (sender, results) = mpsc::channel();
    let main = move || -> LocalFuture<'static, ()> {
        let sender = sender.clone();
        Box::pin(async move {
            let load = Load::prepare(broker.address, workload).await;
            for phase in phases {
                let before_us = cpu_us(broker.pid);
                let measurement = load.clone().measure(phase).await;
                sender.send((measurement, cpu_us(broker.pid) - before_us)).expect("the caller waits");
            }
        })
    };
    let runtime = reactor::start(Plan { pin: Pin::Off, ..Plan::new(1, Vec::new()) }, Arc::new(main));
    runtime.and_then(reactor::Runtime::join).expect("the producers finish");
    results.try_iter().collect()
}

fn cpu_us(pid: u64) -> u64 {
    let stat = std::fs::read_to_string(format!("/proc/{pid}/stat")).expect("the broker runs");
    let user_and_system = stat.rsplit(')').next().unwrap_or_default().split_whitespace().skip(11).take(2);
    user_and_system.map(|ticks| 10_000 * ticks.parse::<u64>().expect("a number of ticks")).sum()
}

//! Results of `raw disk` and `raw echo`: the hardware baseline that brokers on the same host are compared
//! with.

use serde::Deserialize;

use super::table::{Column, Row, Table};
use crate::heading;
use crate::machine::HostFacts;
use crate::number;

#[derive(Clone, Debug, Deserialize)]
pub(super) struct Probe {
    #[serde(skip)]
    pub(super) file: String,
    kind: Kind,
    machine: HostFacts,
    rows: Vec<Case>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
enum Kind {
    #[serde(rename = "raw-disk")]
    Disk,
    #[serde(rename = "raw-echo")]
    Echo,
}

/// One case of a probe.
#[derive(Clone, Debug, Deserialize)]
struct Case {
    bytes: u64,
    depth: u64,
    /// `raw disk` only: each write is synced before it completes.
    dsync: Option<bool>,
    prewritten: Option<bool>,
    /// `raw echo` only.
    connections: Option<u64>,
    p50_us: f64,
    p99_us: f64,
    max_us: f64,
    per_s: f64,
    mib_per_s: f64,
}

/// A hardware baseline by which a broker metric is divided.
pub(super) struct Baseline {
    pub(super) name: String,
    pub(super) unit: &'static str,
    /// The metric's CSV column name.
    pub(super) of: &'static str,
    pub(super) divisor: f64,
}

impl Probe {
    pub(super) fn read(file: &str, value: &serde_json::Value) -> Result<Self, String> {
        Ok(Self { file: file.to_owned(), ..heading::parse(value, "a probe's result")? })
    }

    /// Whether this probe applies to a host. A disk probe also requires the same disk.
    pub(super) fn applies_to(&self, facts: &HostFacts) -> bool {
        match self.kind {
            Kind::Disk => facts.identity() == self.machine.identity(),
            Kind::Echo => facts.identity_without_disk() == self.machine.identity_without_disk(),
        }
    }

    /// Returns the baselines for a workload with records of `record_bytes`.
    pub(super) fn baselines(&self, record_bytes: u64) -> Vec<Baseline> {
        let alone = |case: &&Case| {
            let is_durable = case.dsync.unwrap_or(true) && case.prewritten.unwrap_or(true);
            case.depth == 1 && case.connections.unwrap_or(1) == 1 && is_durable && case.p50_us > 0.0
        };
        // Use the smallest case that holds a record, or the largest if none does.
        let fitting = self.rows.iter().filter(alone).min_by_key(|case| match case.bytes >= record_bytes {
            true => (false, case.bytes),
            false => (true, u64::MAX - case.bytes),
        });
        let what = match self.kind {
            Kind::Disk => "raw durable write",
            Kind::Echo => "raw echo",
        };
        let mut baselines: Vec<Baseline> = fitting
            .map(|case| Baseline {
                name: format!("ack p50 / {what} of {} bytes", case.bytes),
                unit: "×",
                of: "ack_p50_us",
                divisor: case.p50_us,
            })
            .into_iter()
            .collect();
        let most = self.rows.iter().map(|case| case.mib_per_s).fold(0.0, f64::max);
        if self.kind == Kind::Disk && most > 0.0 {
            baselines.push(Baseline {
                name: "acknowledged bytes / peak raw disk throughput".to_owned(),
                unit: "%",
                of: "acked_mib_per_s",
                divisor: most / 100.0,
            });
        }
        baselines
    }

    pub(super) fn table(&self) -> Table {
        let mut columns = vec![Column::text("what")];
        columns.extend([Column::number("size", "bytes"), Column::number("depth", "")]);
        columns.extend(["p50", "p99", "max"].map(|it| Column::number(it, "µs")));
        columns.extend([Column::number("rate", "per s"), Column::number("throughput", "MiB/s")]);
        let rows = self.rows.iter().map(|case| Row { cells: case.cells(), is_invalid: false }).collect();
        let what = match self.kind {
            Kind::Disk => "Disk performance of a bare io_uring loop",
            Kind::Echo => "Loopback or network performance of a bare io_uring echo",
        };
        Table { caption: format!("{what}, with no broker in between ({}).", self.file), columns, rows }
    }
}

impl Case {
    fn cells(&self) -> Vec<String> {
        let what = match (self.connections, self.dsync, self.prewritten) {
            (Some(connections), ..) => format!("{connections} connections"),
            (None, dsync, prewritten) => {
                let synced = if dsync == Some(true) { "synced" } else { "not synced" };
                let space = if prewritten == Some(true) { "written space" } else { "new space" };
                format!("write, {synced}, {space}")
            }
        };
        let mut cells = vec![what, number::integer(self.bytes), self.depth.to_string()];
        cells.extend([self.p50_us, self.p99_us, self.max_us, self.per_s, self.mib_per_s].map(number::plain));
        cells
    }
}

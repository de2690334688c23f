//! The values of one scrape. It has two steps: the cores' snapshots, and then the lags of the committed
//! offsets in them, which other cores have to measure.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use crate::metrics::Snapshot;
use crate::metrics::groups::{Lag, Position};
use crate::metrics::node::NodeMetrics;
use crate::metrics::process::ProcessMetrics;
use crate::metrics::topics::{TopicSeries, TopicUsage};

#[derive(Default)]
pub struct Scrape {
    /// Indexed by core; `None` for a core that did not respond.
    pub(super) cores: Vec<Option<Snapshot>>,
    /// By the value of the label `topic`.
    pub(super) topics: BTreeMap<Arc<str>, TopicUsage>,
    /// `None` unless all cores responded.
    pub(super) node: Option<NodeMetrics>,
    pub lags: BTreeMap<Position, Lag>,
    pub process: ProcessMetrics,
    pub gateways: Vec<GatewayMetrics>,
}

/// The values of the REST proxy or of the schema registry's port, which run outside the cores.
#[derive(Clone, Copy, Debug, Default)]
pub struct GatewayMetrics {
    pub name: &'static str,
    pub requests: u64,
    pub refused: u64,
    pub failed: u64,
    pub workers: u64,
    pub waiting: u64,
    pub memory_bytes: u64,
    pub consumers: Option<u64>,
    pub partition_reads: Option<u64>,
}

impl Scrape {
    pub fn new(cores: Vec<Option<Snapshot>>, series: &mut TopicSeries) -> Self {
        let mut scrape = Self { cores, ..Self::default() };
        // Without one of the cores, the sums would be too low.
        if scrape.cores.iter().all(Option::is_some) {
            scrape.topics = series.update(scrape.cores.iter().flatten().flat_map(|core| &core.state.topics));
            scrape.node = Some(NodeMetrics::combine(scrape.cores.iter().flatten()));
        }
        scrape
    }

    pub fn responsive_cores(&self) -> impl Iterator<Item = (usize, &Snapshot)> {
        self.cores.iter().enumerate().filter_map(|(core, snapshot)| Some((core, snapshot.as_ref()?)))
    }

    /// The distinct positions of all groups.
    pub fn positions(&self) -> Arc<[Position]> {
        let committed = self.cores.iter().flatten().flat_map(|core| &core.state.groups.committed);
        committed.map(|it| &it.position).collect::<BTreeSet<_>>().into_iter().cloned().collect()
    }
}

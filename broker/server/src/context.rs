//! What every component of a core needs: the configuration, the metadata image, metrics, the mailbox and the
//! shutdown signals.

use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::sync::Arc;

use cluster::metadata::Image;
use config::{Config, DynamicSettings};
use reactor::host;
use storage::wait::{Lock, Notifier};

use crate::flight_recorder::FlightRecorder;
use crate::mailbox::Mailbox;
use crate::memory::Memory;
use crate::metrics::Metrics;
use crate::placement::Placement;

pub(crate) mod core_nodes;
pub(crate) mod health;
pub(crate) mod lookups;
pub(crate) mod metadata_cache;
mod pins;
pub(crate) mod successors;

use health::Health;
use metadata_cache::MetadataResponseCache;
use successors::CurrentSuccessors;

/// A core's handle to the latest metadata image.
pub(crate) type CurrentImage = Rc<RefCell<Arc<Image>>>;

/// The state that all components of one core share.
pub(crate) struct CoreContext {
    pub(crate) core: usize,
    pub(crate) cores: usize,
    pub(crate) config: Arc<Config>,
    /// The current values of the broker settings that can change at runtime.
    pub(crate) live: Cell<DynamicSettings>,
    /// The metadata image, which all cores share. `shard/publisher.rs` replaces it.
    pub(crate) image: CurrentImage,
    pub(crate) successors: Rc<CurrentSuccessors>,
    pub(crate) metadata_cache: MetadataResponseCache,
    /// Held while a large response is built.
    pub(crate) large_response_lock: Lock,
    /// Core 0 only: held while the cores apply metadata, and while a partition changes its core.
    pub(crate) metadata_lock: Lock,
    /// The level of the `kraft.version` feature; 0 with a static quorum.
    pub(crate) kraft_version: Cell<i16>,
    is_single_node: Cell<bool>,
    pub(crate) health: Rc<Health>,
    pub(crate) metrics: Rc<Metrics>,
    pub(crate) recorder: FlightRecorder,
    pub(crate) placement: Rc<Placement>,
    pub(crate) mailbox: Rc<Mailbox>,
    pub(crate) memory: Rc<Memory>,
    phase: Cell<Phase>,
    phase_changes: Notifier,
}

impl CoreContext {
    pub(crate) fn new(
        config: Arc<Config>,
        cluster_id: &str,
        metrics: Rc<Metrics>,
        memory: Rc<Memory>,
    ) -> Self {
        let (core, cores) = (host().core(), host().cores());
        let observer = metrics.clone();
        reactor::fsyncs::observe(move |duration_ns| observer.record_fsync(duration_ns));
        let placement = Rc::new(Placement::new(core, cores));
        Self {
            core,
            cores,
            live: Cell::new(config.dynamic),
            image: Rc::new(RefCell::new(Arc::new(Image::new(cluster_id)))),
            successors: Rc::default(),
            metadata_cache: MetadataResponseCache::default(),
            large_response_lock: Lock::default(),
            metadata_lock: Lock::default(),
            kraft_version: Cell::new(0),
            is_single_node: Cell::new(config.may_be_single_node()),
            health: Rc::new(Health::new(config.node_id)),
            mailbox: Rc::new(Mailbox::new(core, cores, metrics.clone(), placement.clone())),
            memory,
            placement,
            metrics,
            recorder: FlightRecorder::new(config.stall_warning_us),
            phase: Cell::new(Phase::Running),
            phase_changes: Notifier::default(),
            config,
        }
    }

    pub(crate) fn is_closing(&self) -> bool {
        self.phase.get() >= Phase::Closing
    }

    /// Never goes back.
    pub(crate) fn advance_to(&self, phase: Phase) {
        self.phase.update(|it| it.max(phase));
        self.phase_changes.notify_all();
    }

    pub(crate) async fn wait_for(&self, phase: Phase) {
        self.phase_changes.until_true(|| self.phase.get() >= phase).await;
    }

    /// Whether this node belongs to a cluster with other nodes.
    pub(crate) fn is_cluster_member(&self) -> bool {
        !self.is_single_node()
    }

    /// Whether this broker is a cluster of its own, and the only voter of its metadata quorum.
    pub(crate) fn is_single_node(&self) -> bool {
        self.is_single_node.get()
    }

    /// Makes this core follow the rules of a cluster. There is no way back until a restart.
    pub(crate) fn become_cluster_member(&self) {
        self.is_single_node.set(false);
    }
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Phase {
    Running,
    /// The shutdown has started: no new connections are accepted, and requests in flight complete.
    Closing,
    /// Everything is closed and the core may exit.
    Released,
}

//! What a core knows about sick nodes and broken links.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::time::Duration;

use cluster::health::{ALL_TOPICS, Cause, Finding};
use protocol::ids::Uuid;

/// How long a topic counts as written with `acks=1`.
pub(crate) const ACKS_1_LIFETIME: Duration = Duration::from_secs(60);
/// Every health check carries the list.
const ACKS_1_TOPICS_MAX: usize = 256;

pub(crate) struct Health {
    node_id: i32,
    verdicts: RefCell<Verdicts>,
    /// The brokers that this core's leaders keep out of their ISRs.
    excluded: RefCell<BTreeMap<i32, Cause>>,
    /// Core 0 only: the brokers that each core's leaders find slow.
    slow_replicas: RefCell<BTreeMap<usize, Vec<i32>>>,
    /// Core 0 only: when each replicated topic was last written here with `acks=1`.
    acks_1_topics: RefCell<BTreeMap<Uuid, Duration>>,
    /// Core 0 only: a peer has said that the controller, which this broker cannot reach, is about to demote it.
    has_demotion_notice: Cell<bool>,
}

/// What core 0 has learned from the active controller.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Verdicts {
    pub(crate) controller_takes_part: bool,
    pub(crate) findings: Vec<Finding>,
}

impl Health {
    pub(super) fn new(node_id: i32) -> Self {
        Self {
            node_id,
            verdicts: RefCell::default(),
            excluded: RefCell::default(),
            slow_replicas: RefCell::default(),
            acks_1_topics: RefCell::default(),
            has_demotion_notice: Cell::new(false),
        }
    }

    /// Whether the controller has demoted or fenced the broker early, and its backoff has not ended.
    pub(crate) fn is_sick(&self, broker_id: i32) -> bool {
        self.verdicts.borrow().findings.iter().any(|it| it.node == broker_id && it.witness.is_none())
    }

    /// Whether the controller that answered last may demote or fence this broker early.
    pub(crate) fn controller_takes_part(&self) -> bool {
        self.verdicts.borrow().controller_takes_part
    }

    /// The controller's findings, which all cores have, and the exclusions of this core.
    pub(crate) fn findings(&self) -> Vec<Finding> {
        let (mut findings, witness) = (self.verdicts.borrow().findings.clone(), Some(self.node_id));
        findings.extend(self.excluded.borrow().iter().map(|(&node, &cause)| Finding {
            node,
            witness,
            cause,
        }));
        findings
    }

    /// Records why this core's leaders exclude a broker, or that they no longer do.
    pub(crate) fn set_excluded(&self, broker_id: i32, cause: Option<Cause>) {
        match cause {
            Some(cause) => self.excluded.borrow_mut().insert(broker_id, cause),
            None => self.excluded.borrow_mut().remove(&broker_id),
        };
    }

    pub(crate) fn set_slow_replicas(&self, core: usize, brokers: Vec<i32>) {
        self.slow_replicas.borrow_mut().insert(core, brokers);
    }

    /// Core 0 only: the brokers that the leaders of any core find slow.
    pub(crate) fn slow_replicas(&self) -> Vec<i32> {
        self.slow_replicas.borrow().values().flatten().copied().collect()
    }

    pub(crate) fn record_acks_1(&self, topic: Uuid, now: Duration) {
        let mut topics = self.acks_1_topics.borrow_mut();
        let has_room = topics.len() < ACKS_1_TOPICS_MAX || topics.contains_key(&topic);
        topics.insert(if has_room { topic } else { ALL_TOPICS }, now);
    }

    /// The topics of which a successor may lack acknowledged records.
    pub(crate) fn acks_1_topics(&self, now: Duration) -> Vec<Uuid> {
        let mut topics = self.acks_1_topics.borrow_mut();
        topics.retain(|_, written| now < *written + ACKS_1_LIFETIME);
        topics.keys().copied().collect()
    }

    pub(crate) fn record_demotion_notice(&self) {
        self.has_demotion_notice.set(true);
    }

    pub(crate) fn take_demotion_notice(&self) -> bool {
        self.has_demotion_notice.take()
    }

    pub(crate) fn set_verdicts(&self, verdicts: Verdicts) {
        self.verdicts.replace(verdicts);
    }
}

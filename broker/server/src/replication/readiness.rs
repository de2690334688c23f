//! Whether a core is ready, so that a rolling restart may go on to the next broker.
//!
//! Only this broker's own start, shutdown and disks count. If other failures did, one lost broker or
//! controller would take all the others out of a load balancer.

use std::cell::{Cell, RefCell};
use std::path::PathBuf;
use std::rc::Rc;
use std::sync::Arc;

use cluster::metadata::NO_LEADER;

use crate::context::CoreContext;
use crate::partition::partitions::Partitions;
use crate::placement::PartitionId;

/// Why a core is not ready.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum NotReady {
    /// The node has no metadata yet, or accepts no clients yet.
    Starting,
    Fenced,
    /// The number of replicas outside the ISR, and one of them unless ACLs may hide its name.
    CatchingUp {
        replicas: usize,
        example: Option<(Arc<str>, i32)>,
    },
    /// The disk of this data directory hangs.
    HungDisk(PathBuf),
    ShuttingDown,
}

pub(crate) struct Readiness {
    context: Rc<CoreContext>,
    partitions: Rc<Partitions>,
    phase: RefCell<Phase>,
    is_open: Cell<bool>,
}

enum Phase {
    /// Holds the replicas that the core had at its start and that have not been seen in the ISR since.
    Starting(Vec<PartitionId>),
    Ready,
    ShuttingDown,
}

impl Readiness {
    pub(super) fn new(context: Rc<CoreContext>, partitions: Rc<Partitions>) -> Self {
        Self {
            context,
            partitions,
            phase: RefCell::new(Phase::Starting(Vec::new())),
            is_open: Cell::new(false),
        }
    }

    /// Call when a broker accepts clients, or a controller-only node has caught up with its quorum.
    pub(crate) fn open(&self) {
        self.is_open.set(true);
        let has_nothing_to_rejoin = self.context.is_single_node() || !self.context.config.has_broker_role();
        if has_nothing_to_rejoin && matches!(*self.phase.borrow(), Phase::Starting(_)) {
            self.phase.replace(Phase::Ready);
        }
    }

    /// Call before the broker is unfenced.
    pub(super) fn await_replicas(&self, replicas: Vec<PartitionId>) {
        if let Phase::Starting(awaited) = &mut *self.phase.borrow_mut() {
            *awaited = replicas;
        }
    }

    pub(crate) fn start_shutdown(&self) {
        self.phase.replace(Phase::ShuttingDown);
    }

    pub(super) fn is_shutting_down(&self) -> bool {
        matches!(*self.phase.borrow(), Phase::ShuttingDown)
    }

    /// Also called periodically, so that the result does not depend on when the first probe arrives.
    pub(crate) fn check(&self) -> Result<(), NotReady> {
        let mut phase = self.phase.borrow_mut();
        match &mut *phase {
            Phase::ShuttingDown => return Err(NotReady::ShuttingDown),
            Phase::Starting(_) if !self.is_open.get() => return Err(NotReady::Starting),
            Phase::Starting(awaited) => self.check_start(awaited)?,
            Phase::Ready => {}
        }
        *phase = Phase::Ready;
        let hung = self.partitions.log_dirs.iter().find(|log_dir| log_dir.health.hangs());
        hung.map_or(Ok(()), |log_dir| Err(NotReady::HungDisk(log_dir.location.path.clone())))
    }

    fn check_start(&self, awaited: &mut Vec<PartitionId>) -> Result<(), NotReady> {
        let (image, node_id) = (self.context.image.borrow(), self.context.config.node_id);
        if image.brokers.get(&node_id).is_none_or(|broker| broker.is_fenced) {
            return Err(NotReady::Fenced);
        }
        let (mut replicas, mut first) = (0, None);
        awaited.retain(|id| {
            let Some(topic) = image.topics.by_id(id.topic) else { return false };
            let Some(it) = topic.partition(id.index) else { return false };
            // A replica that a reassignment adds may be throttled for hours, and no partition relies on it.
            let is_awaited = it.replicas.contains(&node_id)
                && !it.isr.contains(&node_id)
                && !it.adding_replicas().contains(&node_id);
            // In a cold start, the broker that must lead may be started only after this one is ready.
            if is_awaited && it.leader != NO_LEADER {
                replicas += 1;
                first.get_or_insert_with(|| (topic.name.clone(), id.index));
            }
            is_awaited
        });
        let example = first.filter(|_| self.context.config.has_public_names());
        if replicas == 0 { Ok(()) } else { Err(NotReady::CatchingUp { replicas, example }) }
    }
}

/// Explains why a broker is not ready, given the reasons of its cores; `None` if there is none.
pub fn explain(reasons: &[NotReady]) -> Option<String> {
    let behind = |it: &NotReady| if let NotReady::CatchingUp { replicas, .. } = it { *replicas } else { 0 };
    let reason = reasons.iter().find(|it| **it == NotReady::ShuttingDown).or(reasons.first())?;
    Some(match reason {
        NotReady::ShuttingDown => "the broker is shutting down".to_owned(),
        NotReady::Starting => "the node is starting, or waits for the metadata quorum".to_owned(),
        NotReady::HungDisk(path) => format!("the disk of {} hangs", path.display()),
        NotReady::Fenced => "the controller has not unfenced this broker".to_owned(),
        NotReady::CatchingUp { example, .. } => {
            let replicas: usize = reasons.iter().map(behind).sum();
            let example = example.as_ref().map(|(topic, partition)| format!(", such as {topic}-{partition}"));
            format!("replicas that have not rejoined the ISR: {replicas}{}", example.unwrap_or_default())
        }
    })
}

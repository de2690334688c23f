//! Finds the node that is silent, slow or cut off while its peers are healthy.
//!
//! Every node is a [`Witness`] of a few others, and the active controller is the [`Judge`] of their reports.
//! Both count time in ticks, and discard their evidence after a late one, so a node that was itself paused
//! accuses nobody. They share their [`thresholds`] and building blocks with the timing of replicas.

use protocol::ids::Uuid;
use protocol::messages::peer_health_response::PeerFinding;

use crate::metadata::features::PEER_HEALTH;
use crate::metadata::{Broker, Image};

mod flap_damper;
mod judge;
mod lease;
mod pauses;
#[cfg(test)]
mod tests;
pub mod thresholds;
mod usual_delay;
mod witness;

pub(crate) use flap_damper::FlapDamper;
pub use judge::{Judge, Sanction};
pub use lease::{LeaderLease, LeaseTick};
pub use pauses::{PauseDetector, Tick};
pub(crate) use usual_delay::UsualDelay;
pub use witness::{Outcome, Target, Witness};

/// In a list of topics, this id stands for all.
pub const ALL_TOPICS: Uuid = Uuid::ZERO;

/// Something that is wrong with a node, or with the link to it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Finding {
    pub node: i32,
    /// The node that has observed it. `None` is the controller's verdict that `node` is sick.
    pub witness: Option<i32>,
    pub cause: Cause,
}

/// The values are sent between nodes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Cause {
    /// Neither its peers nor the controller hear from it.
    Silent = 0,
    /// Requests to its inter-broker listener go unanswered.
    Unreachable = 1,
    /// Round trips to it take much longer than they did.
    Slow = 2,
    /// It cannot reach the active controller.
    NoController = 3,
    /// A leader keeps it out of the ISR, because it stopped replicating.
    StalledReplica = 4,
    /// A leader keeps it out of the ISR, because it stores records much later than the other replicas.
    SlowReplica = 5,
}

impl Cause {
    /// The label of a metric.
    pub fn name(self) -> &'static str {
        match self {
            Self::Silent => "silent",
            Self::Unreachable => "unreachable",
            Self::Slow => "slow",
            Self::NoController => "no_controller",
            Self::StalledReplica => "stalled_replica",
            Self::SlowReplica => "slow_replica",
        }
    }

    pub(crate) fn from_code(code: i8) -> Option<Self> {
        use Cause::*;
        [Silent, Unreachable, Slow, NoController, StalledReplica, SlowReplica]
            .into_iter()
            .find(|it| *it as i8 == code)
    }
}

impl Finding {
    /// Returns `None` for a cause that a later version has added.
    pub fn from_wire(finding: &PeerFinding) -> Option<Self> {
        let witness = (finding.witness_id >= 0).then_some(finding.witness_id);
        Some(Self { node: finding.node_id, witness, cause: Cause::from_code(finding.cause)? })
    }

    pub fn to_wire(self) -> PeerFinding {
        PeerFinding { node_id: self.node, witness_id: self.witness.unwrap_or(-1), cause: self.cause as i8 }
    }
}

/// What a witness reports about a peer. The values are sent between nodes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum PeerState {
    Healthy = 0,
    Slow = 1,
    Silent = 2,
    LostController = 3,
    StalledVoter = 4,
    /// It answers in time, but the witness's leaders exclude it as a slow replica.
    SlowReplica = 5,
}

/// The brokers that `node_id` checks: the two before and the two after it, in a ring ordered by id. Every
/// broker thus has up to four witnesses, whatever the size of the cluster.
pub fn neighbors(image: &Image, node_id: i32) -> impl Iterator<Item = Target> {
    let others = image.brokers.range(node_id..).chain(image.brokers.range(..node_id)).map(|(_, it)| it);
    let mut others = others.filter(|it| it.id != node_id && it.is_active() && takes_part(it));
    let nearest = [others.next(), others.next(), others.next_back(), others.next_back()];
    nearest.into_iter().flatten().map(|it| Target::Broker { id: it.id, epoch: it.epoch })
}

fn takes_part(broker: &Broker) -> bool {
    broker.features.contains_key(PEER_HEALTH.name)
}

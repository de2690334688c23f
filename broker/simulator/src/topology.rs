//! The nodes of a cluster: their roles, settings and formatted disks.

use std::net::SocketAddr;
use std::ops::RangeInclusive;

use protocol::ids::Uuid;
use storage::disk::memory::Random;

use crate::node::{Node, host_of};
use crate::world::World;

pub(crate) const CLUSTER_ID: &str = "simulated-cluster-0001";
pub(crate) const CONTROLLER_LISTENER: &str = "CONTROLLER";
/// The id of the first controller-only node.
pub(crate) const FIRST_CONTROLLER: i32 = 101;
/// The port of a controller whose advertised port belongs to the proxy in `kafka_3.rs`.
pub(crate) const PROXIED_PORT: u16 = 9094;

#[derive(Clone, Copy, Debug)]
pub(crate) struct Topology {
    /// The brokers have the ids from 1.
    pub(crate) brokers: i32,
    pub(crate) layout: Layout,
    pub(crate) voters: Voters,
    /// If not, eligible leader replicas are disabled before the first topic is created.
    pub(crate) has_elr: bool,
    /// Whether brokers register as with Kafka 3.x; see `kafka_3.rs`.
    pub(crate) is_kafka_3: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Layout {
    /// Every broker is a controller.
    Combined,
    /// This many nodes are only controllers.
    Separate(i32),
    /// Like `Combined`, but the first node starts as a single node and the others join it.
    Growing,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Voters {
    /// `controller.quorum.voters`
    Static,
    /// An operator adds and removes voters.
    Dynamic,
    /// Controllers add themselves.
    AutoJoin,
}

/// The advertised address of a node's controller listener.
pub(crate) const fn controller_address(id: i32) -> SocketAddr {
    SocketAddr::new(host_of(id), 9093)
}

impl Topology {
    /// Three brokers, with the features of a new cluster.
    pub(crate) const fn new(layout: Layout, voters: Voters) -> Self {
        Self { brokers: 3, layout, voters, has_elr: true, is_kafka_3: false }
    }

    pub(crate) fn any(random: &mut Random) -> Self {
        let layout = match random.below(8) {
            0..3 => Layout::Combined,
            3..5 => Layout::Separate(1),
            5 => Layout::Separate(3),
            _ => Layout::Growing,
        };
        let choices = if layout == Layout::Growing { 2 } else { 3 };
        let voters = [Voters::Dynamic, Voters::AutoJoin, Voters::Static][random.below(choices) as usize];
        let is_kafka_3 = layout == Layout::Separate(1) && random.one_in(2);
        let has_elr = layout == Layout::Growing || !(is_kafka_3 || random.one_in(4));
        Self { has_elr, is_kafka_3, ..Self::new(layout, voters) }
    }

    /// Creates the brokers and the controller-only nodes, all with the `common` settings.
    pub(crate) fn nodes(&self, world: &World, common: &[String]) -> (Vec<Node>, Vec<Node>) {
        let node = |id| {
            let node = Node::new(world, id, &[&self.settings_of(id), common].concat());
            let has_initial_voters = self.layout != Layout::Growing && self.voters != Voters::Static;
            if has_initial_voters && self.controller_ids().contains(&id) {
                self.format(&node);
            }
            node
        };
        let separate = self.controller_ids().filter(|id| *id > self.brokers);
        ((1..=self.brokers).map(node).collect(), separate.map(node).collect())
    }

    /// The setting with which a node finds the quorum.
    pub(crate) fn quorum_setting(&self) -> String {
        let list = |entry: fn(i32) -> String| self.controller_ids().map(entry).collect::<Vec<_>>().join(",");
        if self.voters == Voters::Static {
            format!("controller.quorum.voters={}", list(|id| format!("{id}@{}", controller_address(id))))
        } else {
            format!("controller.quorum.bootstrap.servers={}", list(|id| controller_address(id).to_string()))
        }
    }

    fn controller_ids(&self) -> RangeInclusive<i32> {
        match self.layout {
            Layout::Separate(count) => FIRST_CONTROLLER..=FIRST_CONTROLLER + count - 1,
            Layout::Combined | Layout::Growing => 1..=self.brokers,
        }
    }

    fn settings_of(&self, id: i32) -> Vec<String> {
        let advertised = controller_address(id);
        let bound = if self.is_kafka_3 { SocketAddr::new(host_of(id), PROXIED_PORT) } else { advertised };
        let mut settings = vec![
            format!("cluster_id={CLUSTER_ID}"),
            format!("controller.listener.names={CONTROLLER_LISTENER}"),
        ];
        if id > self.brokers {
            settings.push("process.roles=controller".to_owned());
            settings.push(format!("listeners={CONTROLLER_LISTENER}://{bound}"));
            settings.push(format!("advertised.listeners={CONTROLLER_LISTENER}://{advertised}"));
        } else if self.controller_ids().contains(&id) {
            settings.push("process.roles=broker,controller".to_owned());
            settings
                .push(format!("listeners=PLAINTEXT://{}:9092,{CONTROLLER_LISTENER}://{bound}", host_of(id)));
        } else {
            settings.push("process.roles=broker".to_owned());
        }
        if self.voters == Voters::AutoJoin && self.controller_ids().contains(&id) {
            settings.push("controller.quorum.auto.join.enable=true".to_owned());
        }
        if (self.layout, id) != (Layout::Growing, 1) {
            settings.push(self.quorum_setting());
        }
        settings
    }

    /// Formats the disk of one of the first voters of a dynamic quorum.
    pub(crate) fn format(&self, node: &Node) {
        let voter = |id: i32| {
            let directory_id = Uuid::from_u64_pair(0xd15c, id.unsigned_abs().into());
            format!("{id}@{}:{directory_id}", controller_address(id))
        };
        let voters = self.controller_ids().map(voter).collect::<Vec<_>>().join(",");
        let formatted = server::simulated::format(node.settings.clone(), &node.disk, &voters);
        formatted.unwrap_or_else(|error| panic!("node {} cannot be formatted: {error}", node.id));
    }
}

//! Faults that last until they are repaired. Most leave a node alive, but slow or partly unreachable.

use std::net::SocketAddr;
use std::time::Duration;

use super::Run;
use crate::links::Link;
use crate::node::{Crash, Node, host_of};
use crate::slow_disk::Hang;

/// Nodes are named by their ids, and times are in milliseconds.
#[derive(Clone, Debug)]
pub(super) enum GrayFault {
    /// The repair restarts the nodes.
    Down(Vec<i32>, Crash),
    Freeze(Vec<i32>),
    /// Each core keeps losing its CPU, for up to this long.
    BusyCpu(Vec<i32>, u64),
    /// Each fsync takes this much longer.
    SlowSync(Vec<i32>, u64),
    /// Directories are listed one at a time, and each takes this long. That delays the opening of logs.
    SlowListing(Vec<i32>, u64),
    /// Writes stop for this long, again and again.
    StallingDisk(Vec<i32>, u64),
    HungDisk(Vec<i32>, Hang),
    Cut(Vec<Link>),
    /// No packet gets from the first node to the second, on any connection.
    OneWay(i32, i32),
    /// Each round trip takes this much longer.
    Delay(Vec<Link>, u64),
    /// The node receives this many bytes per second.
    Bandwidth(i32, u64),
}

/// The ports of the listeners that a fault affects.
pub(super) const BROKER_PORT: &[u16] = &[9092];
pub(super) const CONTROLLER_PORT: &[u16] = &[9093];
pub(super) const ALL_PORTS: &[u16] = &[9092, 9093];

/// The connections that the `sources` open to the `targets`, except those of a node to itself.
pub(super) fn links(sources: &[i32], targets: &[i32], ports: &[u16]) -> Vec<Link> {
    let mut links = Vec::new();
    for source in sources {
        for target in targets.iter().filter(|target| *target != source) {
            links.extend(
                ports.iter().map(|port| (host_of(*source), SocketAddr::new(host_of(*target), *port))),
            );
        }
    }
    links
}

/// Like [`links`], whichever side connects.
pub(super) fn between(these: &[i32], those: &[i32], ports: &[u16]) -> Vec<Link> {
    [links(these, those, ports), links(those, these, ports)].concat()
}

impl Run {
    pub(super) fn inject(&mut self, fault: &GrayFault) {
        self.world.trace(format_args!("fault: {fault:?}"));
        self.set_fault(fault, true);
    }

    /// Also ends any fault of the same kind on the same nodes or links.
    pub(super) fn repair(&mut self, fault: &GrayFault) {
        self.world.trace(format_args!("repair: {fault:?}"));
        self.set_fault(fault, false);
    }

    fn set_fault(&mut self, fault: &GrayFault, is_on: bool) {
        let time = |ms: &u64| Duration::from_millis(if is_on { *ms } else { 0 });
        let world = self.world.clone();
        match fault {
            GrayFault::Down(ids, crash) if is_on => self.named(ids).for_each(|it| it.crash(*crash)),
            GrayFault::Down(ids, _) => {
                let stopped = self.named(ids).filter(|it| !it.is_running());
                stopped.for_each(|it| it.start(1 + world.below(2) as usize));
            }
            GrayFault::Freeze(ids) => self.named(ids).for_each(|it| it.set_frozen(is_on)),
            GrayFault::BusyCpu(ids, ms) => self.named(ids).for_each(|it| it.set_preemption(time(ms))),
            GrayFault::SlowSync(ids, ms) => self.named(ids).for_each(|it| it.sync_delay.set(time(ms))),
            GrayFault::SlowListing(ids, ms) => self.named(ids).for_each(|it| it.set_listing_time(time(ms))),
            GrayFault::StallingDisk(ids, ms) => self.named(ids).for_each(|it| it.set_disk_stalls(time(ms))),
            GrayFault::HungDisk(ids, hang) if is_on => self.named(ids).for_each(|it| it.hang_disk(0, *hang)),
            GrayFault::HungDisk(ids, _) => self.named(ids).for_each(|it| it.release_disks()),
            GrayFault::Cut(links) => links.iter().for_each(|it| world.network().links.set_cut(*it, is_on)),
            GrayFault::OneWay(from, to) if is_on => world.partition(host_of(*from), host_of(*to)),
            GrayFault::OneWay(from, to) => world.end_partition(host_of(*from), host_of(*to)),
            GrayFault::Delay(links, ms) => {
                links.iter().for_each(|it| world.network().links.set_round_trip(*it, time(ms)));
            }
            GrayFault::Bandwidth(id, rate) => {
                world.network().links.set_bandwidth(host_of(*id), is_on.then_some(*rate));
            }
        }
    }

    fn named(&mut self, ids: &[i32]) -> impl Iterator<Item = &mut Node> {
        self.all_nodes_mut().filter(|node| ids.contains(&node.id))
    }

    pub(super) fn node_ids(&self) -> Vec<i32> {
        self.all_nodes().map(|node| node.id).collect()
    }

    /// One node, preferably the active controller, or sometimes two or all.
    pub(super) fn random_victims(&mut self) -> Vec<i32> {
        let all = self.node_ids();
        let [one, other] = [(); 2].map(|()| all[self.random.below(all.len() as u64) as usize]);
        match self.random.below(10) {
            0 => all,
            1 => vec![one, other],
            2..4 => vec![self.active_controller().map_or(one, |at| self.quorum()[at].id)],
            _ => vec![one],
        }
    }

    /// Any fault that leaves the nodes running.
    pub(super) fn random_gray_fault(&mut self) -> GrayFault {
        let (victims, all) = (self.random_victims(), self.node_ids());
        let random = &mut self.random;
        let others: Vec<i32> = all.iter().copied().filter(|id| *id != victims[0]).collect();
        let peer = others[random.below(others.len() as u64) as usize];
        let peers = if random.one_in(2) { vec![peer] } else { all };
        let ports = [BROKER_PORT, CONTROLLER_PORT, ALL_PORTS, ALL_PORTS][random.below(4) as usize];
        let links = match random.below(3) {
            0 => links(&victims, &peers, ports),
            1 => links(&peers, &victims, ports),
            _ => between(&victims, &peers, ports),
        };
        let ms = 10 + random.below(700);
        match random.below(16) {
            0..3 => GrayFault::Freeze(victims),
            3 => GrayFault::BusyCpu(victims, ms / 4),
            4 => GrayFault::SlowSync(victims, ms),
            5 => GrayFault::StallingDisk(victims, ms),
            6 => GrayFault::HungDisk(victims, Hang::All),
            7 => GrayFault::HungDisk(victims, Hang::Writes),
            8..12 => GrayFault::Cut(links),
            12 => GrayFault::OneWay(victims[0], peer),
            13..15 => GrayFault::Delay(links, ms),
            _ => GrayFault::Bandwidth(victims[0], 5000 << random.below(6)),
        }
    }
}

//! Random events in a cluster: failures and operator actions.

use std::net::IpAddr;
use std::time::Duration;

use storage::format::METADATA_LOG;

use super::Run;
use super::operations::HANDOVER_STEPS;
use crate::core_moves;
use crate::events::EVENTS;
use crate::history::Value;
use crate::node::{Crash, DISK_BYTES};
use crate::topology::Layout;
use crate::users::USERS;

/// Long enough for the controller to fence a broker that is gone.
const FENCING: Duration = Duration::from_secs(5);

impl Run {
    pub(super) fn inject_random_fault(&mut self) {
        let at = self.random.below(self.nodes.len() as u64) as usize;
        let crash = if self.random.one_in(2) { Crash::Killed } else { Crash::PowerLoss };
        if self.random.one_in(3) {
            self.start_core_moves();
        }
        if self.random.one_in(4) {
            self.start_handover();
        }
        if self.gray_faults.is_some() && self.random.one_in(4) {
            let fault = self.random_gray_fault();
            self.inject(&fault);
            self.gray_faults.get_or_insert_default().push(fault);
            self.world.run_for(Duration::from_millis(self.random.below(2000)));
        }
        match self.random.below(40) {
            0..3 => self.elect_random_leaders(),
            3..7 => self.nodes[at].crash(crash),
            7 => {
                let timeout = Duration::from_secs(self.random.below(40));
                self.nodes[at].stop(timeout);
            }
            8 => self.nodes.iter_mut().for_each(|node| node.crash(crash)),
            9..13 => self.partition_randomly(at),
            13 => {
                let address = self.nodes[at].address.ip();
                self.world.trace(format_args!("all connections of {address} are reset"));
                self.world.break_connections(address);
            }
            14 => self.fill_disk(at),
            15 => {
                let offset_ms = self.random.below(7_200_000) as i64 - 3_600_000;
                self.nodes[at].set_clock_offset_ms(offset_ms);
            }
            16 => self.remove_replicas(at as i32 + 1),
            17 => self.restore_replicas(),
            18..20 => self.elect_rapidly(),
            20 => self.reassign_while_down(at),
            21..23 => self.lose_files(at),
            23 => self.lose_the_isr(at),
            24 => self.nodes[at].set_frozen(true),
            25 => self.change_topics(at),
            26..29 => self.lose_tail(crash),
            _ => self.inject_controller_fault(crash),
        }
        self.advance();
        self.check_metadata_logs();
        if self.random.one_in(2) {
            self.heal();
        }
        if self.random.one_in(2) {
            self.start_all();
        }
        if self.topology.layout == Layout::Growing && self.random.one_in(2) {
            self.restore_voters();
            self.restore_replicas();
        }
    }

    /// The next fault meets an election or a controlled shutdown in progress.
    fn start_handover(&mut self) {
        if !self.random.one_in(4) {
            return self.start_random_election();
        }
        let at = self.random.below(self.nodes.len() as u64) as usize;
        self.nodes[at].stop(Duration::ZERO);
        self.world.run_steps(self.random.below(HANDOVER_STEPS));
    }

    /// The moves go on during the next faults.
    fn start_core_moves(&mut self) {
        self.world.trace(format_args!("partitions are moved between cores"));
        for node in &self.nodes {
            core_moves::start(&self.operator.process, node, self.random.fork());
        }
        self.world.run_steps(self.random.below(2000));
    }

    /// Elects leaders faster than brokers act on it, and while their earlier requests are still in flight.
    fn elect_rapidly(&mut self) {
        for _ in 0..5 {
            self.elect_random_leaders();
            self.world.run_steps(self.random.below(400));
        }
    }

    /// A leader's fsyncs hang while followers fetch from it. Then it crashes, and restarts at once.
    fn lose_tail(&mut self, crash: Crash) {
        let leader = self.metadata().leader_of(EVENTS);
        let Ok(at) = usize::try_from(leader - 1) else { return };
        self.world.trace(format_args!("the fsyncs of broker {leader} hang"));
        self.nodes[at].sync_delay.set(FENCING);
        // The first probe may be in a write that the crash completes; the second is queued behind it.
        let probes = [0, 1].map(|_| Value { producer: 0, number: self.random.any() as u32 }.to_bytes());
        for probe in &probes {
            self.clients.send_unacknowledged(self.nodes[at].address, EVENTS, probe.clone());
            self.world.run_for(Duration::from_millis(20 + self.random.below(200)));
        }
        self.nodes[at].crash(crash);
        self.nodes[at].sync_delay.take();
        let is_stored = |at: usize| self.nodes[at % 3].stores(&probes[1]);
        // Searching the disks is slow, and only a test reads the count.
        let is_lost = cfg!(test) && !is_stored(at) && (is_stored(at + 1) || is_stored(at + 2));
        self.lost_tails += u32::from(is_lost);
        self.start(at);
        self.world.run_for(Duration::from_millis(self.random.below(6000)));
    }

    /// Partitions a broker from another host, in one direction or both.
    fn partition_randomly(&mut self, at: usize) {
        let (broker, any) = (self.nodes[at].address.ip(), self.random.below(3) as usize);
        let controller = self.active_controller().unwrap_or(any % self.quorum().len());
        let others = [
            self.nodes[(at + 1) % 3].address.ip(),
            self.nodes[(at + 2) % 3].address.ip(),
            self.quorum()[controller].address.ip(),
            self.clients.process.address,
        ];
        let other = others[self.random.below(4) as usize];
        let direction = self.random.below(3);
        // No network separates a combined node from itself.
        if other != broker {
            self.partition(broker, other, direction);
        }
    }

    pub(super) fn partition(&self, host: IpAddr, other: IpAddr, direction: u64) {
        self.world.trace(format_args!(
            "{host} is partitioned from {other} (mode {direction}: 0 inbound, 1 outbound, 2 both)"
        ));
        match direction {
            0 => self.world.partition(other, host),
            1 => self.world.partition(host, other),
            _ => self.world.separate(host, other),
        }
    }

    /// Fills a broker's disk, sometimes for long enough that the broker has to react.
    fn fill_disk(&mut self, at: usize) {
        self.world.trace(format_args!("the disk of broker {} is full", at + 1));
        // The broker treats a size of zero as unknown, so it notices the full disk only when writes fail.
        self.nodes[at].disk.set_capacity([0, 4096, 4096][self.random.below(3) as usize]);
        if self.random.one_in(3) {
            self.world.run_for(Duration::from_millis(self.random.below(10_000)));
        }
    }

    /// The broker finds directories of replicas that it no longer has, and gets the replicas back later.
    fn reassign_while_down(&mut self, at: usize) {
        self.stop_broker(at);
        self.remove_replicas(at as i32 + 1);
        self.start(at);
        self.world.run_for(Duration::from_millis(self.random.below(10_000)));
    }

    /// An operator replaces the disk or removes one directory, once the other brokers have everything that is
    /// on it.
    fn lose_files(&mut self, at: usize) {
        self.stop_broker(at);
        if !self.becomes_dispensable(at) {
            return;
        }
        let partitions = self.metadata().partition_names();
        match self.random.below(5) {
            0..3 if self.controllers.is_empty() => self.replace_controller_disk(at),
            0..2 => self.nodes[at].replace_disk(),
            2 => self.nodes[at].remove_directory(METADATA_LOG),
            _ if partitions.is_empty() => {}
            _ => {
                let directory = &partitions[self.random.below(partitions.len() as u64) as usize];
                self.nodes[at].remove_directory(directory);
            }
        }
    }

    pub(super) fn becomes_dispensable(&self, at: usize) -> bool {
        (0..50).any(|_| {
            self.world.run_for(FENCING / 50);
            self.metadata().is_dispensable(self.nodes[at].id)
        })
    }

    /// A broker falls behind, the others go down, and it is elected. Only for topics whose checks allow for
    /// the loss.
    fn lose_the_isr(&mut self, at: usize) {
        self.start_all();
        self.nodes[at].crash(Crash::Killed);
        self.world.run_for(FENCING + Duration::from_millis(self.random.below(3000)));
        self.nodes.iter_mut().for_each(|node| node.crash(Crash::Killed));
        self.start(at);
        if self.controllers.is_empty() {
            // A majority of the controllers, if possible without the last leader.
            let next = (at + 1) % 3;
            self.start(if self.metadata().leader_of(EVENTS) == self.nodes[next].id {
                (at + 2) % 3
            } else {
                next
            });
        }
        self.world.run_for(FENCING);
        for topic in [EVENTS, USERS] {
            if let Some(epoch) = self.elect_uncleanly(topic) {
                self.unclean_epochs.insert(topic, epoch);
            }
        }
        self.world.run_for(Duration::from_millis(self.random.below(3000)));
    }

    /// Stops a broker by SIGTERM or SIGKILL.
    fn stop_broker(&mut self, at: usize) {
        if self.random.one_in(2) {
            self.nodes[at].stop(FENCING);
        }
        self.nodes[at].crash(Crash::Killed);
    }

    /// Runs for a random number of steps, and sometimes for up to a session timeout or so, so that the next
    /// fault interrupts work in progress.
    fn advance(&mut self) {
        if self.random.one_in(3) {
            self.world.run_for(Duration::from_millis(self.random.below(5000)));
        }
        self.world.run_steps(self.random.below(5000));
    }

    /// Ends every fault, except that brokers which are down stay down.
    pub(super) fn heal(&mut self) {
        while let Some(fault) = self.gray_faults.as_mut().and_then(Vec::pop) {
            self.repair(&fault);
        }
        self.world.heal_network();
        for node in self.all_nodes() {
            node.disk.set_capacity(DISK_BYTES);
            node.set_frozen(false);
        }
        self.start_controllers();
    }
}

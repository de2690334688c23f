//! What a producer with `acks=1` can expect of a leader that fast failover replaces although it runs.

use std::rc::Rc;
use std::time::Duration;

use super::{Trial, create};
use crate::three_brokers::gray_faults::GrayFault::{self, Delay, Freeze};
use crate::three_brokers::gray_faults::{ALL_PORTS, between};
use crate::wide_writer::WideWriter;

const TOPIC: &str = "acks-1";
const TIMEOUT: Duration = Duration::from_secs(30);

impl Trial {
    pub(in super::super) fn hands_over_on_a_slow_link(&mut self, round_trip_ms: u64, partitions: usize) {
        let fault = Delay(between(&[self.victim], &self.all, ALL_PORTS), round_trip_ms);
        self.hands_over_under(&fault, partitions);
    }

    /// The victim loses its leaderships, and no acknowledged record.
    pub(in super::super) fn hands_over_under(&mut self, fault: &GrayFault, partitions: usize) {
        let writer = self.write_with_acks_1(partitions);
        self.run.inject(fault);
        self.expect("demotion ms", self.await_successors(), ..20_000);
        self.run_ms(2000);
        self.run.repair(fault);
        self.expect_none_lost(&writer);
    }

    /// Only the topic with `acks=1` waits to see whether the victim is merely slow.
    pub(in super::super) fn replaces_a_frozen_leader_of_acks_1(&mut self) {
        let (writer, fault) = (self.write_with_acks_1(1), Freeze(vec![self.victim]));
        let began_ns = self.inject(&fault);
        let election_ms = if self.victim == self.controller { 1000 } else { 0 };
        self.expect("failover ms", self.await_successors(), ..=3500 + election_ms);
        self.expect("acks=all ms", self.pause_ms(&[0, 1, 2], began_ns), ..=1000 + election_ms);
        self.run.repair(&fault);
        self.await_rounds(&writer, 2);
    }

    /// The victim leads all partitions, of which three are written.
    fn write_with_acks_1(&mut self, partitions: usize) -> Rc<WideWriter> {
        create(&self.run, TOPIC, &vec![[self.victim, self.third, self.peer]; partitions], &[]);
        let written = (0..partitions as i32).step_by(partitions.div_ceil(3));
        let writer = WideWriter::start(&self.run.clients, TOPIC, written, 1);
        writer.replace_interval(Duration::from_millis(10));
        self.await_rounds(&writer, 50);
        writer
    }

    /// Returns the milliseconds until the victim leads none of the topic's partitions.
    fn await_successors(&self) -> u64 {
        let began_ns = self.run.world.now_ns();
        let elapsed = || Duration::from_nanos(self.run.world.now_ns() - began_ns);
        let still_leads = || {
            self.run
                .metadata()
                .partitions()
                .any(|(topic, it)| &*topic.name == TOPIC && it.leader == self.victim)
        };
        while still_leads() && elapsed() < TIMEOUT {
            self.run_ms(50);
        }
        elapsed().as_millis() as u64
    }

    fn expect_none_lost(&mut self, writer: &WideWriter) {
        self.await_rounds(writer, 3);
        writer.replace_interval(Duration::from_millis(500));
        self.expect("lost", writer.lost(), ..=0);
    }
}

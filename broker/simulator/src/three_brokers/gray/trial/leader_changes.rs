//! How long writes wait while the leaders of many partitions change, and what a planned change keeps.

use std::cell::Cell;
use std::rc::Rc;
use std::time::Duration;

use storage::format::TRUNCATED;

use super::{Trial, create};
use crate::leader_client::{ACKS_ALL, LeaderClient};
use crate::node::{Crash, Node};
use crate::slow_disk::Hang;
use crate::three_brokers::gray_faults::GrayFault::{
    Bandwidth, Cut, Delay, Down, Freeze, HungDisk, SlowListing, SlowSync,
};
use crate::three_brokers::gray_faults::{BROKER_PORT, CONTROLLER_PORT, links};
use crate::wide_writer::WideWriter;

const WIDE: &str = "wide";
const TIMEOUT: Duration = Duration::from_secs(60);
/// Without it, fsyncs in sequence would cost no more than shared ones.
const FSYNC_MS: u64 = 2;

impl Trial {
    /// Each node is restarted, and the preferred leaders are elected. One partition in `step` is written.
    pub(in super::super) fn restarts_each_node(&mut self, partitions: usize, step: usize, limit_ms: u64) {
        let writer = self.write_widely(partitions, step, ACKS_ALL);
        let mut visits = 0;
        for id in [self.victim, self.peer, self.third] {
            self.during(&writer, "stop ms", limit_ms, |it| visits += it.stop_and_count_visits(id));
            self.start_again(id);
            self.during(&writer, "election ms", limit_ms, Self::elect_preferred);
        }
        // Writes cause visits too, so only idle partitions give a figure that means something. That of a single
        // stop varies by half with the seed.
        if step > 1 {
            self.expect("visits per partition and stop", visits / (3 * partitions as u64), ..=16);
        }
        self.expect_nothing_truncated(&writer);
    }

    /// A stop, an election and a reassignment, while the followers are always some records behind.
    pub(in super::super) fn hands_over_acks_1(&mut self) {
        self.suffers(&Delay(links(&self.all, &self.all, BROKER_PORT), 20));
        let writer = self.write_widely(6, 1, 1);
        self.during(&writer, "stop ms", 500, |it| it.stop(it.victim));
        self.start_again(self.victim);
        self.during(&writer, "election ms", 500, Self::elect_preferred);
        self.during(&writer, "reassignment ms", 500, |it| {
            let others = vec![it.peer, it.third];
            it.run.reassign(|_, topic, _| (&*topic.name == WIDE).then(|| others.clone()));
        });
        self.expect_nothing_truncated(&writer);
    }

    /// A broker without replicas of the topic is slow to learn of each step, of which a stop takes seven.
    pub(in super::super) fn hands_over_beside_a_slow_broker(&mut self) {
        const PARTITIONS: i32 = 6500;
        self.suffers(&Delay(links(&self.all, &self.all, BROKER_PORT), 20));
        create(&self.run, WIDE, &vec![[self.victim, self.peer]; PARTITIONS as usize], &[]);
        let writer = WideWriter::start(&self.run.clients, WIDE, PARTITIONS - 3..PARTITIONS, 1);
        let delay = Delay(links(&[self.third], &self.all, CONTROLLER_PORT), 450);
        self.run.inject(&delay);
        self.during(&writer, "stop ms", 500, |it| it.stop(it.victim));
        self.run.repair(&delay);
        self.start_again(self.victim);
        self.expect_nothing_truncated(&writer);
    }

    /// The leader learns late that its follower has left the ISR, and waits for it until then.
    pub(in super::super) fn follows_until_it_stops(&mut self) {
        create(&self.run, WIDE, &[[self.peer, self.victim, self.third]], &[]);
        let writer = WideWriter::start(&self.run.clients, WIDE, 0..1, ACKS_ALL);
        let delay = Delay(links(&[self.peer], &self.all, CONTROLLER_PORT), 300);
        self.run.inject(&delay);
        self.during(&writer, "stop ms", 100, |it| it.stop(it.victim));
        self.run.repair(&delay);
        self.start_again(self.victim);
    }

    /// No follower gets the leader's last records, so the election goes ahead and a thousand logs are truncated.
    pub(in super::super) fn truncates_in_bulk(&mut self) {
        let writer = self.write_widely(3000, 3, 1);
        self.stop(self.victim);
        self.start_again(self.victim);
        let cut = Cut(links(&self.all, &[self.third], BROKER_PORT));
        self.client.set_interval(Duration::from_secs(2));
        self.run_ms(200);
        self.run.inject(&cut);
        self.await_rounds(&writer, 1);
        self.during(&writer, "election ms", 600, Self::elect_preferred);
        self.run.repair(&cut);
        let replicated = WideWriter::start(&self.run.clients, WIDE, (0..3000).step_by(3), ACKS_ALL);
        self.await_rounds(&replicated, 1);
        self.expect("truncations", self.count_truncations(), 1000..);
        self.expect("first write ms", replicated.rounds.take_longest_ms(self.run.world.now_ns()), ..=2000);
    }

    pub(in super::super) fn survives_a_freeze(&mut self, partitions: usize, step: usize, limit_ms: u64) {
        let (writer, fault) = (self.write_widely(partitions, step, ACKS_ALL), Freeze(vec![self.victim]));
        self.during(&writer, "freeze ms", limit_ms, |it| it.run.inject(&fault));
        self.during(&writer, "return ms", limit_ms, |it| it.run.repair(&fault));
    }

    /// The first topic is written while another is created and gets its first records.
    pub(in super::super) fn ignores_first_writes(&mut self) {
        self.suffers(&SlowListing(vec![self.victim], 1));
        self.client.set_interval(super::SHORT_INTERVAL);
        let began_ns = self.run.world.now_ns();
        self.write_widely(3000, 1, ACKS_ALL);
        self.expect("pause ms", self.pause_ms(&[0, 1, 2], began_ns), ..=300);
        self.expect("partition changes", self.epochs().partitions, ..=0);
    }

    /// Every batch starts a segment, so the followers always have files to create.
    pub(in super::super) fn acknowledges_during_rolls(&mut self) {
        self.suffers(&SlowSync(self.all.clone(), FSYNC_MS));
        create(&self.run, WIDE, &[[self.victim, self.peer, self.third]], &[("segment.ms", "1")]);
        let writer = WideWriter::start(&self.run.clients, WIDE, 0..1, ACKS_ALL);
        self.await_rounds(&writer, 2);
        let rollers = [(); 4].map(|()| WideWriter::start(&self.run.clients, WIDE, 0..1, 1));
        let set_interval =
            |ms| rollers.iter().for_each(|it| _ = it.replace_interval(Duration::from_millis(ms)));
        set_interval(5);
        self.during(&writer, "pause ms", 200, |it| it.run_ms(1000));
        set_interval(500);
        self.expect("partition changes", self.epochs().partitions, ..=0);
    }

    /// A follower's disk hangs just as it has many new partitions to start on.
    pub(in super::super) fn leaves_a_hung_disk_during_creation(&mut self) {
        create(&self.run, WIDE, &vec![[self.peer, self.third, self.victim]; 1500], &[]);
        let fault = HungDisk(vec![self.victim], Hang::All);
        self.pauses(&fault, ..=3000, ..=500);
    }

    /// The victim runs for 30 ms in every 70, as under a CPU quota.
    pub(in super::super) fn demotes_a_throttled_leader(&mut self) {
        let fault = Freeze(vec![self.victim]);
        self.client.set_interval(super::SHORT_INTERVAL);
        for _ in 0..150 {
            self.run.inject(&fault);
            self.run_ms(40);
            self.run.repair(&fault);
            self.run_ms(30);
        }
        let metadata = self.run.metadata();
        let is_bypassed = |isr: &[i32]| isr.len() == 2 && !isr.contains(&self.victim);
        let bypassed = metadata.partitions().filter(|(_, it)| is_bypassed(&it.isr)).count();
        self.expect("partitions without it", bypassed as u64, 3..);
    }

    /// The high watermark stands still below min.insync.replicas, so the victim has reached it from the start.
    pub(in super::super) fn rejoins_after_its_backlog(&mut self) {
        create(&self.run, WIDE, &[[self.peer, self.victim]], &[]);
        let down = Down(vec![self.victim], Crash::Killed);
        self.run.inject(&down);
        self.run_ms(1000);
        let mut client = LeaderClient::new(self.run.clients.brokers.clone(), WIDE);
        self.run.operator.wait_for(async move {
            for _ in 0..12 {
                while client.produce(&[(None, Some(vec![0; 500_000]))], 1).await.is_none() {}
            }
        });
        self.run.inject(&Bandwidth(self.victim, 2_000_000));
        self.run.repair(&down);
        let began_ns = self.run.world.now_ns();
        let has_joined = || self.run.metadata().first_partition(WIDE).is_some_and(|it| it.isr.len() == 2);
        assert!(self.run.world.run_until(TIMEOUT, has_joined), "the follower never joins");
        self.expect("joining ms", (self.run.world.now_ns() - began_ns) / 1_000_000, 2500..5000);
    }

    /// Creates a topic whose preferred leaders take turns, from the victim on, and waits for the first writes.
    fn write_widely(&mut self, partitions: usize, step: usize, acks: i16) -> Rc<WideWriter> {
        self.suffers(&SlowSync(self.all.clone(), FSYNC_MS));
        let [victim, peer, third] = [self.victim, self.peer, self.third];
        let orders = [[victim, third, peer], [third, peer, victim], [peer, victim, third]];
        create(&self.run, WIDE, &Vec::from_iter(orders.into_iter().cycle().take(partitions)), &[]);
        let writer = WideWriter::start(&self.run.clients, WIDE, (0..partitions as i32).step_by(step), acks);
        self.await_rounds(&writer, 2);
        writer
    }

    /// Limits the longest round of writes, which follow each other closely around `event`.
    fn during(&mut self, writer: &WideWriter, name: &str, limit_ms: u64, event: impl FnOnce(&mut Self)) {
        let usual = writer.replace_interval(Duration::from_millis(5));
        self.await_rounds(writer, 1);
        writer.rounds.take_longest_ms(self.run.world.now_ns());
        event(self);
        self.await_rounds(writer, 3);
        writer.replace_interval(usual);
        self.expect(name, writer.rounds.take_longest_ms(self.run.world.now_ns()), ..=limit_ms);
    }

    pub(super) fn await_rounds(&self, writer: &WideWriter, count: u64) {
        let awaited = writer.rounds.count() + count;
        assert!(
            self.run.world.run_until(TIMEOUT, || writer.rounds.count() >= awaited),
            "the writer is stuck"
        );
    }

    fn stop(&mut self, id: i32) {
        assert!(self.run.nodes[id as usize - 1].stop(TIMEOUT), "node {id} does not stop");
    }

    /// Each fetch visits the replicas that may join an ISR. Those of the stopping node must not count as such.
    fn stop_and_count_visits(&mut self, id: i32) -> u64 {
        let before = self.count_visits_beside(id);
        self.stop(id);
        self.count_visits_beside(id) - before
    }

    fn count_visits_beside(&self, id: i32) -> u64 {
        let count = |node: &Node| {
            let visits = Rc::new(Cell::new(None));
            let result = visits.clone();
            node.spawn(async move { result.set(Some(server::simulated::fetch_counts().await.0)) });
            assert!(
                self.run.world.run_until(TIMEOUT, || visits.get().is_some()),
                "node {} is stuck",
                node.id
            );
            visits.get().expect("the node has responded")
        };
        self.run.nodes.iter().filter(|it| it.id != id).map(count).sum()
    }

    fn start_again(&mut self, id: i32) {
        self.run.start(id as usize - 1);
        self.run.eventually(|run| run.metadata().replica_out_of_sync());
    }

    fn elect_preferred(&mut self) {
        self.run.elect_preferred_leaders();
        let metadata = self.run.metadata();
        let others = metadata.partitions().filter(|(_, it)| it.leader != it.replicas[0]).count();
        assert_eq!(others, 0, "the response comes after the last step");
    }

    /// The replicas that have ever been truncated.
    fn count_truncations(&self) -> u64 {
        let paths = self.run.nodes.iter().flat_map(|node| node.disk.paths());
        paths.filter(|path| path.starts_with(WIDE) && path.ends_with(TRUNCATED)).count() as u64
    }

    fn expect_nothing_truncated(&mut self, writer: &WideWriter) {
        self.expect("lost", writer.lost(), ..=0);
        self.expect("truncations", self.count_truncations(), ..=0);
    }
}

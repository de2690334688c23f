//! A share group whose workers consume what the other clients produce, with `read_committed`.
//! They accept, release, reject, renew, stall and die. `share/deliveries.rs` has the guarantees.

pub(crate) mod admin;
mod checked_session;
mod deliveries;
pub(crate) mod session;
mod worker;

use std::io;
use std::rc::Rc;

use storage::disk::memory::Random;

use self::admin::{DEAD_LETTERS, DEAD_LETTERS_CONFIG, GroupOffset};
use self::deliveries::{DELIVERY_LIMIT, Deliveries};
use self::worker::Worker;
use crate::clients::{Clients, TOPIC, create_topic, retry_until_ok, topic};
use crate::ledger::Entry;

/// Short intervals, so that a run of seconds has expired locks and members, snapshots and pruning.
pub(crate) const SETTINGS: [&str; 13] = [
    "group.share.assignment.interval.ms=0",
    "group.share.initialize.retry.interval.ms=6000",
    "group.share.min.heartbeat.interval.ms=1000",
    "group.share.heartbeat.interval.ms=1000",
    "group.share.min.session.timeout.ms=5000",
    "group.share.session.timeout.ms=5000",
    "group.share.min.record.lock.duration.ms=1000",
    "group.share.record.lock.duration.ms=2000",
    "group.share.max.delivery.count.limit=25",
    "share.coordinator.state.topic.num.partitions=2",
    "share.coordinator.snapshot.update.records.per.snapshot=10",
    "share.coordinator.state.topic.prune.interval.ms=2000",
    "share.coordinator.cold.partition.snapshot.interval.ms=10000",
];

pub(crate) struct Queue {
    deliveries: Rc<Deliveries>,
    random: Random,
}

impl Queue {
    /// Configures the group. No client may be running.
    pub(crate) fn create(clients: &Clients, replicas: i16, mut random: Random) -> Self {
        let broker = clients.brokers[0];
        let mut config = vec![
            ("share.auto.offset.reset", "earliest"),
            ("share.isolation.level", "read_committed"),
            ("share.partition.max.record.locks", ["100", "2000"][random.below(2) as usize]),
        ];
        if random.one_in(2) {
            config.push(("errors.deadletterqueue.topic.name", DEAD_LETTERS));
        }
        clients.wait_for("the share group's config", async move {
            let limit = DELIVERY_LIMIT.to_string();
            let config = [&config[..], &[("share.delivery.count.limit", &limit)]].concat();
            create_topic(broker, topic(DEAD_LETTERS, 1, replicas, &DEAD_LETTERS_CONFIG)).await;
            retry_until_ok(async || admin::configure(broker, &config).await).await;
        });
        Self { deliveries: Rc::default(), random }
    }

    pub(crate) fn start(&mut self, clients: &Clients) {
        for _ in 0..3 + self.random.below(4) {
            clients.spawn(self.worker(clients).run(clients.is_stopping.clone()));
        }
    }

    /// Has one worker accept what is left, and compares all deliveries with the logs, which the other clients
    /// must have read by now.
    pub(crate) fn check(&mut self, clients: &Clients) {
        let (mut worker, brokers) = (self.worker(clients), clients.brokers.clone());
        let partition_count = worker::TOPICS.len() * clients.partitions as usize;
        let draining = retry_until_ok(async move || {
            worker.drain(partition_count).await?;
            let offsets = admin::offsets(&brokers).await?;
            if offsets.len() < partition_count || offsets.iter().any(|it| it.lag != 0) {
                return Err(io::Error::other(format!("{offsets:?}")));
            }
            Ok((offsets, admin::dead_letters(&brokers).await?))
        });
        let (offsets, letters) = clients.wait_for("the share group's lag to reach 0", draining);
        for offset in offsets {
            let index = offset.partition.1;
            self.deliveries.check(offset.partition, &records_below(clients, &offset));
            for letter in letters.iter().filter(|it| it.topic == offset.topic && it.partition == index) {
                self.deliveries.check_dead_letter((offset.partition, letter.offset), letter.delivery_count);
            }
        }
    }

    fn worker(&mut self, clients: &Clients) -> Worker {
        Worker::new(clients.brokers.clone(), self.deliveries.clone(), self.random.fork())
    }
}

/// The committed records below the group's start offset, which must have passed all that clients have read.
fn records_below(clients: &Clients, offset: &GroupOffset) -> Vec<Entry> {
    let (index, start_offset) = (offset.partition.1, offset.start_offset);
    if offset.topic != TOPIC {
        return clients.ledger.visible(index);
    }
    assert!(start_offset >= clients.history.end(index), "{offset:?} has no lag, but records are left");
    // A request that its producer had given up on may have arrived since the log was read.
    clients.history.observe_end(index, start_offset, 0);
    (0..start_offset).zip(clients.read_log(clients.brokers[0], index)).collect()
}

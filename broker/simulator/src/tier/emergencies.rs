//! The store fails when an operator needs space, on the disks or in the bucket. Freeing it must depend
//! neither on a write to the store nor on a fresh read, also if the brokers restart meanwhile.

use std::io;
use std::time::Duration;

use protocol::error_code::ErrorCode;
use protocol::messages::{DeleteTopicsRequest, DeleteTopicsResponse};
use storage::data_dir::partition_dir_name;
use storage::disk::memory::Random;

use super::TIMEOUT_MS;
use super::invariants::{check_no_conflict, eventually, latest_image, read_metadata};
use super::objects::{StoredSegment, stem_of};
use super::probe::Probe;
use crate::client::{Client, check_error_code};
use crate::clients::{TOPIC, retry_until_ok};
use crate::node::{Crash, Node};
use crate::stored_log::base_offsets;

/// Local retention is the total one, so replicas keep the segments that they have confirmed.
pub(crate) const KEEP_LOCAL: [(&str, &str); 2] =
    [("local.retention.ms", "-2"), ("local.retention.bytes", "-2")];
/// Every replica has confirmed a copy this long after it was listed.
const CONFIRMATION_TIME: Duration = Duration::from_secs(3);

pub(crate) struct Emergency<'a> {
    pub(crate) probe: Probe<'a>,
    pub(crate) brokers: &'a mut [Node],
    pub(crate) random: Random,
    /// Whether all brokers restart in the middle of it.
    pub(crate) has_restart: bool,
}

impl Emergency<'_> {
    /// Runs a random one on a healthy cluster. It may delete [`TOPIC`] or its records, so it ends a run.
    pub(crate) fn run(mut self) {
        self.probe.world.end_outliers();
        match self.random.below(3) {
            0 => self.drain_disks_during_outage(),
            1 => self.shrink_full_bucket(),
            _ => self.delete_topic_during_outage(),
        }
        check_no_conflict(self.probe.bucket);
    }

    fn drain_disks_during_outage(&mut self) {
        let probe = self.probe;
        probe.world.trace(format_args!("local retention is lowered during an outage"));
        probe.configure(&KEEP_LOCAL);
        let copied = probe.write(0);
        probe.await_copy(copied);
        probe.world.run_for(CONFIRMATION_TIME);
        self.start_outage();
        self.maybe_restart();
        probe.write(0);
        probe.configure(&[("local.retention.ms", "1")]);
        let image = latest_image(self.brokers);
        let partition = image.topics.by_name(TOPIC).and_then(|it| it.partition(0)).expect("it was written");
        for node in self.brokers.iter().filter(|it| partition.replicas.contains(&it.id)) {
            eventually(probe.world, || {
                let (id, local) = (node.id, base_offsets(&node.disk, &partition_dir_name(TOPIC, 0)));
                (local.first() != Some(&(copied + 1))).then(|| {
                    format!(
                        "{TOPIC}-0 was copied up to {copied} before the outage, and broker {id} has {local:?}"
                    )
                })
            });
        }
        // Held requests refer to the bucket, which would never be dropped.
        probe.bucket.heal();
    }

    fn shrink_full_bucket(&mut self) {
        let probe = self.probe;
        probe.world.trace(format_args!("retention is lowered while the bucket is full"));
        // Orphans are left out, because they have a grace period.
        let metadata = read_metadata(probe.clients, self.brokers);
        let logs = metadata.iter().filter(|(id, _)| *id.topic == *TOPIC);
        let listed: Vec<_> =
            logs.flat_map(|(id, log)| log.segments().map(move |it| stem_of(id, it))).collect();
        probe.bucket.set_quota(0);
        self.maybe_restart();
        probe.configure(&[("local.retention.ms", "-2"), ("retention.ms", "1")]);
        eventually(probe.world, || {
            let stored = StoredSegment::all(&probe.bucket.objects);
            let is_kept = |stem: &&String| stored.get(*stem).is_some_and(StoredSegment::is_complete);
            listed
                .iter()
                .find(is_kept)
                .map(|stem| format!("{stem} has expired, but the full bucket keeps it"))
        });
    }

    fn delete_topic_during_outage(&mut self) {
        let probe = self.probe;
        probe.world.trace(format_args!("{TOPIC} is deleted during an outage"));
        self.start_outage();
        let brokers = probe.clients.brokers.clone();
        let attempt = async move || delete_topic(Client::connect_to_any(&brokers, "admin").await?).await;
        probe.clients.wait_for("the deletion", retry_until_ok(attempt));
        // A snapshot may replace the record of the deletion.
        probe.world.run_for(Duration::from_millis(self.random.below(3000)));
        self.maybe_restart();
        if self.random.one_in(2) {
            self.await_deletion_from_full_bucket();
        }
        probe.bucket.heal();
        eventually(probe.world, || {
            let key = probe.bucket.objects.keys().into_iter().find(|it| it.starts_with(TOPIC))?;
            Some(format!("{TOPIC} is deleted, but the bucket keeps {key}"))
        });
    }

    fn await_deletion_from_full_bucket(&self) {
        let Probe { world, clients, bucket } = self.probe;
        bucket.heal();
        bucket.set_quota(0);
        eventually(world, || {
            let metadata = read_metadata(clients, self.brokers);
            let (id, _) = metadata.iter().find(|(id, log)| *id.topic == *TOPIC && !log.is_empty())?;
            Some(format!("{id:?} is deleted, but the full bucket keeps its segments"))
        });
    }

    fn start_outage(&mut self) {
        if self.random.one_in(2) { self.probe.bucket.stop() } else { self.probe.bucket.hang() }
    }

    fn maybe_restart(&mut self) {
        if !self.has_restart {
            return;
        }
        let crash = if self.random.one_in(2) { Crash::Killed } else { Crash::PowerLoss };
        self.brokers.iter_mut().for_each(|node| node.crash(crash));
        self.brokers.iter_mut().for_each(|node| node.start(1 + self.random.below(2) as usize));
        eventually(self.probe.world, || {
            let node = self.brokers.iter().find(|it| !it.is_open())?;
            Some(format!("broker {} does not start while the store fails", node.id))
        });
    }
}

async fn delete_topic(mut client: Client) -> io::Result<()> {
    let topic_names = vec![TOPIC.to_owned()];
    let request = DeleteTopicsRequest { topic_names, timeout_ms: TIMEOUT_MS, ..Default::default() };
    let response: DeleteTopicsResponse = client.call(5, &request).await?;
    match ErrorCode(response.responses[0].error_code) {
        // An earlier attempt has deleted it.
        ErrorCode::UNKNOWN_TOPIC_OR_PARTITION => Ok(()),
        error => check_error_code(error.0),
    }
}

//! Where a producer's transaction stands in one partition.

use std::future::ready;
use std::rc::Rc;

use cluster::machine::ProducerEpoch;
use protocol::error_code::ErrorCode;
use protocol::records::batch::BatchHeader;
use protocol::records::control;
use reactor::host;
use storage::disk::LocalFuture;
use storage::log::{AppendError, Appended, Log};

use super::append::refusal_code;
use super::{Partition, error_code};
use crate::promise::begun;

/// The end of a transaction, as its coordinator decided it.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Marker {
    pub(crate) producer: ProducerEpoch,
    pub(crate) is_commit: bool,
    pub(crate) coordinator_epoch: i32,
    /// The records of the transaction have an epoch below this one: those of the same epoch are of the next transaction (KIP-890).
    pub(crate) raises_epoch: bool,
}

impl Marker {
    /// Who wrote the records that it ends, at the latest.
    pub(crate) fn ended(&self) -> ProducerEpoch {
        ProducerEpoch { epoch: self.producer.epoch.saturating_sub(self.raises_epoch.into()), ..self.producer }
    }
}

/// Markers that are in the log but were not replicated before their deadline.
#[derive(Default)]
pub(super) struct LateMarkers {}

impl Partition {
    /// Whether the producer has a transaction open here, so that its next batch needs nobody's leave. False while the log is closed.
    pub(crate) fn has_transaction_of(&self, producer: ProducerEpoch) -> bool {
        let Some(log) = self.log() else { return false };
        let producers = log.producers();
        let known = producers.get(producer.producer_id);
        known.is_some_and(|known| known.epoch == producer.epoch && known.transaction_start.is_some())
    }

    /// Begins at once, so that the markers of a transaction share a flush, and resolves when the end is on stable storage.
    /// To say it twice does no harm.
    pub(crate) fn end_transaction(
        self: &Rc<Self>,
        marker: Marker,
    ) -> LocalFuture<'static, Result<(), ErrorCode>> {
        if let Some(log) = self.log() {
            return self.end_in(&log, &marker);
        }
        let this = self.clone();
        Box::pin(begun(async move {
            let log = this.opened().await.map_err(|error| error_code(&error))?;
            this.end_in(&log, &marker).await
        }))
    }

    fn end_in(
        self: &Rc<Self>,
        log: &Rc<Log>,
        marker: &Marker,
    ) -> LocalFuture<'static, Result<(), ErrorCode>> {
        let append = |()| self.append_marker(log, marker).map_err(|error| refusal_code(&error));
        // Whoever coordinates the transaction asks the broker that leads now.
        match self.check_led().and_then(append) {
            Ok(appended) => {
                let kept = self.kept(log, appended.last_offset + 1);
                Box::pin(async move { kept.await.map_err(|error| error_code(&error)) })
            }
            Err(error) => Box::pin(ready(Err(error))),
        }
    }

    /// As [`Partition::end_transaction`], of a log that somebody else has in hand.
    pub(crate) fn append_marker(
        self: &Rc<Self>,
        log: &Rc<Log>,
        marker: &Marker,
    ) -> Result<Appended, AppendError> {
        let ProducerEpoch { producer_id, epoch } = marker.producer;
        if marker.raises_epoch && self.has_transaction_of(marker.producer) {
            return Err(AppendError::InvalidProducerEpoch);
        }
        let header = BatchHeader { producer_id, producer_epoch: epoch, ..BatchHeader::default() };
        let batch =
            control::end_transaction(header, host().wall_ms(), marker.is_commit, marker.coordinator_epoch);
        self.append_own(log, &batch)
    }
}

#[cfg(test)]
#[allow(clippy::disallowed_methods, reason = "a log needs a folder")]
mod tests {
    use std::sync::Arc;
    use std::{env, fs, process};

    use cluster::metadata::Image;
    use protocol::ids::Uuid;
    use protocol::records::builder::BatchBuilder;
    use reactor::{Pin, Plan};
    use storage::log::LogDir;

    use super::*;
    use crate::config::{CommandLine, Config, Sources};
    use crate::partition::home::{Cluster, Home, Place};
    use crate::partition::settings::TopicSettings;

    /// One that no other broker has.
    fn alone() -> Rc<Partition> {
        let sources = Sources {
            file: None,
            environment: Vec::new(),
            command_line: &CommandLine::default(),
            cpus: 1,
            host_name: "here",
            read: |_| Err("there are no files".to_owned()),
        };
        let config = Config::load(&sources).unwrap();
        let nobody = Cluster {
            start_leader_epoch: |_| unreachable!(),
            propose_isr: |_, _| unreachable!(),
            repair: |_| unreachable!(),
        };
        let place = Place { path: "data".into(), is_log_dir: true };
        let home = Home::all(&config, &[place], &Rc::default(), nobody).remove(0);
        let settings = TopicSettings::of(&Image::new("ours"), &config, "t");
        let dir = LogDir { topic: "t".to_owned(), partition: 0, topic_id: Uuid([7; 16]) };
        Rc::new(Partition::new(dir, 0, Rc::new(settings), None, home))
    }

    #[test]
    fn nothing_stays_of_a_transaction_that_is_over_though_nobody_reads() {
        let main = || -> LocalFuture<'static, ()> {
            Box::pin(async {
                let partition = alone();
                let log = partition.opened().await.unwrap();
                let header = BatchHeader {
                    producer_id: 7,
                    producer_epoch: 0,
                    transactional: true,
                    ..Default::default()
                };
                let mut batch = BatchBuilder::new(header);
                batch.append(0, None, Some(b"paid"), &[]).unwrap();
                partition.append_own(&log, &batch.build().unwrap()).unwrap();
                let producer = ProducerEpoch { producer_id: 7, epoch: 1 };
                let marker = Marker { producer, is_commit: true, coordinator_epoch: 0, raises_epoch: true };
                let ended = partition.end_transaction(marker);
                assert_eq!(log.producers().first_unstable_offset(), Some(0), "its marker may still be lost");
                ended.await.unwrap();
                assert_eq!(log.producers().first_unstable_offset(), None);
            })
        };
        let folder = env::temp_dir().join(format!("millstream-transactions-{}", process::id()));
        fs::create_dir_all(&folder).unwrap();
        let plan = Plan { pin: Pin::Off, ..Plan::new(1, vec![folder.clone()]) };
        let ran = reactor::start(plan, Arc::new(main)).unwrap().join();
        fs::remove_dir_all(folder).unwrap();
        ran.unwrap();
    }
}

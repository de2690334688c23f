//! `quorum-state`: Kafka's note, beside the metadata log, of who leads it and in which epoch.
//!
//! Ours has one field more. Kafka passes over it, and writes the file anew whenever it leads or follows: so if the
//! field is there, nobody but Millstream has run on these data since the epoch that it names.

use std::io;

use cluster::metadata::Image;
use protocol::ids::Uuid;
use serde_json::{Map, Value, json};
use storage::checkpoint::{read_whole, write_atomically};
use storage::disk::{Class, Disk, Mode, Sync};
use storage::format::{Damage, METADATA_LOG};
use storage::{Error, format};

use super::node::was_registered_by_us;

/// Epochs of the metadata log. Each start raises it, ours and Apache Kafka's.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Epochs {
    /// That of a run.
    pub(crate) current: i32,
    /// From this one on every run on these data was Millstream's. What Millstream noted of them in an earlier one is out of date:
    /// Apache Kafka ran since. Notes of versions that knew no epochs are of epoch 0.
    pub(crate) ours_since: i32,
}

impl Epochs {
    /// Of a node that others decide for. What was noted before Apache Kafka ran is gone by then.
    pub(crate) fn of_member(is_ours: bool) -> Self {
        Self { current: 1, ours_since: i32::from(!is_ours) }
    }

    /// Of a start on what lies here, for who only looks: what `quorum-state` holds, what the log adds up to, and its last epoch.
    pub(crate) fn of_next_start(
        file: Option<&[u8]>,
        image: &Image,
        node_id: i32,
        epoch: i32,
    ) -> Result<Self, Damage> {
        let is_ours = was_registered_by_us(image, node_id);
        let last = QuorumState::parse(file, KnownEpoch { epoch, is_ours, names_voters: true })?;
        Ok(last.next().epochs())
    }

    pub(crate) fn kafka_ran_last(&self) -> bool {
        self.ours_since >= self.current
    }
}

/// What the log itself says of the last epoch.
#[derive(Clone, Copy, Debug)]
pub(super) struct KnownEpoch {
    pub(super) epoch: i32,
    /// It was Millstream's, as far as the registration of this broker tells.
    pub(super) is_ours: bool,
    /// Otherwise the voters are those of the configuration, and Kafka's older form of the file is the right one.
    pub(super) names_voters: bool,
}

/// An epoch of the metadata log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct QuorumState {
    pub(super) epoch: i32,
    /// Every epoch from this one on was Millstream's; 0 if all that matter were. Above `epoch`: this one was not.
    pub(super) ours_since: i32,
    /// Who led in this epoch, if anybody is known to have.
    pub(super) leader_id: Option<i32>,
    /// 0 where the voters are those of the configuration, 1 where the log names them.
    version: i64,
}

impl QuorumState {
    /// The last epoch that began, by the file and by the log.
    pub(super) async fn read(disk: &dyn Disk, known: KnownEpoch) -> Result<Self, Error> {
        let bytes = read_whole(disk, &path(), BYTES_MAX).await?;
        Self::parse(bytes.as_deref(), known).map_err(|damage| damage.at(&path()))
    }

    fn parse(file: Option<&[u8]>, known: KnownEpoch) -> Result<Self, Damage> {
        let Some(bytes) = file else { return Ok(Self::of(known)) };
        let fields: Map<String, Value> = match serde_json::from_slice(bytes) {
            Ok(fields) => fields,
            Err(error) => {
                // What it would say is in the log, but for elections that nothing was written after.
                tracing::warn!(path = path(), %error, "damaged; the metadata log itself tells its epoch");
                return Ok(Self::of(known));
            }
        };
        Self::from_fields(&fields, known)
    }

    /// Of a node that others decide for.
    pub(super) fn of_follower(epoch: i32) -> Self {
        Self { epoch, ours_since: 0, leader_id: None, version: VERSION_MAX }
    }

    fn of(KnownEpoch { epoch, is_ours, names_voters }: KnownEpoch) -> Self {
        let ours_since = if is_ours { 0 } else { epoch + 1 };
        Self { epoch, ours_since, leader_id: None, version: names_voters.into() }
    }

    fn from_fields(fields: &Map<String, Value>, known: KnownEpoch) -> Result<Self, Damage> {
        let number = |name: &str| fields.get(name).and_then(Value::as_i64);
        let epoch = |name: &str| number(name).and_then(|epoch| i32::try_from(epoch).ok());
        let version = number(VERSION).unwrap_or(VERSION_MAX);
        if !(0..=VERSION_MAX).contains(&version) {
            return Err(Damage::new(0, format!("version {version} is of a newer Apache Kafka")));
        }
        let noted = epoch(LEADER_EPOCH).unwrap_or(0);
        let ours_since = epoch(OURS_SINCE).filter(|_| known.epoch <= noted);
        let last = Self::of(KnownEpoch { epoch: known.epoch.max(noted), ..known });
        let leader_id = epoch(LEADER_ID).filter(|id| *id >= 0);
        Ok(Self { ours_since: ours_since.unwrap_or(last.ours_since), leader_id, version, ..last })
    }

    pub(super) fn epochs(self) -> Epochs {
        Epochs { current: self.epoch, ours_since: self.ours_since }
    }

    pub(super) fn next(self) -> Self {
        Self { epoch: self.epoch + 1, ..self }
    }

    /// As Kafka leaves it when it is known who leads: `node_id`. The log's folder is made if need be.
    pub(super) async fn write(&self, disk: &dyn Disk, node_id: i32) -> Result<(), Error> {
        disk.create_dir(METADATA_LOG).await.map_err(|error| Error::io(METADATA_LOG, error))?;
        disk.sync_dir("").await.map_err(|error| Error::io("", error))?;
        let text = self.to_json(node_id).to_string().into_bytes();
        match write_atomically(disk, &path(), text.clone()).await {
            // No reason not to start: only a running broker can make room.
            Err(error) if error.is_full() => write_without_room(disk, text).await.map_err(|_| error),
            written => written,
        }
    }

    fn to_json(self, node_id: i32) -> Value {
        let mut fields = json!({
            LEADER_ID: node_id,
            LEADER_EPOCH: self.epoch,
            "votedId": -1,
            VERSION: self.version,
            OURS_SINCE: self.ours_since,
        });
        if self.version == 0 {
            fields["clusterId"] = json!("");
            fields["appliedOffset"] = json!(0);
            fields["currentVoters"] = json!([{ "voterId": node_id }]);
        } else {
            fields["votedDirectoryId"] = json!(Uuid::ZERO.to_string());
        }
        fields
    }
}

/// Writes into the block that the file has. It fits into a sector, which devices write as a whole.
async fn write_without_room(disk: &dyn Disk, mut text: Vec<u8>) -> io::Result<()> {
    let file = match disk.open(&path(), Mode::Buffered).await {
        // Data of a version that wrote none: the log itself tells its epoch.
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
        opened => opened?,
    };
    // Nothing of a longer text may stay behind.
    let before = usize::try_from(file.len().await?).unwrap_or(usize::MAX).min(SECTOR_BYTES);
    text.resize(text.len().max(before), b' ');
    file.write_at(0, text.into(), Sync::Durable, Class::Background).await
}

fn path() -> String {
    format!("{METADATA_LOG}/{}", format::QUORUM_STATE)
}

const LEADER_ID: &str = "leaderId";
const LEADER_EPOCH: &str = "leaderEpoch";
const VERSION: &str = "data_version";
const VERSION_MAX: i64 = 1;
const OURS_SINCE: &str = "millstreamSince";
const BYTES_MAX: usize = 1 << 20;
const SECTOR_BYTES: usize = 512;

#[cfg(test)]
mod tests {
    use storage::disk::memory::{Executor, MemoryDisk};

    use super::*;

    fn read(disk: &MemoryDisk, known: KnownEpoch) -> Result<QuorumState, Error> {
        let disk = disk.clone();
        Executor::new(1).block_on(async move { QuorumState::read(&disk, known).await })
    }

    /// A start of ours: epoch and since when it is ours.
    fn lead(disk: &MemoryDisk, known: KnownEpoch) -> (i32, i32) {
        let next = read(disk, known).unwrap().next();
        let theirs = disk.clone();
        Executor::new(1).block_on(async move { next.write(&theirs, 1).await.unwrap() });
        assert!(disk.is_durable(&path()));
        (next.epoch, next.ours_since)
    }

    const NOTHING: KnownEpoch = known(0, false);

    const fn known(epoch: i32, is_ours: bool) -> KnownEpoch {
        KnownEpoch { epoch, is_ours, names_voters: true }
    }

    #[test]
    fn each_start_leads_in_an_epoch_above_all_others_and_knows_whose_they_were() {
        let disk = MemoryDisk::new(1);
        assert_eq!(lead(&disk, NOTHING), (1, 1));
        assert_eq!(lead(&disk, known(1, true)), (2, 1));
        // Killed before anything of epoch 2 was in the log.
        assert_eq!(lead(&disk, known(1, true)), (3, 1));
        let kafkas = r#"{"leaderId":1,"leaderEpoch":4,"votedId":-1,"votedDirectoryId":"AAAAAAAAAAAAAAAAAAAAAA","data_version":1}"#;
        disk.put(&path(), kafkas.as_bytes());
        assert_eq!(read(&disk, known(4, false)).unwrap().leader_id, Some(1));
        assert_eq!(lead(&disk, known(4, false)), (5, 5));
        // Killed at once: still not ours before 5.
        assert_eq!(lead(&disk, known(4, false)), (6, 5));
        // A log of somebody who wrote no such file.
        assert_eq!(lead(&disk, known(9, false)), (10, 10));
    }

    #[test]
    fn a_full_disk_keeps_nobody_from_leading() {
        let disk = MemoryDisk::new(1);
        disk.set_capacity(4096);
        assert_eq!(lead(&disk, NOTHING), (1, 1));
        assert_eq!(lead(&disk, known(1, true)), (2, 1));
        assert_eq!(lead(&disk, known(2, true)), (3, 1));
    }

    #[test]
    fn data_of_versions_without_epochs_are_ours() {
        let disk = MemoryDisk::new(1);
        assert_eq!(lead(&disk, known(1, true)), (2, 0));
        assert_eq!(lead(&disk, known(2, true)), (3, 0));
    }

    #[test]
    fn file_stays_in_the_version_it_has() {
        let disk = MemoryDisk::new(1);
        let old = r#"{"clusterId":"","leaderId":1,"leaderEpoch":2,"votedId":-1,"appliedOffset":0,"currentVoters":[{"voterId":1}],"data_version":0}"#;
        disk.put(&path(), old.as_bytes());
        assert_eq!(lead(&disk, known(2, false)), (3, 3));
        let written: Value = serde_json::from_slice(&disk.contents(&path()).unwrap()).unwrap();
        assert_eq!(written[VERSION], 0);
        assert_eq!(written["currentVoters"][0]["voterId"], 1);
        disk.put(&path(), b"");
        assert_eq!(read(&disk, NOTHING).unwrap().epoch, 0, "a damaged one says nothing");
        disk.put(&path(), br#"{"data_version":2}"#);
        assert!(read(&disk, NOTHING).unwrap_err().to_string().contains("newer Apache Kafka"));
    }
}

//! Kafka's `quorum-state` file, which is stored next to the metadata log and records its leader and epoch.
//!
//! Millstream adds one field. Kafka ignores it, and rewrites the file whenever it becomes leader or follower.
//! So if the field is present, only Millstream has run on this data since the epoch that it names.

use std::io;

use cluster::metadata::Image;
use protocol::ids::Uuid;
use serde_json::{Map, Value, json};
use storage::Error;
use storage::checkpoint::{read_small_file, write_atomically};
use storage::disk::{Class, Disk, Mode, Sync};
use storage::format::{self, Corruption, METADATA_LOG};

use super::node::was_registered_by_millstream;

/// Epochs of the metadata log. Every startup, of Millstream or of Apache Kafka, raises the epoch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Epochs {
    /// The epoch of this run.
    pub(crate) current: i32,
    /// Every run from this epoch on was Millstream's. State that Millstream saved in an earlier epoch is
    /// stale, because Apache Kafka has run since. State saved by versions without epochs counts as epoch 0.
    pub(crate) millstream_since: i32,
}

impl Epochs {
    /// The epochs of a broker with remote controllers. By then, state saved before Apache Kafka ran has been
    /// removed.
    pub(crate) fn of_member(is_millstream: bool) -> Self {
        Self { current: 1, millstream_since: i32::from(!is_millstream) }
    }

    /// Computes the epochs of the next startup, for read-only tools. Takes the content of `quorum-state`, the
    /// metadata image and the log's last epoch.
    pub(crate) fn of_next_start(
        file: Option<&[u8]>,
        image: &Image,
        node_id: i32,
        epoch: i32,
    ) -> Result<Self, Corruption> {
        let is_millstream = was_registered_by_millstream(image, node_id);
        let last = QuorumState::parse(file, KnownEpoch { epoch, is_millstream, lists_voters: true })?;
        Ok(last.next().epochs())
    }

    pub(crate) fn kafka_ran_last(&self) -> bool {
        self.millstream_since >= self.current
    }
}

/// What the metadata log itself shows about its last epoch.
#[derive(Clone, Copy, Debug)]
pub(super) struct KnownEpoch {
    pub(super) epoch: i32,
    /// Whether Millstream ran in that epoch, according to this broker's registration.
    pub(super) is_millstream: bool,
    /// Whether the log lists the voters. If not, the quorum is static and the file uses Kafka's older format.
    pub(super) lists_voters: bool,
}

/// The content of `quorum-state`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct QuorumState {
    pub(super) epoch: i32,
    /// Every epoch from this one on was Millstream's; 0 if all relevant ones were. Greater than `epoch` if
    /// that epoch was not Millstream's.
    pub(super) millstream_since: i32,
    /// The leader of this epoch, if known.
    pub(super) leader_id: Option<i32>,
    /// The file's format: 0 for a static quorum, 1 if the log lists the voters.
    version: i64,
}

impl QuorumState {
    /// Returns the latest epoch according to the file and the log.
    pub(super) async fn read(disk: &dyn Disk, known: KnownEpoch) -> Result<Self, Error> {
        let bytes = read_small_file(disk, &path(), BYTES_MAX).await?;
        Self::parse(bytes.as_deref(), known).map_err(|corruption| corruption.at(&path()))
    }

    fn parse(file: Option<&[u8]>, known: KnownEpoch) -> Result<Self, Corruption> {
        let Some(bytes) = file else { return Ok(Self::from_log(known)) };
        let fields: Map<String, Value> = match serde_json::from_slice(bytes) {
            Ok(fields) => fields,
            Err(error) => {
                // The log has the same information, except for elections after which nothing was written.
                tracing::warn!(path = path(), %error, "the quorum-state file is corrupt; using the epoch of the metadata log instead");
                return Ok(Self::from_log(known));
            }
        };
        Self::from_fields(&fields, known)
    }

    /// The state of a broker with remote controllers.
    pub(super) fn of_follower(epoch: i32) -> Self {
        Self { epoch, millstream_since: 0, leader_id: None, version: VERSION_MAX }
    }

    fn from_log(KnownEpoch { epoch, is_millstream, lists_voters }: KnownEpoch) -> Self {
        let millstream_since = if is_millstream { 0 } else { epoch + 1 };
        Self { epoch, millstream_since, leader_id: None, version: lists_voters.into() }
    }

    fn from_fields(fields: &Map<String, Value>, known: KnownEpoch) -> Result<Self, Corruption> {
        let number = |name: &str| fields.get(name).and_then(Value::as_i64);
        let epoch = |name: &str| number(name).and_then(|epoch| i32::try_from(epoch).ok());
        let version = number(VERSION).unwrap_or(VERSION_MAX);
        if !(0..=VERSION_MAX).contains(&version) {
            return Err(Corruption::new(0, format!("version {version} was written by a newer Apache Kafka")));
        }
        let stored_epoch = epoch(LEADER_EPOCH).unwrap_or(0);
        let millstream_since = epoch(MILLSTREAM_SINCE).filter(|_| known.epoch <= stored_epoch);
        let last = Self::from_log(KnownEpoch { epoch: known.epoch.max(stored_epoch), ..known });
        let leader_id = epoch(LEADER_ID).filter(|id| *id >= 0);
        Ok(Self {
            millstream_since: millstream_since.unwrap_or(last.millstream_since),
            leader_id,
            version,
            ..last
        })
    }

    pub(super) fn epochs(self) -> Epochs {
        Epochs { current: self.epoch, millstream_since: self.millstream_since }
    }

    pub(super) fn next(self) -> Self {
        Self { epoch: self.epoch + 1, ..self }
    }

    /// Writes the file as Kafka would with `node_id` as the known leader. Creates the log's directory if
    /// needed.
    pub(super) async fn write(&self, disk: &dyn Disk, node_id: i32) -> Result<(), Error> {
        disk.create_dir(METADATA_LOG).await.map_err(|error| Error::io(METADATA_LOG, error))?;
        disk.sync_dir("").await.map_err(|error| Error::io("", error))?;
        let text = self.to_json(node_id).to_string().into_bytes();
        match write_atomically(disk, &path(), text.clone()).await {
            // A full disk must not prevent startup, because only a running broker can free space.
            Err(error) if error.is_full() => overwrite_in_place(disk, text).await.map_err(|_| error),
            written => written,
        }
    }

    fn to_json(self, node_id: i32) -> Value {
        let mut fields = json!({
            LEADER_ID: node_id,
            LEADER_EPOCH: self.epoch,
            "votedId": -1,
            VERSION: self.version,
            MILLSTREAM_SINCE: self.millstream_since,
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

/// Overwrites the file in place, which needs no free space. The text fits into one sector, which devices
/// write atomically.
async fn overwrite_in_place(disk: &dyn Disk, mut text: Vec<u8>) -> io::Result<()> {
    let file = match disk.open(&path(), Mode::Buffered).await {
        // The data is from a version that wrote no such file; the epoch comes from the log.
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
        opened => opened?,
    };
    // Pad with spaces to overwrite all of a longer previous text.
    let old_len = usize::try_from(file.len().await?).unwrap_or(usize::MAX).min(SECTOR_BYTES);
    text.resize(text.len().max(old_len), b' ');
    file.write_at(0, text.into(), Sync::Durable, Class::Background).await
}

fn path() -> String {
    format!("{METADATA_LOG}/{}", format::QUORUM_STATE)
}

const LEADER_ID: &str = "leaderId";
const LEADER_EPOCH: &str = "leaderEpoch";
const VERSION: &str = "data_version";
const VERSION_MAX: i64 = 1;
const MILLSTREAM_SINCE: &str = "millstreamSince";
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

    /// Simulates a Millstream startup. Returns its `epoch` and `millstream_since`.
    fn lead(disk: &MemoryDisk, known: KnownEpoch) -> (i32, i32) {
        let next = read(disk, known).unwrap().next();
        let task_disk = disk.clone();
        Executor::new(1).block_on(async move { next.write(&task_disk, 1).await.unwrap() });
        assert!(disk.is_durable(&path()));
        (next.epoch, next.millstream_since)
    }

    const EMPTY_LOG: KnownEpoch = known(0, false);

    const fn known(epoch: i32, is_millstream: bool) -> KnownEpoch {
        KnownEpoch { epoch, is_millstream, lists_voters: true }
    }

    #[test]
    fn each_startup_raises_the_epoch_and_tracks_millstream_epochs() {
        let disk = MemoryDisk::new(1);
        assert_eq!(lead(&disk, EMPTY_LOG), (1, 1));
        assert_eq!(lead(&disk, known(1, true)), (2, 1));
        // Killed before any record of epoch 2 reached the log.
        assert_eq!(lead(&disk, known(1, true)), (3, 1));
        let kafkas = r#"{"leaderId":1,"leaderEpoch":4,"votedId":-1,"votedDirectoryId":"AAAAAAAAAAAAAAAAAAAAAA","data_version":1}"#;
        disk.put(&path(), kafkas.as_bytes());
        assert_eq!(read(&disk, known(4, false)).unwrap().leader_id, Some(1));
        assert_eq!(lead(&disk, known(4, false)), (5, 5));
        // Killed at once: epochs before 5 still do not count as Millstream's.
        assert_eq!(lead(&disk, known(4, false)), (6, 5));
        // A log written by software that did not update the file.
        assert_eq!(lead(&disk, known(9, false)), (10, 10));
    }

    #[test]
    fn full_disk_does_not_prevent_leading() {
        let disk = MemoryDisk::new(1);
        disk.set_capacity(4096);
        assert_eq!(lead(&disk, EMPTY_LOG), (1, 1));
        assert_eq!(lead(&disk, known(1, true)), (2, 1));
        assert_eq!(lead(&disk, known(2, true)), (3, 1));
    }

    #[test]
    fn data_from_versions_without_epochs_counts_as_millstreams() {
        let disk = MemoryDisk::new(1);
        assert_eq!(lead(&disk, known(1, true)), (2, 0));
        assert_eq!(lead(&disk, known(2, true)), (3, 0));
    }

    #[test]
    fn file_keeps_its_format_version() {
        let disk = MemoryDisk::new(1);
        let old = r#"{"clusterId":"","leaderId":1,"leaderEpoch":2,"votedId":-1,"appliedOffset":0,"currentVoters":[{"voterId":1}],"data_version":0}"#;
        disk.put(&path(), old.as_bytes());
        assert_eq!(lead(&disk, known(2, false)), (3, 3));
        let written: Value = serde_json::from_slice(&disk.contents(&path()).unwrap()).unwrap();
        assert_eq!(written[VERSION], 0);
        assert_eq!(written["currentVoters"][0]["voterId"], 1);
        disk.put(&path(), b"");
        assert_eq!(read(&disk, EMPTY_LOG).unwrap().epoch, 0, "a corrupt file is ignored");
        disk.put(&path(), br#"{"data_version":2}"#);
        assert!(read(&disk, EMPTY_LOG).unwrap_err().to_string().contains("newer Apache Kafka"));
    }
}

//! Kafka's `quorum-state` file, which is stored next to the metadata log and records its epoch, its leader
//! and this node's vote.
//!
//! It is JSON, with `leaderEpoch`, `leaderId` and `votedId` (-1 for none). With `data_version` 0 it lists a
//! static quorum's `currentVoters`. With 1, from `kraft.version` 1 on, it has `votedDirectoryId` instead.
//!
//! Millstream adds three fields. Kafka ignores them, and rewrites the file whenever it becomes leader or
//! follower. So if `millstreamSince` is present, only Millstream has run on this data since the epoch that it
//! names. `millstreamSoleVoter` is for `replay/electorate.rs`. `millstreamIncomplete` is present while a new
//! or lost log has not caught up.

use std::io;

use bytes::Bytes;
use cluster::metadata::Image;
use cluster::quorum::{Election, ReplicaKey};
use protocol::ids::Uuid;
use serde_json::{Map, Value, json};
use storage::Error;
use storage::checkpoint::{read_small_file, write_atomically};
use storage::disk::{Class, Disk, Mode, Sync};
use storage::format::{self, Corruption, METADATA_LOG};

use super::node::was_registered_by_millstream;

/// Epochs of the metadata log. Every startup, of Millstream or of Apache Kafka, raises the epoch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Epochs {
    /// The epoch of this run.
    pub(crate) current: i32,
    /// Every run from this epoch on was Millstream's. State that Millstream saved in an earlier epoch is
    /// stale, because Apache Kafka has run since. State saved by versions without epochs counts as epoch 0.
    pub millstream_since: i32,
}

impl Epochs {
    /// The epochs of a broker with remote controllers. By then, state saved before Apache Kafka ran has been
    /// removed.
    pub(crate) fn of_member(is_millstream: bool) -> Self {
        Self { current: 1, millstream_since: i32::from(!is_millstream) }
    }

    /// Computes the epochs of the next startup, for read-only tools. Takes the content of `quorum-state`, the
    /// metadata image and the log's last epoch.
    pub fn of_next_start(
        file: Option<&[u8]>,
        image: &Image,
        node_id: i32,
        epoch: i32,
    ) -> Result<Self, Corruption> {
        let is_millstream = was_registered_by_millstream(image, node_id);
        let last = QuorumState::parse(file, KnownEpoch { epoch, is_millstream, lists_voters: true })?;
        Ok(last.next().epochs())
    }

    pub fn kafka_ran_last(&self) -> bool {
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
    voted: Option<ReplicaKey>,
    pub(super) writer: Writer,
    pub(super) is_incomplete: bool,
    /// The file's format: 0 for a static quorum, 1 if the log lists the voters.
    version: i64,
}

/// Who wrote `quorum-state` last.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Writer {
    /// Apache Kafka, or nobody.
    Other,
    /// The file is corrupt.
    Unknown,
    /// Millstream outside an election: as a broker, or leading the log whichever voters that names.
    Standalone,
    /// A Millstream controller that was the only voter then.
    SoleVoter,
    /// Any other Millstream controller.
    Voter,
}

/// What a controller persists about an election.
pub(super) struct Ballot {
    pub(super) election: Election,
    pub(super) kraft_version: i16,
    pub(super) voter_ids: Vec<i32>,
    pub(super) is_sole_voter: bool,
    /// The log still names other voters.
    pub(super) is_taking_over: bool,
    pub(super) is_incomplete: bool,
}

impl QuorumState {
    /// Returns the latest epoch according to the file and the log.
    pub(super) async fn read(disk: &dyn Disk, known: KnownEpoch) -> Result<Self, Error> {
        let state = Self::of_file(read_file(disk).await?.as_deref(), known)?;
        state.check_usable(true).map(|()| state)
    }

    pub(super) fn of_file(file: Option<&[u8]>, known: KnownEpoch) -> Result<Self, Error> {
        Self::parse(file, known).map_err(|corruption| corruption.at(&path()))
    }

    /// A corrupt file is ignored if `has_no_rival`, that is, if this node cannot have voted for another.
    pub(super) fn check_usable(self, has_no_rival: bool) -> Result<(), Error> {
        if self.writer != Writer::Unknown {
            return Ok(());
        }
        if !has_no_rival {
            let why = "it is not valid JSON, so this controller does not know whom it has voted for. Wait \
                       until the other controllers have a leader, then delete the file and start again";
            return Err(Corruption::new(0, why.to_owned()).at(&path()));
        }
        // The log has the same information, except for elections after which nothing was written.
        tracing::warn!(
            path = path(),
            "the quorum-state file is corrupt; using the epoch of the metadata log instead"
        );
        Ok(())
    }

    fn parse(file: Option<&[u8]>, known: KnownEpoch) -> Result<Self, Corruption> {
        let Some(bytes) = file else { return Ok(Self::from_log(known)) };
        match json::value(bytes) {
            Ok(Value::Object(fields)) => Self::from_fields(&fields, known),
            _ => Ok(Self { writer: Writer::Unknown, ..Self::from_log(known) }),
        }
    }

    /// The state of a broker with remote controllers.
    pub(super) fn of_follower(epoch: i32) -> Self {
        Self {
            epoch,
            millstream_since: 0,
            leader_id: None,
            voted: None,
            writer: Writer::Standalone,
            is_incomplete: false,
            version: VERSION_MAX,
        }
    }

    fn from_log(KnownEpoch { epoch, is_millstream, lists_voters }: KnownEpoch) -> Self {
        let millstream_since = if is_millstream { 0 } else { epoch + 1 };
        Self {
            epoch,
            millstream_since,
            leader_id: None,
            voted: None,
            writer: Writer::Other,
            is_incomplete: false,
            version: lists_voters.into(),
        }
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
        // An id belongs to the stored epoch only.
        let id = |name: &str| epoch(name).filter(|id| *id >= 0 && known.epoch <= stored_epoch);
        let directory_id = fields.get(VOTED_DIRECTORY_ID).and_then(|it| it.as_str()?.parse().ok());
        let writer = match fields.get(MILLSTREAM_SOLE_VOTER).and_then(Value::as_bool) {
            Some(true) => Writer::SoleVoter,
            Some(false) => Writer::Voter,
            None if millstream_since.is_some() => Writer::Standalone,
            None => Writer::Other,
        };
        Ok(Self {
            epoch: last.epoch,
            millstream_since: millstream_since.unwrap_or(last.millstream_since),
            leader_id: id(LEADER_ID),
            voted: id(VOTED_ID).map(|id| ReplicaKey { id, directory_id: directory_id.unwrap_or(Uuid::ZERO) }),
            writer,
            is_incomplete: fields.contains_key(MILLSTREAM_INCOMPLETE),
            version,
        })
    }

    /// Whether `recover-quorum` wrote this state, and its epoch is yet to reach the log.
    pub(super) fn is_recovered(self, node_id: i32, log_epoch: i32) -> bool {
        self.writer == Writer::Standalone
            && self.leader_id == Some(node_id)
            && self.epoch >= log_epoch.saturating_add(RECOVERY_EPOCH_GAP_MIN)
    }

    pub(super) fn election(self) -> Election {
        Election { epoch: self.epoch, leader_id: self.leader_id, voted: self.voted }
    }

    /// Switches to the epochs of a cluster member; see [`Epochs::of_member`]. Returns whether the file
    /// already has them.
    pub(super) fn join(&mut self) -> bool {
        let is_controllers = matches!(self.writer, Writer::SoleVoter | Writer::Voter);
        std::mem::take(&mut self.millstream_since) == 0 && is_controllers
    }

    pub(super) fn epochs(self) -> Epochs {
        Epochs { current: self.epoch, millstream_since: self.millstream_since }
    }

    fn next(self) -> Self {
        Self { epoch: self.epoch + 1, ..self }
    }

    /// Writes the file as Kafka would with `leader_id` as the known leader, for a node that casts no vote.
    pub(super) async fn write(&self, disk: &dyn Disk, leader_id: i32) -> Result<(), Error> {
        Self { leader_id: Some(leader_id), ..*self }.write_file(disk, &[leader_id]).await
    }

    /// Writes a controller's election, and returns the file's new content.
    pub(super) async fn write_ballot(self, disk: &dyn Disk, ballot: &Ballot) -> Result<Self, Error> {
        let Election { epoch, leader_id, voted } = ballot.election;
        let writer = match (ballot.is_taking_over, ballot.is_sole_voter) {
            (true, _) => Writer::Standalone,
            (false, true) => Writer::SoleVoter,
            (false, false) => Writer::Voter,
        };
        let version = self.version.max(ballot.kraft_version.into()).min(VERSION_MAX);
        let next =
            Self { epoch, leader_id, voted, writer, is_incomplete: ballot.is_incomplete, version, ..self };
        next.write_file(disk, &ballot.voter_ids).await.map(|()| next)
    }

    /// Creates the log's directory if needed.
    async fn write_file(self, disk: &dyn Disk, voter_ids: &[i32]) -> Result<(), Error> {
        disk.create_dir(METADATA_LOG).await.map_err(|error| Error::io(METADATA_LOG, error))?;
        disk.sync_dir("").await.map_err(|error| Error::io("", error))?;
        let text = self.to_json(voter_ids).to_string().into_bytes();
        match write_atomically(disk, &path(), text.clone()).await {
            // A full disk must not prevent startup, because only a running broker can free space.
            Err(error) if error.is_full() => match overwrite_in_place(disk, text).await {
                // The data is from a version that wrote no such file. Unless there are votes to remember,
                // the epoch of the log suffices.
                Err(cause) if cause.kind() == io::ErrorKind::NotFound && self.writer != Writer::Voter => {
                    Ok(())
                }
                overwritten => overwritten.map_err(|_| error),
            },
            written => written,
        }
    }

    fn to_json(self, voter_ids: &[i32]) -> Value {
        let mut fields = json!({
            LEADER_ID: self.leader_id.unwrap_or(-1),
            LEADER_EPOCH: self.epoch,
            VOTED_ID: self.voted.map_or(-1, |voted| voted.id),
            VERSION: self.version,
            MILLSTREAM_SINCE: self.millstream_since,
        });
        if matches!(self.writer, Writer::SoleVoter | Writer::Voter) {
            fields[MILLSTREAM_SOLE_VOTER] = json!(self.writer == Writer::SoleVoter);
        }
        if self.is_incomplete {
            fields[MILLSTREAM_INCOMPLETE] = json!(true);
        }
        if self.version == 0 {
            fields["clusterId"] = json!("");
            fields["appliedOffset"] = json!(0);
            fields["currentVoters"] = voter_ids.iter().map(|id| json!({ "voterId": id })).collect();
        } else {
            fields[VOTED_DIRECTORY_ID] =
                json!(self.voted.map_or(Uuid::ZERO, |it| it.directory_id).to_string());
        }
        fields
    }
}

/// Returns a file with which the node replaces the log's voters by itself at its next start. Takes the old
/// file, the metadata, the log's last epoch, and a function from the latest known epoch to the new one.
pub fn recovered_quorum_state(
    file: Option<&[u8]>,
    image: &Image,
    node_id: i32,
    epoch: i32,
    next_epoch: impl FnOnce(i32) -> i32,
) -> Result<Vec<u8>, Corruption> {
    let is_millstream = was_registered_by_millstream(image, node_id);
    let last = QuorumState::parse(file, KnownEpoch { epoch, is_millstream, lists_voters: true })?;
    let epoch = next_epoch(last.epoch);
    // If Apache Kafka ran last, the next start must still see that.
    let millstream_since = if last.millstream_since > last.epoch { epoch + 1 } else { last.millstream_since };
    let (leader_id, writer) = (Some(node_id), Writer::Standalone);
    let state =
        QuorumState { epoch, millstream_since, leader_id, voted: None, writer, is_incomplete: false, ..last };
    Ok(state.to_json(&[node_id]).to_string().into_bytes())
}

/// Overwrites the file in place, which needs no free space. The text fits into one sector, which devices
/// write atomically.
async fn overwrite_in_place(disk: &dyn Disk, mut text: Vec<u8>) -> io::Result<()> {
    let file = disk.open(&path(), Mode::Buffered).await?;
    // Pad with spaces to overwrite all of a longer previous text.
    let old_len = usize::try_from(file.len().await?).unwrap_or(usize::MAX).min(SECTOR_BYTES);
    text.resize(text.len().max(old_len), b' ');
    file.write_at(0, text.into(), Sync::Durable, Class::Background).await
}

pub(super) async fn read_file(disk: &dyn Disk) -> Result<Option<Bytes>, Error> {
    read_small_file(disk, &path(), BYTES_MAX).await
}

fn path() -> String {
    format!("{METADATA_LOG}/{}", format::QUORUM_STATE)
}

/// How far `recover-quorum` raises the epoch at least.
pub const RECOVERY_EPOCH_GAP_MIN: i32 = 1000;

const LEADER_ID: &str = "leaderId";
const LEADER_EPOCH: &str = "leaderEpoch";
const VOTED_ID: &str = "votedId";
const VOTED_DIRECTORY_ID: &str = "votedDirectoryId";
const VERSION: &str = "data_version";
const VERSION_MAX: i64 = 1;
const MILLSTREAM_SINCE: &str = "millstreamSince";
const MILLSTREAM_SOLE_VOTER: &str = "millstreamSoleVoter";
const MILLSTREAM_INCOMPLETE: &str = "millstreamIncomplete";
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
    fn vote_is_read_back_in_both_formats() {
        let voted = ReplicaKey { id: 2, directory_id: Uuid::from_u64_pair(7, 2) };
        for (kraft_version, directory_id) in [(0, Uuid::ZERO), (1, voted.directory_id)] {
            let disk = MemoryDisk::new(1);
            let log = KnownEpoch { lists_voters: kraft_version > 0, ..known(3, true) };
            let election = Election { epoch: 4, leader_id: None, voted: Some(voted) };
            let voter_ids = vec![1, 2, 3];
            let ballot = Ballot {
                election,
                kraft_version,
                voter_ids,
                is_sole_voter: false,
                is_taking_over: false,
                is_incomplete: false,
            };
            let (state, task_disk) = (read(&disk, log).unwrap(), disk.clone());
            Executor::new(1).block_on(async move { state.write_ballot(&task_disk, &ballot).await.unwrap() });
            let voted = Some(ReplicaKey { id: 2, directory_id });
            assert_eq!(read(&disk, log).unwrap().election(), Election { voted, ..election });
            assert_eq!(read(&disk, log).unwrap().writer, Writer::Voter);
            let later = read(&disk, KnownEpoch { epoch: 5, ..log }).unwrap();
            assert_eq!(later.election(), Election { epoch: 5, ..Election::default() }, "not in this epoch");
            let written = json::value(&disk.contents(&path()).unwrap()).unwrap();
            assert_eq!(written["currentVoters"].as_array().map(Vec::len), (kraft_version == 0).then_some(3));
        }
    }

    #[test]
    fn file_keeps_its_format_version() {
        let disk = MemoryDisk::new(1);
        let old = r#"{"clusterId":"","leaderId":1,"leaderEpoch":2,"votedId":-1,"appliedOffset":0,"currentVoters":[{"voterId":1}],"data_version":0}"#;
        disk.put(&path(), old.as_bytes());
        assert_eq!(lead(&disk, known(2, false)), (3, 3));
        let written = json::value(&disk.contents(&path()).unwrap()).unwrap();
        assert_eq!(written[VERSION], 0);
        assert_eq!(written["currentVoters"][0]["voterId"], 1);
        disk.put(&path(), b"");
        assert_eq!(read(&disk, EMPTY_LOG).unwrap().epoch, 0, "a corrupt file is ignored");
        disk.put(&path(), br#"{"data_version":2}"#);
        assert!(read(&disk, EMPTY_LOG).unwrap_err().to_string().contains("newer Apache Kafka"));
    }
}

//! The inputs and effects of [`Quorum::step`](super::Quorum::step).

use bytes::Bytes;
use protocol::error_code::ErrorCode;
use protocol::messages::{FetchResponse, FetchSnapshotResponse};

use super::{Address, Election, Request, Response, SnapshotId};
use crate::metadata::control;

/// The time of a step.
#[derive(Clone, Copy, Debug, Default)]
pub struct Now {
    /// For timeouts. It never goes back.
    pub monotonic_ms: u64,
    /// For the timestamps of control batches and of DescribeQuorum.
    pub wall_ms: i64,
}

/// Chosen by the driver to match an input with its result. Each token gets exactly one result.
pub type Token = u64;

/// Something that happened.
#[derive(Clone, Debug)]
pub enum Input {
    /// The first input, and the one to give at [`Quorum::deadline_ms`](super::Quorum::deadline_ms).
    Tick,
    /// A request that arrived at the named listener. Its response may come in a later step.
    Request { token: Token, listener: String, request: Request },
    /// The result of an [`Effect::Send`].
    Response { channel: Channel, result: Result<Response, SendError> },
    /// Has the leader of `epoch` append whole batches, the first record at `base_offset`. Their offsets
    /// and epochs are filled in here. The result is an [`Effect::Proposed`].
    Propose { token: Token, epoch: i32, base_offset: i64, batches: Vec<u8> },
    /// Has the leader of `epoch` raise `kraft.version` to 1. The result is an [`Effect::Proposed`].
    UpgradeVersion { token: Token, epoch: i32, validate_only: bool },
    /// The result of an [`Effect::Append`]: its batches are durable.
    Appended,
    /// The result of an [`Effect::WriteSnapshot`] that was not the last.
    SnapshotWritten,
    /// The result of the last [`Effect::WriteSnapshot`], with the control records of the snapshot.
    SnapshotInstalled(control::Quorum),
    /// The result of an [`Effect::Append`] or [`Effect::WriteSnapshot`] that failed. The log is as before.
    WriteFailed,
    /// The driver has written a snapshot of committed records.
    SnapshotTaken(SnapshotId),
    /// The driver deletes the log below this offset, which a snapshot covers.
    LogTrimmed { start_offset: i64 },
    /// The node is shutting down: a leader resigns, and the node stands in no further election. See
    /// [`Quorum::has_handed_over`](super::Quorum::has_handed_over).
    Shutdown,
}

/// Something for the driver to do. Effects are executed in order, and one that writes is durable before the
/// next one starts.
#[derive(Clone, Debug)]
pub enum Effect {
    /// Writes `quorum-state`, in the format for this `kraft.version`. The driver cannot go on without it.
    PersistElection {
        election: Election,
        kraft_version: i16,
    },
    /// Removes the log from this offset on, which starts a batch. The driver cannot go on without it.
    Truncate {
        end_offset: i64,
    },
    /// Appends whole, verified batches that have their offsets and epochs. It is the last effect of its step,
    /// and the next input must be [`Input::Appended`] or [`Input::WriteFailed`].
    Append {
        batches: Bytes,
    },
    /// Writes part of a fetched snapshot to a temporary file, which position 0 recreates. After the last
    /// part, the driver verifies the file, gives it its name, restarts the log empty at its end offset and
    /// loads it as the committed state. It is the last effect of its step, and the next input must be
    /// [`Input::SnapshotWritten`], [`Input::SnapshotInstalled`] or [`Input::WriteFailed`].
    WriteSnapshot {
        id: SnapshotId,
        position: u64,
        bytes: Bytes,
        is_last: bool,
    },
    /// Starts a request without waiting for it. Exactly one [`Input::Response`] must follow, after about
    /// `timeout_ms` at the latest. A channel has at most one request in flight.
    Send {
        channel: Channel,
        request: Request,
        timeout_ms: u64,
    },
    Respond {
        token: Token,
        response: Response,
    },
    /// Reads the log before the next effect, and responds with [`RecordsRead::into_response`].
    RespondWithRecords {
        token: Token,
        read: RecordsRead,
    },
    /// Reads a snapshot file, and responds with [`SnapshotRead::into_response`].
    RespondWithSnapshot {
        token: Token,
        read: SnapshotRead,
    },
    /// The end offset of what was proposed, now durable on this node. It is committed once an
    /// [`Effect::Commit`] reaches it while this node leads the same epoch. After that, its fate is unknown.
    Proposed {
        token: Token,
        result: Result<i64, ProposeError>,
    },
    /// The local log is committed below this offset, which only grows and is the end of a batch.
    Commit {
        high_watermark: i64,
    },
    /// The role, the epoch or the leader has changed. It precedes every commit under the new leadership.
    LeadershipChanged(Leadership),
    /// A message for the operator. It can recur with every retry, so the driver limits its rate.
    Warn(String),
}

/// One connection to another controller.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Channel {
    pub address: Address,
    pub lane: Lane,
}

/// The purpose of a connection. Requests that wait at the leader must not delay elections.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Lane {
    Election,
    Fetch,
    Membership,
}

/// Why a request got no response.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SendError {
    /// The TCP connection was refused: no process listens at the address.
    Refused,
    /// The peer has no version of the API that can express the request, such as a pre-vote for Kafka 3.9.
    Unsupported,
    /// Anything else, such as a timeout or a closed connection.
    Failed,
}

/// Why nothing was appended.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ProposeError {
    /// This node does not lead that epoch, or has not yet written its first batch.
    NotLeader,
    /// A control batch took `base_offset`. Decide again with the new end offset.
    OffsetTaken,
    WriteFailed,
    /// The batches are malformed, or `kraft.version` cannot be raised now.
    Invalid(String),
}

/// This node's view of the current epoch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Leadership {
    pub role: Role,
    pub epoch: i32,
    /// The leader, if this node is or follows it.
    pub leader_id: Option<i32>,
}

/// What a node does in its epoch. A node that is not a voter is `Unattached` or a `Follower`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Role {
    Unattached,
    Prospective,
    Candidate,
    Leader,
    Follower,
    Resigned,
}

/// A Fetch response that lacks its records: whole batches from `offset` on, at least one, and otherwise at
/// most `bytes_max`.
#[derive(Clone, Debug)]
pub struct RecordsRead {
    pub offset: i64,
    pub bytes_max: usize,
    pub(super) response: FetchResponse,
}

impl RecordsRead {
    /// `records` is `None` if the log could not be read.
    pub fn into_response(mut self, records: Option<Bytes>) -> Response {
        let partition = &mut self.response.responses[0].partitions[0];
        match records {
            Some(records) => partition.records = Some(records),
            None => partition.error_code = ErrorCode::UNKNOWN_SERVER_ERROR.0,
        }
        Response::Fetch(self.response)
    }
}

/// A FetchSnapshot response that lacks its bytes: at most `bytes_max` of the snapshot file from `position`
/// on.
#[derive(Clone, Debug)]
pub struct SnapshotRead {
    pub id: SnapshotId,
    pub position: u64,
    pub bytes_max: usize,
    pub(super) response: FetchSnapshotResponse,
}

impl SnapshotRead {
    /// `file` is the size of the file and the bytes read, which are none beyond its end. It is `None` if the
    /// file does not exist or could not be read.
    pub fn into_response(mut self, file: Option<(u64, Bytes)>) -> Response {
        let partition = &mut self.response.topics[0].partitions[0];
        match file {
            None => partition.error_code = ErrorCode::SNAPSHOT_NOT_FOUND.0,
            Some((size, _)) if self.position >= size => {
                partition.error_code = ErrorCode::POSITION_OUT_OF_RANGE.0;
            }
            Some((size, bytes)) => {
                (partition.size, partition.position) = (size as i64, self.position as i64);
                partition.unaligned_records = bytes;
            }
        }
        Response::FetchSnapshot(self.response)
    }
}

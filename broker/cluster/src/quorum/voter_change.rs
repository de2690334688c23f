//! An AddRaftVoter or RemoveRaftVoter request in progress.

use protocol::messages::voters_record::Voter;

use super::{Channel, Token};

#[derive(Debug)]
pub(super) struct VoterChange {
    pub(super) token: Token,
    pub(super) is_addition: bool,
    pub(super) acks_when_committed: bool,
    pub(super) deadline_ms: u64,
    pub(super) stage: Stage,
}

#[derive(Debug)]
pub(super) enum Stage {
    /// The new voter has yet to be queried for the levels of `kraft.version` that it supports.
    Unprobed(Voter, Channel),
    Probing(Voter),
    /// The voters record is in the log.
    Appended,
}

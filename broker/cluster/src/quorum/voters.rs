//! A set of voters, and which set a node starts with.

use std::ops::Deref;
use std::sync::Arc;

use protocol::messages::VotersRecord;
use protocol::messages::voters_record::{Endpoint, KRaftVersionFeature, Voter};
use protocol::records::control::ControlRecord;

use super::{Address, Election, LogIndex, ReplicaKey, Settings};
use crate::metadata::control::KRAFT_VERSION;

/// Voters with distinct node ids.
#[derive(Clone, Debug, PartialEq)]
pub(super) struct VoterSet(Arc<[Voter]>);

impl Deref for VoterSet {
    type Target = [Voter];

    fn deref(&self) -> &[Voter] {
        &self.0
    }
}

impl FromIterator<Voter> for VoterSet {
    fn from_iter<I: IntoIterator<Item = Voter>>(voters: I) -> Self {
        Self(voters.into_iter().collect())
    }
}

impl VoterSet {
    pub(super) fn from_record(record: VotersRecord) -> Result<Self, String> {
        let mut ids: Vec<i32> = record.voters.iter().map(|voter| voter.voter_id).collect();
        ids.sort_unstable();
        if ids.first().is_none_or(|id| *id < 0) || ids.windows(2).any(|pair| pair[0] == pair[1]) {
            return Err(format!("a voters record lists the invalid node ids {ids:?}"));
        }
        Ok(Self(record.voters.into()))
    }

    pub(super) fn to_record(&self) -> ControlRecord {
        ControlRecord::KRaftVoters(VotersRecord { version: 0, voters: self.to_vec() })
    }

    pub(super) fn get(&self, id: i32) -> Option<&Voter> {
        self.iter().find(|voter| voter.voter_id == id)
    }

    pub(super) fn contains(&self, replica: ReplicaKey) -> bool {
        self.iter().any(|voter| key(voter).names(replica))
    }

    pub(super) fn majority(&self) -> usize {
        self.len() / 2 + 1
    }

    /// The greatest value that a majority of the voters reaches.
    pub(super) fn reached_by_majority<T: Ord + Copy>(&self, value: impl Fn(ReplicaKey) -> T) -> T {
        let mut values: Vec<T> = self.iter().map(|voter| value(key(voter))).collect();
        values.sort_unstable();
        values[self.len() - self.majority()]
    }

    /// The set with a voter's endpoints and versions updated, if it is a member and they differ. A voter that
    /// reports no endpoints keeps those that it has.
    pub(super) fn updated(&self, new: &Voter) -> Option<Self> {
        let old = self.get(new.voter_id).filter(|old| key(old) == key(new))?;
        let has_same_endpoints = old.endpoints.len() == new.endpoints.len()
            && old.endpoints.iter().all(|endpoint| new.endpoints.contains(endpoint));
        if new.endpoints.is_empty()
            || has_same_endpoints && old.kraft_version_feature == new.kraft_version_feature
        {
            return None;
        }
        Some(
            self.iter()
                .map(|voter| if voter.voter_id == new.voter_id { new } else { voter })
                .cloned()
                .collect(),
        )
    }
}

pub(super) fn key(voter: &Voter) -> ReplicaKey {
    ReplicaKey { id: voter.voter_id, directory_id: voter.voter_directory_id }
}

pub(super) fn endpoint<'a>(endpoints: &'a [Endpoint], listener: &str) -> Option<&'a Endpoint> {
    endpoints.iter().find(|endpoint| endpoint.name.eq_ignore_ascii_case(listener))
}

pub(super) fn address(endpoint: &Endpoint) -> Address {
    Address { host: endpoint.host.clone(), port: endpoint.port }
}

pub(super) fn set_address(voter: &mut Voter, listener: &str, Address { host, port }: Address) {
    if let Some(endpoint) = voter.endpoints.iter_mut().find(|it| it.name.eq_ignore_ascii_case(listener)) {
        (endpoint.host, endpoint.port) = (host, port);
    }
}

pub(super) fn supports(voter: &Voter, level: i16) -> bool {
    let range = &voter.kraft_version_feature;
    (range.min_supported_version..=range.max_supported_version).contains(&level)
}

/// This node as a voters record should list it.
pub(super) fn local(settings: &Settings) -> Voter {
    let endpoints = settings.endpoints.iter();
    Voter {
        voter_id: settings.local.id,
        voter_directory_id: settings.local.directory_id,
        endpoints: endpoints
            .map(|it| Endpoint { name: it.listener.clone(), host: it.host.clone(), port: it.port })
            .collect(),
        kraft_version_feature: KRaftVersionFeature {
            min_supported_version: 0,
            max_supported_version: KRAFT_VERSION,
        },
    }
}

/// Returns the static voters, and the voters that replace those in the log if this node is alone.
pub(super) fn at_startup(
    settings: &Settings,
    log: &LogIndex,
    election: Election,
    takes_over: bool,
) -> (VoterSet, Option<VoterSet>) {
    let (id, mut local) = (settings.local.id, local(settings));
    let knows_nobody = settings.static_voters.is_empty() && settings.bootstrap.is_empty();
    let configured = |(voter_id, address): &(i32, Address)| Voter {
        voter_id: *voter_id,
        endpoints: vec![Endpoint {
            name: settings.listener.clone(),
            host: address.host.clone(),
            port: address.port,
        }],
        ..Voter::default()
    };
    let Some(recorded) = log.voter_set() else {
        if takes_over || knows_nobody {
            let alone = Voter { voter_id: id, endpoints: local.endpoints, ..Voter::default() };
            return (VoterSet::from_iter([alone]), None);
        }
        return (settings.static_voters.iter().map(configured).collect(), None);
    };
    // A sole voter's log may have been moved to another directory. A replaced disk that was still catching up
    // can show the same voters record, and must not lead. But that node last followed another.
    let was_in_charge = match (election.leader_id, election.voted) {
        (Some(leader_id), _) => leader_id == id,
        (None, voted) => election.epoch <= log.last_epoch() || voted.is_some_and(|it| it.id == id),
    };
    let is_alone = takes_over || was_in_charge && recorded.len() == 1 && recorded[0].voter_id == id;
    if let Some(old) = recorded.get(id).filter(|_| local.endpoints.is_empty()) {
        local.endpoints.clone_from(&old.endpoints);
    }
    let is_recorded = recorded.len() == 1 && key(&recorded[0]) == settings.local;
    let interim = (is_alone && !is_recorded).then(|| VoterSet::from_iter([local]));
    (settings.static_voters.iter().map(configured).collect(), interim)
}

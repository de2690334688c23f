//! Finds the controllers that wait to become voters, changes the voters, and observes the quorum's majority.

use std::collections::BTreeSet;
use std::time::Duration;

use client::Client;
use client::admin::Retries;
use client::admin::cluster::{Quorum, QuorumReplica};
use client::admin::health::FETCH_AGE_MAX_MS;
use client::error::ClientError;
use cluster::restart::{OBSERVATION_TIME_MAX, QuorumObservation};
use protocol::error_code::ErrorCode;
use protocol::ids::Uuid;
use protocol::messages::add_raft_voter_request::Listener;

use super::note;
use crate::failure::Failure;

/// Of two observers with one node ID, one that is silent for this long is the node's former disk.
const REPLACED_AGE_MS: i64 = 2000;
const REPLACED_WAIT: Duration = Duration::from_secs(4);

/// A controller that can be added to the voters.
pub(super) struct Candidate {
    pub(super) id: i32,
    pub(super) directory_id: Uuid,
    pub(super) listeners: Vec<Listener>,
}

pub(super) fn is_voter(quorum: &Quorum, id: i32) -> bool {
    quorum.voters.iter().any(|it| it.id == id)
}

/// Returns the observers that are running. The leader lists stopped ones for some minutes.
pub(super) fn running_observers(quorum: &Quorum) -> impl Iterator<Item = &QuorumReplica> {
    let has_fetched = |it: &QuorumReplica, age_ms: i64| it.since_last_fetch_ms.is_some_and(|ms| ms <= age_ms);
    quorum.observers.iter().filter(move |it| {
        let is_successor = |other: &QuorumReplica| other.id == it.id && has_fetched(other, REPLACED_AGE_MS);
        has_fetched(it, REPLACED_AGE_MS)
            || has_fetched(it, FETCH_AGE_MAX_MS) && !quorum.observers.iter().any(is_successor)
    })
}

/// Describes the quorum, after waiting briefly for a disk that has just been replaced to fall silent.
pub(super) fn settled_quorum(client: &mut Client) -> Result<Quorum, ClientError> {
    let mut retries = Retries::new(REPLACED_WAIT);
    loop {
        let quorum = client.retry(Client::quorum)?;
        let mut ids = BTreeSet::new();
        let is_settled = running_observers(&quorum).all(|it| ids.insert(it.id));
        if is_settled || !retries.wait() {
            return Ok(quorum);
        }
    }
}

/// Returns the registered controllers with their endpoints. Only a controller listener reports them, so this
/// connects to the leader's, with the client's settings.
pub(super) fn registered_controllers(
    client: &Client,
    quorum: &Quorum,
) -> Result<Vec<(i32, Listener)>, String> {
    let leader = quorum.voters.iter().find(|it| it.id == quorum.leader);
    let endpoint = leader.and_then(|it| it.endpoints.first()?.split_once("://"));
    let (name, address) = endpoint.ok_or("the quorum does not report its leader's endpoint")?;
    let (_, nodes) =
        client.connect_to(address).and_then(|mut it| it.controllers()).map_err(|it| it.to_string())?;
    Ok(nodes
        .iter()
        .filter_map(|it| Some((it.id, listener(&format!("{name}://{}", it.address)).ok()?)))
        .collect())
}

/// Fails for a static quorum, whose voters have no directory IDs.
pub(super) fn check_dynamic(quorum: &Quorum) -> Result<(), Failure> {
    if quorum.voters.iter().any(|it| it.directory_id != Uuid::ZERO) {
        return Ok(());
    }
    Err(Failure::failed("the voters are fixed by controller.quorum.voters")
        .hint("make the quorum dynamic with `millstream cluster features upgrade --feature kraft.version=1`"))
}

/// Returns once the new voter set is committed. The leader rejects a controller that is still catching up
/// with a retriable error.
pub(super) fn add(client: &mut Client, candidate: &Candidate) -> Result<(), ClientError> {
    let Candidate { id, directory_id, listeners } = candidate;
    match client.retry(|client| client.add_voter(*id, *directory_id, listeners)) {
        // An earlier attempt or auto-join may have added it.
        Err(error) if error.code() == Some(ErrorCode::DUPLICATE_VOTER) => {
            let voters = client.retry(Client::quorum)?.voters;
            voters
                .iter()
                .any(|it| it.id == *id && it.directory_id == *directory_id)
                .then_some(())
                .ok_or(error)
        }
        result => result,
    }
}

pub(super) fn remove(client: &mut Client, voter: &QuorumReplica) -> Result<(), ClientError> {
    match client.retry(|client| client.remove_voter(voter.id, voter.directory_id)) {
        // A leader that removes itself may resign before it responds.
        Err(error) if error.code() == Some(ErrorCode::VOTER_NOT_FOUND) => {
            (!is_voter(&client.retry(Client::quorum)?, voter.id)).then_some(()).ok_or(error)
        }
        result => result,
    }
}

/// Fails unless the other voters can carry on. Without a majority, not even the removal could be committed.
pub(super) fn check_removable(client: &mut Client, quorum: &Quorum, id: i32) -> Result<(), Failure> {
    check_shrinkable(quorum, id)?;
    match observe(client, |it| it.risk_of_removing(id).is_none())?.risk_of_removing(id) {
        None => Ok(()),
        Some(risk) => Err(Failure::failed(format!("without node {id}, {risk}"))
            .hint("start or remove the voters that `millstream cluster quorum describe` shows as lagging")),
    }
}

/// Like [`check_removable`], but the other voters may lag. The leader's own check takes a voter that has just
/// died for running, and a removal that it accepts cannot be undone without that voter.
pub(super) fn check_removable_by_force(client: &mut Client, quorum: &Quorum, id: i32) -> Result<(), Failure> {
    check_shrinkable(quorum, id)?;
    if observe(client, |it| it.can_outlast(id))?.can_outlast(id) {
        return Ok(());
    }
    Err(Failure::failed(format!("without node {id}, too few voters are running to form a majority"))
        .hint("start or remove the voters that `millstream cluster status` shows as not fetching"))
}

fn check_shrinkable(quorum: &Quorum, id: i32) -> Result<(), Failure> {
    check_dynamic(quorum)?;
    if quorum.voters.len() == 1 {
        let failure = Failure::failed(format!("node {id} is the only voter of the controller quorum"));
        return Err(failure.hint("add another with `millstream cluster quorum add-controller` first"));
    }
    Ok(())
}

/// Call before a voter is removed.
pub(super) fn warn_of_last_spare(quorum: &Quorum) {
    if quorum.voters.len() == 3 {
        note(format_args!("warning: a quorum of two voters stops if either of them does; add a third"));
    }
}

/// Samples the quorum until `is_sufficient` holds, or more samples are of no use.
pub(super) fn observe(
    client: &mut Client,
    is_sufficient: impl Fn(&QuorumObservation) -> bool,
) -> Result<QuorumObservation, ClientError> {
    let mut observation = QuorumObservation::default();
    observation.add(&client.retry(Client::quorum_progress)?);
    let mut retries = Retries::new(OBSERVATION_TIME_MAX);
    while !is_sufficient(&observation) && !observation.is_complete() && retries.wait() {
        observation.add(&client.retry(Client::quorum_progress)?);
    }
    Ok(observation)
}

/// Parses `NAME://HOST:PORT`.
pub(super) fn listener(text: &str) -> Result<Listener, &'static str> {
    let parsed = text.split_once("://").and_then(|(name, address)| {
        let (host, port) = address.rsplit_once(':')?;
        let host = host.trim_matches(['[', ']']).to_owned();
        Some(Listener { name: name.to_ascii_uppercase(), host, port: port.parse().ok()? })
    });
    let is_complete = |it: &Listener| !it.name.is_empty() && !it.host.is_empty();
    parsed.filter(is_complete).ok_or("expected NAME://HOST:PORT, such as CONTROLLER://controller-2:9093")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn replaced_disk_is_not_a_running_observer() {
        let observer = |(id, age_ms)| QuorumReplica {
            id,
            directory_id: Uuid::ZERO,
            log_end_offset: None,
            endpoints: Vec::new(),
            lag: 0,
            since_last_fetch_ms: Some(age_ms),
            since_caught_up_ms: None,
        };
        let observers =
            [(2, 3000), (2, 400), (3, 3000), (4, 11_000), (5, 100), (5, 200)].map(observer).into();
        let quorum = Quorum { leader: 1, epoch: 1, high_watermark: 0, voters: Vec::new(), observers };
        let running = running_observers(&quorum).map(|it| (it.id, it.since_last_fetch_ms.unwrap()));
        assert_eq!(running.collect::<Vec<_>>(), [(2, 400), (3, 3000), (5, 100), (5, 200)]);
    }
}

//! Ends the wait for a broker that the cluster has given up on.
//!
//! A frozen broker and a slow request look alike, so no timeout suits both. A wait that lasts asks the other
//! brokers instead, and ends early only if their metadata no longer lists the silent one, or names
//! another leader or coordinator in its place.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{SocketAddr, ToSocketAddrs};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::{Duration, Instant};

use protocol::messages::{FindCoordinatorRequest, MetadataResponse};

/// How often a wait is interrupted to call [`Silence::is_given_up`].
pub(super) const CHECK_INTERVAL: Duration = Duration::from_millis(250);
/// Longer than a consumer's fetch waits for records.
const SUSPECT_AFTER: Duration = Duration::from_secs(1);
/// How long a broker is not preferred after a connection attempt has failed.
const UNREACHABLE_FOR: Duration = Duration::from_secs(30);

/// Puts a question to the broker at an address.
type Ask = dyn FnMut(&str, &Question<'_>) -> Option<Answer> + Send;

/// A silent broker, and what the client believes it to lead and to coordinate.
pub(super) struct Question<'a> {
    pub(super) silent: &'a str,
    pub(super) is_opening: bool,
    pub(super) partition: Option<(String, i32)>,
    pub(super) coordinated: Option<FindCoordinatorRequest>,
}

pub(super) struct Answer {
    pub(super) listed: Vec<String>,
    /// Another broker has one of those roles, and the silent one does not respond on a new connection either.
    pub(super) is_replaced: bool,
}

/// The addresses of a cluster's brokers, which a client shares with its connections.
#[derive(Clone)]
pub(crate) struct Roster {
    addresses: Arc<Mutex<Addresses>>,
    ask: Arc<Mutex<Ask>>,
}

#[derive(Default)]
struct Addresses {
    /// Empty once the client needs a particular broker.
    bootstrap: Vec<String>,
    listed: Vec<String>,
    /// Listed at some time, but not in the latest metadata.
    fenced: BTreeSet<String>,
    /// The subject of the latest answer, if that ended the wait.
    given_up: Option<String>,
    preferred: Option<String>,
    unreachable_since: BTreeMap<String, Instant>,
    /// One partition of each leader. A silent broker loses all that have another in-sync replica.
    led: BTreeMap<String, (String, i32)>,
    /// The latest coordinator, with the request that found it.
    coordinator: Option<(String, FindCoordinatorRequest)>,
}

/// One wait for a broker.
pub(crate) struct Silence {
    started: Instant,
    ask_after: Duration,
    answered: usize,
    unanswered: usize,
}

impl Roster {
    pub(super) fn new(
        bootstrap: &[String],
        ask: impl FnMut(&str, &Question<'_>) -> Option<Answer> + Send + 'static,
    ) -> Self {
        let addresses = Addresses { bootstrap: bootstrap.to_vec(), ..Addresses::default() };
        Self { addresses: Arc::new(Mutex::new(addresses)), ask: Arc::new(Mutex::new(ask)) }
    }

    pub(crate) fn set_listed(&self, listed: Vec<String>) {
        let addresses = &mut *self.lock();
        addresses.fenced.extend(std::mem::replace(&mut addresses.listed, listed));
        addresses.listed.iter().for_each(|it| _ = addresses.fenced.remove(it));
        addresses.preferred.take_if(|it| addresses.fenced.contains(it.as_str()));
    }

    /// `brokers` has the addresses of those in `metadata`.
    pub(crate) fn set_leaders(&self, metadata: &MetadataResponse, brokers: &BTreeMap<i32, String>) {
        let mut led = BTreeMap::new();
        for topic in &metadata.topics {
            let Some(name) = &topic.name else { continue };
            for partition in topic.partitions.iter().filter(|it| it.isr_nodes.len() > 1) {
                led.entry(partition.leader_id).or_insert_with(|| (name.clone(), partition.partition_index));
            }
        }
        let known = &mut self.lock().led;
        known.retain(|_, (name, _)| metadata.topics.iter().all(|it| it.name.as_ref() != Some(&*name)));
        known.extend(
            led.into_iter().filter_map(|(id, partition)| Some((brokers.get(&id)?.clone(), partition))),
        );
    }

    pub(crate) fn set_coordinator(&self, address: String, request: FindCoordinatorRequest) {
        let mut addresses = self.lock();
        addresses.coordinator = Some((address, request));
        addresses.bootstrap.clear();
    }

    pub(crate) fn record_unreachable(&self, address: &str) {
        let mut addresses = self.lock();
        addresses.preferred.take_if(|it| it.as_str() == address);
        addresses.unreachable_since.insert(address.to_owned(), Instant::now());
    }

    /// The broker to ask for metadata, since another has failed.
    pub(crate) fn preferred(&self) -> Option<String> {
        self.lock().preferred.clone()
    }

    /// Call when the broker that supplies the metadata may be cut off from the cluster.
    pub(crate) fn prefer_next(&self) {
        let addresses = &mut *self.lock();
        addresses.unreachable_since.retain(|_, since| since.elapsed() < UNREACHABLE_FOR);
        let later =
            addresses.listed.iter().skip_while(|it| Some(*it) != addresses.preferred.as_ref()).skip(1);
        let next = later.chain(&addresses.listed).find(|it| !addresses.unreachable_since.contains_key(*it));
        addresses.preferred = next.cloned();
    }

    fn is_suspect(&self, address: &str) -> bool {
        let addresses = self.lock();
        addresses.fenced.contains(address) || addresses.given_up.as_deref() == Some(address)
    }

    fn ask(&self, witness: &str, silent: &str, is_opening: bool) -> Option<Answer> {
        let partition = self.lock().led.get(silent).cloned();
        let coordinator = self.lock().coordinator.clone().filter(|(address, _)| address == silent);
        let question = Question { silent, is_opening, partition, coordinated: coordinator.map(|it| it.1) };
        let mut ask = self.ask.lock().expect("nothing panics with the lock");
        ask(witness, &question)
    }

    fn witness(&self, silent: &str, is_opening: bool, turn: usize) -> Option<String> {
        let addresses = self.lock();
        let is_bootstrapping = is_opening && addresses.listed.is_empty();
        let known = if is_bootstrapping { &addresses.bootstrap } else { &addresses.listed };
        let others = known.iter().filter(|it| *it != silent);
        // A single broker may have been reached by another name.
        others.cycle().nth(turn).filter(|_| known.len() > 1 || !addresses.fenced.is_empty()).cloned()
    }

    fn lock(&self) -> MutexGuard<'_, Addresses> {
        self.addresses.lock().expect("nothing panics with the lock")
    }
}

/// The other end of a socket.
#[derive(Clone)]
pub(super) struct Remote {
    pub(super) roster: Roster,
    pub(super) address: String,
    /// It has not sent anything yet, so no request is at stake.
    pub(super) is_opening: bool,
}

impl Silence {
    pub(crate) fn start() -> Self {
        Self { started: Instant::now(), ask_after: SUSPECT_AFTER, answered: 0, unanswered: 0 }
    }

    pub(super) fn elapsed(&self) -> Duration {
        self.started.elapsed()
    }

    /// Asks another broker when that is due, less often as the wait goes on.
    pub(super) fn is_given_up(&mut self, remote: &Remote, resolved: SocketAddr) -> bool {
        let Remote { roster, address, is_opening } = remote;
        let is_suspect = self.answered + self.unanswered == 0 && roster.is_suspect(address);
        if self.elapsed() < if is_suspect { CHECK_INTERVAL } else { self.ask_after } {
            return false;
        }
        // Two brokers take turns, because one may be out of date. Each further one would cost a login.
        let turn = self.unanswered + self.answered % 2;
        let Some(witness) = roster.witness(address, *is_opening, turn) else { return false };
        let answer = roster.ask(&witness, address, *is_opening);
        self.ask_after = self.elapsed() * 9 / 8;
        let Some(Answer { listed, is_replaced }) = answer else {
            self.unanswered += 1;
            return false;
        };
        self.answered += 1;
        // Any bootstrap broker will do, and the witness is one that works.
        let is_bootstrapping = roster.lock().listed.is_empty();
        let is_listed = listed.contains(address);
        roster.set_listed(listed);
        // A bootstrap address may be another name for an advertised one.
        let is_same = |it: &String| {
            it == address || it.to_socket_addrs().is_ok_and(|mut all| all.any(|it| it == resolved))
        };
        let is_given_up =
            is_bootstrapping || is_replaced || (!is_listed && roster.lock().fenced.iter().any(is_same));
        roster.lock().given_up = is_given_up.then(|| address.clone());
        if is_given_up {
            roster.lock().preferred = Some(witness);
        }
        is_given_up
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const A: &str = "127.0.0.1:1";
    const B: &str = "127.0.0.1:2";
    const C: &str = "127.0.0.1:3";

    fn owned(addresses: &[&str]) -> Vec<String> {
        addresses.iter().map(|it| (*it).to_owned()).collect()
    }

    /// Waits for A under the name `address`, while only C responds. Returns the broker to use instead.
    fn replacement(address: &str, is_opening: bool, before: &[&str], now: &[&str]) -> Option<String> {
        let now = owned(now);
        let roster = Roster::new(&owned(&[address, C]), move |witness, _| {
            (witness == C).then(|| Answer { listed: now.clone(), is_replaced: false })
        });
        roster.set_listed(owned(before));
        let (remote, mut silence) =
            (Remote { roster, address: address.to_owned(), is_opening }, Silence::start());
        let has_ended = (0..3).any(|_| {
            silence.ask_after = Duration::ZERO;
            silence.is_given_up(&remote, A.parse().unwrap())
        });
        has_ended.then(|| remote.roster.preferred().unwrap())
    }

    #[test]
    fn only_a_broker_that_the_cluster_has_dropped_is_given_up() {
        for address in [A, "alias:1"] {
            let check = |before, now| replacement(address, false, before, now);
            assert_eq!(check(&[A, B, C][..], &[B, C][..]).as_deref(), Some(C));
            assert_eq!(check(&[A, B, C], &[A, B, C]), None, "it is only slow");
            assert_eq!(check(&[A, B, C], &[A, C]), None, "another broker was fenced");
            assert_eq!(check(&[A, B], &[B]), None, "no witness responds");
            assert_eq!(check(&[], &[B, C]), None, "it may be a controller");
            assert_eq!(replacement(address, true, &[], &[B, C]).as_deref(), Some(C));
        }
    }

    #[test]
    fn every_listed_broker_is_preferred_in_turn() {
        let roster = Roster::new(&[], |_, _| None);
        roster.set_listed(owned(&[A, B]));
        for expected in [A, B, A] {
            roster.prefer_next();
            assert_eq!(roster.preferred().as_deref(), Some(expected));
        }
        roster.set_listed(owned(&[B]));
        assert_eq!(roster.preferred(), None);
    }
}

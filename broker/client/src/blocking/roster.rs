//! Ends the wait for a broker that the cluster has given up on.
//!
//! A frozen broker and a slow request look alike, so no timeout suits both. A wait that lasts asks the other
//! brokers instead, and ends early only if their metadata no longer lists the silent one.

use std::collections::BTreeSet;
use std::net::{SocketAddr, ToSocketAddrs};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::{Duration, Instant};

/// How often a wait is interrupted to call [`Silence::is_fenced`].
pub(super) const CHECK_INTERVAL: Duration = Duration::from_millis(250);
/// Longer than a consumer's fetch waits for records.
const SUSPECT_AFTER: Duration = Duration::from_secs(1);

/// Returns the brokers that the one at an address lists, if it responds promptly.
type ListBrokers = dyn Fn(&str) -> Option<Vec<String>> + Send + Sync;

/// The addresses of a cluster's brokers, which a client shares with its connections.
#[derive(Clone)]
pub(crate) struct Roster {
    addresses: Arc<Mutex<Addresses>>,
    list_brokers: Arc<ListBrokers>,
}

#[derive(Default)]
struct Addresses {
    bootstrap: Vec<String>,
    listed: Vec<String>,
    /// Listed at some time, but not in the latest metadata.
    fenced: BTreeSet<String>,
    preferred: Option<String>,
}

/// One wait for a broker.
pub(crate) struct Silence {
    started: Instant,
    ask_after: Duration,
    questions: usize,
}

impl Roster {
    pub(super) fn new(bootstrap: &[String], list_brokers: Arc<ListBrokers>) -> Self {
        let addresses = Addresses { bootstrap: bootstrap.to_vec(), ..Addresses::default() };
        Self { addresses: Arc::new(Mutex::new(addresses)), list_brokers }
    }

    pub(crate) fn set_listed(&self, listed: Vec<String>) {
        let addresses = &mut *self.lock();
        addresses.fenced.extend(std::mem::replace(&mut addresses.listed, listed));
        addresses.listed.iter().for_each(|it| _ = addresses.fenced.remove(it));
        addresses.preferred.take_if(|it| addresses.fenced.contains(it.as_str()));
    }

    /// The broker to ask for metadata, since another has failed.
    pub(crate) fn preferred(&self) -> Option<String> {
        self.lock().preferred.clone()
    }

    /// Call when the broker that supplies the metadata may be cut off from the cluster.
    pub(crate) fn prefer_next(&self) {
        let addresses = &mut *self.lock();
        let mut later = addresses.listed.iter().skip_while(|it| Some(*it) != addresses.preferred.as_ref());
        addresses.preferred = later.nth(1).or(addresses.listed.first()).cloned();
    }

    /// The other brokers take turns, because any of them may be silent or out of date too.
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
        Self { started: Instant::now(), ask_after: SUSPECT_AFTER, questions: 0 }
    }

    pub(super) fn elapsed(&self) -> Duration {
        self.started.elapsed()
    }

    /// Asks another broker when that is due, less often as the wait goes on.
    pub(super) fn is_fenced(&mut self, remote: &Remote, resolved: SocketAddr) -> bool {
        let Remote { roster, address, is_opening } = remote;
        let is_suspect = self.questions == 0 && roster.lock().fenced.contains(address);
        if self.elapsed() < if is_suspect { CHECK_INTERVAL } else { self.ask_after } {
            return false;
        }
        let Some(witness) = roster.witness(address, *is_opening, self.questions) else { return false };
        let listed = (roster.list_brokers)(&witness);
        (self.ask_after, self.questions) = (self.elapsed() * 9 / 8, self.questions + 1);
        let Some(listed) = listed else { return false };
        // Any bootstrap broker will do, and the witness is one that works.
        let is_bootstrapping = roster.lock().listed.is_empty();
        let is_listed = listed.contains(address);
        roster.set_listed(listed);
        // A bootstrap address may be another name for an advertised one.
        let is_same = |it: &String| {
            it == address || it.to_socket_addrs().is_ok_and(|mut all| all.any(|it| it == resolved))
        };
        let is_fenced = is_bootstrapping || (!is_listed && roster.lock().fenced.iter().any(is_same));
        if is_fenced {
            roster.lock().preferred = Some(witness);
        }
        is_fenced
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
        let list = move |witness: &str| (witness == C).then(|| now.clone());
        let roster = Roster::new(&owned(&[address, C]), Arc::new(list));
        roster.set_listed(owned(before));
        let (remote, mut silence) =
            (Remote { roster, address: address.to_owned(), is_opening }, Silence::start());
        let has_ended = (0..3).any(|_| {
            silence.ask_after = Duration::ZERO;
            silence.is_fenced(&remote, A.parse().unwrap())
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
        let roster = Roster::new(&[], Arc::new(|_: &str| None));
        roster.set_listed(owned(&[A, B]));
        for expected in [A, B, A] {
            roster.prefer_next();
            assert_eq!(roster.preferred().as_deref(), Some(expected));
        }
        roster.set_listed(owned(&[B]));
        assert_eq!(roster.preferred(), None);
    }
}

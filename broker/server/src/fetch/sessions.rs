//! The fetch session cache (KIP-227): ids, epochs and eviction. A session's partitions are in
//! `fetch/partitions.rs`.
//!
//! A session is stored on the core of the connection that created it; a follower's session is stored with its
//! partitions. The session id encodes the core, and a fetch on another core borrows the session's fetcher by
//! message.

use std::collections::HashMap;

use foldhash::fast::FixedState;
use protocol::error_code::ErrorCode;

use super::fetcher::Fetcher;

/// A session unused for this long may be evicted for any new session; one older than this may be evicted for
/// a larger one.
const EVICTABLE_AFTER_MS: i64 = 120_000;
/// Followers have their own slots on each core. They use about five.
const FOLLOWER_SLOTS: usize = 256;
/// The epoch that closes a session, or requests none.
pub(crate) const FINAL_EPOCH: i32 = -1;
/// The epoch that requests a full fetch and a new session.
pub(crate) const INITIAL_EPOCH: i32 = 0;

#[derive(Debug)]
struct Session {
    epoch: i32,
    uses_ids: bool,
    is_follower: bool,
    created_ms: i64,
    used_ms: i64,
    partitions: usize,
    /// `None` while a fetch has borrowed it.
    fetcher: Option<Box<Fetcher>>,
}

/// A request for a new session.
#[derive(Clone, Copy, Debug)]
pub(crate) struct NewSession {
    pub(crate) uses_ids: bool,
    /// The request is from a broker that is authorized to replicate.
    pub(crate) is_follower: bool,
    pub(crate) partitions: usize,
}

/// Returns the core that stores the session with this id, if it exists.
pub(crate) fn session_core(session_id: i32, cores: usize) -> usize {
    session_id.rem_euclid(cores as i32) as usize
}

/// One core's sessions. The caller releases every fetcher that is returned to it.
#[derive(Debug)]
pub(crate) struct FetchSessionCache {
    core: usize,
    cores: usize,
    /// For consumers. With none, followers get no sessions either.
    slots: usize,
    open: HashMap<i32, Session, FixedState>,
}

impl FetchSessionCache {
    pub(crate) fn new(core: usize, cores: usize, slots: usize) -> Self {
        Self { core, cores, slots, open: HashMap::default() }
    }

    /// Opens a session, whose fetcher must be put back later. Returns its id and the fetcher of the session
    /// that it evicted, or `None` if no slot is free. Kafka: a session may be empty until the next request
    /// that adds nothing.
    pub(crate) fn open(
        &mut self,
        new_session: NewSession,
        mut new_id: impl FnMut() -> i32,
        now_ms: i64,
    ) -> Option<(i32, Option<Box<Fetcher>>)> {
        let NewSession { uses_ids, is_follower, partitions } = new_session;
        let slots = if is_follower && self.slots > 0 { FOLLOWER_SLOTS } else { self.slots };
        let evicted = match self.of_kind(is_follower).count() >= slots {
            true => Some(self.evictable(is_follower, partitions, now_ms)?),
            // Followers rarely fill their slots, so nothing else removes the sessions that they abandon.
            false => self.longest_idle(is_follower, now_ms).filter(|_| is_follower),
        };
        let evicted = evicted.and_then(|id| self.close(id));
        let id = loop {
            let cores = self.cores as i32;
            let id = new_id().max(0) % (i32::MAX / cores) * cores + self.core as i32;
            if id > 0 && !self.open.contains_key(&id) {
                break id;
            }
        };
        let (epoch, created_ms, used_ms) = (next_epoch(INITIAL_EPOCH), now_ms, now_ms);
        self.open.insert(
            id,
            Session { epoch, uses_ids, is_follower, created_ms, used_ms, partitions, fetcher: None },
        );
        Some((id, evicted))
    }

    /// Checks an incremental request, and moves its session to the next epoch.
    pub(crate) fn advance(
        &mut self,
        id: i32,
        epoch: i32,
        uses_ids: bool,
        now_ms: i64,
    ) -> Result<(), ErrorCode> {
        let session = self.open.get_mut(&id).ok_or(ErrorCode::FETCH_SESSION_ID_NOT_FOUND)?;
        if session.epoch != epoch {
            return Err(ErrorCode::INVALID_FETCH_SESSION_EPOCH);
        }
        if session.uses_ids != uses_ids {
            return Err(ErrorCode::FETCH_SESSION_TOPIC_ID_ERROR);
        }
        (session.epoch, session.used_ms) = (next_epoch(epoch), now_ms);
        Ok(())
    }

    /// Lends a session's fetcher to a fetch. If an earlier fetch still holds it, on another connection or on
    /// one that was dropped, the session is evicted and its client falls back to a full fetch.
    #[inline]
    pub(crate) fn take(&mut self, id: i32) -> Result<Box<Fetcher>, ErrorCode> {
        let fetcher = self.open.get_mut(&id).and_then(|session| session.fetcher.take());
        if fetcher.is_none() {
            self.open.remove(&id);
        }
        fetcher.ok_or(ErrorCode::FETCH_SESSION_ID_NOT_FOUND)
    }

    /// Stores the fetcher in its session again. Returns it to the caller if the session is gone.
    #[must_use]
    pub(crate) fn put_back(&mut self, id: i32, fetcher: Box<Fetcher>) -> Option<Box<Fetcher>> {
        let Some(session) = self.open.get_mut(&id) else { return Some(fetcher) };
        session.partitions = fetcher.partitions.len();
        session.fetcher.replace(fetcher)
    }

    #[must_use]
    pub(crate) fn close(&mut self, id: i32) -> Option<Box<Fetcher>> {
        self.open.remove(&id)?.fetcher
    }

    fn of_kind(&self, is_follower: bool) -> impl Iterator<Item = (&i32, &Session)> {
        self.open.iter().filter(move |(_, session)| session.is_follower == is_follower)
    }

    /// Chooses a session of the same kind to evict for a new one of this size. Kafka: an idle session, or
    /// else a smaller one that is not new.
    fn evictable(&self, is_follower: bool, partitions: usize, now_ms: i64) -> Option<i32> {
        let old = self.of_kind(is_follower).filter(|(_, it)| it.used_ms - it.created_ms > EVICTABLE_AFTER_MS);
        let smallest = old.min_by_key(|(id, session)| (session.partitions, **id));
        let smaller = smallest.filter(|(_, session)| session.partitions < partitions).map(|(id, _)| *id);
        self.longest_idle(is_follower, now_ms).or(smaller)
    }

    fn longest_idle(&self, is_follower: bool, now_ms: i64) -> Option<i32> {
        let idle = self.of_kind(is_follower).filter(|(_, it)| it.used_ms + EVICTABLE_AFTER_MS <= now_ms);
        idle.min_by_key(|(id, session)| (session.used_ms, **id)).map(|(id, _)| *id)
    }
}

fn next_epoch(epoch: i32) -> i32 {
    if epoch == i32::MAX { 1 } else { epoch + 1 }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn consumer(partitions: usize) -> NewSession {
        NewSession { uses_ids: false, is_follower: false, partitions }
    }

    fn open(sessions: &mut FetchSessionCache, new_session: NewSession, id: i32, now_ms: i64) -> Option<i32> {
        sessions.open(new_session, || id, now_ms).map(|(id, _)| id)
    }

    fn with_session_7(slots: usize, partitions: usize) -> FetchSessionCache {
        let mut sessions = FetchSessionCache::new(0, 1, slots);
        assert_eq!(open(&mut sessions, consumer(partitions), 7, 0), Some(7));
        sessions
    }

    #[test]
    fn wrong_epoch_or_id_is_rejected_and_the_session_stays() {
        let mut sessions = with_session_7(10, 1);
        assert_eq!(sessions.advance(7, 5, false, 0), Err(ErrorCode::INVALID_FETCH_SESSION_EPOCH));
        assert_eq!(sessions.advance(99, 1, false, 0), Err(ErrorCode::FETCH_SESSION_ID_NOT_FOUND));
        assert_eq!(sessions.advance(7, 1, true, 0), Err(ErrorCode::FETCH_SESSION_TOPIC_ID_ERROR));
        assert_eq!([sessions.advance(7, 1, false, 0), sessions.advance(7, 2, false, 0)], [Ok(()); 2]);
    }

    #[test]
    fn session_id_encodes_its_core() {
        for core in 0..3 {
            let mut sessions = FetchSessionCache::new(core, 3, 100);
            for mut random in [-5, 0, 1, 2, 100, i32::MAX - 9] {
                let next = || {
                    random += 1;
                    random
                };
                let (id, _) = sessions.open(consumer(1), next, 0).unwrap();
                assert_eq!((session_core(id, 3), id > 0), (core, true));
            }
        }
        assert_eq!(session_core(-1, 3), 2);
    }

    #[test]
    fn full_cache_evicts_only_an_idle_session_and_returns_its_fetcher() {
        let mut sessions = with_session_7(1, 1);
        assert!(sessions.put_back(7, Fetcher::detached()).is_none());
        assert_eq!(open(&mut sessions, consumer(1), 8, 1000), None);
        assert!(matches!(sessions.open(consumer(1), || 8, EVICTABLE_AFTER_MS), Some((8, Some(_)))));
    }

    #[test]
    fn a_session_whose_fetcher_is_in_use_is_evicted_by_a_second_fetch() {
        let mut sessions = with_session_7(1, 1);
        assert!(sessions.put_back(7, Fetcher::detached()).is_none());
        let fetcher = sessions.take(7).unwrap();
        assert_eq!(sessions.take(7).map(drop), Err(ErrorCode::FETCH_SESSION_ID_NOT_FOUND));
        assert!(sessions.put_back(7, fetcher).is_some(), "the first fetch has to release it");
    }

    #[test]
    fn old_small_session_is_evicted_for_a_larger_one() {
        let mut sessions = with_session_7(1, 2);
        assert_eq!(
            open(&mut sessions, consumer(3), 8, 1000),
            None,
            "the existing session is too new to evict"
        );
        let now_ms = EVICTABLE_AFTER_MS + 1;
        assert!(sessions.advance(7, 1, false, now_ms).is_ok());
        assert_eq!(open(&mut sessions, consumer(2), 8, now_ms), None, "the existing session is not smaller");
        assert_eq!(open(&mut sessions, consumer(3), 8, now_ms), Some(8));
        assert_eq!(sessions.advance(7, 2, false, now_ms), Err(ErrorCode::FETCH_SESSION_ID_NOT_FOUND));
    }

    #[test]
    fn followers_and_consumers_do_not_take_each_others_slots() {
        let (mut sessions, follower) =
            (with_session_7(1, 3), NewSession { is_follower: true, ..consumer(1) });
        for id in 100..300 {
            assert_eq!(open(&mut sessions, follower, id, 1), Some(id));
        }
        assert_eq!(open(&mut sessions, consumer(9), 8, 2), None);
        assert!((100..300).chain([7]).all(|id| sessions.advance(id, 1, false, id.into()).is_ok()));
        assert_eq!(open(&mut sessions, follower, 9, EVICTABLE_AFTER_MS + 100), Some(9));
        let is_open = |id| sessions.advance(id, 2, false, 0).is_ok();
        assert_eq!([7, 100, 101].map(is_open), [true, false, true], "an abandoned session is removed");
    }
}

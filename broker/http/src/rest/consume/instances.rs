//! The consumer instances that this node holds. Each user has names of its own, so nobody can reach, detect
//! or block the instance of another.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::{self, SyncSender, TrySendError};
use std::sync::{Arc, Mutex, MutexGuard};
use std::thread;
use std::time::Duration;

use axum::http::{Method, StatusCode};
use cluster::access::UserGroups;
use futures_util::future::BoxFuture;
use protocol::messages::{RestConsumerRequest, RestConsumerResponse};
use tokio::sync::oneshot;

use super::command::{Command, empty_response, error_response, response};
use super::consumer::{Consumer, Job, Origin};
use super::options::{Settings, WAIT_MAX};
use crate::error::ApiError;
use crate::rest::call::Call;
use crate::rest::error::{NOT_FOUND, RETRIABLE, RestError};

/// The longest that a request takes, including the wait for a poll before it.
pub(super) const REQUEST_TIMEOUT: Duration = WAIT_MAX.saturating_add(REBALANCE_WAIT);
/// How long a poll waits beyond its timeout for an assignment. A new group takes three seconds.
const REBALANCE_WAIT: Duration = Duration::from_secs(10);
const QUEUED_JOBS_MAX: usize = 32;
const NAME_TAKEN: u32 = 40902;

#[derive(Default)]
pub struct ConsumerInstances {
    slots: Mutex<BTreeMap<Key, Slot>>,
}

#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Key {
    user: String,
    pub(super) group: String,
    pub(super) name: String,
}

/// `None` while the instance is being created or deleted.
type Slot = Option<Instance>;

#[derive(Clone)]
struct Instance {
    jobs: SyncSender<Job>,
    settings: Settings,
    is_deleted: Arc<AtomicBool>,
    /// Closed once the instance's name is free.
    ended: tokio::sync::mpsc::Sender<()>,
}

/// Holds a name, and a place within the limits, until it is dropped.
pub(super) struct Reservation {
    instances: Arc<ConsumerInstances>,
    key: Key,
    _place: fairness::Reservation,
}

impl ConsumerInstances {
    /// Serves a request that another node forwarded as `user`. `None` if this node has no such instance.
    pub fn serve_forwarded(
        self: Arc<Self>,
        user: String,
        groups: UserGroups,
        request: RestConsumerRequest,
    ) -> BoxFuture<'static, Option<RestConsumerResponse>> {
        Box::pin(async move {
            let key = Key { user, group: request.group_id.clone(), name: request.instance_id.clone() };
            if request.method == Method::HEAD.as_str() && request.target.is_empty() {
                let is_running = self.slots().get(&key)?.is_some();
                return Some(empty_response(if is_running { StatusCode::OK } else { StatusCode::ACCEPTED }));
            }
            self.execute(&key, &request, Origin::Forwarded(groups)).await
        })
    }

    /// `None` if this node has no such instance. Dropping the future cancels the request.
    pub(super) async fn execute(
        &self,
        key: &Key,
        request: &RestConsumerRequest,
        origin: Origin,
    ) -> Option<RestConsumerResponse> {
        let instance = self.slots().get(key)?.clone()?;
        Some(self.submit(key, instance, request, origin).await.unwrap_or_else(error_response))
    }

    pub(super) fn reserve(
        self: &Arc<Self>,
        key: Key,
        place: fairness::Reservation,
    ) -> Result<Reservation, RestError> {
        let mut slots = self.slots();
        if slots.contains_key(&key) {
            return Err(key.taken());
        }
        slots.insert(key.clone(), None);
        Ok(Reservation { instances: self.clone(), key, _place: place })
    }

    async fn submit(
        &self,
        key: &Key,
        Instance { jobs, settings, is_deleted, ended }: Instance,
        request: &RestConsumerRequest,
        origin: Origin,
    ) -> Result<RestConsumerResponse, RestError> {
        let (command, (reply, mut replied)) = (Command::parse(request, &settings)?, oneshot::channel());
        let poll = if let Command::Poll(poll) = command { Some(poll) } else { None };
        let is_deletion = matches!(command, Command::Delete);
        jobs.try_send(Job { command, origin, reply }).map_err(|error| match error {
            TrySendError::Full(_) => ApiError::busy().into(),
            TrySendError::Disconnected(_) => key.not_found(),
        })?;
        // The consumer ends when the last sender is gone.
        drop(jobs);
        if is_deletion {
            is_deleted.store(true, Ordering::Relaxed);
            self.slots().get_mut(key).map(Option::take);
        }
        let timeout = poll.map_or(REQUEST_TIMEOUT, |poll| poll.wait + REBALANCE_WAIT);
        let completion = async {
            if is_deletion {
                ended.closed().await;
            }
            (&mut replied).await
        };
        if let Ok(outcome) = tokio::time::timeout(timeout, completion).await {
            return outcome.map_err(|_| key.not_found());
        }
        // Order: either the response is taken here, or the consumer fails to send it and rewinds.
        replied.close();
        let no_records = poll.map(|poll| response(StatusCode::OK, poll.media_type, "[]".into()));
        let busy =
            || RestError::new(RETRIABLE, "the instance is waiting for a rebalance or a broker; try again");
        replied.try_recv().ok().or(no_records).ok_or_else(busy)
    }

    fn slots(&self) -> MutexGuard<'_, BTreeMap<Key, Slot>> {
        self.slots.lock().expect("no holder of this lock panics")
    }
}

impl Reservation {
    pub(super) fn start(self, consumer: Consumer) -> Result<(), RestError> {
        let ((jobs, queue), (ended, running)) =
            (mpsc::sync_channel(QUEUED_JOBS_MAX), tokio::sync::mpsc::channel(1));
        let instance =
            Instance { jobs, settings: consumer.settings, is_deleted: consumer.is_deleted.clone(), ended };
        self.instances.slots().insert(self.key.clone(), Some(instance));
        spawn("rest-consumer", move || {
            consumer.run(&queue);
            drop((self, running));
        })
    }
}

impl Drop for Reservation {
    fn drop(&mut self) {
        self.instances.slots().remove(&self.key);
    }
}

impl Key {
    pub(super) fn new(call: &Call, group: String, name: String) -> Result<Self, RestError> {
        let unnamed =
            || ApiError::forbidden("unnamed", "consumer instances need a token that names its user");
        Ok(Self { user: call.user_name().ok_or_else(unnamed)?.to_owned(), group, name })
    }

    pub(super) fn request(&self, method: &str) -> RestConsumerRequest {
        let (group_id, instance_id) = (self.group.clone(), self.name.clone());
        RestConsumerRequest { group_id, instance_id, method: method.to_owned(), ..Default::default() }
    }

    pub(super) fn not_found(&self) -> RestError {
        RestError::new(
            NOT_FOUND,
            format!("Consumer instance not found: {} in group {}", self.name, self.group),
        )
    }

    pub(super) fn taken(&self) -> RestError {
        RestError::new(
            NAME_TAKEN,
            format!("consumer instance {} already exists in group {}", self.name, self.group),
        )
    }
}

fn spawn(name: &str, work: impl FnOnce() + Send + 'static) -> Result<(), RestError> {
    /// Unoptimized, compiling the deepest `topic_pattern` takes up to 4 MiB, twice the default.
    const STACK_BYTES: usize = 8 << 20;
    let spawned = thread::Builder::new().name(name.to_owned()).stack_size(STACK_BYTES).spawn(work);
    spawned.map(drop).map_err(|error| RestError::new(RETRIABLE, format!("cannot start a thread: {error}")))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_and_its_place_are_held_until_the_reservation_is_dropped() {
        let (instances, places) = (Arc::new(ConsumerInstances::default()), fairness::Budget::new(3));
        let reserve = |user: &str| {
            let key = Key { user: user.to_owned(), group: "g".to_owned(), name: "one".to_owned() };
            instances.reserve(key, places.reserve(None, 1).unwrap())
        };
        let [first, _second] = ["a", "b"].map(|user| reserve(user).ok().unwrap());
        assert_eq!((reserve("a").err().unwrap().error_code, places.used()), (NAME_TAKEN, 2));
        drop(first);
        assert!(places.used() == 1 && reserve("a").is_ok());
    }
}

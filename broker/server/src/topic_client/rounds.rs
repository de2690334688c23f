//! The schedule of a task that follows a partition. It works in rounds: each reads up to the leader's high
//! watermark, and serves all callers that were waiting when it began.

use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::time::Duration;

use cluster::controller::ApiError;
use protocol::error_code::ErrorCode;
use reactor::host;
use reactor::timeout::{with_deadline, with_timeout};

use crate::context::CoreContext;
use crate::promise::Notifier;

/// The usual time between rounds that nobody requests.
pub(crate) const REFRESH_INTERVAL: Duration = Duration::from_secs(1);
const RETRY_BACKOFF: Duration = Duration::from_millis(50);

pub(crate) struct Rounds {
    context: Rc<CoreContext>,
    topic: &'static str,
    /// How long a record can stay unknown to those who do not catch up.
    interval: Duration,
    /// The numbers of the last round that a caller requested, that began, and that ended.
    requested_round: Cell<u64>,
    started_round: Cell<u64>,
    ended_round: Cell<u64>,
    /// The last round that succeeded with a confirmed leader.
    confirmed_round: Cell<u64>,
    /// Why the last round failed.
    error: RefCell<Option<ApiError>>,
    requests: Notifier,
    results: Notifier,
}

impl Rounds {
    pub(crate) fn new(context: Rc<CoreContext>, topic: &'static str, interval: Duration) -> Self {
        Self {
            context,
            topic,
            interval,
            requested_round: Cell::default(),
            started_round: Cell::default(),
            ended_round: Cell::default(),
            confirmed_round: Cell::default(),
            error: RefCell::default(),
            requests: Notifier::default(),
            results: Notifier::default(),
        }
    }

    /// Waits for a round that has read everything that was acknowledged before this call.
    pub(crate) async fn catch_up(&self, deadline_ns: u64) -> Result<(), ApiError> {
        // The round in progress may have queried the leader before this call.
        let round = self.started_round.get() + 1;
        let result = with_deadline(deadline_ns, self.results.until(|| self.poll_round(round))).await;
        result.unwrap_or_else(|| {
            let message = format!("this broker has not caught up with {} in time", self.topic);
            Err(self.error.borrow().clone().unwrap_or(ApiError::new(ErrorCode::REQUEST_TIMED_OUT, message)))
        })
    }

    /// Returns the result of `round` or a later one, or else requests another.
    fn poll_round(&self, round: u64) -> Option<Result<(), ApiError>> {
        if self.confirmed_round.get() >= round {
            return Some(Ok(()));
        }
        if self.context.is_closing() {
            return Some(Err(ApiError::new(ErrorCode::LEADER_NOT_AVAILABLE, "the broker is shutting down")));
        }
        let lasting_error = self.error.borrow().clone().filter(|it| it.code == ErrorCode::INVALID_CONFIG);
        if self.ended_round.get() >= round && lasting_error.is_some() {
            return lasting_error.map(Err);
        }
        self.requested_round.set(self.requested_round.get().max(round).max(self.ended_round.get() + 1));
        self.requests.notify_all();
        None
    }

    /// Runs rounds until the shutdown. The argument of `refresh` is whether a caller waits for the round,
    /// which must then confirm the leader.
    pub(crate) async fn run(
        &self,
        refresh: impl AsyncFn(bool) -> Result<(), ApiError>,
        report: impl Fn(Option<&ApiError>),
    ) {
        while !self.context.is_closing() {
            let round = self.started_round.get() + 1;
            self.started_round.set(round);
            let is_requested = self.requested_round.get() >= round;
            let error = refresh(is_requested).await.err();
            let has_failed = error.is_some();
            if is_requested && !has_failed {
                self.confirmed_round.set(round);
            }
            report(error.as_ref());
            self.error.replace(error);
            self.ended_round.set(round);
            self.results.notify_all();
            if has_failed {
                host().sleep(RETRY_BACKOFF).await;
            }
            let requested = self.requests.until(|| (self.requested_round.get() > round).then_some(()));
            with_timeout(if has_failed { REFRESH_INTERVAL } else { self.interval }, requested).await;
        }
        self.results.notify_all();
    }

    /// Lets the callers see a shutdown before the round in progress has ended.
    pub(crate) fn wake_callers(&self) {
        self.results.notify_all();
    }
}

//! A set of transfer threads with its own connections, and the retries and deadlines of what runs on it.

use std::sync::Arc;
use std::time::Duration;

use protocol::backoff::Backoff;
use tokio::runtime::{Builder, Handle, Runtime};
use tokio::sync::Semaphore;
use tokio::time::{Instant, sleep, timeout};

use super::completion::{self, CoreSender};
use crate::store::backend::{Attempt, Backend, Failure, random};
use crate::store::config::StoreConfig;
use crate::store::{ErrorKind, StoreError, StoreFuture, key};

pub(super) struct Lane {
    pub(super) backend: Box<dyn Backend>,
    pub(super) runtime: Handle,
    requests: Semaphore,
    key_prefix: String,
    timeout: Duration,
    attempt_timeout: Duration,
    retries: u32,
}

pub(super) enum Priority {
    Normal,
    Low,
}

/// Stops a lane's threads when dropped, without waiting for one that hangs in a file system.
pub(super) struct Threads(Option<Runtime>);

impl Drop for Threads {
    fn drop(&mut self) {
        if let Some(runtime) = self.0.take() {
            runtime.shutdown_background();
        }
    }
}

impl Lane {
    pub(super) fn start(
        config: &StoreConfig,
        backend: Box<dyn Backend>,
        priority: Priority,
    ) -> Result<(Arc<Self>, Threads), StoreError> {
        let cpus = std::thread::available_parallelism().map_or(1, usize::from);
        let mut builder = Builder::new_multi_thread();
        builder.worker_threads(cpus.div_ceil(2).min(THREADS_MAX)).enable_all();
        match priority {
            Priority::Normal => builder.thread_name("tier-download"),
            // On Linux the nice value applies to one thread. If it cannot be set, only latency suffers.
            Priority::Low => builder
                .thread_name("tier-upload")
                .on_thread_start(|| _ = rustix::process::setpriority_process(None, NICE)),
        };
        let runtime = builder.build().map_err(|error| {
            StoreError::new(ErrorKind::Unavailable, format!("cannot start the transfer threads: {error}"))
        })?;
        let lane = Self {
            backend,
            runtime: runtime.handle().clone(),
            requests: Semaphore::new(REQUESTS_MAX),
            key_prefix: config.key_prefix.clone(),
            timeout: config.timeout,
            attempt_timeout: config.attempt_timeout,
            retries: config.retries,
        };
        Ok((Arc::new(lane), Threads(Some(runtime))))
    }

    /// Starts an operation, which receives this lane and `key`.
    pub(super) fn spawn<T: Send + 'static, F: Future<Output = Attempt<T>> + Send + 'static>(
        self: &Arc<Self>,
        sender: &Option<CoreSender>,
        verb: &'static str,
        key: &str,
        operation: impl FnOnce(Arc<Self>, String) -> F,
    ) -> StoreFuture<T> {
        let key = key.to_owned();
        let result = completion::spawn(&self.runtime, sender.clone(), operation(self.clone(), key.clone()));
        Box::pin(async move {
            let closed = || Err(Failure::permanent(ErrorKind::Unavailable, "the store is closed"));
            result.await.unwrap_or_else(closed).map_err(|Failure { kind, reason, .. }| {
                StoreError::new(kind, format!("cannot {verb} {key:?}: {}", printable(&reason)))
            })
        })
    }

    /// Repeats `attempt` after transient failures. Longer outages are left to the caller, who reports them.
    pub(super) async fn retry<T, F: Future<Output = Attempt<T>>>(
        &self,
        attempt: impl Fn() -> F,
    ) -> Attempt<T> {
        let started = Instant::now();
        let attempts = async {
            let _permit = self.requests.acquire().await;
            for retry in 0..self.retries {
                let failure = match within(self.attempt_timeout, attempt()).await {
                    Err(failure) if failure.is_transient => failure,
                    result => return result,
                };
                sleep(backoff(retry, self.timeout.saturating_sub(started.elapsed())).ok_or(failure)?).await;
            }
            within(self.attempt_timeout, attempt()).await
        };
        within(self.timeout, attempts).await
    }

    /// Like [`Self::retry`], but it outlasts throttling and short outages, for a request whose failure would
    /// discard much other work.
    pub(super) async fn persist<T, F: Future<Output = Attempt<T>>>(
        &self,
        key: &str,
        is_wanted: impl Fn() -> bool,
        attempt: impl Fn() -> F,
    ) -> Attempt<T> {
        let (started, mut is_reported) = (Instant::now(), false);
        loop {
            match self.retry(&attempt).await {
                Err(failure) if failure.is_transient && started.elapsed() < PERSISTENCE && is_wanted() => {
                    if !std::mem::replace(&mut is_reported, true) {
                        tracing::warn!(
                            key,
                            error = printable(&failure.reason),
                            "an upload is delayed; retrying"
                        );
                    }
                    sleep(BACKOFF.delay(self.retries, random())).await;
                }
                result => return result,
            }
        }
    }

    pub(super) fn full_key(&self, key: &str) -> Attempt<String> {
        self.prefixed(key, key::validate)
    }

    pub(super) fn full_prefix(&self, prefix: &str) -> Attempt<String> {
        self.prefixed(prefix, key::validate_prefix)
    }

    fn prefixed(&self, key: &str, validate: fn(&str) -> Result<(), &'static str>) -> Attempt<String> {
        let full = format!("{}{key}", self.key_prefix);
        validate(key).and(validate(&full)).map_err(|why| Failure::permanent(ErrorKind::Unsupported, why))?;
        Ok(full)
    }
}

/// The wait before a retry. None if the retry might reach the deadline, whose timeout would hide the cause.
fn backoff(retry: u32, time_left: Duration) -> Option<Duration> {
    BACKOFF.delay_within(time_left / 2, retry, random())
}

async fn within<T>(limit: Duration, attempt: impl Future<Output = Attempt<T>>) -> Attempt<T> {
    let timed_out = |_| Failure::transient(ErrorKind::Unavailable, format!("timed out after {limit:?}"));
    timeout(limit, attempt).await.map_err(timed_out)?
}

/// A reason may quote the server, and is shown in logs and terminals.
fn printable(reason: &str) -> String {
    reason.chars().take(REASON_CHARS_MAX).map(|it| if it.is_control() { ' ' } else { it }).collect()
}

const BACKOFF: Backoff = Backoff::from_millis(45, 2_880).with_factor(4);
/// Not the lowest priority, at which busy cores would starve the uploads until the disk is full.
const NICE: i32 = 10;
/// How long a part of an upload is retried, so that a short outage does not restart the whole copy.
const PERSISTENCE: Duration = Duration::from_secs(180);
const REASON_CHARS_MAX: usize = 500;
/// Also limits a lane's connections.
const REQUESTS_MAX: usize = 64;
const THREADS_MAX: usize = 8;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_retry_needs_as_much_time_after_its_backoff_as_for_it() {
        let backoff_ms =
            |retry, left_ms| backoff(retry, Duration::from_millis(left_ms)).map(|it| it.as_millis());
        for (retry, shortest_ms) in [(0, 25), (1, 100), (2, 400), (3, 1600), (100, 1600)] {
            assert_eq!(backoff_ms(retry, 2 * shortest_ms), None);
            let found = backoff_ms(retry, 4 * shortest_ms).unwrap() as u64;
            assert!((shortest_ms..2 * shortest_ms).contains(&found), "{found} ms before retry {retry}");
        }
    }
}

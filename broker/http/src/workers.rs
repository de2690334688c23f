//! Runs blocking jobs on a bounded number of threads. A thread lives as long as its job, so an idle server
//! has none.

use std::any::Any;
use std::sync::Arc;
use std::thread;
use std::time::{Duration, Instant};

use axum::http::StatusCode;
use fairness::Ticket;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, oneshot};
use tokio::time::timeout;

use crate::error::ApiError;

const QUEUE_TIMEOUT: Duration = Duration::from_secs(10);
const JOB_TIMEOUT: Duration = Duration::from_secs(60);
const LOWEST_PRIORITY: i32 = 19;

/// A job's result. Its type is erased, so that the code that runs jobs is compiled once.
pub(crate) type Output = Box<dyn Any + Send>;

pub(crate) struct Workers {
    threads: Arc<Semaphore>,
    waiting: Semaphore,
    is_background: bool,
}

impl Workers {
    /// Workers at the lowest priority.
    pub(crate) fn new(threads_max: usize, waiting_max: usize) -> Self {
        Self {
            threads: Arc::new(Semaphore::new(threads_max)),
            waiting: Semaphore::new(waiting_max),
            is_background: true,
        }
    }

    /// Workers at the cores' priority, so that a busy broker does not starve them. Only the limit on
    /// connections bounds their queue.
    pub(crate) fn for_applications(threads_max: usize) -> Self {
        Self { is_background: false, ..Self::new(threads_max, Semaphore::MAX_PERMITS) }
    }

    /// Like [`Self::run`], for a job that first waits for its turn among those of other users and topics.
    pub(crate) async fn run_in_turn<T: Send + 'static>(
        &self,
        ticket: Ticket,
        job: impl FnOnce() -> Result<T, ApiError> + Send + 'static,
    ) -> Result<T, ApiError> {
        timeout(QUEUE_TIMEOUT, ticket.turn()).await.map_err(|_| ApiError::busy())?;
        self.run(move || {
            let started = Instant::now();
            let result = job();
            ticket.charge(started.elapsed().as_nanos() as u64);
            result
        })
        .await
    }

    /// Dropping the future cancels a job that has not started. One that has started keeps its thread until it
    /// ends.
    pub(crate) async fn run<T: Send + 'static>(
        &self,
        job: impl FnOnce() -> Result<T, ApiError> + Send + 'static,
    ) -> Result<T, ApiError> {
        self.run_erased(Box::new(move || Ok(Box::new(job()?) as Output))).await.map(downcast)
    }

    async fn run_erased(
        &self,
        job: Box<dyn FnOnce() -> Result<Output, ApiError> + Send>,
    ) -> Result<Output, ApiError> {
        let waiting = self.waiting.try_acquire().map_err(|_| ApiError::busy())?;
        let permit = acquire(&self.threads).await?;
        drop(waiting);
        let (sender, result) = oneshot::channel();
        let is_background = self.is_background;
        let name = if is_background { "http-worker" } else { "gateway-worker" };
        let spawned = thread::Builder::new().name(name.to_owned()).spawn(move || {
            if is_background {
                // On Linux this applies to one thread. A sandbox may forbid it.
                let _ = rustix::process::setpriority_process(Some(rustix::thread::gettid()), LOWEST_PRIORITY);
            }
            let _ = sender.send(job());
            drop(permit);
        });
        spawned.map_err(|error| ApiError::unavailable(format!("cannot start a thread: {error}")))?;
        match timeout(JOB_TIMEOUT, result).await {
            Ok(Ok(result)) => result,
            Ok(Err(_)) => {
                Err(ApiError::new(StatusCode::INTERNAL_SERVER_ERROR, "internal", "the handler failed"))
            }
            Err(_) => {
                let message = format!("the request did not complete within {} s", JOB_TIMEOUT.as_secs());
                Err(ApiError::new(StatusCode::GATEWAY_TIMEOUT, "timed_out", message))
            }
        }
    }
}

pub(crate) fn downcast<T: 'static>(output: Output) -> T {
    *output.downcast().expect("a job returns the type that its caller expects")
}

async fn acquire(permits: &Arc<Semaphore>) -> Result<OwnedSemaphorePermit, ApiError> {
    let acquired = timeout(QUEUE_TIMEOUT, permits.clone().acquire_owned()).await;
    acquired.ok().and_then(Result::ok).ok_or_else(ApiError::busy)
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc;

    use fairness::{Name, Owner, Scheduler};

    use super::*;

    #[tokio::test]
    async fn blocked_jobs_of_one_topic_leave_workers_for_others() {
        let (workers, slots) = (Workers::for_applications(2), Scheduler::new(2));
        let ticket = |topic| slots.enqueue(Owner { user: None, resource: Name::of(topic) });
        let [(release_first, first), (release_second, second)] = [mpsc::channel(), mpsc::channel()];
        let (first, second, other) = tokio::join!(
            workers.run_in_turn(ticket("lost"), move || Ok(first.recv().ok())),
            workers.run_in_turn(ticket("lost"), move || Ok(second.recv().ok())),
            workers.run_in_turn(ticket("healthy"), move || Ok(release_first
                .send(1)
                .and(release_second.send(2))
                .is_ok())),
        );
        assert_eq!((first.unwrap(), second.unwrap(), other.unwrap()), (Some(1), Some(2), true));
    }

    #[tokio::test]
    async fn jobs_beyond_the_queue_are_refused_and_the_others_run_at_low_priority() {
        let workers = Workers::new(1, 1);
        let (release, released) = mpsc::channel();
        let priority = || Ok(rustix::process::getpriority_process(Some(rustix::thread::gettid())).unwrap());
        let (running, queued, refused) =
            tokio::join!(workers.run(move || Ok(released.recv().unwrap())), workers.run(priority), async {
                let refused = workers.run(|| Ok(3)).await;
                release.send(1).unwrap();
                refused
            },);
        assert_eq!((running.unwrap(), queued.unwrap()), (1, LOWEST_PRIORITY));
        assert_eq!(refused.unwrap_err().code, "busy");
    }
}

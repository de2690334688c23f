//! Schema validation of produced batches.
//!
//! An ordinary batch is checked on the core, against the core's snapshot of the registry. Whatever is slow
//! runs on a helper thread while the batch waits in its partition's queue: parsing a schema, JSON Schema, a
//! batch that takes too many steps. Users and topics share those threads fairly. An id that the snapshot
//! lacks is refused only after catching up with the registry.

use std::borrow::Cow;
use std::cell::{Cell, RefCell};
use std::rc::{Rc, Weak};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use cluster::metadata::Overrides;
use fairness::{Name, Owner, Scheduler};
use protocol::records::batch::BatchView;
use protocol::records::compression::Decompressor;
use protocol::records::produced::{Rules, accept_with_records};
use reactor::log_limit::LogLimit;
use reactor::offload::offload_to;
use reactor::{Pool, budget, host};
use registry::Registry;
use schema::Cancellation;
use storage::disk::LocalFuture;

use crate::fair_work::{self, StopFlag};
use crate::memory::Memory;

mod cache;
mod checker;
mod helper_threads;
mod job;
mod requirements;

use cache::SchemaCache;
pub(super) use checker::Failure;
use checker::{Checker, Mode, Resolved};
pub(super) use helper_threads::Expansion;
use helper_threads::{Attempt, HelperThreads};
use job::Job;
use requirements::Requirement;

/// How long after its arrival a batch waits for the registry. The partition's later batches wait with it.
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(5);
/// The payloads of a batch that is larger after decompression are checked on a helper thread.
const INLINE_PAYLOAD_BYTES_MAX: usize = 512 << 10;
/// What the checks on a core may do for one batch, and for all batches beyond a task's budget: 0.3 ms.
const INLINE_STEPS: usize = 75_000;
/// The helper threads that one core occupies. The runtime has one more, which frees schemas.
const THREADS_PER_CORE: usize = 2;
/// Producers have timed out and resent the batch by then, so without this limit a queue would only grow.
pub(super) const TIMEOUT: Duration = Duration::from_secs(30);
/// A check gets this much time even if its request has timed out, as an append would still take place.
const GRACE_NS: u64 = 1_000_000_000;
/// How long a topic's batches skip the core after one has proved too slow for it.
const SLOW_TOPIC_NS: u64 = 1_000_000_000;

/// What validation needs from the schema registry, which is a higher layer.
pub(crate) trait RegistryHooks {
    /// Changes whenever [`Self::registry`] does.
    fn generation(&self) -> u64;

    /// This core's snapshot, which is empty until it is loaded.
    fn registry(&self) -> Registry;

    /// On success, the snapshot has all that was acknowledged before the call.
    fn catch_up(self: Rc<Self>, deadline_ns: u64) -> LocalFuture<'static, Result<(), String>>;
}

/// The schema validation of one topic, on one core.
#[derive(Clone, Debug)]
pub(super) struct TopicValidation {
    topic: Name,
    requirements: Arc<[Requirement]>,
    /// The ids that have been found in the snapshot of `generation`.
    resolved: RefCell<Vec<Resolved>>,
    generation: Cell<u64>,
    /// The last batch had JSON payloads, so the next is not decompressed on the core only to be deferred.
    uses_json: Cell<bool>,
    slow_until_ns: Cell<u64>,
}

impl TopicValidation {
    /// Returns `None` if the topic has no validation.
    pub(super) fn of(topic: &str, configs: &Overrides) -> Option<Self> {
        let requirements = Requirement::all_of(topic, configs);
        let (resolved, generation, uses_json, slow_until_ns) = Default::default();
        let requirements = (!requirements.is_empty()).then(|| requirements.into())?;
        Some(Self { topic: Name::of(topic), requirements, resolved, generation, uses_json, slow_until_ns })
    }

    /// Whether a batch would be deferred without an attempt on the core.
    pub(super) fn skips_core(&self) -> bool {
        let slow_until_ns = self.slow_until_ns.get();
        self.uses_json.get() || slow_until_ns > 0 && host().now_ns() < slow_until_ns
    }
}

/// A batch that was not decided on the core.
pub(super) struct DeferredBatch<'a> {
    pub(super) records: &'a Bytes,
    pub(super) rules: Rules,
    pub(super) user: Option<Name>,
    pub(super) queued_ns: u64,
    /// When its request times out.
    pub(super) deadline_ns: u64,
    pub(super) expansion: &'a Expansion,
}

impl DeferredBatch<'_> {
    fn stale_ns(&self) -> u64 {
        self.queued_ns + TIMEOUT.as_nanos() as u64
    }
}

/// One core's state of schema validation.
pub(crate) struct SchemaValidator {
    /// Weak, because the implementation holds the partitions.
    hooks: Weak<dyn RegistryHooks>,
    /// When the latest successful catch-up started. It also serves the batches that were waiting by then.
    caught_up_ns: Cell<u64>,
    /// Copied on write while a helper thread reads it.
    cache: RefCell<Arc<SchemaCache>>,
    /// The buffer for message indexes that the checks on this core reuse.
    message: RefCell<Vec<u32>>,
    inline_steps_left: Cell<usize>,
    threads: Scheduler,
    pub(super) helpers: HelperThreads,
    outage_lines: LogLimit,
    timeout_lines: LogLimit,
}

impl SchemaValidator {
    pub(crate) fn new(hooks: Weak<dyn RegistryHooks>, cache_bytes: usize, memory: Rc<Memory>) -> Self {
        let cache = RefCell::new(Arc::new(SchemaCache::new(cache_bytes)));
        let (caught_up_ns, message, outage_lines, timeout_lines) = Default::default();
        let (inline_steps_left, threads) = (Cell::new(INLINE_STEPS), Scheduler::preemptive(THREADS_PER_CORE));
        Self {
            hooks,
            caught_up_ns,
            cache,
            message,
            inline_steps_left,
            threads,
            helpers: HelperThreads::new(memory),
            outage_lines,
            timeout_lines,
        }
    }

    /// Runs Kafka's checks and the topic's on this core, and returns the bytes to append.
    pub(super) fn accept<'a>(
        &self,
        batch: BatchView<'a>,
        mut rules: Rules,
        topic: &TopicValidation,
        now_ms: i64,
        decompressor: &mut Decompressor,
    ) -> Result<Cow<'a, [u8]>, Failure> {
        // A request may have thousands of batches. Once its budget is spent, they share one allowance.
        let steps = if budget::is_spent() { self.inline_steps_left.get() } else { INLINE_STEPS };
        if steps == 0 || topic.skips_core() {
            return Err(Failure::Deferred);
        }
        if topic.requirements.iter().any(|it| it.checks_payload) {
            if batch.batch_len() > INLINE_PAYLOAD_BYTES_MAX {
                return Err(Failure::Deferred);
            }
            rules.unpacked_bytes_max = rules.unpacked_bytes_max.min(INLINE_PAYLOAD_BYTES_MAX);
        }
        let (bytes, records) = accept_with_records(batch, &rules, now_ms, decompressor)?;
        let (hooks, cache) = (self.hooks(), &**self.cache.borrow());
        let (resolved, message) = (&mut *topic.resolved.borrow_mut(), &mut *self.message.borrow_mut());
        if topic.generation.replace(hooks.generation()) != hooks.generation() {
            resolved.clear();
        }
        let (registry, cancellation) = (&|| hooks.registry(), &Cancellation::after_steps(steps));
        let checked = Checker {
            registry,
            is_current: false,
            cache,
            mode: Mode::Inline,
            resolved,
            message,
            cancellation,
        }
        .check(records, &topic.requirements);
        self.inline_steps_left.set(cancellation.steps_left());
        if cancellation.is_cancelled() && steps == INLINE_STEPS {
            topic.slow_until_ns.set(host().now_ns() + SLOW_TOPIC_NS);
        }
        checked.map(|()| bytes)
    }

    /// Like [`Self::accept`], for a batch that it deferred. Never returns [`Failure::Deferred`].
    pub(super) async fn accept_deferred(
        &self,
        batch: DeferredBatch<'_>,
        topic: &TopicValidation,
    ) -> Result<Bytes, Failure> {
        let is_current = batch.queued_ns < self.caught_up_ns.get();
        match self.accept_offloaded(&batch, topic, is_current).await {
            Err(Failure::Deferred) => {
                self.catch_up(batch.queued_ns + CATCH_UP_TIMEOUT.as_nanos() as u64).await?
            }
            decided => return decided,
        }
        self.accept_offloaded(&batch, topic, true).await
    }

    async fn accept_offloaded(
        &self,
        batch: &DeferredBatch<'_>,
        topic: &TopicValidation,
        is_current: bool,
    ) -> Result<Bytes, Failure> {
        let start = |stop: StopFlag| -> LocalFuture<'_, _> {
            let job = Job {
                requirements: topic.requirements.clone(),
                registry: self.hooks().registry(),
                is_current,
                cache: self.cache.borrow().clone(),
                stop: stop.clone(),
            };
            let check =
                move |attempt: &Attempt, decompressor: &mut Decompressor| job.run(attempt, decompressor);
            // Order: memory after the ticket, so that a slow topic's waiting batches hold none.
            Box::pin(async move { self.helpers.run(batch, Pool::Validator, Some(&stop), check).await })
        };
        let ticket = self.threads.enqueue(Owner { user: batch.user, resource: topic.topic });
        let has_expired = |ran_ns| ran_ns >= GRACE_NS && host().now_ns() >= batch.deadline_ns;
        let deadline_ns = batch.stale_ns();
        let (Some((accepted, work)), _) = fair_work::run(ticket, deadline_ns, &has_expired, &start).await
        else {
            if let Some(suppressed) = self.timeout_lines.admit(host().now_ns()) {
                let topic = topic.requirements[0].topic();
                tracing::warn!(topic, suppressed, "a batch is refused because its validation takes too long");
            }
            return Err(Failure::Transient("the batch could not be validated in time".to_owned()));
        };
        topic.uses_json.set(work.has_checked_json);
        if !work.parsed.is_empty() {
            let evicted = Arc::make_mut(&mut self.cache.borrow_mut()).merge(work.parsed);
            if !evicted.is_empty() {
                // Not the helpers of low priority, or evicted schemas could pile up.
                offload_to(Pool::Validator, move || drop(evicted)).await;
            }
        }
        accepted
    }

    async fn catch_up(&self, deadline_ns: u64) -> Result<(), Failure> {
        let started_ns = host().now_ns();
        if let Err(cause) = self.hooks().catch_up(deadline_ns).await {
            if let Some(suppressed) = self.outage_lines.admit(host().now_ns()) {
                tracing::warn!(cause, suppressed, "records cannot be validated without the schema registry");
            }
            return Err(Failure::Transient(format!("the schema registry is unavailable: {cause}")));
        }
        self.caught_up_ns.set(self.caught_up_ns.get().max(started_ns));
        Ok(())
    }

    fn hooks(&self) -> Rc<dyn RegistryHooks> {
        self.hooks.upgrade().expect("the registry's hooks exist as long as the core runs")
    }
}

//! Schema validation of produced batches.
//!
//! An ordinary batch is checked on the core, against the core's snapshot of the registry. Whatever is slow
//! runs on a helper thread while the batch waits in its partition's queue: parsing a schema, JSON Schema, a
//! large batch. An id that the snapshot lacks is refused only after catching up with the registry.

use std::borrow::Cow;
use std::cell::{Cell, RefCell};
use std::rc::{Rc, Weak};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use cluster::metadata::Overrides;
use protocol::records::batch::BatchView;
use protocol::records::compression::Decompressor;
use protocol::records::produced::{BatchRejection, Rules, accept_with_records};
use reactor::host;
use reactor::log_limit::LogLimit;
use reactor::offload::offload_validation;
use registry::Registry;
use storage::disk::LocalFuture;

mod cache;
mod checker;
mod requirements;

use cache::SchemaCache;
pub(super) use checker::Failure;
use checker::{Checker, Mode, Resolved, SlowWork};
use requirements::Requirement;

/// How long after its arrival a batch waits for the registry. The partition's later batches wait with it.
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(5);
/// The payloads of a batch that is larger after decompression are checked on a helper thread.
const INLINE_PAYLOAD_BYTES_MAX: usize = 1 << 20;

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
#[derive(Clone, Debug, Default)]
pub(super) struct TopicValidation {
    requirements: Arc<[Requirement]>,
    /// The ids that have been found in the snapshot of `generation`.
    resolved: RefCell<Vec<Resolved>>,
    generation: Cell<u64>,
    /// The last batch had JSON payloads, so the next is not decompressed on the core only to be deferred.
    uses_json: Cell<bool>,
}

impl TopicValidation {
    /// Returns `None` if the topic has no validation.
    pub(super) fn of(topic: &str, configs: &Overrides) -> Option<Self> {
        let requirements = Requirement::all_of(topic, configs);
        (!requirements.is_empty()).then(|| Self { requirements: requirements.into(), ..Self::default() })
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
    outage_lines: LogLimit,
}

impl SchemaValidator {
    pub(crate) fn new(hooks: Weak<dyn RegistryHooks>) -> Self {
        let (caught_up_ns, cache, message, outage_lines) = Default::default();
        Self { hooks, caught_up_ns, cache, message, outage_lines }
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
        if topic.requirements.iter().any(|it| it.checks_payload) {
            if topic.uses_json.get() || batch.batch_len() > INLINE_PAYLOAD_BYTES_MAX {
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
        let registry = &|| hooks.registry();
        Checker { registry, is_current: false, cache, mode: Mode::Inline, resolved, message }
            .check(records, &topic.requirements)?;
        Ok(bytes)
    }

    /// Like [`Self::accept`], for a batch that it deferred. Never returns [`Failure::Deferred`].
    pub(super) async fn accept_deferred(
        &self,
        batch: &Bytes,
        rules: Rules,
        topic: &TopicValidation,
        queued_ns: u64,
    ) -> Result<Bytes, Failure> {
        let is_current = queued_ns < self.caught_up_ns.get();
        match self.accept_offloaded(batch.clone(), rules, topic, is_current).await {
            Err(Failure::Deferred) => self.catch_up(queued_ns + CATCH_UP_TIMEOUT.as_nanos() as u64).await?,
            decided => return decided,
        }
        self.accept_offloaded(batch.clone(), rules, topic, true).await
    }

    async fn accept_offloaded(
        &self,
        batch: Bytes,
        rules: Rules,
        topic: &TopicValidation,
        is_current: bool,
    ) -> Result<Bytes, Failure> {
        let (registry, cache) = (self.hooks().registry(), self.cache.borrow().clone());
        let (requirements, now_ms) = (topic.requirements.clone(), host().wall_ms());
        let accept = move |work: &mut SlowWork| {
            let view = BatchView::parse(&batch).map_err(BatchRejection::from)?;
            let mut decompressor = Decompressor::new();
            let (bytes, records) = accept_with_records(view, &rules, now_ms, &mut decompressor)?;
            let (mode, resolved, message) = (Mode::Offloaded(work), &mut Vec::new(), &mut Vec::new());
            Checker { registry: &|| registry.clone(), is_current, cache: &cache, mode, resolved, message }
                .check(records, &requirements)?;
            Ok(match bytes {
                Cow::Borrowed(unchanged) => batch.slice_ref(unchanged),
                Cow::Owned(rewritten) => rewritten.into(),
            })
        };
        let mut work = SlowWork::default();
        let (accepted, work) = offload_validation(move || (accept(&mut work), work)).await;
        topic.uses_json.set(work.has_checked_json);
        if !work.parsed.is_empty() {
            Arc::make_mut(&mut self.cache.borrow_mut()).merge(work.parsed);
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

//! The process's memory limit, and how much of it each kind of work may take.

use super::keys::*;
use super::tiering::configured_sizes;
use super::values::Values;
use super::{Config, Core};

#[cfg(test)]
mod tests;

const MIB: usize = 1 << 20;
/// The default limit is at least this, and `CORE_BYTES` per core, if memory allows. `--dev` takes no more.
const SMALL_BYTES: usize = 512 * MIB;
const CORE_BYTES: usize = 32 * MIB;
/// No buffer shrinks further.
const BUFFER_BYTES_MIN: usize = 256 << 10;

/// The limits are for the whole process. The cache gets whatever is not in use.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct MemoryPlan {
    pub limit_bytes: usize,
    /// Produce requests. Their records are also copied to the logs' tails.
    pub produce_bytes: usize,
    /// All other requests, and responses without records.
    pub request_bytes: usize,
    /// Records on their way to consumers.
    pub fetch_bytes: usize,
    /// Records on their way to followers, and requests to the controller.
    pub replication_bytes: usize,
    /// The key maps of running compactions.
    pub compaction_bytes: usize,
    /// Produced batches while helper threads decompress and validate them.
    pub validation_bytes: usize,
    /// What the logs' tails may grow to, unless `unwritten_bytes` is set.
    pub unwritten_bytes: usize,
    /// The unsent responses of each HTTP port, and as much again for the REST proxy's records.
    pub http_response_bytes: usize,
    /// Parsed schemas for validation, and as much again for the registry.
    pub schema_cache_bytes: usize,
    /// The metrics that clients have pushed.
    pub telemetry_bytes: usize,
}

/// The sizes that are set explicitly, summed over the cores.
struct ConfiguredSizes {
    cache_bytes: usize,
    /// Unlike the caches, these do not give way.
    buffer_bytes: usize,
    /// The largest size that is set for a pool with an eighth of the limit.
    pool_bytes: usize,
}

impl MemoryPlan {
    pub fn new(limit_bytes: usize) -> Self {
        Self {
            limit_bytes,
            produce_bytes: limit_bytes / 8,
            request_bytes: limit_bytes / 16,
            fetch_bytes: limit_bytes / 4,
            replication_bytes: limit_bytes / 16,
            compaction_bytes: limit_bytes / 8,
            validation_bytes: limit_bytes / 8,
            unwritten_bytes: limit_bytes / 8,
            http_response_bytes: limit_bytes / 8,
            schema_cache_bytes: limit_bytes / 16,
            telemetry_bytes: limit_bytes / 32,
        }
    }

    fn of(values: &Values, limit_bytes: usize) -> Self {
        let (plan, queued) = (Self::new(limit_bytes), configured(values, QUEUED_MAX_REQUEST_BYTES));
        let capped = |bytes: usize| queued.map_or(bytes, |it| it.min(bytes));
        Self { produce_bytes: capped(plan.produce_bytes), request_bytes: capped(plan.request_bytes), ..plan }
    }
}

impl Config {
    /// Derives the limit, and the sizes that follow it, from the memory that the process can use. Until this
    /// is called with a size, a configuration is the same on every machine.
    pub fn fit_memory(&mut self, usable_bytes: Option<u64>) {
        let usable_bytes = usable_bytes.map_or(self.cores.len().max(16) << 30, |it| it as usize);
        let (sizes, limit) = (ConfiguredSizes::of(self), self.configured_memory_bytes());
        let default = || self.default_limit(usable_bytes).max(sizes.wanted_limit(usable_bytes));
        self.memory = MemoryPlan::of(&self.values, limit.unwrap_or_else(default));
        self.fit_buffers(limit.map_or(1, |it| sizes.buffer_divisor(it)));
    }

    pub fn configured_memory_bytes(&self) -> Option<usize> {
        self.values.get(MEMORY_BYTES)
    }

    /// Whether the size of a core's cache or of one of its buffers is set.
    pub fn has_configured_sizes(&self, core: usize) -> bool {
        let keys = [TAIL_CACHE_BYTES, UNWRITTEN_BYTES, REGISTERED_BUFFER_BYTES];
        keys.into_iter().any(|key| configured_for(&self.cores[core], &self.values, key).is_some())
    }

    /// What is reported as the `tail_cache_bytes` of a core that has no cap.
    pub fn memory_bytes_per_core(&self) -> usize {
        self.memory.limit_bytes / self.cores.len()
    }

    pub(crate) fn memory_warning(&self) -> Option<String> {
        let (limit, sizes) = (self.configured_memory_bytes()?, ConfiguredSizes::of(self));
        let reduced = if sizes.buffer_divisor(limit) > 1 {
            "buffers, such as `unwritten_bytes` and `registered_buffer_bytes`, which get half of it in total"
        } else if sizes.total_bytes() > limit / 8 * 7 {
            "`tail_cache_bytes` of all cores"
        } else if sizes.pool_bytes > limit / 8 {
            "`queued.max.request.bytes` or `log.cleaner.dedupe.buffer.size`, which get an eighth of it"
        } else {
            return None;
        };
        Some(format!("`memory_bytes` ({} MiB) takes precedence over the configured {reduced}", limit / MIB))
    }

    /// A quarter leaves room for three nodes, or for a load generator.
    fn default_limit(&self, usable_bytes: usize) -> usize {
        let floor = SMALL_BYTES.max(self.cores.len() * CORE_BYTES).min(usable_bytes / 4 * 3);
        let bytes = (usable_bytes / 4).max(floor) / MIB * MIB;
        if self.is_dev { bytes.min(SMALL_BYTES) } else { bytes }
    }

    /// A size that is not set shrinks to its share of the limit. One that is set is divided by `divisor`.
    fn fit_buffers(&mut self, divisor: usize) {
        let (values, limit, cores) = (&self.values, self.memory.limit_bytes, self.cores.len());
        let fit = |configured: Option<usize>, default: usize, share: usize| match configured {
            Some(bytes) => bytes.min((bytes / divisor).max(BUFFER_BYTES_MIN)),
            None => default.min(rounded(share)),
        };
        for core in &mut self.cores {
            let size = |key, all| fit(configured_for(core, values, key), key.default_value(), all / cores);
            (core.commit_log.unwritten_bytes, core.plan.registered_bytes) = (
                size(UNWRITTEN_BYTES, self.memory.unwritten_bytes),
                size(REGISTERED_BUFFER_BYTES, limit / 8),
            );
        }
        // Each core has a response in flight from each leader.
        let key = REPLICA_FETCH_RESPONSE_MAX_BYTES;
        self.replication.fetch_response_max_bytes =
            fit(configured(values, key), values.get(key) as usize, limit / 16 / cores) as i32;
        for limits in self.gateways.iter_mut().map(|it| &mut it.limits) {
            limits.memory_bytes =
                fit(configured(values, GATEWAY_MEMORY_BYTES), limits.memory_bytes_max, limit / 4);
        }
        if let Some(tiering) = &mut self.tiering {
            let [chunks, indexes, uploads] = configured_sizes(values);
            let default = |key: Key<i64>| key.default_value() as usize;
            tiering.chunk_cache_bytes = fit(chunks, default(RSM_CONFIG_FETCH_CHUNK_CACHE_SIZE), limit / 8);
            tiering.index_cache_bytes =
                fit(indexes, default(RSM_CONFIG_FETCH_INDEXES_CACHE_SIZE), limit / 16);
            tiering.upload_bytes = fit(uploads, TIER_UPLOAD_BYTES.default_value(), limit / 16);
        }
    }
}

impl ConfiguredSizes {
    fn of(config: &Config) -> Self {
        let values = &config.values;
        let of_cores = config.cores.iter().flat_map(|core| {
            let own = |key| configured_for(core, values, key);
            [
                own(UNWRITTEN_BYTES),
                own(REGISTERED_BUFFER_BYTES),
                configured(values, REPLICA_FETCH_RESPONSE_MAX_BYTES),
            ]
        });
        let of_gateways = config.gateways.iter().map(|_| configured(values, GATEWAY_MEMORY_BYTES));
        let of_tier = config.tiering.iter().flat_map(|_| configured_sizes(values));
        let pools = [QUEUED_MAX_REQUEST_BYTES, LOG_CLEANER_DEDUPE_BUFFER_SIZE];
        Self {
            cache_bytes: config
                .cores
                .iter()
                .filter_map(|it| it.tail_cache_bytes)
                .fold(0, usize::saturating_add),
            buffer_bytes: of_cores.chain(of_gateways).chain(of_tier).flatten().fold(0, usize::saturating_add),
            pool_bytes: pools.into_iter().filter_map(|key| configured(values, key)).max().unwrap_or(0),
        }
    }

    fn total_bytes(&self) -> usize {
        self.cache_bytes.saturating_add(self.buffer_bytes)
    }

    /// The limit under which these sizes keep their meaning, as far as the machine allows.
    fn wanted_limit(&self, usable_bytes: usize) -> usize {
        let for_sizes = (self.total_bytes() / 2).saturating_mul(3).min(usable_bytes / 8 * 7);
        for_sizes.max(self.pool_bytes.saturating_mul(8).min(usable_bytes / 2))
    }

    /// What makes the buffers fit in half of the limit.
    fn buffer_divisor(&self, limit_bytes: usize) -> usize {
        self.buffer_bytes.div_ceil(limit_bytes / 2).max(1)
    }
}

/// Kafka: -1 and 0 mean no limit.
fn configured<T: FieldType + TryInto<usize>>(values: &Values, key: Key<T>) -> Option<usize> {
    values.given(key.name).and_then(|_| values.get(key).try_into().ok()).filter(|it| *it > 0)
}

fn configured_for(core: &Core, values: &Values, key: Key<usize>) -> Option<usize> {
    [&core.values, values].into_iter().find(|it| it.given(key).is_some()).map(|it| it.get(key))
}

/// Buffers are registered in chunks of 2 MiB.
fn rounded(bytes: usize) -> usize {
    let step = if bytes < 2 * MIB { BUFFER_BYTES_MIN } else { 2 * MIB };
    (bytes / step).max(1) * step
}

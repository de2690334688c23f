//! The broker's settings for tiered storage, and the definition of its metadata topic.

use std::path::{Path, PathBuf, absolute};
use std::time::Duration;

use cluster::metadata::Image;
use cluster::quota::Window;
use protocol::messages::create_topics_request::{CreatableTopic, CreatableTopicConfig};
use settings::tiering_settings::{self, TOPIC_ENABLE};
use tiering::backup::BackupKey;
use tiering::metadata::METADATA_TOPIC;
use tiering::store::config::{DiskCacheConfig, Location, StoreConfig};

use super::keys::*;
use super::own_settings::PLUGIN_SETTINGS;
use super::quotas::window;
use super::values::{Origin, Problem, Values, did_you_mean, names};
use super::{Config, Sources, kafka_variables, log_dirs, roles, secrets};

/// The memory limits apply to all cores together.
#[derive(Clone, Debug)]
pub struct TieringConfig {
    pub store: StoreConfig,
    pub task_interval: Duration,
    pub retry_backoff: Duration,
    pub retry_backoff_max: Duration,
    pub sweep_interval: Option<Duration>,
    pub sweep_min_age: Duration,
    pub backup_interval: Option<Duration>,
    pub backup_key: Option<BackupKey>,
    pub upload_interval: Option<Duration>,
    pub grace_period: Duration,
    pub copy_window: Window,
    pub fetch_window: Window,
    pub chunk_bytes: usize,
    pub chunk_cache_bytes: usize,
    pub index_cache_bytes: usize,
    /// For each reader.
    pub prefetch_bytes: usize,
    pub upload_bytes: usize,
}

/// The settings that can change at runtime. The rates apply to all cores together.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DynamicTiering {
    pub copy_bytes_per_second: Option<u64>,
    pub fetch_bytes_per_second: Option<u64>,
    pub fetch_wait: Duration,
    pub list_offsets_timeout: Duration,
    pub follower_starts_at_last_tiered: bool,
}

impl TieringConfig {
    /// `None` also on a controller-only node, which only admits tiered topics.
    pub(crate) fn read(
        values: &Values,
        sources: &Sources<'_>,
        warnings: &mut Vec<String>,
    ) -> Result<Option<Self>, Problem> {
        if !values.get(REMOTE_LOG_STORAGE_SYSTEM_ENABLE) {
            if values.iter().any(|(name, _)| name.starts_with(STORE_PREFIX)) {
                warnings
                    .push(format!("ignored, `{REMOTE_LOG_STORAGE_SYSTEM_ENABLE}` is false: {STORE_PREFIX}*"));
            }
            return Ok(None);
        }
        if !values.has_role("broker") {
            return Ok(None);
        }
        check_plugins(values)?;
        tiering_settings::check_defaults(&Image::new("").topic_layers("", 0, &values.statics())).map_err(
            |invalid| {
                values.problem(
                    REMOTE_LOG_STORAGE_SYSTEM_ENABLE,
                    format!("the defaults of topics: {}", invalid.0),
                )
            },
        )?;
        let interval = |name| Some(duration(values, name)).filter(|it| !it.is_zero());
        Ok(Some(Self {
            store: StoreConfig { disk_cache: disk_cache(values, warnings), ..store(values, sources)? },
            task_interval: duration(values, REMOTE_LOG_MANAGER_TASK_INTERVAL_MS),
            retry_backoff: duration(values, REMOTE_LOG_MANAGER_TASK_RETRY_BACKOFF_MS),
            retry_backoff_max: duration(values, REMOTE_LOG_MANAGER_TASK_RETRY_BACKOFF_MAX_MS),
            sweep_interval: interval(TIER_SWEEP_INTERVAL_MS),
            sweep_min_age: duration(values, TIER_SWEEP_MIN_AGE_MS),
            backup_interval: interval(TIER_BACKUP_INTERVAL_MS),
            backup_key: backup_key(values)?,
            upload_interval: interval(TIER_UPLOAD_INTERVAL_MS),
            grace_period: Duration::from_millis(values.get(GRACE_PERIOD_MS).unsigned_abs()).min(DURATION_MAX),
            copy_window: window(
                values,
                REMOTE_LOG_MANAGER_COPY_QUOTA_WINDOW_NUM,
                REMOTE_LOG_MANAGER_COPY_QUOTA_WINDOW_SIZE_SECONDS,
            ),
            fetch_window: window(
                values,
                REMOTE_LOG_MANAGER_FETCH_QUOTA_WINDOW_NUM,
                REMOTE_LOG_MANAGER_FETCH_QUOTA_WINDOW_SIZE_SECONDS,
            ),
            chunk_bytes: values.get(RSM_CONFIG_CHUNK_SIZE),
            prefetch_bytes: values.get(RSM_CONFIG_FETCH_CHUNK_CACHE_PREFETCH_MAX_SIZE),
            // `Config::fit_memory` decides these.
            chunk_cache_bytes: 0,
            index_cache_bytes: 0,
            upload_bytes: 0,
        }))
    }
}

fn backup_key(values: &Values) -> Result<Option<BackupKey>, Problem> {
    let Some(text) = values.get(TIER_BACKUP_KEY).filter(|it| !it.is_empty()) else { return Ok(None) };
    let message =
        format!("`{TIER_BACKUP_KEY}` is not 32 bytes in Base64; create it with `openssl rand -base64 32`");
    BackupKey::parse(&text).map(Some).ok_or_else(|| values.problem(TIER_BACKUP_KEY, message))
}

impl DynamicTiering {
    pub(crate) fn of(values: &Values) -> Self {
        let rate = |key: Key<Option<i64>>| values.get(key).filter(|it| *it < i64::MAX).map(i64::unsigned_abs);
        let copy_rates =
            [REMOTE_LOG_MANAGER_COPY_MAX_BYTES_PER_SECOND, RSM_CONFIG_UPLOAD_RATE_LIMIT_BYTES_PER_SECOND];
        Self {
            copy_bytes_per_second: copy_rates.into_iter().filter_map(rate).min(),
            fetch_bytes_per_second: rate(REMOTE_LOG_MANAGER_FETCH_MAX_BYTES_PER_SECOND),
            fetch_wait: duration(values, REMOTE_FETCH_MAX_WAIT_MS),
            list_offsets_timeout: duration(values, REMOTE_LIST_OFFSETS_REQUEST_TIMEOUT_MS),
            follower_starts_at_last_tiered: values.get(FOLLOWER_FETCH_LAST_TIERED_OFFSET_ENABLE),
        }
    }
}

impl Config {
    /// Returns `__remote_log_metadata` as it is created in a cluster of `brokers`.
    pub fn remote_metadata_topic(&self, brokers: usize) -> CreatableTopic {
        let (replication_factor, min_isr) = self.replication_in_cluster(
            RLMM_CONFIG_REMOTE_LOG_METADATA_TOPIC_REPLICATION_FACTOR,
            RLMM_CONFIG_REMOTE_LOG_METADATA_TOPIC_MIN_ISR,
            brokers,
        );
        let config = |name: &str, value: &str| CreatableTopicConfig {
            name: name.to_owned(),
            value: Some(value.to_owned()),
        };
        let configs = vec![
            config("cleanup.policy", "delete"),
            config("min.insync.replicas", &min_isr.to_string()),
            config(TOPIC_ENABLE, "false"),
            config("retention.bytes", "-1"),
            config("retention.ms", "-1"),
            config("unclean.leader.election.enable", "false"),
        ];
        CreatableTopic {
            name: METADATA_TOPIC.to_owned(),
            num_partitions: self.values.get(RLMM_CONFIG_REMOTE_LOG_METADATA_TOPIC_NUM_PARTITIONS),
            replication_factor,
            configs,
            ..CreatableTopic::default()
        }
    }
}

/// Whether a setting names or configures one of Kafka's plug-ins for tiered storage.
pub(crate) fn is_for_plugin(name: &str) -> bool {
    [REMOTE_LOG_STORAGE_MANAGER_CLASS_NAME.name, REMOTE_LOG_METADATA_MANAGER_CLASS_NAME.name].contains(&name)
        || PLUGIN_SETTINGS.iter().any(|it| it.setting.name == name)
}

/// The error for an unsupported setting that must not be ignored. A misspelled endpoint, for example, would
/// send the records to Amazon.
pub(crate) fn unsupported(name: &str, origin: &Origin) -> Option<Problem> {
    may_affect_objects(name).then(|| {
        let name = if secrets::is_name(name) { name } else { "this setting" };
        let hint = did_you_mean(name, names().filter(|it| *it != name));
        let message = format!(
            "`{name}` is not supported, and ignoring it could change where or how objects are stored{hint}"
        );
        Problem { origin: origin.clone(), message }
    })
}

fn may_affect_objects(name: &str) -> bool {
    let is_harmless = |rest: &str| HARMLESS.iter().any(|start| rest.starts_with(start));
    name.strip_prefix(STORE_PREFIX).is_some_and(|rest| !is_harmless(rest))
        || (name.starts_with("remote.log.") && name.ends_with(".impl.prefix"))
}

fn check_plugins(values: &Values) -> Result<(), Problem> {
    for (name, supported) in [
        (REMOTE_LOG_STORAGE_MANAGER_CLASS_NAME, Some(AIVEN_CLASS.to_owned())),
        (REMOTE_LOG_METADATA_MANAGER_CLASS_NAME, REMOTE_LOG_METADATA_MANAGER_CLASS_NAME.default_value()),
    ] {
        if let Some((_, supported)) = values.get(name).zip(supported).filter(|(set, ours)| set != ours) {
            let message = format!("`{name}`: Millstream reads only what {supported} has stored");
            return Err(values.problem(name, message));
        }
    }
    Ok(())
}

fn store(values: &Values, sources: &Sources<'_>) -> Result<StoreConfig, Problem> {
    let problem = |name: &str, message: String| {
        values.problem(
            if values.given(name).is_some() { name } else { REMOTE_LOG_STORAGE_SYSTEM_ENABLE.name },
            message,
        )
    };
    let given = values.iter().filter_map(|(name, it)| Some((name.strip_prefix(STORE_PREFIX)?, &it.text)));
    let given = given.map(|(name, text)| (name.to_owned(), text.clone())).collect();
    let parse = if sources.command_line.is_offline { StoreConfig::parse_offline } else { StoreConfig::parse };
    let store = parse(&given, &default_root(values))
        .map_err(|error| problem(&format!("{STORE_PREFIX}{}", error.name), error.to_string()))?;
    let Location::Directory { root, is_default } = &store.location else { return Ok(store) };
    let needed = if *is_default && roles::is_cluster_configuration(values) {
        "that all brokers share"
    } else if *is_default && kafka_variables::are_read(&sources.environment) {
        // The default would be lost with the container.
        "on a volume"
    } else if log_dirs(values).iter().any(|dir| are_nested(root, dir)) {
        "apart from the log directories"
    } else {
        return Ok(store);
    };
    Err(problem(
        RSM_CONFIG_STORAGE_ROOT.name,
        format!("tiered storage needs a bucket, or `{RSM_CONFIG_STORAGE_ROOT}` with a directory {needed}"),
    ))
}

fn are_nested(one: &Path, other: &Path) -> bool {
    let [one, other] = [one, other].map(|path| absolute(path).unwrap_or_else(|_| path.to_owned()));
    one.starts_with(&other) || other.starts_with(&one)
}

/// Next to the first log directory, because Apache Kafka tolerates only partitions inside it.
fn default_root(values: &Values) -> PathBuf {
    let first: PathBuf = log_dirs(values).iter().take(1).flat_map(|dir| dir.components()).collect();
    let mut root = first.into_os_string();
    root.push("-tier");
    root.into()
}

fn has_disk_cache(values: &Values) -> bool {
    values.get(RSM_CONFIG_FETCH_CHUNK_CACHE_CLASS).is_some_and(|class| class.contains("Disk"))
}

fn disk_cache(values: &Values, warnings: &mut Vec<String>) -> Option<DiskCacheConfig> {
    let (class, path) = (RSM_CONFIG_FETCH_CHUNK_CACHE_CLASS, RSM_CONFIG_FETCH_CHUNK_CACHE_PATH);
    let size = RSM_CONFIG_FETCH_CHUNK_CACHE_SIZE;
    let bytes = u64::try_from(values.get(size)).unwrap_or_else(|_| size.default_value() as u64);
    let retention_ms = u64::try_from(values.get(RSM_CONFIG_FETCH_CHUNK_CACHE_RETENTION_MS)).ok();
    let retention = retention_ms.map(Duration::from_millis);
    match (has_disk_cache(values), values.get(path).filter(|it| !it.is_empty())) {
        (true, Some(path)) => return Some(DiskCacheConfig { path: path.into(), bytes, retention }),
        (true, None) => warnings.push(format!("ignored, `{path}` is not set: {class}")),
        (false, Some(_)) => warnings.push(format!("ignored, `{class}` is not DiskChunkCache: {path}")),
        (false, None) => {}
    }
    None
}

/// The memory for chunks, indexes and uploads, where it is set.
pub(crate) fn configured_sizes(values: &Values) -> [Option<usize>; 3] {
    // For Aiven's plug-in, -1 is no limit.
    let cache = |key: Key<i64>| values.given(key).and_then(|_| usize::try_from(values.get(key)).ok());
    [
        // A size that was chosen for a disk could exceed the machine's memory.
        cache(RSM_CONFIG_FETCH_CHUNK_CACHE_SIZE).filter(|_| !has_disk_cache(values)),
        cache(RSM_CONFIG_FETCH_INDEXES_CACHE_SIZE),
        values.given(TIER_UPLOAD_BYTES).map(|_| values.get(TIER_UPLOAD_BYTES)),
    ]
}

fn duration(values: &Values, key: Key<Duration>) -> Duration {
    values.get(key).min(DURATION_MAX)
}

const STORE_PREFIX: &str = "rsm.config.";
const AIVEN_CLASS: &str = "io.aiven.kafka.tieredstorage.RemoteStorageManager";
/// Ten years, so that deadlines in nanoseconds do not overflow.
const DURATION_MAX: Duration = Duration::from_secs(10 * 365 * 86_400);
/// The starts of those names of Aiven's plug-in that only tune it, or belong to a feature that is refused.
const HARMLESS: &[&str] = &[
    "compression.heuristic.",
    "custom.metadata.",
    "encryption.key.",
    "fetch.",
    "key.prefix.mask",
    "metrics.",
    "storage.aws.checksum.",
    "storage.overwrite.",
    "storage.s3.legacy.",
];

#[cfg(test)]
mod tests;

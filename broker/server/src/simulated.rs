//! The simulator's entry point to a broker. It skips what only a real process has (locks, signals, HTTP, the
//! banner) and otherwise runs the same code as every broker.

use std::path::PathBuf;
use std::rc::Rc;
use std::sync::{Arc, mpsc};

use cluster::controller::Controller;
use cluster::data_dirs::{DataDir, MetadataLog, Owner};
use cluster::health::Finding;
use cluster::machine::Decision;
use cluster::metadata::{Image, MetadataRecord};
use config::roles::OtherControllers;
use config::{CommandLine, Config, Sources};
use futures_util::FutureExt;
use protocol::ids::Uuid;
use protocol::messages::ScrubResponse;
use storage::checkpoint::{
    MetaProperties, parse_meta_properties, parse_partition_metadata, print_meta_properties,
};
use storage::data_dir::partition_dir_name;
use storage::disk::LocalFuture;
use storage::disk::memory::{MemoryDisk, Random};
use storage::format::{META_PROPERTIES, PARTITION_METADATA};
use tiering::store::Store;

use crate::mailbox::{self, Components};
use crate::memory::Use;
use crate::metadata::snapshot::BOOTSTRAP_SNAPSHOT;
use crate::metrics::groups::Position;
use crate::metrics::prometheus;
use crate::metrics::scrape::Scrape;
use crate::metrics::topics::TopicSeries;
use crate::metrics::viewer::Viewer;
use crate::queries;
use crate::replication::readiness::explain;
use crate::shard::{Shard, current_shard};
use crate::shutdown::start_closing;
use crate::startup::data_dirs::{self, DataDirs};
use crate::startup::initial_quorum::InitialQuorum;
use crate::startup::keys::AllKeys;
use crate::startup::{Launch, Progress};

/// One run of a simulated broker.
pub struct Broker {
    launch: Arc<Launch>,
    is_tiered: bool,
    reports: mpsc::Receiver<Progress>,
}

impl Broker {
    /// `settings` are `name=value` pairs, as on the command line, or `[[core]]` tables in TOML. `disk` is the
    /// only data directory; what startup writes to it before the cores run is durable immediately.
    pub fn new(
        settings: Vec<String>,
        cores: usize,
        disk: &MemoryDisk,
        random: &mut Random,
    ) -> Result<Self, String> {
        Self::with_disks(settings, cores, std::slice::from_ref(disk), random)
    }

    /// Like [`Self::new`], with one data directory per disk. [`data_dir_path`] gives their names.
    pub fn with_disks(
        settings: Vec<String>,
        cores: usize,
        disks: &[MemoryDisk],
        random: &mut Random,
    ) -> Result<Self, String> {
        let mut config = load_config(settings, cores, disks.len())?;
        // A single broker needs no credentials, so its tests give it none.
        let keys = AllKeys::read(&mut config, &mut Vec::new()).unwrap_or_default();
        let dirs = prepare_disks(disks, &config, random)?;
        let is_tiered = config.tiering.is_some();
        let (launch, reports) = Launch::new(Arc::new(config), dirs, keys, |_| {});
        Ok(Self { launch, is_tiered, reports })
    }

    /// The main future of each core.
    pub fn core(&self) -> LocalFuture<'static, ()> {
        self.core_with_store(None)
    }

    /// Like [`Self::core`]. `store` replaces the configured object store, if there is one.
    pub fn core_with_store(&self, store: Option<Rc<dyn Store>>) -> LocalFuture<'static, ()> {
        self.launch.clone().run_core(store.filter(|_| self.is_tiered))
    }

    /// Whether the cores have their state, which the functions that run on a core need.
    pub fn has_shards(&self) -> bool {
        self.launch.has_shards()
    }

    /// Whether clients are accepted. Before that, a stop request must kill the broker instead.
    pub fn is_open(&self) -> bool {
        self.launch.is_open()
    }

    /// The result of startup, once it is known. Returned only once.
    pub fn started(&self) -> Option<Result<(), String>> {
        self.reports.try_iter().find_map(|progress| match progress {
            Progress::AwaitingQuorum => None,
            Progress::Finished(result) => Some(result.map(drop).map_err(|error| error.to_string())),
        })
    }
}

/// The path of a broker's data directory with index `at`. Moves between directories need absolute paths.
pub fn data_dir_path(at: usize, disks: usize) -> String {
    if disks == 1 { "simulated".to_owned() } else { format!("/simulated-{at}") }
}

/// Formats the disk of one of the first voters, as `millstream format --initial-controllers` does. `settings`
/// must include `cluster_id`.
pub fn format(settings: Vec<String>, disk: &MemoryDisk, initial_controllers: &str) -> Result<(), String> {
    let config = load_config(settings, 1, 1)?;
    let quorum = InitialQuorum::parse(initial_controllers, &config)?;
    let properties = MetaProperties {
        cluster_id: config.cluster_id.clone().ok_or("`cluster_id` is not set")?,
        node_id: config.node_id,
        directory_id: Some(quorum.directory_of(config.node_id).ok_or("this node is not among the voters")?),
    };
    disk.put(&BOOTSTRAP_SNAPSHOT.path(), &quorum.snapshot(&[], 0));
    disk.put(META_PROPERTIES, &print_meta_properties(&properties));
    Ok(())
}

/// Starts the shutdown of the core whose [`Here`] is installed.
pub fn begin_closing() {
    start_closing(&current_shard());
}

/// Reads the metadata that this core has applied. Runs on a core.
pub fn with_image<T>(read: impl FnOnce(&Image) -> T) -> T {
    read(&current_shard().context.image.borrow())
}

/// Reads the metadata that this controller knows to be committed. Runs on core 0.
pub fn with_committed<T>(read: impl FnOnce(&Image) -> T) -> Option<T> {
    let voter = current_shard().controller.voter().ok()?.clone();
    let state = voter.state();
    Some(read(state.image()))
}

/// The epoch in which this node is the active controller, as far as it knows. Runs on core 0.
pub fn active_epoch() -> Option<i32> {
    current_shard().controller.voter().ok()?.active_epoch()
}

/// The slow nodes and broken links that this core knows of. Runs on a core.
pub fn findings() -> Vec<Finding> {
    current_shard().context.health.findings()
}

/// What the broker has checked, found damaged and repaired. Runs on core 0.
pub fn scrub_status() -> ScrubResponse {
    let context = current_shard().context.clone();
    crate::healing::describe(&context).now_or_never().expect("core 0 has the status")
}

/// Has the active controller commit records that no request would cause. `craft` gets the committed state and
/// the offset of the first record. Runs on core 0.
pub async fn commit(craft: impl FnOnce(&Controller, i64) -> Vec<MetadataRecord>) -> Result<(), String> {
    let voter = current_shard().controller.voter().map_err(|error| error.to_string())?.clone();
    let decide = |state: &Controller, offset| Decision { records: craft(state, offset), reply: () };
    voter.decide_with(decide).await.map_err(|error| error.to_string())
}

/// Returns the text of `/metrics`, without the metrics of the process. Runs on a core.
pub async fn metrics() -> String {
    let context = current_shard().context.clone();
    let cores = context.mailbox.on_every_core(|_: &Rc<Shard>| queries::collect_metrics()).await;
    let mut topics = TopicSeries::new(context.config.topic_metrics_max);
    let mut scrape = Scrape::new(cores.into_iter().map(Some).collect(), &mut topics);
    let positions = scrape.positions();
    let measure = move |_: &Rc<Shard>| queries::measure_lags(positions.clone());
    scrape.lags.extend(context.mailbox.on_every_core(measure).await.into_iter().flatten());
    prometheus::encode(&scrape, &Viewer::Unrestricted)
}

/// Returns the reason that `/readyz` gives; `None` if the broker is ready. Runs on a core.
pub async fn why_not_ready() -> Option<String> {
    let check = |_: &Rc<Shard>| -> LocalFuture<'static, _> {
        Box::pin(std::future::ready(queries::readiness().err()))
    };
    let reasons = current_shard().context.mailbox.on_every_core(check).await;
    explain(&reasons.into_iter().flatten().collect::<Vec<_>>())
}

/// Queries a partition's end offset as `/metrics` does for consumer lag. Runs on a core.
pub async fn end_at_leader(topic: &str, partition: i32) -> Option<i64> {
    let position = Position { topic: topic.into(), partition, offset: 0 };
    let measure = move |_: &Rc<Shard>| queries::measure_lags([position.clone()].into());
    let (_, lag) = current_shard().context.mailbox.on_every_core(measure).await.concat().pop()?;
    lag.records.try_into().ok()
}

/// The partitions that fetches have visited, and the subscriptions that exist, over all cores. Runs on a
/// core.
pub async fn fetch_counts() -> (u64, usize) {
    let count = |shard: &Rc<Shard>| -> LocalFuture<'static, (u64, usize)> {
        let subscriptions = shard.partitions.created().values().map(|it| it.subscriber_count()).sum();
        Box::pin(std::future::ready((shard.context.metrics.fetch_partition_visits.get(), subscriptions)))
    };
    current_shard()
        .context
        .mailbox
        .on_every_core(count)
        .await
        .into_iter()
        .fold((0, 0), |sum, one| (sum.0 + one.0, sum.1 + one.1))
}

/// The work that all cores have sent to other cores, including that of this call. Runs on a core.
pub async fn hops() -> u64 {
    let count = |shard: &Rc<Shard>| -> LocalFuture<'static, u64> {
        Box::pin(std::future::ready(shard.context.metrics.hops.get()))
    };
    current_shard().context.mailbox.on_every_core(count).await.into_iter().sum()
}

/// The memory that this core has charged for validation. Runs on a core.
pub fn validation_bytes() -> usize {
    current_shard().context.memory.used_bytes(Use::Validation)
}

/// The batches and the bytes that producers have appended on this core. Runs on a core.
pub fn produced() -> (u64, u64) {
    let metrics = &current_shard().context.metrics;
    (metrics.produced_batches.get(), metrics.produced_bytes.get())
}

/// The sums of a broker's memory accounts.
#[derive(Debug, Default)]
pub struct MemoryTotals {
    /// Produce requests, and responses to consumers.
    pub record_bytes: usize,
    /// All that the pools have lent, including the cache.
    pub buffer_bytes: usize,
    /// All that the pools have ever faulted in.
    pub mapped_bytes: u64,
    pub cache_bytes: usize,
}

impl MemoryTotals {
    /// Runs on each core.
    pub fn add_core(&mut self) {
        let shard = current_shard();
        let memory = &shard.context.memory;
        self.record_bytes += memory.used_bytes(Use::Produce) + memory.used_bytes(Use::Fetch);
        let pool = reactor::host().buffers().usage();
        self.buffer_bytes += pool.lent_bytes;
        self.mapped_bytes += pool.mapped_bytes;
        self.cache_bytes += shard.partitions.log_dirs[0].cache.held_bytes();
    }
}

/// A core's thread-local state.
#[derive(Default)]
pub struct Here(Components);

impl Here {
    /// Swaps this state with the thread's. Call it before and after running the core.
    pub fn swap(&mut self) {
        mailbox::swap_components(&mut self.0);
    }
}

fn load_config(settings: Vec<String>, cores: usize, disks: usize) -> Result<Config, String> {
    let (tables, settings): (Vec<_>, Vec<_>) =
        settings.into_iter().partition(|it| it.starts_with("[[core]]"));
    let file = tables.join("\n");
    let log_dirs: Vec<String> = (0..disks).map(|at| data_dir_path(at, disks)).collect();
    let command_line = CommandLine {
        data_dir: Some(PathBuf::from(log_dirs.join(","))),
        shards: Some(cores),
        settings,
        ..CommandLine::default()
    };
    let sources = Sources {
        file: (!file.is_empty()).then_some(("simulated.toml", file.as_bytes())),
        environment: Vec::new(),
        command_line: &command_line,
        cpus: cores,
        host_name: "simulated",
        read: |_| Err("there are no files".to_owned()),
        resolve: |_| None,
    };
    Config::load(&sources).map_err(|error| error.to_string())
}

/// Simulated hosts have no names to resolve.
fn is_founder(config: &Config) -> bool {
    config.other_controllers == OtherControllers::None
}

/// Lists in-memory disks and formats that of a new metadata log, as the process does with real ones.
fn prepare_disks(disks: &[MemoryDisk], config: &Config, random: &mut Random) -> Result<DataDirs, String> {
    let mut new_id = || Uuid::from_random(Uuid::from_u64_pair(random.any(), random.any()).0);
    let (mut found, mut cluster_id) = (Vec::new(), None);
    for (disk, path) in disks.iter().zip(&config.log_dirs) {
        let properties = disk.contents(META_PROPERTIES).map(|bytes| parse_meta_properties(&bytes));
        let properties = properties.transpose().map_err(|error| error.to_string())?;
        let mut dir = DataDir {
            path: path.display().to_string(),
            id: properties.as_ref().and_then(|it| it.directory_id),
            fresh_id: new_id(),
            ..DataDir::default()
        };
        for name in disk.paths().iter().filter(|path| !path.contains('/')) {
            data_dirs::add_entry(&mut dir, name, disk.contents(name).is_none(), || owner(disk, name));
        }
        cluster_id = cluster_id.or(properties.map(|it| it.cluster_id));
        found.push(dir);
    }
    let cluster_id = cluster_id.or_else(|| config.cluster_id.clone()).unwrap_or_else(|| new_id().to_string());
    if !found.iter().any(|dir| dir.has_metadata_log) {
        for (disk, dir) in disks.iter().zip(&mut found) {
            for directory in &mut dir.folders {
                directory.owner = owner(disk, &partition_dir_name(&directory.topic, directory.partition));
            }
        }
    }
    let (is_founder, log_dirs) = (is_founder(config), disks.len());
    let located = data_dirs::find_metadata_log(config, is_founder, &found, log_dirs, None)?;
    let (MetadataLog::Found(metadata_log) | MetadataLog::New(metadata_log)) = located;
    let dir = &mut found[metadata_log];
    if matches!(located, MetadataLog::New(_)) && dir.id.is_none() {
        dir.id = Some(dir.fresh_id);
        let properties =
            MetaProperties { cluster_id: cluster_id.clone(), node_id: config.node_id, directory_id: dir.id };
        disks[metadata_log].put(META_PROPERTIES, &print_meta_properties(&properties));
    }
    Ok(DataDirs { cluster_id, found, log_dirs, metadata_log, is_founder })
}

fn owner(disk: &MemoryDisk, directory: &str) -> Owner {
    let topic_id = disk.contents(&format!("{directory}/{PARTITION_METADATA}"));
    let topic_id = topic_id.and_then(|bytes| parse_partition_metadata(&bytes).ok());
    topic_id.map_or(Owner::Unknown, Owner::Topic)
}

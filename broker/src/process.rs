//! The process around the cores. It starts in this order: preflight checks, data directories, signals, cores,
//! control thread, gateways. [`server::startup`] has the cores' part.

use std::path::PathBuf;
use std::sync::mpsc::RecvTimeoutError;
use std::sync::{Arc, OnceLock};

use config::{Config, GatewayKind};
use reactor::runtime::{Main, start_with};
use reactor::{Handle, Plan};
use server::ServerError;
use server::startup::{Launch, Progress};
use tiering::store::service::StoreService;

use crate::control::gateways::Gateways;
use crate::control::{self, systemd};

mod ballast;
mod banner;
pub(crate) mod command;
pub(crate) mod data_dirs;
mod dir_access;
pub(crate) mod dir_lock;
pub(crate) mod founding;
pub(crate) mod image;
pub(crate) mod logging;
mod object_store;
pub(crate) mod preflight;
pub(crate) mod privacy;
mod purger;
pub(crate) mod signals;
mod startup_pages;

use preflight::Preflight;
use purger::Purger;

/// Runs the broker until it is stopped.
fn run(mut config: Config) -> Result<(), ServerError> {
    signals::survive_incidental_signals()?;
    let mut purger = Purger::new(config.memory.limit_bytes);
    let Preflight { keys, host: inspected, options, dirs } = preflight::before_start(&mut config)?;
    // Order: before any thread is started, so that all but the cores inherit these CPUs.
    if let Err(error) = options.affinity.bind_helper() {
        tracing::warn!("{error}");
    }
    let config = Arc::new(config);
    let (dirs, locks) = dirs.prepare(&config)?;
    let data_dirs: Vec<PathBuf> = dirs.found.iter().map(|dir| PathBuf::from(&dir.path)).collect();
    let metadata_dir = data_dirs[dirs.metadata_log].clone();
    ballast::release_for_replay(&metadata_dir);
    let plan = Plan { data_dirs, ..config.runtime_plan() };
    let (launch, reports) = Launch::new(config.clone(), dirs, keys, ballast::maintain);
    // Order: start the signal thread before the cores, whose helpers may use up a thread limit, and which
    // accept clients.
    let cores = Arc::new(OnceLock::new());
    signals::stop_on_signal(cores.clone(), launch.clone(), config.shutdown_timeout())?;
    let service = object_store::start(&config, &metadata_dir)?;
    let runtime = start_with(plan, inspected, options, core_main(launch.clone(), service, cores.clone()))?;
    cores.get_or_init(|| runtime.handle());
    let mut early_control = None;
    let listening = loop {
        match reports.recv_timeout(purger.interval()) {
            // A failure is retried below: the key of the HTTP server may be a dynamic setting.
            Ok(Progress::AwaitingQuorum) => early_control = control::start(&config, runtime.handle()).ok(),
            Ok(Progress::Finished(Ok(listening))) => break listening,
            Ok(Progress::Finished(Err(error))) => {
                server::stop(&runtime.handle());
                let _ = runtime.join();
                return Err(error);
            }
            // Recovery needs the purger before that has its own thread.
            Err(RecvTimeoutError::Timeout) if launch.has_shards() => purger.check(&runtime.handle()),
            Err(RecvTimeoutError::Timeout) => {}
            Err(RecvTimeoutError::Disconnected) => return runtime.join().map_err(ServerError::from),
        }
    };
    let control = early_control.map_or_else(|| control::start(&config, runtime.handle()), Ok)?;
    let bound: Vec<_> = listening.iter().map(|it| it.addresses[0]).collect();
    let has_console = control.open_console(&config, &bound, runtime.handle())?;
    let (metrics, console) =
        (config.http.as_ref().and(control.address()), control.address().filter(|_| has_console));
    let gateways = Gateways::start(&config, &bound, &runtime.handle())?;
    control.gateways.watch(&gateways);
    let [registry, rest] =
        [GatewayKind::SchemaRegistry, GatewayKind::RestProxy].map(|it| gateways.address(it));
    purger.start(runtime.handle());
    let banner =
        banner::compose(&config, &runtime, &listening, banner::Http { metrics, console, registry, rest });
    startup_pages::release();
    banner::print(&banner);
    systemd::notify_ready();
    let joined = runtime.join();
    gateways.stop();
    control.stop();
    drop(locks);
    joined.map_err(ServerError::from)
}

/// Returns what each core runs.
fn core_main(launch: Arc<Launch>, service: Option<StoreService>, cores: Arc<OnceLock<Handle>>) -> Main {
    Arc::new(move || {
        let store = service.as_ref().map(|service| object_store::connect(service, cores.clone()));
        launch.clone().run_core(store)
    })
}

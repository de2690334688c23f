//! Starts and stops the runtime: one thread with one event loop per core.

mod cpu_load;
mod cpus;
mod dirs;
mod environment;
mod memory;
mod pinning;

use std::io;
use std::path::Path;
use std::sync::{Arc, mpsc};
use std::thread::{self, JoinHandle};

use storage::disk::LocalFuture;

pub use self::cpus::{AllowedCpus, allowed_cpus};
pub use self::dirs::{DirInfo, DirectIo, WriteCache};
pub use self::environment::Environment;
pub use self::memory::Memory;
pub use self::memory::{host_bytes, resident_bytes, spare_bytes, usable_bytes};
pub use self::pinning::{Pinning, isolation_warning};
use crate::affinity::{self, Affinity};
use crate::core_context::{CoreContext, Shared};
use crate::file_system::FileSystem;
use crate::host::Job;
use crate::limits;
use crate::mailbox::Mailbox;
pub use crate::plan::{CorePlan, Kind, Options, Pin, Plan, Shares};
use crate::plan::{DataDir, Hardware, Layout};
use crate::pool::STACK_BYTES;
use crate::portable;
use crate::probe::{self, ProbeError};
use crate::ring;
use crate::topology::Topology;

/// The main task that every core runs, with [`crate::host()`] set.
pub type Main = Arc<dyn Fn() -> LocalFuture<'static, ()> + Send + Sync>;

/// A running runtime, returned by [`start`].
pub struct Runtime {
    environment: Environment,
    shared: Arc<Shared>,
    threads: Vec<JoinHandle<()>>,
}

impl Runtime {
    /// The implementation in use: `Ring` or `Portable`.
    pub fn kind(&self) -> Kind {
        self.environment.kind
    }

    /// What was detected and chosen at startup.
    pub fn environment(&self) -> &Environment {
        &self.environment
    }

    /// The event loop implementation in use, and the CPUs of all cores.
    pub fn layout(&self) -> Layout {
        Layout { kind: self.kind(), pinned_cpus: self.shared.pinned_cpus.clone() }
    }

    pub fn handle(&self) -> Handle {
        Handle { shared: self.shared.clone() }
    }

    /// Waits until the main task has returned on every core. Tasks still running at that point are dropped.
    pub fn join(self) -> io::Result<()> {
        let mut thread_panicked = false;
        for thread in self.threads {
            thread_panicked |= thread.join().is_err();
        }
        match self.shared.panicked() {
            Some(core) => Err(io::Error::other(format!("a task panicked on core {core}"))),
            None if thread_panicked => Err(io::Error::other("a core's thread panicked")),
            None => Ok(()),
        }
    }
}

/// Sends jobs to the cores from other threads.
#[derive(Clone)]
pub struct Handle {
    shared: Arc<Shared>,
}

impl Handle {
    pub fn cores(&self) -> usize {
        self.shared.mailboxes.len()
    }

    /// Runs a job on a core. Jobs from one thread run in the order sent.
    pub fn send(&self, core: usize, job: Job) {
        self.shared.mailboxes[core].post(job);
    }
}

/// Starts a runtime. `main` runs on every core once all cores are up.
pub fn start(plan: Plan, main: Main) -> io::Result<Runtime> {
    let host = inspect_host(&plan)?;
    let options = Options { affinity: plan_affinity(&plan, &host, &[])?, ..Options::default() };
    start_with(plan, host, options, main)
}

/// Like [`start`], with options and the result of an earlier [`inspect_host`] for the same cores.
pub fn start_with(plan: Plan, host: Environment, mut options: Options, main: Main) -> io::Result<Runtime> {
    let mut environment = inspect_dirs(&plan, host)?;
    let auto = plan.kind == Kind::Auto && environment.kind == Kind::Ring;
    match start_on(&plan, environment.clone(), options.clone(), main.clone()) {
        Err(error) if auto => {
            environment.kind = Kind::Portable;
            environment.io_uring = Err(ProbeError::Start(error.to_string()));
            let topology = Topology::read_cpus(Path::new("/"));
            if let Pinning::Off(reason) =
                Pinning::decide(plan.pin, Kind::Portable, &plan.cpus(), &environment.allowed, &topology)
            {
                if environment.pinned {
                    // Unpinned cores inherit the mask of this thread, which may be on the helper CPUs.
                    let _ = affinity::bind(&environment.allowed.cpus);
                }
                options.affinity = Affinity::default();
                environment.pinned = false;
                environment.pinning = reason.into();
            }
            start_on(&plan, environment, options, main)
        }
        result => result,
    }
}

fn start_on(plan: &Plan, environment: Environment, options: Options, main: Main) -> io::Result<Runtime> {
    let (cores, affinity) = (0..plan.cores.len(), options.affinity.clone());
    let (shared, bodies) = match environment.kind {
        Kind::Portable => assemble(plan, &environment, &affinity, cores.map(|_| Ok(portable::mailbox())), {
            move |ctx, wakeup, ready| portable::run(ctx, wakeup, &*main, ready)
        }),
        Kind::Auto | Kind::Ring => assemble(plan, &environment, &affinity, cores.map(|_| ring::mailbox()), {
            move |ctx, wakeup, ready| ring::run(ctx, wakeup, &options, &*main, ready)
        }),
    }?;
    // Order: start the helper pools before the cores, which depend on them.
    let syncs = shared.syncs.iter().map(|it| it.thread());
    let discards = shared.discards.iter().flatten().map(|it| it.thread());
    let others = [&shared.workers, &shared.handshakes, &shared.bulk, &shared.pagers];
    for pool in shared.files.iter().chain(syncs).chain(discards).chain(others) {
        pool.start().map_err(thread_spawn_error)?;
    }
    let threads = launch(&shared, bodies)?;
    Ok(Runtime { environment, shared, threads })
}

/// Inspects the host and chooses the event loop implementation and pinning. Raises this process's resource
/// limits, and does not touch the data directories.
pub fn inspect_host(plan: &Plan) -> io::Result<Environment> {
    if plan.cores.is_empty() {
        return Err(io::Error::new(io::ErrorKind::InvalidInput, "the runtime needs at least one core"));
    }
    let io_uring = probe::io_uring(plan.cores.len());
    let kind = match (plan.kind, &io_uring) {
        (Kind::Portable, _) | (Kind::Auto, Err(_)) => Kind::Portable,
        (Kind::Auto | Kind::Ring, Ok(_)) => Kind::Ring,
        (Kind::Ring, Err(obstacle)) => {
            return Err(io::Error::new(io::ErrorKind::Unsupported, obstacle.clone()));
        }
    };
    let (mut allowed, topology) = (allowed_cpus()?, Topology::read_cpus(Path::new("/")));
    let claimed = topology.claimed_cpus(&plan.cpus(), &allowed.cpus);
    if plan.pin == Pin::On && !claimed.is_empty() {
        allowed.cpus.extend(affinity::permitted()?.into_iter().filter(|cpu| claimed.contains(cpu)));
        allowed.cpus.sort_unstable();
    }
    let (pinned, pinning) = choose_pinning(plan, kind, &allowed, &topology);
    if pinned {
        check_cpus(plan, &allowed)?;
    }
    Ok(Environment {
        kind,
        cores: plan.cores.len(),
        pinned,
        pinning,
        kernel: rustix::system::uname().release().to_string_lossy().into_owned(),
        allowed,
        memory: memory::memory(),
        open_files: limits::raise_open_files(),
        memlock: limits::raise_memlock(),
        io_uring,
        dirs: Vec::new(),
    })
}

/// Chooses the CPUs of all threads on an inspected host. `helper_cpus` is empty unless it is configured.
pub fn plan_affinity(plan: &Plan, host: &Environment, helper_cpus: &[usize]) -> io::Result<Affinity> {
    // The set is checked even if `Auto` does not pin, which may be different at the next start.
    let is_checked = !helper_cpus.is_empty() && plan.pin != Pin::Off;
    if !host.pinned && !is_checked {
        return Ok(Affinity::default());
    }
    let topology = Topology::read_cpus(Path::new("/"));
    let chosen = Affinity::new(&topology, &plan.cpus(), helper_cpus, &host.allowed.cpus);
    if is_checked {
        chosen
            .check(&affinity::permitted()?)
            .map_err(|why| io::Error::new(io::ErrorKind::InvalidInput, why))?;
    }
    Ok(if host.pinned { chosen } else { Affinity::default() })
}

/// Returns whether to pin the cores, and why.
fn choose_pinning(plan: &Plan, kind: Kind, allowed: &AllowedCpus, topology: &Topology) -> (bool, String) {
    let (pinned, reason) = Pinning::decide(plan.pin, kind, &plan.cpus(), allowed, topology)
        .resolve(&allowed.cpus, || cpu_load::measure(&allowed.cpus));
    // A sandbox may forbid binding, which must not fail a start that did not ask for it.
    if pinned
        && plan.pin == Pin::Auto
        && let Err(error) = affinity::bind(&allowed.cpus)
    {
        return (false, error.to_string());
    }
    (pinned, reason)
}

fn inspect_dirs(plan: &Plan, host: Environment) -> io::Result<Environment> {
    let dirs = plan.data_dirs.iter().map(|path| dirs::inspect(path)).collect::<io::Result<_>>()?;
    Ok(Environment { dirs, ..host })
}

/// Rejects a plan that pins a core to a CPU that this process may not use.
fn check_cpus(plan: &Plan, allowed: &AllowedCpus) -> io::Result<()> {
    for (core, cpu) in plan.cores.iter().enumerate().filter_map(|(core, plan)| Some((core, plan.cpu?))) {
        if !allowed.cpus.contains(&cpu) {
            let text =
                format!("cannot pin core {core} to CPU {cpu}: the allowed CPUs are {:?}", allowed.cpus);
            return Err(io::Error::new(io::ErrorKind::InvalidInput, text));
        }
    }
    Ok(())
}

/// Creates the shared state, including the mailboxes, and each core's thread function.
fn assemble<B: Send + 'static>(
    plan: &Plan,
    environment: &Environment,
    affinity: &Affinity,
    mailboxes: impl Iterator<Item = io::Result<(Arc<Mailbox>, B)>>,
    run: impl Fn(CoreContext, B, &Ready) + Clone + Send + 'static,
) -> io::Result<(Arc<Shared>, Vec<CoreThread>)> {
    let (mailboxes, wakeups): (Vec<_>, Vec<B>) =
        mailboxes.collect::<io::Result<Vec<_>>>()?.into_iter().unzip();
    let dir = |info: &DirInfo| DataDir {
        path: info.path.clone(),
        direct: info.direct.is_used(),
        file_system: FileSystem::of(&info.path),
    };
    let dirs = environment.dirs.iter().map(dir).collect();
    let mut shared = Shared::new(mailboxes, dirs, affinity, environment.kind);
    let memory_bytes = usable_bytes().unwrap_or(0);
    shared.hardware = Hardware { memory_bytes, numa_nodes: affinity.numa_nodes().to_vec() };
    let shared = Arc::new(shared);
    let bodies = plan.cores.iter().cloned().zip(wakeups).enumerate().map(|(core, (plan, wakeup))| {
        let run = run.clone();
        let shared = shared.clone();
        let cpu = shared.pinned_cpus.get(core).copied();
        let body: CoreThread =
            Box::new(move |ready| run(CoreContext::new(core, cpu, plan, shared), wakeup, ready));
        body
    });
    let bodies = bodies.collect();
    Ok((shared, bodies))
}

/// A core's thread function. It calls its argument once initialized, and continues only if that returns true.
type CoreThread = Box<dyn FnOnce(&Ready) + Send>;
type Ready = dyn Fn(io::Result<()>) -> bool;

/// Starts the core threads. None proceeds until all are initialized, and all exit if one fails.
fn launch(shared: &Arc<Shared>, bodies: Vec<CoreThread>) -> io::Result<Vec<JoinHandle<()>>> {
    let (report, reports) = mpsc::channel::<io::Result<()>>();
    let mut threads = Vec::new();
    let mut gates = Vec::new();
    let mut failure = None;
    for (core, body) in bodies.into_iter().enumerate() {
        let (gate, go) = mpsc::channel::<()>();
        let report = report.clone();
        let ready = move |result: io::Result<()>| {
            let is_up = result.is_ok();
            report.send(result).is_ok() && is_up && go.recv().is_ok()
        };
        let thread = thread::Builder::new().name(format!("core-{core}")).stack_size(STACK_BYTES);
        match thread.spawn(move || body(&ready)) {
            Ok(thread) => threads.push(thread),
            Err(error) => failure = Some(thread_spawn_error(error)),
        }
        gates.push(gate);
    }
    drop(report);
    for _ in 0..threads.len() {
        match reports.recv() {
            Ok(Ok(())) => {}
            Ok(Err(error)) => failure = Some(error),
            Err(_) => failure = Some(io::Error::other("a core's thread exited during startup")),
        }
    }
    if let Some(error) = failure {
        drop(gates);
        shared.stop();
        for thread in threads {
            let _ = thread.join();
        }
        return Err(error);
    }
    for gate in gates {
        // An initialized core waits for this signal.
        let _ = gate.send(());
    }
    Ok(threads)
}

/// Adds a remedy for the operator to the error from a failed thread spawn.
pub fn thread_spawn_error(error: io::Error) -> io::Error {
    let remedy = "raise `ulimit -u`, TasksMax= in the systemd unit, or the container's limit of processes";
    io::Error::new(error.kind(), format!("cannot start a thread ({error}): {remedy}"))
}

#[cfg(test)]
mod tests {
    use std::fs;

    use bytes::Bytes;
    use storage::disk::{Class, Mode, Sync};

    use super::*;

    /// Without `O_DIRECT`, writes of any position and length succeed and read back unchanged.
    #[test]
    fn filesystem_without_direct_io_uses_the_page_cache() {
        let dir = test_support::test_dir::TestDir::new("not-direct");
        let mut kinds = vec![Kind::Portable];
        match probe::io_uring(1) {
            Ok(_) => kinds.push(Kind::Ring),
            Err(_) => test_support::prerequisites::skip("io_uring is not available"),
        }
        for kind in kinds {
            let plan = Plan { kind, pin: Pin::Off, ..Plan::new(1, vec![dir.path().to_owned()]) };
            let mut environment = inspect_dirs(&plan, inspect_host(&plan).unwrap()).unwrap();
            environment.dirs[0].direct = DirectIo::No("for this test".into());
            let main: Main = Arc::new(|| {
                Box::pin(async {
                    let disk = crate::host().disks().remove(0);
                    let file = disk.open("log", Mode::DirectCreate).await.unwrap();
                    let data = Bytes::from(vec![3; 10_000]);
                    file.write_at(77, data.clone(), Sync::Durable, Class::Append).await.unwrap();
                    assert_eq!(file.read_at(77, 10_000, Class::Read).await.unwrap(), data);
                    assert_eq!(file.len().await.unwrap(), 10_077);
                })
            });
            start_on(&plan, environment, Options::default(), main).unwrap().join().unwrap();
            fs::remove_file(dir.join("log")).unwrap();
        }
    }

    #[test]
    fn cpu_assignment_avoids_configured_cpus() {
        let mut plan = Plan::new(3, Vec::new());
        plan.cores[0].cpu = Some(4);
        assert_eq!(Topology::default().core_cpus(&plan.cpus(), &[2, 4, 6]), [4, 2, 6]);
        assert_eq!(Topology::default().core_cpus(&plan.cpus(), &[2, 4]), [4, 2, 2]);
        let allowed = AllowedCpus { cpus: vec![2, 4], quota: None };
        check_cpus(&plan, &allowed).unwrap();
        plan.cores[1].cpu = Some(5);
        let error = check_cpus(&plan, &allowed).unwrap_err().to_string();
        assert_eq!(error, "cannot pin core 1 to CPU 5: the allowed CPUs are [2, 4]");
    }
}

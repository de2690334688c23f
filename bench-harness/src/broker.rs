//! The broker under test: either an external one, or a target that is started for one command and deleted
//! afterwards.

use std::path::Path;

use serde::{Deserialize, Serialize};

use crate::client::admin::{Admin, SETTINGS_TIMEOUT};
use crate::client::build_profile;
use crate::client::security::{Security, SecurityArgs};
use crate::cost::{Monitor, Sources};
use crate::failure::Failure;
use crate::heading::FileHeader;
use crate::machine;
use crate::result::{BrokerCost, RecordCounts, TargetFacts};
use crate::session::{HostArgs, Session, prepare_output, write_json};
use crate::target::{RunningBroker, Target};

#[derive(Debug, clap::Args)]
pub(crate) struct BrokerArgs {
    /// Bootstrap servers, separated by commas
    #[arg(short, long, value_name = "HOST:PORT", required_unless_present = "target")]
    bootstrap: Option<String>,
    #[command(flatten)]
    security: SecurityArgs,
    /// Name of the broker in the result; defaults to its address
    #[arg(long, value_name = "NAME", conflicts_with = "target")]
    label: Option<String>,
    /// Process ID of the broker on this host, to record its CPU and memory usage
    #[arg(long, value_name = "N", conflicts_with = "target")]
    pid: Option<u32>,
    /// Start this target instead, as in `compare`; its log is kept next to the result and its data is deleted
    #[arg(short, long, value_name = "TARGET", conflicts_with_all = ["bootstrap", "command_config"], requires = "output")]
    target: Option<String>,
    #[command(flatten)]
    site: HostArgs,
}

pub(crate) struct Broker {
    pub(crate) facts: TargetFacts,
    pub(crate) security: Security,
    /// `None` for an external broker, which is left running.
    started: Option<(RunningBroker, Session)>,
}

/// Measures a broker's resource usage from before a load until after it.
#[derive(Default)]
pub(crate) struct UsageMeter {
    resident_before_bytes: u64,
    pub(crate) watch: Monitor,
}

/// A broker's resource usage during a load.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Usage {
    /// Resident memory before the load.
    pub(crate) resident_before_bytes: u64,
    /// Here `cpu_us_per_record` is per operation of the load, such as a heartbeat or a transaction.
    #[serde(flatten)]
    pub(crate) cost: BrokerCost,
}

impl BrokerArgs {
    /// Calls `load` once the broker responds, and writes its result to `output` as a file of this `kind`.
    pub(crate) fn measure<T: Serialize>(
        &self,
        kind: &'static str,
        output: Option<&Path>,
        load: impl FnOnce(&mut Broker) -> Result<T, Failure>,
    ) -> Result<T, Failure> {
        prepare_output(output)?;
        let mut broker = match &self.target {
            Some(target) => self.start(target, output)?,
            None => self.attach()?,
        };
        let fsync = Admin::new(&broker.facts.bootstrap, &broker.security, SETTINGS_TIMEOUT).fsync_policy(&[]);
        if let Err(why) = broker.facts.observe_fsync(fsync) {
            broker.close();
            return Err(Failure::usage(why));
        }
        let machine = broker.started.as_ref().map(|(_, session)| session.machine.clone());
        let heading = FileHeader::of(kind, machine.unwrap_or_else(|| machine::facts(None)));
        let found = load(&mut broker);
        // The broker's exit reason is more useful than the client error that it caused.
        let exit_reason = broker.close();
        let found = found.map_err(|failure| exit_reason.map_or(failure, Failure::failed))?;
        output.map_or(Ok(()), |path| write_json(path, &heading.with(&found)))?;
        Ok(found)
    }

    fn start(&self, target: &str, output: Option<&Path>) -> Result<Broker, Failure> {
        let target = Target::parse(target)?;
        target.check_fresh()?;
        target.check_installed()?;
        let output = output.ok_or_else(|| Failure::usage("--target requires --output"))?;
        // The parent of a bare file name is the empty path.
        let directory = output.parent().filter(|directory| !directory.as_os_str().is_empty());
        let session = self.site.session(directory.unwrap_or(Path::new(".")))?;
        let name = output.file_stem().unwrap_or_default().to_string_lossy().into_owned();
        let running = session.start(&target, &target.limits(&session.limits), &name)?;
        Ok(Broker {
            facts: running.facts().clone(),
            security: running.security().clone(),
            started: Some((running, session)),
        })
    }

    fn attach(&self) -> Result<Broker, Failure> {
        if self.site.has_overrides() {
            return Err(Failure::usage("--scratch, --cpus, --memory-mib and --open-files require --target"));
        }
        let security = self.security.load()?;
        let facts = TargetFacts {
            name: self.label.clone().unwrap_or_default(),
            bootstrap: self.bootstrap.clone().unwrap_or_default(),
            build_profile: self.bootstrap.as_ref().and_then(|it| build_profile::detect(it, &security)),
            pid: self.pid,
            security: security.name(),
            ..TargetFacts::default()
        };
        Ok(Broker { facts, security, started: None })
    }
}

impl Broker {
    /// Starts measuring resource usage, if there is a way to.
    pub(crate) fn meter(&self) -> Result<UsageMeter, Failure> {
        let sources = match &self.started {
            Some((running, _)) => Sources { directory: None, ..running.sources() },
            None => Sources { pids: Vec::from_iter(self.facts.pid), ..Sources::default() },
        };
        match (sources.resident_bytes(), self.facts.pid) {
            (Some(bytes), _) => {
                Ok(UsageMeter { resident_before_bytes: bytes, watch: Monitor::start(sources) })
            }
            (None, Some(_)) => Err(no_such_process(&sources.pids)),
            (None, None) => Ok(UsageMeter::default()),
        }
    }

    /// Why a broker that was started here is no longer running.
    pub(crate) fn exit_reason(&mut self) -> Option<String> {
        self.started.as_mut()?.0.exit_reason()
    }

    /// Stops a broker that was started here and deletes its data. Returns the reason if it had already
    /// exited.
    fn close(self) -> Option<String> {
        let (mut running, _session) = self.started?;
        let exit_reason = running.exit_reason();
        if let Some(why) = &exit_reason {
            eprintln!("{why}{}", running.log_tail());
        }
        if let Err(failure) = running.stop() {
            eprintln!("warning: {failure}");
        }
        exit_reason
    }
}

pub(crate) fn no_such_process(pids: &[u32]) -> Failure {
    let pids = Vec::from_iter(pids.iter().map(u32::to_string)).join(",");
    Failure::usage(format!("--pid {pids}: there is no such process on this machine"))
}

impl UsageMeter {
    /// Finishes the measurement, dividing the cost by `count` operations.
    pub(crate) fn finish(self, count: u64) -> Option<Usage> {
        let cost = self.watch.finish(&RecordCounts { measured_acked: count, ..RecordCounts::default() })?;
        Some(Usage { resident_before_bytes: self.resident_before_bytes, cost })
    }
}

/// Resident memory, in bytes.
impl Usage {
    pub(crate) fn before(&self) -> f64 {
        self.resident_before_bytes as f64
    }

    /// `None` if the process has exited, so that its zero is not reported as low memory usage.
    pub(crate) fn after(&self) -> Option<f64> {
        Some(self.cost.resident_bytes as f64).filter(|bytes| *bytes > 0.0)
    }

    pub(crate) fn growth(&self) -> Option<f64> {
        self.after().map(|after| after - self.before())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn exited_broker_reports_no_memory() {
        let cost = BrokerCost { resident_bytes: 30, ..BrokerCost::default() };
        let mut broker = Usage { resident_before_bytes: 10, cost };
        assert_eq!((broker.before(), broker.after(), broker.growth()), (10.0, Some(30.0), Some(20.0)));
        broker.cost.resident_bytes = 0;
        assert_eq!((broker.after(), broker.growth()), (None, None));
    }
}

//! `millstream tune`: measures this machine and writes per-core settings, or changes kernel settings. The
//! decisions are in the `tuning` crate.

use std::path::PathBuf;
use std::time::Duration;

use cli::consent::Consent;
use cli::failure::Failure;
use tuning::system::System;
use tuning::tune::recommendation::Tenancy;

mod kernel;
mod settings;
mod source;

use source::Source;

#[derive(clap::Args)]
#[command(after_help = "\
Prints the tuned configuration, with the measurement behind each setting. All other settings of FILE are \
kept. Measuring writes to a temporary file of 64 MiB on each data disk at full speed, which slows a running \
broker. Run it under the same CPU affinity and cgroup limits as the broker.

--plan, --apply and --undo measure nothing. They concern the kernel's settings for the CPUs and disks that \
FILE names. The changes last until the next reboot.

Examples:
  millstream tune --data-dir /var/lib/millstream --output broker.toml
  millstream tune /etc/millstream/broker.toml --dedicated --output /etc/millstream/broker.toml
  millstream tune /etc/millstream/broker.toml --plan
  sudo millstream tune /etc/millstream/broker.toml --apply
  sudo millstream tune --undo")]
#[group(id = "tune")]
pub(crate) struct Arguments {
    /// The configuration to tune: TOML, or Apache Kafka's server.properties, which is converted to TOML
    #[arg(value_name = "FILE", conflicts_with_all = ["config", "data_dirs"])]
    file: Option<PathBuf>,
    /// The same as FILE
    #[arg(long, value_name = "FILE", conflicts_with = "data_dirs")]
    config: Option<PathBuf>,
    /// A data directory, for a new configuration; may be repeated
    #[arg(long = "data-dir", value_name = "DIR")]
    data_dirs: Vec<PathBuf>,
    /// Write the configuration to this file instead of printing it; replacing a file needs confirmation
    #[arg(short, long, value_name = "FILE", conflicts_with = "action")]
    output: Option<PathBuf>,
    /// Only the broker uses these CPUs: pin the cores [default if FILE has pinning = "on"]
    #[arg(long, conflicts_with_all = ["shared", "action"])]
    dedicated: bool,
    /// Other programs use these CPUs: leave some to them [default if FILE has pinning = "off"]
    #[arg(long, conflicts_with = "action")]
    shared: bool,
    /// Has no effect, because the broker sizes its write path for the partitions in use
    #[arg(long, value_name = "N", conflicts_with = "action")]
    partitions: Option<u32>,
    /// How long to measure, in total: 0.1 to 600 seconds
    #[arg(long, value_name = "N", default_value = "5", conflicts_with = "action")]
    #[arg(value_parser = cli::time::duration_within("0.1", "600"))]
    seconds: Duration,
    /// Show the kernel settings that --apply would change: CPU governors, I/O schedulers and IRQ affinities
    #[arg(long, group = "action")]
    plan: bool,
    /// Change the kernel settings, after recording their values in /var/lib/millstream-tune; needs root
    #[arg(long, group = "action")]
    apply: bool,
    /// Restore the kernel settings that --apply changed; needs root
    #[arg(long, group = "action", conflicts_with = "dry_run")]
    undo: bool,
    /// Use the copies of /sys and /proc in this directory, and keep the record of --apply there
    #[arg(long, value_name = "DIR", default_value = "/", hide_default_value = true)]
    root: PathBuf,
    #[command(flatten)]
    consent: Consent,
    /// Print JSON
    #[arg(long)]
    json: bool,
}

pub(crate) fn run(arguments: &Arguments) -> Result<(), Failure> {
    if !arguments.root.join("sys").is_dir() || !arguments.root.join("proc").is_dir() {
        let text = format!("{} does not contain the directories sys and proc", arguments.root.display());
        return Err(Failure::usage(text));
    }
    let system = System::new(&arguments.root);
    if arguments.undo {
        return kernel::undo(system, arguments.json);
    }
    let source =
        Source::read(arguments.file.as_deref().or(arguments.config.as_deref()), &arguments.data_dirs)?;
    if arguments.apply && !arguments.consent.dry_run {
        return kernel::apply(system, &source.config, arguments.json);
    }
    if arguments.plan || arguments.apply {
        return kernel::show_plan(&system, &source.config, arguments.json);
    }
    let stated = [(arguments.dedicated, Tenancy::Dedicated), (arguments.shared, Tenancy::Shared)];
    let request = settings::Request {
        tenancy: stated.into_iter().find_map(|(is_given, tenancy)| is_given.then_some(tenancy)),
        time: arguments.seconds,
        output: arguments.output.as_deref(),
        consent: &arguments.consent,
        is_json: arguments.json,
    };
    settings::tune(&system, &source, &request)
}

//! The `start` command: runs a target until it is stopped, so that a JVM is warmed up once for several
//! commands.

use std::thread;
use std::time::Duration;

use crate::failure::Failure;
use crate::session::SessionArgs;
use crate::stop;
use crate::target::{RunningBroker, Target};
use crate::variant::name_of;

#[derive(Debug, clap::Args)]
#[command(
    after_help = "Once the broker responds, one line is printed: the --target that other commands reach it by. SIGINT or
SIGTERM kills the broker and deletes its data.

Example:
  millstream-bench start kafka,fsync=os,label=kafka-default --scratch /mnt/nvme --output logs"
)]
pub(crate) struct Args {
    /// Target to start, as in `compare`
    target: String,
    #[command(flatten)]
    grounds: SessionArgs,
}

const POLL: Duration = Duration::from_millis(200);

pub(crate) fn main(args: &Args) -> Result<(), Failure> {
    let target = Target::parse(&args.target)?;
    if target.file.start.is_none() {
        return Err(Failure::usage(format!("{}: its target file has no [start] section", target.label)));
    }
    target.check_fresh()?;
    target.check_installed()?;
    let session = args.grounds.session("start")?;
    let mut running = session.start(&target, &target.limits(&session.limits), &target.label)?;
    println!("{}", as_external(&target, &running));
    while !stop::is_requested() {
        if let Some(why) = running.exit_reason() {
            return Err(Failure::failed(format!("{why}{}", running.log_tail())));
        }
        thread::sleep(POLL);
    }
    // Kill the broker, because a clean shutdown would only write data that is deleted next.
    drop(running);
    Ok(())
}

fn as_external(target: &Target, running: &RunningBroker) -> String {
    let facts = running.facts();
    let mut parts = vec![
        "external".to_owned(),
        format!("label={}", target.label),
        format!("fsync={}", name_of(target.fsync)),
        format!("bootstrap={}", facts.bootstrap),
    ];
    parts.extend(facts.version.iter().map(|version| format!("version={version}")));
    parts.extend(facts.build_profile.iter().map(|profile| format!("profile={profile}")));
    parts.extend(facts.pid.map(|pid| format!("pid={pid}")));
    parts.extend(running.directory().map(|directory| format!("data={}", directory.display())));
    parts.extend(target.command_config.iter().map(|path| format!("command-config={path}")));
    parts.join(",")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::result::TargetFacts;
    use crate::session::Session;
    use crate::target::Limits;
    use crate::target::tests::{SERVE, fake, scratch};

    #[test]
    fn the_printed_target_is_the_broker_that_was_started() {
        let session = Session::of_test(&scratch("start"));
        let target = fake(SERVE, "");
        let started = session.start(&target, &Limits::default(), "started").unwrap();
        let external = Target::parse(&as_external(&target, &started)).unwrap();
        let attached = session.start(&external, &Limits::default(), "attached").unwrap();
        assert_eq!(*attached.facts(), TargetFacts { start_up_us: None, ..started.facts().clone() });
        assert_eq!(attached.directory(), started.directory());
        started.stop().unwrap();
        std::fs::remove_dir_all(&session.output).unwrap();
    }
}

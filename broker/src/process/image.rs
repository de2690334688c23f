//! What the binary does only as the entrypoint of the container image, so that the image can replace Apache
//! Kafka's.

use std::ffi::OsString;
use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::Command;

use cli::failure::Failure;
use config::{CommandLine, kafka_variables};
use rustix::fs::Access;
use storage::format::META_PROPERTIES;

/// The default that the image's command passes.
const OWN_DIRECTORY: &str = "log.dirs=/var/lib/millstream";
/// The data directories of Apache Kafka's, Confluent's and Bitnami's images.
const OTHER_DIRECTORIES: &[&str] =
    &["/var/lib/kafka/data", "/tmp/kraft-combined-logs", "/tmp/kafka-logs", "/bitnami/kafka/data"];

/// Replaces this process with the program that the container's command names, such as `sh -c ...`. Returns
/// `None` outside the image and if there is no such program.
pub(crate) fn exec_program(command: &[OsString]) -> Option<Failure> {
    let (program, arguments) = command.split_first().filter(|_| kafka_variables::are_read(&environment()))?;
    let error = Command::new(program).args(arguments).exec();
    // A bare word that is no program is more likely a misspelt subcommand.
    let is_path = program.as_encoded_bytes().contains(&b'/');
    is_path.then(|| Failure::failed(format!("cannot run {} in this image: {error}", program.display())))
}

/// Adds the defaults that depend on how the container was started. Any setting overrides them.
#[allow(clippy::disallowed_methods, reason = "before the cores start there is no reactor")]
pub(crate) fn with_defaults(given: &CommandLine, environment: &[(String, String)]) -> CommandLine {
    let mut command_line = given.clone();
    if kafka_variables::are_read(environment) && given.defaults.iter().any(|it| it == OWN_DIRECTORY) {
        let mounts = std::fs::read_to_string("/proc/self/mounts").unwrap_or_default();
        let dir = directory_on_volume(&mounts, state_of);
        command_line.defaults.extend(dir.map(|dir| format!("log.dirs={dir}")));
    }
    command_line
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum DirectoryState {
    HasData,
    Writable,
    Unusable,
}

/// Returns the data directory of another image that is on a mounted volume, unless the image's own directory
/// has data. One that is not writable is chosen first, so that the start fails.
fn directory_on_volume(mounts: &str, state: impl Fn(&Path) -> DirectoryState) -> Option<&'static str> {
    let volumes: Vec<_> = kafka_variables::volumes(mounts).collect();
    let find = |wanted| {
        OTHER_DIRECTORIES.iter().copied().find(|dir| {
            let dir = Path::new(dir);
            volumes.iter().any(|volume| dir.starts_with(volume)) && state(dir) == wanted
        })
    };
    let is_own_used =
        state(Path::new(OWN_DIRECTORY.trim_start_matches("log.dirs="))) == DirectoryState::HasData;
    let usable = find(DirectoryState::HasData).or_else(|| find(DirectoryState::Writable));
    find(DirectoryState::Unusable).or(usable.filter(|_| !is_own_used))
}

fn state_of(dir: &Path) -> DirectoryState {
    let existing = dir.ancestors().find(|it| it.exists()).unwrap_or(dir);
    if rustix::fs::access(existing, Access::WRITE_OK | Access::EXEC_OK).is_err() {
        DirectoryState::Unusable
    } else if dir.join(META_PROPERTIES).exists() {
        DirectoryState::HasData
    } else {
        DirectoryState::Writable
    }
}

fn environment() -> Vec<(String, String)> {
    let text = |it: OsString| it.to_string_lossy().into_owned();
    std::env::vars_os().map(|(name, value)| (text(name), text(value))).collect()
}

#[cfg(test)]
mod tests {
    use super::DirectoryState::{HasData, Unusable, Writable};
    use super::*;

    #[test]
    fn data_goes_to_a_volume_mounted_for_another_image() {
        let (own, data, logs) = ("/var/lib/millstream", "/var/lib/kafka/data", "/tmp/kafka-logs");
        let check = |volumes: &[&str], states: &[(&str, DirectoryState)], expected: Option<&str>| {
            let lines: Vec<_> = volumes.iter().map(|it| format!("/dev/sda {it} ext4 rw 0 0")).collect();
            let state =
                |dir: &Path| states.iter().find(|it| dir == Path::new(it.0)).map_or(Writable, |it| it.1);
            assert_eq!(directory_on_volume(&lines.join("\n"), state), expected, "{volumes:?}");
        };
        check(&["/", "/tmp", own], &[], None);
        check(&[own, data], &[], Some(data));
        check(&["/var/lib/kafka"], &[], Some(data));
        check(&["/bitnami"], &[], Some("/bitnami/kafka/data"));
        check(&[data], &[(data, Unusable)], Some(data));
        check(&[own, data, logs], &[(own, HasData), (data, HasData), (logs, Unusable)], Some(logs));
        check(&[data, logs], &[(logs, HasData)], Some(logs));
        check(&[own, data], &[(own, HasData), (data, HasData)], None);
    }
}

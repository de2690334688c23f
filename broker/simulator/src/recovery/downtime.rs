//! What an operator does while the broker is stopped: moving partition directories, and offline recovery.

use std::cell::RefCell;
use std::path::PathBuf;
use std::pin::pin;
use std::rc::Rc;
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use cluster::metadata::{Image, Overrides};
use protocol::ids::Uuid;
use server::metadata::Epochs;
use server::recovery::{NodeMetadata, Recovery, Report};
use server::simulated::data_dir_path;
use storage::checkpoint::{parse_meta_properties, parse_offsets};
use storage::commit_log::MARKER;
use storage::disk::Disk;
use storage::disk::memory::{MemoryDisk, Random};
use storage::format::{LOG_STARTS, META_PROPERTIES, METADATA_LOG, QUORUM_STATE};

use super::error_log::{ErrorLine, ErrorLog};
use super::exceptions::is_doubt_justified;
use super::faults::any_crash;
use super::model::Model;
use crate::network::Teardown;
use crate::node::Node;
use crate::stored_log::StoredLog;
use crate::world::World;

/// A run of `millstream recover`.
pub(super) struct OfflineRecovery<'a> {
    pub(super) world: &'a World,
    pub(super) model: &'a Model,
    pub(super) errors: &'a ErrorLog,
    /// Whether any file was corrupted, in which case recovery may refuse.
    pub(super) is_corrupted: bool,
}

const TIMEOUT: Duration = Duration::from_secs(60);

impl OfflineRecovery<'_> {
    /// Runs the recovery, and sometimes kills it. `image` is the content of the metadata log.
    pub(super) fn run(&self, node: &mut Node, image: Option<Image>, random: &mut Random) {
        let Some(recovery) = recovery_of(node, image) else { return };
        let recovery = Recovery { is_salvaging: self.is_corrupted && random.one_in(2), ..recovery };
        self.world.trace(format_args!("offline recovery, with metadata: {}", recovery.metadata.is_some()));
        let has_metadata = recovery.metadata.is_some();
        let earlier_errors = self.errors.count();
        let had_marker: Vec<bool> =
            node.disks().iter().map(|it| it.paths().contains(&MARKER.into())).collect();
        let process = self.world.start_process("recover", node.address.ip(), 1, &[]);
        let (disks, result) = (node.slow_disks(), Rc::new(RefCell::new(None)));
        let slot = result.clone();
        process.spawn(0, async move {
            let outcome = recovery.run(&disks).await;
            slot.replace(Some(outcome.map_err(|error| error.to_string())));
        });
        if random.one_in(4) {
            self.world.run_steps(random.below(500));
        } else {
            assert!(self.world.run_until(TIMEOUT, || result.borrow().is_some()), "offline recovery hangs");
        }
        self.world.trace(format_args!("offline recovery ends: {:?}", result.borrow()));
        node.crash_disks(any_crash(random));
        process.kill(Teardown::Closed);
        match result.take() {
            Some(_) if self.is_corrupted => {}
            Some(Err(error)) => panic!("offline recovery fails: {error}"),
            // Without the metadata, it may be unable to determine where frames belong.
            Some(Ok(report)) if has_metadata => {
                self.check_report(&report, &self.errors.after(earlier_errors));
                self.check_log_starts(node, &had_marker);
            }
            _ => {}
        }
    }

    fn check_report(&self, report: &Report, lines: &[ErrorLine]) {
        let acknowledged_end = |line: &ErrorLine| {
            self.model.partitions.iter().find(|it| it.name() == line.partition).map_or(0, |it| it.end)
        };
        let doubts = lines.iter().filter(|line| is_doubt_justified(line, acknowledged_end(line))).count();
        assert!(
            report.failures.is_empty() && report.incomplete <= doubts,
            "offline recovery fails: {report:?}"
        );
    }

    fn check_log_starts(&self, node: &Node, had_marker: &[bool]) {
        for (disk, _) in node.disks().iter().zip(had_marker).filter(|(_, had_marker)| **had_marker) {
            let starts = parse_offsets(&disk.contents(LOG_STARTS).unwrap_or_default()).unwrap_or_default();
            for partition in self.model.partitions.iter().filter(|it| it.start_min > 0) {
                // Kafka: it knows only the checkpoint file and the segments.
                let log = StoredLog::read(disk, &partition.name());
                let Some(first) = log.batches.keys().next().copied() else { continue };
                let line =
                    starts.iter().find(|it| it.topic == partition.topic && it.partition == partition.index);
                let start = line.map_or(first, |line| line.offset.max(first));
                if start < partition.start_min {
                    let deleted = partition.start_min;
                    partition.fail(&format!(
                        "after offline recovery, Kafka would start at {start}, not {deleted}"
                    ));
                }
            }
        }
    }
}

fn recovery_of(node: &Node, image: Option<Image>) -> Option<Recovery> {
    let disks = node.disks();
    let dir = |(at, disk)| Some((PathBuf::from(data_dir_path(at, disks.len())), directory_id(disk)?));
    let dirs = disks.iter().enumerate().map(dir).collect::<Option<_>>()?;
    let metadata = image.map(|image| {
        // The file's epoch is never below the log's.
        let file = node.disk.contents(&format!("{METADATA_LOG}/{QUORUM_STATE}"));
        let epochs = Epochs::of_next_start(file.as_deref(), &image, node.id, 0).ok();
        NodeMetadata { node_id: node.id, image, epochs, statics: Overrides::default() }
    });
    Some(Recovery {
        dirs,
        metadata,
        is_salvaging: false,
        memory_bytes: server::recovery::DEFAULT_MEMORY_BYTES,
    })
}

/// Moves the directory of a partition to the other disk.
pub(super) fn move_directory(world: &World, node: &Node, model: &Model, random: &mut Random) {
    let disks = node.disks();
    let ([first, second], Some(partition)) =
        (&disks[..], model.partitions.get(random.below(model.partitions.len() as u64) as usize))
    else {
        return;
    };
    let name = partition.name();
    let is_in_use =
        |path: &String| *path == name || (path.starts_with(&format!("{name}.")) && path.ends_with("-future"));
    let count = |disk: &MemoryDisk| disk.paths().into_iter().filter(is_in_use).count();
    // With a second directory, the operator would have to choose between them.
    let (from, to) = match (count(first), count(second)) {
        (1, 0) if first.paths().contains(&name) => (first, second),
        (0, 1) if second.paths().contains(&name) => (second, first),
        _ => return,
    };
    world.trace(format_args!("{name} is moved to the other disk by hand"));
    move_between(from, to, &name);
}

pub(super) fn move_between(from: &MemoryDisk, to: &MemoryDisk, name: &str) {
    for path in from.paths().iter().filter(|path| path.starts_with(&format!("{name}/"))) {
        to.put(path, &from.contents(path).expect("a partition directory has only files"));
        remove(from, path);
    }
    remove(from, name);
}

/// Whether some acknowledged records are in no segment.
pub(super) fn needs_replay(node: &Node, model: &Model) -> bool {
    model.partitions.iter().any(|partition| stored_end(node, &partition.name()) < partition.end)
}

/// The end offset of a partition's segment files.
pub(super) fn stored_end(node: &Node, name: &str) -> i64 {
    node.disks().iter().map(|disk| StoredLog::read(disk, name).end_offset).max().unwrap_or(0)
}

pub(super) fn directory_id(disk: &MemoryDisk) -> Option<Uuid> {
    parse_meta_properties(&disk.contents(META_PROPERTIES)?).ok()?.directory_id
}

/// Durably removes a file or an empty directory.
pub(super) fn remove(disk: &MemoryDisk, path: &str) {
    complete(disk.remove(path)).expect("the path exists");
    complete(disk.sync_dir(path.rsplit_once('/').map_or("", |(parent, _)| parent))).expect("it has a parent");
}

/// Runs operations of an in-memory disk, which yield but never wait.
pub(super) fn complete<T>(work: impl Future<Output = T>) -> T {
    let mut work = pin!(work);
    loop {
        if let Poll::Ready(done) = work.as_mut().poll(&mut Context::from_waker(Waker::noop())) {
            return done;
        }
    }
}

//! Decides which cores share a commit log, and carries the calls between them.

use std::collections::BTreeSet;
use std::rc::Rc;

use storage::Error;
use storage::commit_log::{CommitLog, Frames, Peers, Receipt, TurnKind};
use storage::disk::LocalFuture;
use storage::lease::CommitLogId;

use crate::mailbox::{self, Mailbox};
use crate::partition::partitions::Partitions;

/// Fewer cores write as cheaply for themselves.
const GROUP_CORES_MIN: usize = 3;
/// This bounds the messages that a host handles per write.
const GROUP_CORES_MAX: usize = 64;

/// The core that hosts `core`'s shared commit log in a directory, if any. `nodes` has the NUMA node of each
/// core, or `None` if it has no commit log. Hosts are counted from the last core, because core 0 has other
/// duties. Cores with `pinned` partitions are hosts only if their group has no other.
pub(super) fn host_of(
    core: usize,
    dir: usize,
    nodes: &[Option<usize>],
    pinned: &BTreeSet<usize>,
) -> Option<usize> {
    let node = nodes[core]?;
    let neighbors: Vec<usize> = (0..nodes.len()).rev().filter(|it| nodes[*it] == Some(node)).collect();
    let size = neighbors.len().div_ceil(neighbors.len().div_ceil(GROUP_CORES_MAX));
    let group = neighbors.chunks(size).find(|group| group.contains(&core))?;
    let unpinned: Vec<usize> = group.iter().copied().filter(|it| !pinned.contains(it)).collect();
    let hosts = if unpinned.is_empty() { group } else { &unpinned[..] };
    (group.len() >= GROUP_CORES_MIN).then(|| hosts[dir % (hosts.len() - 1).max(1)])
}

/// The other cores' commit logs in the log directory with the index `dir`.
pub(super) struct DirPeers {
    pub(super) mailbox: Rc<Mailbox>,
    pub(super) dir: usize,
    /// The name of the shared file, for messages.
    pub(super) file: Rc<str>,
}

impl DirPeers {
    /// Afterwards starts the maintenance that the call has made due. `None` after the core's shutdown.
    fn call<R: Send + 'static>(
        &self,
        core: u32,
        work: impl FnOnce(&Rc<CommitLog>) -> LocalFuture<'static, R> + Send + 'static,
    ) -> LocalFuture<'static, Option<R>> {
        let dir = self.dir;
        self.mailbox.on_unmetered(core as usize, move |partitions: &Rc<Partitions>| {
            let log_dir = partitions.log_dirs[dir].clone();
            let working = log_dir.commit_logs.current().as_ref().map(work);
            Box::pin(async move {
                let result = working?.await;
                log_dir.commit_logs.maintain(&log_dir.location.path);
                Some(result)
            })
        })
    }
}

impl Peers for DirPeers {
    fn admit_forwarder(
        &self,
        host: u32,
        flushes: u32,
    ) -> LocalFuture<'static, Result<Option<CommitLogId>, Error>> {
        let dir = self.dir;
        self.mailbox.on_unmetered(host as usize, move |partitions: &Rc<Partitions>| {
            let log_dir = partitions.log_dirs[dir].clone();
            Box::pin(async move {
                let Some(commit_log) = log_dir.commit_logs.current() else { return Ok(None) };
                commit_log.admit_forwarder(flushes)?;
                log_dir.commit_logs.maintain(&log_dir.location.path);
                // The forwarder's new logs may be waiting for the file.
                commit_log.create_if_due().await;
                commit_log.admit_forwarder(0)
            })
        })
    }

    fn commit_frames(&self, host: u32, frames: Frames) -> LocalFuture<'static, Receipt> {
        let calling = self.call(host, |it| it.commit_frames(frames));
        let (log_dir, file) = (mailbox::local::<Partitions>().log_dirs[self.dir].clone(), self.file.clone());
        Box::pin(async move { log_dir.health.watch_write(file, calling).await.unwrap_or_default() })
    }

    fn sync_forwarded(&self, forwarder: u32, generation: u64) -> LocalFuture<'static, Result<(), Error>> {
        let calling = self.call(forwarder, move |it| it.sync_forwarded(generation));
        let closed = || Err(Error::Fenced("the commit log was closed".to_owned()));
        Box::pin(async move { calling.await.unwrap_or_else(closed) })
    }

    fn request_turn(&self, host: u32, kind: TurnKind) -> LocalFuture<'static, ()> {
        let dir = self.dir;
        self.mailbox.on_unmetered(host as usize, move |it: &Rc<Partitions>| {
            it.log_dirs[dir].commit_logs.turns.request(kind)
        })
    }

    fn end_turn(&self, host: u32, kind: TurnKind) {
        let dir = self.dir;
        let end = move || mailbox::local::<Partitions>().log_dirs[dir].commit_logs.turns.end(kind);
        reactor::host().send(host as usize, Box::new(end));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn hosts(dir: usize, nodes: &[Option<usize>]) -> Vec<Option<usize>> {
        (0..nodes.len()).map(|core| host_of(core, dir, nodes, &BTreeSet::new())).collect()
    }

    #[test]
    fn a_core_with_pinned_partitions_is_the_last_choice() {
        for (pinned, expected) in [(3..4, [2, 1, 2]), (1..4, [0, 0, 0]), (0..4, [3, 2, 1])] {
            let pinned = pinned.collect();
            assert_eq!([0, 1, 2].map(|dir| host_of(3, dir, &[Some(0); 4], &pinned)), expected.map(Some));
        }
    }

    #[test]
    fn cores_share_with_those_of_their_numa_node_that_have_a_commit_log() {
        assert_eq!(hosts(0, &[Some(0); 2]), [None; 2]);
        assert_eq!([0, 1, 2].map(|dir| hosts(dir, &[Some(0); 3])), [2, 1, 2].map(|it| [Some(it); 3]));
        let nodes = [Some(0), Some(1), Some(0), Some(1), Some(0), None];
        assert_eq!(hosts(0, &nodes), [Some(4), None, Some(4), None, Some(4), None]);
        assert_eq!(hosts(0, &[Some(0); 96]), [[Some(47); 48], [Some(95); 48]].concat());
    }
}

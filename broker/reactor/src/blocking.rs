//! `Disk` and `File` on helper threads: positional writes (direct I/O where the filesystem supports it) and
//! fdatasync.

use std::fs;
use std::io;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use storage::buffer::Buffer;
use storage::disk::{
    Class, Disk, Entry, File, LocalFuture, Mode, SHARED_SYNC_TARGETS_MIN, Space, Sync, SyncTarget,
};

use crate::core_context::CoreContext;
use crate::dir_ops::{self, DirOps, Span};
use crate::file_system_sync::{Request, Syncer, declined, is_declined};
use crate::fsyncs;
use crate::pool::Priority;

/// A core's access to the helper threads for files, at one priority.
#[derive(Clone)]
struct FileThreads {
    ctx: Rc<CoreContext>,
    /// The index of the data directory.
    dir: usize,
    priority: Priority,
}

impl FileThreads {
    fn request<'a>(&'a self, ops: &'a DirOps, targets: Arc<[SyncTarget]>) -> Request<'a> {
        let files = &self.ctx.shared.files[self.dir];
        Request::new(self.syncer(), files, self.priority, self.ctx.mailbox(), ops, targets)
    }

    fn syncer(&self) -> &Arc<Syncer> {
        &self.ctx.shared.syncs[self.dir]
    }

    fn run<T, W>(&self, work: W) -> impl Future<Output = T> + use<T, W>
    where
        T: Send + 'static,
        W: FnOnce() -> T + Send + 'static,
    {
        self.ctx.blocking_with(self.priority, self.dir, work)
    }
}

pub(crate) struct BlockingDisk {
    threads: FileThreads,
    ops: DirOps,
    direct: bool,
}

impl BlockingDisk {
    pub(crate) fn new(ctx: Rc<CoreContext>, dir: usize) -> Self {
        let (ops, direct) = (DirOps::new(ctx.shared.dirs[dir].path.clone()), ctx.shared.dirs[dir].direct);
        Self { threads: FileThreads { ctx, dir, priority: Priority::Normal }, ops, direct }
    }

    /// The index of the data directory.
    pub(crate) fn dir(&self) -> usize {
        self.threads.dir
    }

    pub(crate) fn ops(&self) -> &DirOps {
        &self.ops
    }

    /// Whether the filesystem supports `O_DIRECT`.
    pub(crate) fn is_direct(&self) -> bool {
        self.direct
    }

    fn on_dir<T: Send + 'static>(
        &self,
        work: impl FnOnce(&DirOps) -> io::Result<T> + Send + 'static,
    ) -> LocalFuture<'_, io::Result<T>> {
        let ops = self.ops.clone();
        Box::pin(self.threads.run(move || work(&ops)))
    }

    /// Like [`Self::on_dir`], for work that removes or replaces `path`.
    fn unlink_with(
        &self,
        path: &str,
        work: impl FnOnce(&DirOps, &str) -> io::Result<()> + Send + 'static,
    ) -> LocalFuture<'_, io::Result<()>> {
        let (path, discards) = (path.to_owned(), self.threads.ctx.shared.discards[self.dir()].clone());
        self.on_dir(move |ops| match discards {
            Some(discards) => discards.defer(&ops.path(&path)?, || work(ops, &path)),
            None => work(ops, &path),
        })
    }

    async fn sync_targets(&self, targets: Arc<[SyncTarget]>) -> Vec<io::Result<()>> {
        // Urgent work neither yields, nor waits for the thread of shared syncs.
        let is_urgent = self.threads.priority == Priority::Urgent;
        let priority = if is_urgent { Priority::Urgent } else { Priority::Low };
        let threads = FileThreads { priority, ..self.threads.clone() };
        let request = threads.request(&self.ops, targets.clone());
        let mut results = if is_urgent || targets.len() < SHARED_SYNC_TARGETS_MIN {
            targets.iter().map(|_| Err(declined())).collect()
        } else {
            request.sync(true).await
        };
        let start_fsync = |index: usize| {
            let (syncer, ops, targets) = (threads.syncer().clone(), self.ops.clone(), targets.clone());
            let fsync = move || {
                let mut durations = Vec::new();
                (syncer.sync_singly(&ops, &targets[index], &mut durations), durations)
            };
            (index, threads.run(fsync))
        };
        let running: Vec<_> =
            (0..targets.len()).filter(|it| is_declined(&results[*it])).map(start_fsync).collect();
        for (index, syncing) in running {
            let (result, durations) = syncing.await;
            durations.into_iter().for_each(fsyncs::record);
            results[index] = result;
        }
        results
    }
}

impl Disk for BlockingDisk {
    fn buffer(&self, bytes: usize) -> Buffer {
        self.threads.ctx.buffers.take(bytes)
    }

    fn open(&self, path: &str, mode: Mode) -> LocalFuture<'_, io::Result<Rc<dyn File>>> {
        let (ops, path, direct) = (self.ops.clone(), path.to_owned(), self.direct);
        let opening = self.threads.run(move || ops.open(&path, mode, direct));
        Box::pin(async move {
            let direct = self.direct && dir_ops::is_direct(mode);
            let file: Rc<dyn File> = Rc::new(BlockingFile::new(self.threads.clone(), opening.await?, direct));
            Ok(file)
        })
    }

    fn list(&self, path: &str) -> LocalFuture<'_, io::Result<Vec<Entry>>> {
        let path = path.to_owned();
        self.on_dir(move |ops| ops.list(&path))
    }

    fn create_dir(&self, path: &str) -> LocalFuture<'_, io::Result<()>> {
        let path = path.to_owned();
        self.on_dir(move |ops| ops.create_dir(&path))
    }

    fn rename(&self, from: &str, to: &str) -> LocalFuture<'_, io::Result<()>> {
        let from = from.to_owned();
        self.unlink_with(to, move |ops, to| ops.rename(&from, to))
    }

    fn remove(&self, path: &str) -> LocalFuture<'_, io::Result<()>> {
        self.unlink_with(path, DirOps::remove)
    }

    fn sync_dir(&self, path: &str) -> LocalFuture<'_, io::Result<()>> {
        let (ops, path) = (self.ops.clone(), path.to_owned());
        Box::pin(fsyncs::timed(self.threads.run(move || ops.sync(&path))))
    }

    fn sync_together(&self, paths: Vec<String>) -> LocalFuture<'_, Vec<io::Result<()>>> {
        let request = self.threads.request(&self.ops, paths.into_iter().map(SyncTarget::File).collect());
        Box::pin(async move { request.sync(!self.direct).await })
    }

    fn sync_all(&self, targets: Vec<SyncTarget>) -> LocalFuture<'_, Vec<io::Result<()>>> {
        Box::pin(self.sync_targets(targets.into()))
    }

    fn longest_in_flight(&self) -> Option<Duration> {
        let files = &self.threads.ctx.shared.files[self.dir()];
        Some(files.longest_running().max(self.threads.syncer().longest_running()))
    }

    fn space(&self) -> io::Result<Space> {
        self.ops.space()
    }

    fn measure_space(&self) -> LocalFuture<'_, io::Result<Space>> {
        let (threads, ops) =
            (FileThreads { priority: Priority::Urgent, ..self.threads.clone() }, self.ops.clone());
        Box::pin(threads.run(move || ops.space()))
    }

    fn device(&self) -> Option<String> {
        self.ops.device()
    }

    fn urgent(&self) -> Option<Rc<dyn Disk>> {
        let threads = FileThreads { priority: Priority::Urgent, ..self.threads.clone() };
        Some(Rc::new(Self { threads, ops: self.ops.clone(), direct: self.direct }))
    }
}

/// A file whose operations run as blocking calls on helper threads.
struct BlockingFile {
    threads: FileThreads,
    /// `None` only during `drop`.
    file: Option<Arc<fs::File>>,
    direct: bool,
    _open_token: Arc<()>,
}

impl BlockingFile {
    fn new(threads: FileThreads, file: fs::File, direct: bool) -> Self {
        let open_token = threads.ctx.shared.files_open.clone();
        Self { threads, file: Some(Arc::new(file)), direct, _open_token: open_token }
    }

    fn file(&self) -> &Arc<fs::File> {
        self.file.as_ref().expect("the file is only taken in drop")
    }

    fn on_file<T: Send + 'static>(
        &self,
        work: impl FnOnce(&fs::File) -> io::Result<T> + Send + 'static,
    ) -> LocalFuture<'_, io::Result<T>> {
        let file = self.file().clone();
        Box::pin(self.threads.run(move || work(&file)))
    }

    /// Like [`Self::on_file`], for work that ends with an fsync.
    fn sync_with(
        &self,
        work: impl FnOnce(&fs::File) -> io::Result<()> + Send + 'static,
    ) -> LocalFuture<'_, io::Result<()>> {
        let file = self.file().clone();
        Box::pin(fsyncs::timed(self.threads.run(move || work(&file))))
    }
}

impl Drop for BlockingFile {
    /// Closing may free blocks or start a write-back, and so wait for the journal. It is urgent, so that
    /// descriptors do not pile up behind a queue of opens.
    fn drop(&mut self) {
        let (file, FileThreads { ctx, dir, .. }) = (self.file.take(), &self.threads);
        ctx.shared.files[*dir].enqueue(Priority::Urgent, Box::new(move || drop(file)));
    }
}

impl File for BlockingFile {
    fn read_at(&self, position: u64, bytes: usize, _class: Class) -> LocalFuture<'_, io::Result<Bytes>> {
        let span =
            if self.direct { Span::around(position, bytes) } else { Span { position, skip: 0, bytes } };
        let buffer = self.threads.ctx.buffers.take(span.bytes);
        self.on_file(move |file| dir_ops::read_at(file, span, bytes, buffer))
    }

    fn write_at(
        &self,
        position: u64,
        data: Bytes,
        sync: Sync,
        _class: Class,
    ) -> LocalFuture<'_, io::Result<()>> {
        let write = move |file: &fs::File| dir_ops::write_at(file, position, &data, sync);
        if sync == Sync::Durable { self.sync_with(write) } else { self.on_file(write) }
    }

    fn sync(&self) -> LocalFuture<'_, io::Result<()>> {
        self.sync_with(fs::File::sync_data)
    }

    fn allocate(&self, position: u64, bytes: u64) -> LocalFuture<'_, io::Result<()>> {
        self.on_file(move |file| dir_ops::allocate(file, position, bytes))
    }

    fn truncate(&self, bytes: u64) -> LocalFuture<'_, io::Result<()>> {
        self.on_file(move |file| file.set_len(bytes))
    }

    fn len(&self) -> LocalFuture<'_, io::Result<u64>> {
        // `fstat` is served from memory, so it does not need a helper thread.
        let len = self.file().metadata().map(|metadata| metadata.len());
        Box::pin(std::future::ready(len))
    }
}

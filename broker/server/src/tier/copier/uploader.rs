//! Uploads a segment's bytes. The core only starts the reads: a helper thread verifies each part, and the
//! store's threads send it while the next is read. Every replica deletes its files once the copy is finished, so
//! damage on the leader's disk would otherwise replace the intact records.

use std::collections::VecDeque;
use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;
use config::tiering::TieringConfig;
use reactor::Pool;
use reactor::offload::offload_to;
use reactor::timeout::with_timeout;
use storage::format::{Corruption, SegmentFile, segment_file_name};
use storage::log::ExportedSegment;
use storage::verify::StreamVerifier;
use tiering::layout::LogChecksums;
use tiering::store::{Store, StoreError, StoreFuture};

use super::budget::UploadBudget;
use crate::context::CoreContext;
use crate::mailbox;
use crate::promise::{Assured, spawn_task};
use crate::tier::error::TaskError;

/// Larger reads would delay the disk's fsyncs.
const READ_BYTES: usize = 512 << 10;
/// These share the link, so below about 2 MB/s parts of the default size exceed the default timeout.
const PARTS_IN_FLIGHT_MAX: usize = 8;
const CHECK_INTERVAL: Duration = Duration::from_secs(1);

pub(super) struct Uploader {
    store: Rc<dyn Store>,
    budget: Rc<UploadBudget>,
    part_bytes: usize,
}

/// What is known of the parts so far.
struct Checks {
    verifier: StreamVerifier,
    checksums: LogChecksums,
}

impl Uploader {
    pub(super) fn new(context: &Rc<CoreContext>, store: &Rc<dyn Store>, config: &TieringConfig) -> Self {
        let budget = Rc::new(UploadBudget::new(context, config));
        Self { store: store.clone(), budget, part_bytes: config.store.part_bytes }
    }

    pub(super) fn register_components(&self) {
        mailbox::register(&self.budget);
    }

    /// Stops as soon as `check` fails.
    pub(super) async fn upload(
        &self,
        key: &str,
        segment: &ExportedSegment,
        check: &dyn Fn() -> Result<(), TaskError>,
    ) -> Result<LogChecksums, TaskError> {
        let size = segment.info.bytes as usize;
        let mut multipart = if size > self.part_bytes { Some(self.store.upload(key).await?) } else { None };
        let mut checks = Checks { verifier: segment.verifier(), checksums: LogChecksums::default() };
        let mut in_flight = VecDeque::new();
        // Compaction may have left an empty segment, which needs an object too.
        for position in (0..size.max(1)).step_by(self.part_bytes) {
            let bytes = self.part_bytes.min(size - position);
            self.budget.reserve(bytes).await;
            let read = read_part(segment, position, bytes, checks, check).await;
            let part;
            (part, checks) = read.inspect_err(|_| self.budget.release(bytes))?;
            let sending = match &mut multipart {
                Some(upload) => upload.put_part(part),
                None => self.store.put(key, part),
            };
            in_flight.push_back(self.release_after(sending, bytes));
            if in_flight.len() == PARTS_IN_FLIGHT_MAX
                && let Some(oldest) = in_flight.pop_front()
            {
                await_part(oldest, check).await?;
            }
        }
        for sent in in_flight {
            await_part(sent, check).await?;
        }
        segment.check_end(checks.verifier.next_offset()).await?;
        if let Some(upload) = multipart {
            upload.complete().await?;
        }
        Ok(checks.checksums)
    }

    /// A task of its own releases the budget, since the upload may fail first or be waiting for more.
    fn release_after(&self, sending: StoreFuture<()>, bytes: usize) -> Assured<Result<(), StoreError>> {
        let budget = self.budget.clone();
        spawn_task(async move {
            let sent = sending.await;
            budget.release(bytes);
            sent
        })
    }
}

/// The store may retry a part for minutes.
async fn await_part(
    mut sent: Assured<Result<(), StoreError>>,
    check: &dyn Fn() -> Result<(), TaskError>,
) -> Result<(), TaskError> {
    loop {
        match with_timeout(CHECK_INTERVAL, &mut sent).await {
            Some(result) => return Ok(result?),
            None => check()?,
        }
    }
}

async fn read_part(
    segment: &ExportedSegment,
    position: usize,
    bytes: usize,
    mut checks: Checks,
    check: &dyn Fn() -> Result<(), TaskError>,
) -> Result<(Vec<Bytes>, Checks), TaskError> {
    segment.confirm_length(&checks.verifier).await?;
    let mut part = Vec::new();
    for done in (0..bytes).step_by(READ_BYTES) {
        check()?;
        part.push(segment.read((position + done) as u64, READ_BYTES.min(bytes - done)).await?);
    }
    let verify = move || {
        part.iter().for_each(|it| checks.checksums.update(it));
        part.iter().try_for_each(|it| checks.verifier.update(it)).map(|()| (part, checks))
    };
    offload_to(Pool::Worker, verify).await.map_err(|found| corrupt(segment, found))
}

fn corrupt(segment: &ExportedSegment, found: Corruption) -> TaskError {
    found.at(&segment_file_name(segment.info.base_offset, SegmentFile::Log)).into()
}

//! Checks that the store in use has a copy, before a replica deletes its own segments. The store may be an
//! incomplete copy of another, or a directory that the brokers do not share.

use std::rc::Rc;
use std::sync::Arc;

use futures_util::{StreamExt, stream};
use tiering::segment::RemoteSegment;
use tiering::verify::{check_presence, is_verdict};
use tokio::sync::Semaphore;

use super::remote_storage::RemoteStorage;
use super::status::Operation;
use crate::partition::Partition;

/// Per core. The checks share their connections with consumers.
const CONCURRENT_CHECKS_MAX: usize = 8;

pub(super) struct CopyCheck {
    remote: Rc<RemoteStorage>,
    turns: Semaphore,
}

impl CopyCheck {
    pub(super) fn new(remote: &Rc<RemoteStorage>) -> Self {
        Self { remote: remote.clone(), turns: Semaphore::new(CONCURRENT_CHECKS_MAX) }
    }

    /// Returns the end of the leading `copies` that are present. A leader copies a missing one again.
    pub(super) async fn present_end(&self, partition: &Partition, copies: &[Arc<RemoteSegment>]) -> i64 {
        let RemoteStorage { context, store, status, missing, .. } = &*self.remote;
        let (id, name, mut end_offset) = (partition.id(), &partition.remote_id(), 0);
        let checks = stream::iter(copies).map(|copy| async move {
            let _turn = self.turns.acquire().await;
            (copy, check_presence(&**store, name, copy).await)
        });
        let mut checks = checks.buffered(CONCURRENT_CHECKS_MAX);
        while let Some((copy, result)) = checks.next().await {
            if let Err(error) = result {
                // Retention may have deleted it meanwhile.
                if partition.log().is_some_and(|log| log.start_offset() <= copy.last_offset) {
                    missing.add(id, (is_verdict(&error) && context.leads(id)).then_some(copy.id));
                    let error =
                        format!("local segments are kept, because their copy cannot be confirmed: {error}");
                    status.failed(name, Operation::Follow, &error);
                }
                return end_offset;
            }
            end_offset = copy.last_offset + 1;
        }
        if !copies.is_empty() {
            status.succeeded(id, Operation::Follow);
        }
        end_offset
    }
}

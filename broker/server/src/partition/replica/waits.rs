//! Waits for records to be replicated to the entire ISR.

use std::rc::Rc;

use protocol::error_code::ErrorCode;
use storage::Error;
use storage::disk::LocalFuture;
use storage::log::Log;

use crate::partition::waiters::Wait;
use crate::partition::{Partition, error_code};

impl Partition {
    /// Registers a wait for the high watermark to reach an offset. `None` if it already has, or if there is
    /// no other replica.
    #[inline]
    pub(in crate::partition) fn replica_wait(&self, log: &Log, next_offset: i64) -> Option<Wait> {
        let replica = self.replica.borrow();
        let replica = replica.as_ref()?;
        (self.high_watermark(log) < next_offset).then(|| replica.waiters.wait(next_offset))
    }

    /// Like [`Self::replica_wait`], for durable records that were appended while this was the only replica.
    /// Another one may have joined the ISR during their fsync.
    pub(in crate::partition) fn late_replica_wait(
        &self,
        next_offset: i64,
    ) -> Result<Option<Wait>, ErrorCode> {
        if self.is_sole_replica() {
            return Ok(None);
        }
        self.check_leader()?;
        let log = self.log().ok_or(ErrorCode::NOT_LEADER_OR_FOLLOWER)?;
        Ok(self.replica_wait(&log, next_offset))
    }

    /// Resolves when the entire ISR has everything below `next_offset`, which is or will be durable here.
    pub(crate) fn wait_replicated(
        self: &Rc<Self>,
        log: &Rc<Log>,
        next_offset: i64,
    ) -> LocalFuture<'static, Result<(), ErrorCode>> {
        let replica = self.replica.borrow().clone();
        match replica {
            Some(replica) if self.high_watermark(log) < next_offset => {
                Box::pin(replica.waiters.wait(next_offset))
            }
            Some(_) => Box::pin(std::future::ready(Ok(()))),
            None => {
                let stored = log.acknowledged(next_offset);
                Box::pin(async move { stored.await.map_err(|error| error_code(&error)) })
            }
        }
    }

    /// Like [`Log::durable`], but for the entire ISR. Call it with no await after the append.
    pub(crate) fn wait_committed(
        self: &Rc<Self>,
        log: &Rc<Log>,
        next_offset: i64,
    ) -> LocalFuture<'static, Result<(), Error>> {
        let durable = log.durable(next_offset);
        if self.is_sole_replica() {
            let partition = self.clone();
            return Box::pin(async move {
                durable.await?;
                let replicated = match partition.late_replica_wait(next_offset) {
                    Ok(Some(wait)) => wait.await,
                    other => other.map(drop),
                };
                replicated.map_err(|error| Error::Fenced(error.name().to_owned()))
            });
        }
        let replicated = self.wait_replicated(log, next_offset);
        Box::pin(async move {
            // The loss of the leadership also ends a wait for a hung disk.
            let replicated =
                async { replicated.await.map_err(|error| Error::Fenced(error.name().to_owned())) };
            tokio::try_join!(durable, replicated).map(drop)
        })
    }
}

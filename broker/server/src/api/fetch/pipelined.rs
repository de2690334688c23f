//! The steps in which a pipelined fetch differs from others.

use std::future::poll_fn;
use std::task::Poll;

use protocol::fetch::pipelining::PipelineStatus;
use reactor::{host, recent_ns};

use super::Fetch;
use crate::fetch::allowance::Grant;
use crate::fetch::fetcher::Fetcher;
use crate::fetch::partitions::CachedPartitions;

impl Fetch<'_> {
    /// Like [`Self::read`], but it starts over when later requests change the session, and after a pause.
    pub(super) async fn read_pipelined(&self, fetcher: &mut Fetcher, grant: Grant) -> bool {
        let (connection, pipeline) = (&self.caller.fetch_state, &self.caller.fetch_state.pipeline);
        loop {
            if !self.read(fetcher, grant, pipeline.deadline_ns()).await {
                return false;
            }
            let partitions = &mut fetcher.partitions;
            let has_enough = partitions.has_enough(usize::try_from(self.request.min_bytes).unwrap_or(0));
            let starts_over = match has_enough {
                true => host().now_ns() < pipeline.pause_end_ns() && !partitions.is_complete(),
                false => pipeline.has_news(),
            };
            if !starts_over
                || pipeline.exceeds_window()
                || connection.is_disconnected()
                || self.shard.context.is_closing()
            {
                return true;
            }
            partitions.end_fetch(false);
            if has_enough {
                self.pause().await;
            }
            pipeline.apply_changes(self.request.session_id, partitions);
        }
    }

    async fn pause(&self) {
        let connection = &self.caller.fetch_state;
        connection.tracer.start_wait(recent_ns());
        poll_fn(|context| match connection.pipeline.interrupts() || connection.poll_disconnected(context) {
            true => Poll::Ready(()),
            false => self.caller.timer.poll_until(connection.pipeline.pause_end_ns(), context),
        })
        .await;
        connection.tracer.end_wait(recent_ns());
    }

    /// Moves a pipelined session past the response that has been selected, and returns its tagged field.
    #[inline]
    pub(super) fn advance_pipeline(
        &self,
        session_id: i32,
        partitions: &mut CachedPartitions,
    ) -> Option<PipelineStatus> {
        (self.is_pipelined && session_id != 0).then(|| {
            let status = self.caller.fetch_state.pipeline.respond(partitions, host().now_ns());
            partitions.advance_past_response();
            status
        })
    }
}

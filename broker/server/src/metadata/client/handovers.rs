//! Carries a broker's polls for [handovers](crate::metadata::handovers) to the active controller.

use std::rc::Rc;
use std::time::Duration;

use client::peer::PeerError;
use protocol::error_code::ErrorCode;
use protocol::messages::{PollHandoversRequest, PollHandoversResponse};
use reactor::timeout::with_timeout;
use storage::disk::LocalFuture;

use super::ControllerClient;
use crate::context::Phase;
use crate::metadata::BrokerLifecycle;
use crate::metadata::active::ControllerChannel;
use crate::metadata::handovers::{CATCH_UP_MAX, POLL_MAX};
use crate::metadata::lifecycle::{REQUEST_TIMEOUT, RETRY_BACKOFF};
use crate::promise::spawn_task;

/// A broker's connection for its polls. Core 0 only.
pub(crate) struct HandoverPoller {
    lifecycle: Rc<BrokerLifecycle>,
    node_id: i32,
    channel: ControllerChannel,
    backoff: Duration,
}

impl HandoverPoller {
    /// Tells the controller that this broker has dealt with the last response, and returns the next, or `None` after
    /// a failure. Heartbeats report a controller that cannot be reached.
    pub(crate) async fn poll(&mut self, is_unprepared: bool) -> Option<PollHandoversResponse> {
        let feed = &self.lifecycle.feed;
        let new_controller = feed.active().changed();
        let request = PollHandoversRequest {
            broker_id: self.node_id,
            broker_epoch: self.lifecycle.broker_epoch(),
            is_unprepared,
        };
        match self.channel.send::<_, PollHandoversResponse>(&request, POLL_MAX + REQUEST_TIMEOUT).await {
            Ok(response) if response.error_code == 0 => {
                self.backoff = RETRY_BACKOFF;
                with_timeout(CATCH_UP_MAX, feed.applied(response.metadata_end_offset)).await;
                return Some(response);
            }
            Err(PeerError::UnsupportedApi { .. }) => {
                self.channel = self.lifecycle.new_channel();
                new_controller.await;
            }
            response => {
                tracing::debug!(?response, "failed to poll for handovers");
                let has_changed = with_timeout(self.backoff, new_controller).await.is_some();
                self.backoff =
                    if has_changed { RETRY_BACKOFF } else { (2 * self.backoff).min(REQUEST_TIMEOUT) };
            }
        }
        None
    }
}

impl ControllerClient {
    /// `None` unless this is core 0 of a cluster member.
    pub(crate) fn handover_poller(&self) -> Option<HandoverPoller> {
        let lifecycle = self.lifecycle()?;
        let channel = lifecycle.new_channel();
        Some(HandoverPoller {
            lifecycle,
            node_id: self.context.config.node_id,
            channel,
            backoff: RETRY_BACKOFF,
        })
    }

    /// Passes a poll that has arrived at this node's controller listener to its voter.
    pub(crate) fn await_handovers(
        &self,
        request: PollHandoversRequest,
    ) -> LocalFuture<'static, Result<PollHandoversResponse, ErrorCode>> {
        self.context.mailbox.on_unmetered(0, move |client: &Rc<Self>| {
            let client = client.clone();
            Box::pin(spawn_task(async move { client.answer_poll(&request).await }))
        })
    }

    async fn answer_poll(&self, request: &PollHandoversRequest) -> Result<PollHandoversResponse, ErrorCode> {
        let voter = self.voter().map_err(|error| error.code())?;
        voter.active_epoch().ok_or(ErrorCode::NOT_CONTROLLER)?;
        let epoch = voter.state().image().brokers.get(&request.broker_id).map(|it| it.epoch);
        if epoch != Some(request.broker_epoch) {
            return Err(ErrorCode::STALE_BROKER_EPOCH);
        }
        tokio::select! {
            biased;
            () = self.context.wait_for(Phase::Closing) => Err(ErrorCode::NOT_CONTROLLER),
            response = voter.handovers.poll(request) => Ok(response),
        }
    }
}

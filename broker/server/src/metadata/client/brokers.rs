//! Passes the registrations, heartbeats and log reports that arrive at this node's controller listener to its
//! monitor, and sends this broker's log reports.

use std::future::ready;
use std::rc::Rc;

use protocol::error_code::ErrorCode;
use protocol::messages::report_logs_request::ReportedLog;
use protocol::messages::{
    BrokerHeartbeatRequest, BrokerHeartbeatResponse, BrokerRegistrationRequest, BrokerRegistrationResponse,
    ReportLogsRequest,
};
use storage::disk::LocalFuture;

use super::ControllerClient;
use crate::context::CoreContext;
use crate::metadata::monitor::BrokerMonitor;

impl ControllerClient {
    pub(in crate::metadata) fn context(&self) -> &Rc<CoreContext> {
        &self.context
    }

    pub(in crate::metadata) fn connect_monitor(&self, monitor: Rc<BrokerMonitor>) {
        self.monitor.get_or_init(|| monitor);
    }

    pub(crate) fn register_broker(
        &self,
        request: BrokerRegistrationRequest,
    ) -> LocalFuture<'static, BrokerRegistrationResponse> {
        let registering = self.context.mailbox.on(0, move |client: &Rc<Self>| match client.monitor.get() {
            Some(monitor) => Box::pin(monitor.clone().register(request)),
            None => Box::pin(ready(Err(ErrorCode::NOT_CONTROLLER))),
        });
        Box::pin(async move {
            match registering.await {
                Ok(broker_epoch) => BrokerRegistrationResponse { broker_epoch, ..Default::default() },
                Err(code) => BrokerRegistrationResponse { error_code: code.0, ..Default::default() },
            }
        })
    }

    /// `connection` is the number that [`Self::connection_closed`] will get.
    pub(crate) fn broker_heartbeat(
        &self,
        request: BrokerHeartbeatRequest,
        connection: u64,
    ) -> LocalFuture<'static, BrokerHeartbeatResponse> {
        let responding = self.context.mailbox.on(0, move |client: &Rc<Self>| match client.monitor.get() {
            Some(monitor) => Box::pin(monitor.clone().heartbeat(request, connection)),
            None => Box::pin(ready(Err(ErrorCode::NOT_CONTROLLER))),
        });
        let rejection =
            |code: ErrorCode| BrokerHeartbeatResponse { error_code: code.0, ..Default::default() };
        Box::pin(async move { responding.await.unwrap_or_else(rejection) })
    }

    pub(crate) fn elect_by_logs(
        &self,
        request: ReportLogsRequest,
    ) -> LocalFuture<'static, Result<(), ErrorCode>> {
        self.context.mailbox.on(0, move |client: &Rc<Self>| match client.monitor.get() {
            Some(monitor) => Box::pin(monitor.clone().elect_by_logs(request)),
            None => Box::pin(ready(Err(ErrorCode::NOT_CONTROLLER))),
        })
    }

    /// Makes one attempt.
    pub(crate) fn report_logs(&self, logs: Vec<ReportedLog>) -> LocalFuture<'static, ()> {
        self.context.mailbox.on_unmetered(0, move |client: &Rc<Self>| match client.lifecycle() {
            Some(lifecycle) if !logs.is_empty() => Box::pin(async move { lifecycle.report_logs(logs).await }),
            _ => Box::pin(ready(())),
        })
    }

    /// Core 0 only: reports that a connection of the controller listener has closed.
    pub(crate) fn connection_closed(&self, connection: u64) {
        if let Some(monitor) = self.monitor.get() {
            monitor.connection_closed(connection);
        }
    }
}

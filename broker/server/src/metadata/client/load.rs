//! Carries load reports from a broker to the active controller, and keeps them there for the balancer.

use std::future::ready;
use std::rc::Rc;
use std::time::Duration;

use cluster::balance::load::Reports;
use cluster::machine::Uptime;
use protocol::error_code::ErrorCode;
use protocol::messages::{ReportLoadRequest, ReportLoadResponse};
use reactor::timeout::now_ms;
use storage::disk::LocalFuture;

use super::ControllerClient;

impl ControllerClient {
    /// Core 0 only: fills in this broker's id and epoch, and makes one attempt.
    pub(crate) async fn report_load(
        &self,
        report: ReportLoadRequest,
        timeout: Duration,
    ) -> Result<(), String> {
        let lifecycle = self.lifecycle().ok_or("this broker has not registered yet")?;
        let (broker_id, broker_epoch) = (self.context.config.node_id, lifecycle.broker_epoch());
        let request = ReportLoadRequest { broker_id, broker_epoch, ..report };
        let mut channel = self.load_channel.take().unwrap_or_else(|| lifecycle.new_channel());
        let response: ReportLoadResponse =
            channel.send(&request, timeout).await.map_err(|it| it.to_string())?;
        self.load_channel.set(Some(channel));
        match ErrorCode(response.error_code) {
            ErrorCode::NONE => Ok(()),
            code => Err(format!("the controller responded with {}", code.name())),
        }
    }

    pub(crate) fn record_load(
        &self,
        report: ReportLoadRequest,
    ) -> LocalFuture<'static, Result<(), ErrorCode>> {
        self.context.mailbox.on(0, move |client: &Rc<Self>| Box::pin(ready(client.store_load(report))))
    }

    /// Core 0 only.
    pub(in crate::metadata) fn load_reports(&self) -> Reports {
        self.load_reports.borrow().clone()
    }

    fn store_load(&self, report: ReportLoadRequest) -> Result<(), ErrorCode> {
        let voter =
            self.voter().ok().filter(|it| it.active_epoch().is_some()).ok_or(ErrorCode::NOT_CONTROLLER)?;
        self.load_reports.borrow_mut().record(voter.state().image(), report, Uptime(now_ms()))
    }
}

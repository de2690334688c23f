//! The waits of the tier's tasks, each with a deadline.

use std::future::ready;
use std::rc::Rc;
use std::time::Duration;

use reactor::host;

use super::error::TaskError;
use crate::context::CoreContext;
use crate::metadata::ControllerClient;

const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// Outlasts an election, and the removal of a dead follower from the ISR.
const WAIT_NS_MAX: u64 = 60_000_000_000;

/// Waits until the image has all that the controller committed before this call.
pub(crate) async fn await_current_image(context: &CoreContext) -> Result<(), TaskError> {
    let called_ns = host().now_ns();
    let is_current = async || {
        let querying = context.mailbox.on(0, move |controller: &Rc<ControllerClient>| {
            Box::pin(ready(controller.has_metadata_as_of(called_ns)))
        });
        Ok(querying.await)
    };
    poll(context, "the controller's latest metadata", is_current).await
}

pub(super) async fn poll(
    context: &CoreContext,
    what: &'static str,
    is_done: impl AsyncFn() -> Result<bool, TaskError>,
) -> Result<(), TaskError> {
    let deadline_ns = host().now_ns() + WAIT_NS_MAX;
    while !context.is_closing() {
        if is_done().await? {
            return Ok(());
        }
        if host().now_ns() >= deadline_ns {
            return Err(TaskError::Timeout(what));
        }
        host().sleep(POLL_INTERVAL).await;
    }
    Err(TaskError::Interrupted)
}

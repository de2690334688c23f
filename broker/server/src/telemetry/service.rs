//! Client telemetry (KIP-714). A client's state is kept on a core chosen by its instance id, because its
//! requests may arrive on any core.

use std::cell::RefCell;
use std::rc::Rc;

use reactor::{Pool, host};

use cluster::client_metrics::{self, ClientSubscription, Subscription};
use cluster::metadata::{Image, Overrides, ResourceKind};
use protocol::error_code::ErrorCode;
use protocol::ids::Uuid;
use protocol::messages::PushTelemetryRequest;
use storage::disk::LocalFuture;

use super::Telemetry;
use crate::connections::Caller;
use crate::context::CoreContext;
use crate::mailbox;
use crate::metrics::clients::ClientMetrics;
use crate::telemetry;
use reactor::offload::offload_to;

/// The clients whose telemetry state is kept on this core.
pub(crate) struct TelemetryService {
    context: Rc<CoreContext>,
    clients: RefCell<Telemetry>,
}

impl TelemetryService {
    pub(crate) fn new(context: Rc<CoreContext>) -> Self {
        let clients = Telemetry::new(context.config.memory.telemetry_bytes / context.cores);
        Self { context, clients: RefCell::new(clients) }
    }

    pub(crate) fn client_metrics(&self) -> ClientMetrics {
        self.clients.borrow().snapshot()
    }

    pub(crate) fn expire_inactive_clients(&self) {
        self.clients.borrow_mut().expire_inactive(now_ms());
    }

    /// Returns the metrics that a client should push (GetTelemetrySubscriptions).
    pub(crate) fn subscription(
        self: &Rc<Self>,
        caller: &Caller,
        client_id: &[u8],
        instance_id: Uuid,
    ) -> LocalFuture<'static, Result<ClientSubscription, ErrorCode>> {
        let (client, peer) = (caller.telemetry_client(client_id, instance_id), caller.peer);
        self.context.mailbox.on(self.core_of_client(instance_id), move |service: &Rc<Self>| {
            let subscription = service.clients.borrow_mut().get_subscription(&client, peer, now_ms());
            Box::pin(std::future::ready(subscription))
        })
    }

    pub(crate) fn push_metrics(
        self: &Rc<Self>,
        caller: &Caller,
        client_id: &[u8],
        push: PushTelemetryRequest,
    ) -> LocalFuture<'static, ErrorCode> {
        let (client, peer) = (caller.telemetry_client(client_id, push.client_instance_id), caller.peer);
        self.context.mailbox.on(self.core_of_client(client.instance_id), move |service: &Rc<Self>| {
            let service = service.clone();
            let bytes_max = service.context.config.telemetry_max_bytes;
            let admitted = service.clients.borrow_mut().admit(&client, peer, &push, bytes_max, now_ms());
            Box::pin(async move {
                match admitted {
                    Err(error) => error,
                    Ok(()) if push.metrics.is_empty() => ErrorCode::NONE,
                    Ok(()) => {
                        let read =
                            offload_to(Pool::Worker, move || telemetry::read(&push, &client.id, bytes_max))
                                .await;
                        service.clients.borrow_mut().store(client.instance_id, read)
                    }
                }
            })
        })
    }

    /// Records the close of a connection over which a client may have pushed metrics.
    pub(crate) fn on_disconnect(self: &Rc<Self>, caller: &Caller) {
        let (id, peer) = (caller.client_info.borrow().instance_id, caller.peer);
        if !id.is_zero() {
            let notify =
                move || mailbox::local::<Self>().clients.borrow_mut().on_disconnect(id, peer, now_ms());
            host().send(self.core_of_client(id), Box::new(notify));
        }
    }

    fn core_of_client(&self, instance_id: Uuid) -> usize {
        client_metrics::hash(instance_id).unsigned_abs() as usize % self.context.cores
    }

    pub(crate) fn reload_subscriptions(&self, image: &Image) {
        let all = image.configs.iter().filter(|(kind, ..)| *kind == ResourceKind::ClientMetrics);
        let read = |(_, subscription, set): (_, &str, &Overrides)| match Subscription::of(set) {
            Ok(read) => Some(read),
            // Apache Kafka accepts patterns with lookahead or lookbehind, which are not supported here.
            Err(error) => {
                if self.context.core == 0 {
                    tracing::warn!(
                        subscription,
                        error = error.0,
                        "invalid client metrics subscription; its metrics are not requested from any client"
                    );
                }
                None
            }
        };
        self.clients.borrow_mut().subscribe(all.filter_map(read).collect());
    }
}

fn now_ms() -> u64 {
    host().now_ns() / 1_000_000
}

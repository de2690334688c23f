//! Passes the requests that other nodes forward to this node's consumer instances of the REST proxy, which
//! run outside the cores.

use std::rc::Rc;
use std::sync::Arc;

use cluster::access::{Principal, UserGroups};
use futures_util::future::BoxFuture;
use protocol::messages::{RestConsumerRequest, RestConsumerResponse};
use reactor::Handle;
use tokio::sync::oneshot;

use crate::mailbox::{self, Mailbox};

/// Serves a user's request with the proxy's consumer instances.
pub type Instances = Arc<
    dyn Fn(String, UserGroups, RestConsumerRequest) -> BoxFuture<'static, Option<RestConsumerResponse>>
        + Send
        + Sync,
>;

/// Registers the component on every core. Runs on the gateways' runtime.
pub fn install(instances: Instances, listener: String, cores: &Handle) {
    let gateway = tokio::runtime::Handle::current();
    let component = RestConsumers { instances, listener, gateway, cores: cores.clone() };
    for core in 0..cores.cores() {
        let component = component.clone();
        cores.send(core, Box::new(move || mailbox::register(&Rc::new(component))));
    }
}

/// A component of every core, if this node serves the REST proxy.
#[derive(Clone)]
pub(crate) struct RestConsumers {
    instances: Instances,
    /// The listener that the proxy is a client of. On another, the same name may be another user.
    listener: String,
    gateway: tokio::runtime::Handle,
    cores: Handle,
}

impl RestConsumers {
    /// Returns `None` if the user has no such instance here. Dropping the future cancels the request.
    pub(crate) async fn serve(
        &self,
        listener: &str,
        user: &Principal,
        groups: UserGroups,
        request: RestConsumerRequest,
    ) -> Option<RestConsumerResponse> {
        if listener != self.listener {
            return None;
        }
        let (deliver, response) = mailbox::local::<Mailbox>().expect_from_thread(self.cores.clone());
        let (_waiting, cancelled) = oneshot::channel::<()>();
        let (instances, user) = (self.instances.clone(), user.name.to_string());
        self.gateway.spawn(async move {
            deliver(tokio::select! {
                response = instances(user, groups, request) => response,
                _ = cancelled => None,
            });
        });
        response.await
    }
}

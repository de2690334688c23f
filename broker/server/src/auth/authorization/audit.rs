//! The audit log: which principal was allowed or denied which operation, and why, in the format of Kafka's
//! authorizer log. A helper thread writes the lines. If it falls behind, lines are queued up to a limit, and
//! then dropped and counted.

use std::cell::{Cell, RefCell};
use std::net::SocketAddr;
use std::rc::Rc;

use cluster::access::{Acls, ClientIdentity, Operation, Resource, ResourceType, Rule};
use config::AuditLog;
use reactor::{Pool, host};
use storage::disk::Class;

use super::Permissions;
use crate::auth::Auth;
use crate::loggers;

/// The maximum number of unwritten lines per core.
const QUEUED_MAX: usize = 10_000;

/// One core's queue of audit log lines.
#[derive(Default)]
pub(crate) struct Audit {
    queued: RefCell<Vec<String>>,
    is_writing: Cell<bool>,
}

impl Permissions<'_> {
    pub(super) fn audit(&self, operation: Operation, resource: Resource<'_>, rule: Rule) {
        let identity = self.caller.identity.borrow();
        let requester = identity.at(self.caller.peer);
        let acls = &self.caller.image(&self.auth.context).security.acls;
        enqueue(self.auth, || line(requester, self.api.name(), operation, resource, rule, acls));
    }
}

/// Counts a failed authentication over HTTP and logs it, rate-limited.
pub(crate) fn record_http_failure(auth: &Auth, peer: SocketAddr) {
    if let Some(suppressed) = auth.context.metrics.auth.count_failure(peer.ip(), "HTTP", host().now_ns()) {
        tracing::info!(
            target: loggers::AUDIT,
            %peer,
            suppressed,
            "HTTP authentication failed (login to HTTP refused)"
        );
    }
}

/// Adds a decision to the audit log. `request` names the API, or the HTTP path.
pub(crate) fn record(
    auth: &Auth,
    requester: ClientIdentity<'_>,
    request: &str,
    operation: Operation,
    resource: Resource<'_>,
    rule: Rule,
) {
    let acls = &auth.context.image.borrow().security.acls;
    enqueue(auth, || line(requester, request, operation, resource, rule, acls));
}

/// Adds a change of the schema registry. One that is not known to be committed may still take effect.
pub(crate) fn record_registry_change(
    auth: &Auth,
    requester: ClientIdentity<'_>,
    request: &str,
    is_committed: bool,
) {
    if auth.context.config.audit_log != AuditLog::Off {
        let ClientIdentity { principal, address, .. } = requester;
        let verb = if is_committed { "changed" } else { "may have changed" };
        enqueue(auth, || {
            format!("Principal = {principal} {verb} the schema registry from host = {address} by {request}")
        });
    }
}

fn enqueue(auth: &Auth, line: impl FnOnce() -> String) {
    if auth.audit.queued.borrow().len() >= QUEUED_MAX {
        return auth.context.metrics.audit_lines_dropped.add(1);
    }
    auth.audit.write(line());
}

fn line(
    requester: ClientIdentity<'_>,
    request: &str,
    operation: Operation,
    resource: Resource<'_>,
    rule: Rule,
    acls: &Acls,
) -> String {
    let verdict = if rule.allows() { "Allowed" } else { "Denied" };
    format!(
        "Principal = {} is {verdict} operation = {} from host = {} on resource = {}:LITERAL:{} for request = \
         {request} with resourceRefCount = 1 based on rule {}",
        requester.principal,
        operation.name(),
        requester.address,
        type_name(resource.kind),
        resource.name,
        rule.describe(acls),
    )
}

impl Audit {
    fn write(self: &Rc<Self>, line: String) {
        self.queued.borrow_mut().push(line);
        if !self.is_writing.replace(true) {
            host().spawn(Class::Background, Box::pin(self.clone().write_all()));
        }
    }

    async fn write_all(self: Rc<Self>) {
        loop {
            let lines = self.queued.take();
            if lines.is_empty() {
                break;
            }
            // Replace control characters, so that a name cannot forge a log line.
            let write = move || {
                for line in lines {
                    tracing::info!(target: loggers::AUDIT, "{}", line.replace(char::is_control, " "));
                }
            };
            host().offload_to(Pool::Worker, Box::new(write)).await;
        }
        self.is_writing.set(false);
    }
}

/// The resource type's name in Kafka's authorizer log.
fn type_name(kind: ResourceType) -> &'static str {
    match kind {
        ResourceType::Topic => "Topic",
        ResourceType::Group => "Group",
        ResourceType::Cluster => "Cluster",
        ResourceType::TransactionalId => "TransactionalId",
        ResourceType::DelegationToken => "DelegationToken",
        ResourceType::User => "User",
    }
}

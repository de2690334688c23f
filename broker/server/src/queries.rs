//! The queries that threads outside the cores may make. Each function must run on a core, so its caller
//! sends it there with a [`reactor::Handle`].

use std::net::SocketAddr;
use std::sync::Arc;

use cluster::access::{
    Acls, Authorizer, ClientIdentity, Operation, PermissionType, Principal, Resource, UserGroups, WILDCARD,
};
use config::values::Values;
use reactor::host;
use security::sasl::scram::{Credential, Hash};
use storage::disk::{Class, LocalFuture};

use crate::auth::authorization::audit;
use crate::mailbox;
use crate::memory::MemoryArbiter;
pub use crate::memory::MemorySample;
use crate::metrics::Snapshot;
use crate::metrics::groups::{Lag, Position};
use crate::metrics::viewer::Viewer;
pub use crate::replication::readiness::{NotReady, explain};
use crate::shard::{current_shard, gauges};

pub fn readiness() -> Result<(), NotReady> {
    current_shard().replication.readiness.check()
}

/// Why stopping this node would cost availability. Core 0 only.
pub fn restart_problems() -> LocalFuture<'static, Vec<String>> {
    Box::pin(async { current_shard().controller.restart_problems().await })
}

pub fn collect_metrics() -> LocalFuture<'static, Snapshot> {
    Box::pin(gauges::collect_metrics(current_shard()))
}

/// Adapts the caches to the process's and the host's memory. Core 0 only.
pub fn report_memory(sample: MemorySample) {
    mailbox::local::<MemoryArbiter>().record_sample(sample);
}

/// Measures the lag of those positions that this core is responsible for.
pub fn measure_lags(positions: Arc<[Position]>) -> LocalFuture<'static, Vec<(Position, Lag)>> {
    Box::pin(async move { current_shard().coordinators.lag.measure(&positions).await })
}

/// The broker's settings, including the dynamic ones.
pub fn current_settings() -> Values {
    let shard = current_shard();
    shard.context.config.current_values(&shard.context.image.borrow())
}

/// Starts to reload the TLS keys that have changed. Core 0 only.
pub fn reload_tls_keys() {
    let shard = current_shard();
    if !shard.context.is_closing() {
        host().spawn(Class::Background, Box::pin(async move { shard.auth.reload_tls_keys().await }));
    }
}

/// The user's credential for each hash, and whether it exists.
pub fn scram_credentials(user: &str) -> [(Hash, Credential, bool); 2] {
    let shard = current_shard();
    let image = shard.context.image.borrow();
    [Hash::Sha256, Hash::Sha512].map(|hash| {
        let found = Credential::find(&image.security, hash, user);
        // An unknown user gets a dummy credential, so that timing does not reveal which users exist.
        let is_known = found.is_some();
        (hash, found.unwrap_or_else(|| Credential::dummy(&image.security, hash, user)), is_known)
    })
}

pub fn report_http_failure(peer: SocketAddr) {
    audit::record_http_failure(&current_shard().auth, peer);
}

/// Whether the user may read `/metrics`.
pub fn may_describe_cluster(user: &str, address: SocketAddr) -> bool {
    let shard = current_shard();
    let Some(authorizer) = &shard.context.config.authorizer else { return true };
    let principal = Principal::user(user);
    let requester = ClientIdentity {
        principal: &principal,
        groups: &UserGroups::None,
        address: address.ip().to_canonical(),
    };
    let (operation, resource) = (Operation::Describe, Resource::CLUSTER);
    let decision =
        authorizer.authorize(&shard.context.image.borrow().security.acls, requester, operation, resource);
    if shard.context.config.audit_log.logs(decision.allows(), true) {
        audit::record(&shard.auth, requester, "/metrics", operation, resource, decision);
    }
    decision.allows()
}

/// What an authenticated user may see on `/metrics`.
pub fn viewer(user: &str, address: SocketAddr) -> Viewer {
    let (shard, principal) = (current_shard(), Principal::user(user));
    match shard.context.config.authorizer.as_ref().filter(|it| !it.super_users.contains(&principal)) {
        None => Viewer::Unrestricted,
        Some(_) if shard.auth.is_metadata_stale() => Viewer::Anonymous,
        Some(authorizer) => {
            let image = shard.context.image.borrow().clone();
            Viewer::user(authorizer.clone(), image, principal, address.ip().to_canonical())
        }
    }
}

/// Whether the user's permissions depend on its address. Over HTTP it would have the broker's
/// address, and so evade a denial or gain what is allowed only from there.
pub fn has_host_acls(user: Option<&Principal>, groups: &UserGroups) -> bool {
    let shard = current_shard();
    let (config, image) = (&shard.context.config, shard.context.image.borrow());
    config.authorizer.as_ref().is_some_and(|it| depends_on_host(it, &image.security.acls, user, groups))
}

fn depends_on_host(
    authorizer: &Authorizer,
    acls: &Acls,
    user: Option<&Principal>,
    groups: &UserGroups,
) -> bool {
    if user.is_some_and(|user| authorizer.super_users.contains(user)) {
        return false;
    }
    let is_user = |name: &str| name == WILDCARD || user.is_none_or(|user| *user.name == *name);
    acls.iter().filter(|acl| acl.host != WILDCARD).any(|acl| match acl.principal.split_once(':') {
        Some(("User", name)) => is_user(name),
        Some(("Group", name)) => {
            let is_named = |group: &Principal| *group.name == *name;
            let denies = PermissionType::from_code(acl.permission_type) == Some(PermissionType::Deny);
            *groups == UserGroups::Unknown
                || groups.listed().any(is_named)
                || (denies && groups.parts().any(is_named))
        }
        _ => false,
    })
}

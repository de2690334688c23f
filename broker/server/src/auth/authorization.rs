//! Authorization. Request handlers check here before they act or reveal anything. Without an authorizer
//! everything is allowed, and a check costs almost nothing.

use cluster::access::{Operation, Resource, ResourceType, Rule};
use cluster::metadata::ResourceKind;
use protocol::api_key::ApiKey;
use protocol::error_code::ErrorCode;
use protocol::topic_key::TopicKey;

use super::Auth;
use crate::connections::Caller;

pub(crate) mod audit;
pub(crate) mod permissions;
mod topic_protection;

/// Authorizes the operations of one caller in one request.
#[derive(Clone, Copy)]
pub(crate) struct Permissions<'a> {
    auth: &'a Auth,
    caller: &'a Caller,
    api: ApiKey,
}

impl Auth {
    pub(crate) fn permissions<'a>(&'a self, caller: &'a Caller, api: ApiKey) -> Permissions<'a> {
        Permissions { auth: self, caller, api }
    }

    /// Whether the caller's requests can be authorized. Until a starting controller has the ACLs, that is
    /// true only for super users: `allow.everyone.if.no.acl.found` would admit callers that an ACL denies.
    /// The same holds while a broker's metadata is stale.
    #[inline]
    pub(crate) fn can_authorize(&self, caller: &Caller) -> bool {
        let is_stale = self.is_metadata_stale.get() && caller.controller.is_none();
        (caller.is_image_loaded() && !is_stale) || self.is_unrestricted(caller)
    }

    /// Whether the caller has authenticated, and has the permission that nodes need. This decides only about
    /// priority, reserves and health checks, so it is not audited.
    pub(crate) fn may_act_as_node(&self, caller: &Caller) -> bool {
        let permissions = self.permissions(caller, ApiKey::Fetch);
        caller.identity.borrow().authentication.is_established()
            && permissions.matching_rule(Operation::ClusterAction, Resource::CLUSTER).allows()
    }

    fn is_unrestricted(&self, caller: &Caller) -> bool {
        let authorizer = self.context.config.authorizer.as_ref();
        authorizer.is_none_or(|it| it.super_users.contains(&caller.identity.borrow().principal))
    }
}

impl Permissions<'_> {
    /// Authorizes an operation that the caller attempts.
    pub(crate) fn allow(&self, operation: Operation, resource: Resource<'_>) -> bool {
        self.authorize(operation, resource, true)
    }

    /// Like [`Self::allow`], for a resource that the request did not name or can get in another way. A denial
    /// does not count as an attempt in the audit log.
    pub(crate) fn is_visible(&self, operation: Operation, resource: Resource<'_>) -> bool {
        self.authorize(operation, resource, false)
    }

    /// Like [`Self::allow`], for a topic as Produce and Fetch identify it, by name or id. Kafka: that a topic
    /// id is unknown is not a secret.
    #[inline]
    pub(crate) fn allow_topic(&self, operation: Operation, topic: TopicKey<'_>) -> bool {
        if self.auth.context.config.authorizer.is_none() {
            return true;
        }
        match topic {
            TopicKey::Name(name) => self.allow(operation, Resource::topic(&String::from_utf8_lossy(name))),
            TopicKey::Id(id) => {
                let image = self.auth.context.image.borrow();
                image.topics.by_id(id).is_none_or(|topic| self.allow(operation, Resource::topic(&topic.name)))
            }
        }
    }

    /// Like [`Self::allow`], for the configs of a resource. Returns the error code on denial.
    pub(crate) fn allow_configs(&self, operation: Operation, kind: i8, name: &str) -> Result<(), ErrorCode> {
        let (resource, error) = match ResourceKind::from_code(kind) {
            Some(ResourceKind::Topic) => (Resource::topic(name), ErrorCode::TOPIC_AUTHORIZATION_FAILED),
            Some(ResourceKind::Group) => (Resource::group(name), ErrorCode::GROUP_AUTHORIZATION_FAILED),
            Some(ResourceKind::Broker | ResourceKind::BrokerLogger | ResourceKind::ClientMetrics) => {
                (Resource::CLUSTER, ErrorCode::CLUSTER_AUTHORIZATION_FAILED)
            }
            // An unknown resource type is rejected elsewhere.
            None => return Ok(()),
        };
        if self.allow(operation, resource) { Ok(()) } else { Err(error) }
    }

    fn authorize(&self, operation: Operation, resource: Resource<'_>, is_attempt: bool) -> bool {
        if self.auth.context.config.authorizer.is_none() {
            return true;
        }
        debug_assert!(
            permissions::is_required(self.api, operation, resource.kind),
            "{:?}: {operation:?} {resource:?}",
            self.api
        );
        let rule = self.matching_rule(operation, resource);
        if self.auth.context.config.audit_log.logs(rule.allows(), is_attempt) {
            self.audit(operation, resource, rule);
        }
        rule.allows()
    }

    fn matching_rule(&self, operation: Operation, resource: Resource<'_>) -> Rule {
        let Some(authorizer) = &self.auth.context.config.authorizer else { return Rule::DefaultAllow };
        if !self.auth.can_authorize(self.caller) {
            return Rule::DefaultDeny;
        }
        let identity = self.caller.identity.borrow();
        let requester = identity.at(self.caller.peer);
        authorizer.authorize(
            &self.caller.image(&self.auth.context).security.acls,
            requester,
            operation,
            resource,
        )
    }

    /// Whether the caller may perform the operation on at least one resource of this type.
    pub(crate) fn allow_any(&self, operation: Operation, kind: ResourceType) -> bool {
        let Some(authorizer) = &self.auth.context.config.authorizer else { return true };
        let identity = self.caller.identity.borrow();
        let requester = identity.at(self.caller.peer);
        authorizer.authorize_any(&self.auth.context.image.borrow().security.acls, requester, operation, kind)
    }

    /// Whether the caller may do everything: it is a super user, or there is no authorizer.
    pub(crate) fn is_unrestricted(&self) -> bool {
        self.auth.is_unrestricted(self.caller)
    }

    /// The caller's authorized operations on a resource, as the protocol's bit field.
    pub(crate) fn authorized_operations(&self, resource: Resource<'_>) -> i32 {
        let is_allowed = |operation: &&Operation| self.matching_rule(**operation, resource).allows();
        resource
            .kind
            .operations()
            .iter()
            .filter(is_allowed)
            .fold(0, |bits, operation| bits | 1 << operation.code())
    }

    /// Like [`Self::authorized_operations`], for the cluster; empty if the caller may not describe it.
    pub(crate) fn cluster_operations(&self) -> i32 {
        match self.allow(Operation::Describe, Resource::CLUSTER) {
            true => self.authorized_operations(Resource::CLUSTER),
            false => 0,
        }
    }
}

/// Kafka's error message for ACL requests when no authorizer is configured.
pub(crate) const NO_AUTHORIZER: &str = "No Authorizer is configured.";

/// Returns Kafka's message for an authorization error code.
pub(crate) fn denial_message(error: ErrorCode) -> Option<String> {
    let what = match error {
        ErrorCode::TOPIC_AUTHORIZATION_FAILED => "Topic",
        ErrorCode::GROUP_AUTHORIZATION_FAILED => "Group",
        ErrorCode::CLUSTER_AUTHORIZATION_FAILED => "Cluster",
        ErrorCode::TRANSACTIONAL_ID_AUTHORIZATION_FAILED => "Transactional Id",
        _ => return None,
    };
    Some(format!("{what} authorization failed."))
}

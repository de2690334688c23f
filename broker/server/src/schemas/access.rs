//! Maps the registry's permissions to ACLs on the topic resources `_schemas/<subject>` and `_schemas`.

use std::cell::RefCell;
use std::sync::Arc;

use cluster::access::{Acls, Authorizer, ClientIdentity, Operation, Resource, ResourceType, Rule};
use cluster::metadata::{Image, MetadataRecord};
use config::schema_registry::SCHEMAS_TOPIC;
use registry::Permission;

use crate::context::CoreContext;

/// The result of one authorization.
#[derive(PartialEq)]
pub(crate) struct Authorization {
    pub(crate) operation: Operation,
    /// The name of a topic resource.
    pub(crate) resource: String,
    pub(crate) rule: Rule,
}

/// A copy of the ACLs that can concern the registry, for the helper threads.
pub(super) struct RegistryAcls {
    authorizer: Authorizer,
    acls: Acls,
}

impl RegistryAcls {
    fn new(authorizer: Authorizer, all: &Acls) -> Self {
        let can_match =
            |name: &str| name == "*" || name.starts_with(SCHEMAS_TOPIC) || SCHEMAS_TOPIC.starts_with(name);
        let mut image = Image::new("");
        for acl in all
            .iter()
            .filter(|it| it.resource_type == ResourceType::Topic.code() && can_match(&it.resource_name))
        {
            image.apply(&MetadataRecord::AccessControlEntry(acl.clone()), 0).expect("an image had this ACL");
        }
        Self { authorizer, acls: image.security.acls }
    }

    pub(super) fn authorize(
        &self,
        requester: ClientIdentity<'_>,
        permission: Permission<'_>,
    ) -> Authorization {
        let operation = match permission.operation {
            registry::Operation::Read => Operation::Read,
            registry::Operation::Write => Operation::Write,
            registry::Operation::Delete => Operation::Delete,
            registry::Operation::DescribeConfig => Operation::DescribeConfigs,
            registry::Operation::AlterConfig => Operation::AlterConfigs,
        };
        let decide =
            |name: &str| self.authorizer.authorize(&self.acls, requester, operation, Resource::topic(name));
        let resource = match permission.subject {
            Some(subject) => format!("{SCHEMAS_TOPIC}/{subject}"),
            None => SCHEMAS_TOPIC.to_owned(),
        };
        let rule = match (decide(SCHEMAS_TOPIC), decide(&resource)) {
            // `allow.everyone.if.no.acl.found` must not open the subjects of a topic that has ACLs.
            (of_topic @ Rule::Denied { .. }, _) | (of_topic, Rule::DefaultAllow) => of_topic,
            (_, of_subject) => of_subject,
        };
        Authorization { operation, resource, rule }
    }
}

/// Makes the copy on first use after each change.
#[derive(Default)]
pub(super) struct AclCache(RefCell<Option<Arc<RegistryAcls>>>);

impl AclCache {
    /// Returns `None` if there is no authorizer.
    pub(super) fn get(&self, context: &CoreContext) -> Option<Arc<RegistryAcls>> {
        let authorizer = context.config.authorizer.as_ref()?;
        let copy = || Arc::new(RegistryAcls::new(authorizer.clone(), &context.image.borrow().security.acls));
        Some(self.0.borrow_mut().get_or_insert_with(copy).clone())
    }

    pub(super) fn on_metadata_record(&self, record: &MetadataRecord) {
        use MetadataRecord::{AccessControlEntry, EndTransaction, RemoveAccessControlEntry};
        if matches!(record, AccessControlEntry(_) | RemoveAccessControlEntry(_) | EndTransaction(_)) {
            self.0.take();
        }
    }
}

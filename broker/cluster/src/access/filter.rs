//! The ACL filter of DescribeAcls and DeleteAcls.

use protocol::messages::AccessControlEntryRecord;
use protocol::messages::DescribeAclsRequest;
use protocol::messages::delete_acls_request::DeleteAclsFilter;

use super::codes::{ANY, MATCH, Operation, PatternType, PermissionType, ResourceType, WILDCARD};

/// A null string or `ANY` matches everything. `MATCH` selects every pattern that applies to the named
/// resource.
#[derive(Clone, Debug, PartialEq)]
pub struct AclFilter(DeleteAclsFilter);

impl AclFilter {
    /// Kafka validates the resource pattern separately from the entry.
    pub(crate) fn has_known_pattern(&self) -> bool {
        let is_pattern = matches!(self.0.pattern_type_filter, ANY | MATCH)
            || PatternType::from_code(self.0.pattern_type_filter).is_some();
        is_pattern
            && (self.0.resource_type_filter == ANY
                || ResourceType::from_code(self.0.resource_type_filter).is_some())
    }

    pub(crate) fn has_known_entry(&self) -> bool {
        (self.0.operation == ANY || Operation::from_code(self.0.operation).is_some())
            && (self.0.permission_type == ANY || PermissionType::from_code(self.0.permission_type).is_some())
    }

    pub fn matches(&self, acl: &AccessControlEntryRecord) -> bool {
        let is = |wanted: i8, it: i8| wanted == ANY || wanted == it;
        let is_text = |wanted: &Option<String>, it: &str| wanted.as_deref().is_none_or(|wanted| wanted == it);
        is(self.0.resource_type_filter, acl.resource_type)
            && is(self.0.operation, acl.operation)
            && is(self.0.permission_type, acl.permission_type)
            && is_text(&self.0.principal_filter, &acl.principal)
            && is_text(&self.0.host_filter, &acl.host)
            && self.matches_pattern(acl)
    }

    fn matches_pattern(&self, acl: &AccessControlEntryRecord) -> bool {
        let name = &*acl.resource_name;
        let (wanted, kind) =
            (self.0.resource_name_filter.as_deref(), PatternType::from_code(acl.pattern_type));
        match (self.0.pattern_type_filter, wanted) {
            (ANY | MATCH, None) => true,
            (ANY, Some(wanted)) => wanted == name,
            (MATCH, Some(wanted)) => match kind {
                Some(PatternType::Literal) => name == wanted || name == WILDCARD,
                Some(PatternType::Prefixed) => wanted.starts_with(name),
                None => false,
            },
            (exact, wanted) => exact == acl.pattern_type && wanted.is_none_or(|wanted| wanted == name),
        }
    }
}

impl From<DescribeAclsRequest> for AclFilter {
    fn from(request: DescribeAclsRequest) -> Self {
        Self(DeleteAclsFilter {
            resource_type_filter: request.resource_type_filter,
            resource_name_filter: request.resource_name_filter,
            pattern_type_filter: request.pattern_type_filter,
            principal_filter: request.principal_filter,
            host_filter: request.host_filter,
            operation: request.operation,
            permission_type: request.permission_type,
        })
    }
}

impl From<DeleteAclsFilter> for AclFilter {
    fn from(request: DeleteAclsFilter) -> Self {
        Self(request)
    }
}

//! DeleteAcls: removes the ACLs that match the filters.

use std::collections::BTreeSet;

use protocol::error_code::ErrorCode;
use protocol::messages::delete_acls_response::{DeleteAclsFilterResult, DeleteAclsMatchingAcl};
use protocol::messages::{
    AccessControlEntryRecord, DeleteAclsRequest, DeleteAclsResponse, RemoveAccessControlEntryRecord,
};

use super::{ApiError, Controller, RECORDS_MAX};
use crate::access::AclFilter;
use crate::machine::Decision;
use crate::metadata::MetadataRecord;

impl Controller {
    /// Each filter's result lists all its matches, including those that another filter also matched.
    pub(crate) fn delete_acls(
        &self,
        request: DeleteAclsRequest,
    ) -> Decision<MetadataRecord, DeleteAclsResponse> {
        let mut removed = BTreeSet::new();
        let filter_results = request.filters.into_iter().map(|filter| {
            let matched = self.matching_acls(&filter.into())?;
            let ids: BTreeSet<_> =
                matched.iter().map(|acl| acl.id).filter(|id| !removed.contains(id)).collect();
            if removed.len() + ids.len() > RECORDS_MAX {
                let message =
                    format!("Cannot remove more than {RECORDS_MAX} acls in a single delete operation.");
                return Err(ApiError::new(ErrorCode::POLICY_VIOLATION, message));
            }
            removed.extend(ids);
            Ok(matched)
        });
        let filter_results = filter_results.map(result).collect();
        let remove = |id| MetadataRecord::RemoveAccessControlEntry(RemoveAccessControlEntryRecord { id });
        Decision {
            records: removed.into_iter().map(remove).collect(),
            reply: DeleteAclsResponse { filter_results, ..DeleteAclsResponse::default() },
        }
    }

    fn matching_acls(&self, filter: &AclFilter) -> Result<Vec<&AccessControlEntryRecord>, ApiError> {
        let unknown = |message| Err(ApiError::new(ErrorCode::INVALID_REQUEST, message));
        if !filter.has_known_pattern() {
            return unknown("Unknown patternFilter.");
        }
        if !filter.has_known_entry() {
            return unknown("Unknown entryFilter.");
        }
        Ok(self.image.security.acls.iter().filter(|acl| filter.matches(acl)).collect())
    }
}

fn result(matched: Result<Vec<&AccessControlEntryRecord>, ApiError>) -> DeleteAclsFilterResult {
    let matching = |acl: &AccessControlEntryRecord| DeleteAclsMatchingAcl {
        error_code: 0,
        error_message: None,
        resource_type: acl.resource_type,
        resource_name: acl.resource_name.clone(),
        pattern_type: acl.pattern_type,
        principal: acl.principal.clone(),
        host: acl.host.clone(),
        operation: acl.operation,
        permission_type: acl.permission_type,
    };
    match matched {
        Ok(matched) => DeleteAclsFilterResult {
            error_code: 0,
            error_message: None,
            matching_acls: matched.into_iter().map(matching).collect(),
        },
        Err(ApiError { code, message }) => {
            DeleteAclsFilterResult { error_code: code.0, error_message: message, matching_acls: Vec::new() }
        }
    }
}

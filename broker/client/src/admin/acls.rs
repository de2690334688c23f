//! The DescribeAcls, CreateAcls and DeleteAcls requests.

use cluster::access::ANY;
use protocol::messages::create_acls_request::AclCreation;
use protocol::messages::delete_acls_request::DeleteAclsFilter;
use protocol::messages::delete_acls_response::DeleteAclsFilterResult;
use protocol::messages::{
    AccessControlEntryRecord, CreateAclsRequest, CreateAclsResponse, DeleteAclsRequest, DeleteAclsResponse,
    DescribeAclsRequest, DescribeAclsResponse,
};

use super::Target;
use crate::Client;
use crate::error::ClientError;

/// The highest version of the ACL APIs that this code was written for.
const VERSION: i16 = 3;

/// A deleted ACL, or why it was not deleted.
pub type Deletion = Result<AccessControlEntryRecord, ClientError>;

/// Returns a filter that matches every ACL.
pub fn any_acl() -> DeleteAclsFilter {
    DeleteAclsFilter {
        resource_type_filter: ANY,
        resource_name_filter: None,
        pattern_type_filter: ANY,
        principal_filter: None,
        host_filter: None,
        operation: ANY,
        permission_type: ANY,
    }
}

impl Client {
    pub fn acls(&mut self, filter: &DeleteAclsFilter) -> Result<Vec<AccessControlEntryRecord>, ClientError> {
        let request = DescribeAclsRequest {
            resource_type_filter: filter.resource_type_filter,
            resource_name_filter: filter.resource_name_filter.clone(),
            pattern_type_filter: filter.pattern_type_filter,
            principal_filter: filter.principal_filter.clone(),
            host_filter: filter.host_filter.clone(),
            operation: filter.operation,
            permission_type: filter.permission_type,
        };
        let response: DescribeAclsResponse = self.request(Target::Any, &request, VERSION)?;
        let what = || "cannot list ACLs".to_owned();
        ClientError::check(response.error_code, response.error_message.as_deref(), what)?;
        let acls = response.resources.into_iter().flat_map(|resource| {
            let (resource_type, pattern_type) = (resource.resource_type, resource.pattern_type);
            let name = resource.resource_name;
            resource.acls.into_iter().map(move |acl| AccessControlEntryRecord {
                resource_type,
                resource_name: name.clone(),
                pattern_type,
                principal: acl.principal,
                host: acl.host,
                operation: acl.operation,
                permission_type: acl.permission_type,
                ..AccessControlEntryRecord::default()
            })
        });
        Ok(acls.collect())
    }

    /// Returns one result per ACL.
    pub fn create_acls(
        &mut self,
        creations: &[AclCreation],
    ) -> Result<Vec<Result<(), ClientError>>, ClientError> {
        let request = CreateAclsRequest { creations: creations.to_vec() };
        let response: CreateAclsResponse = self.request(Target::Any, &request, VERSION)?;
        let outcome =
            |(creation, it): (&AclCreation, &protocol::messages::create_acls_response::AclCreationResult)| {
                let what = || format!("cannot create the ACL of {}", creation.principal);
                ClientError::check(it.error_code, it.error_message.as_deref(), what)
            };
        Ok(creations.iter().zip(&response.results).map(outcome).collect())
    }

    /// Returns, for each filter, the outcome for each ACL that matched it, or the error of the filter.
    pub fn delete_acls(&mut self, filters: Vec<DeleteAclsFilter>) -> Result<Vec<Vec<Deletion>>, ClientError> {
        let response: DeleteAclsResponse =
            self.request(Target::Any, &DeleteAclsRequest { filters }, VERSION)?;
        Ok(response.filter_results.into_iter().map(deletions).collect())
    }
}

fn deletions(result: DeleteAclsFilterResult) -> Vec<Deletion> {
    let what = || "cannot delete ACLs".to_owned();
    if let Err(error) = ClientError::check(result.error_code, result.error_message.as_deref(), what) {
        return vec![Err(error)];
    }
    let deletions = result.matching_acls.into_iter().map(|acl| {
        let what = || format!("cannot delete the ACL of {} on {}", acl.principal, acl.resource_name);
        ClientError::check(acl.error_code, acl.error_message.as_deref(), what)?;
        Ok(AccessControlEntryRecord {
            resource_type: acl.resource_type,
            resource_name: acl.resource_name,
            pattern_type: acl.pattern_type,
            principal: acl.principal,
            host: acl.host,
            operation: acl.operation,
            permission_type: acl.permission_type,
            ..AccessControlEntryRecord::default()
        })
    });
    deletions.collect()
}

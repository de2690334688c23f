//! CreateAcls: validates and adds ACL bindings.

use std::collections::BTreeSet;

use protocol::error_code::ErrorCode;
use protocol::ids::Uuid;
use protocol::messages::create_acls_request::AclCreation;
use protocol::messages::create_acls_response::AclCreationResult;
use protocol::messages::{AccessControlEntryRecord, CreateAclsRequest, CreateAclsResponse};

use super::{ApiError, Controller, RECORDS_MAX, TOO_MANY_RECORDS};
use crate::access::{CLUSTER_NAME, Network, Operation, PatternType, PermissionType, ResourceType, WILDCARD};
use crate::machine::Decision;
use crate::metadata::{MetadataRecord, NETWORKS_SINCE};

#[derive(Clone, Debug)]
pub struct CreateAcls {
    pub request: CreateAclsRequest,
    /// A new random id for each creation.
    pub ids: Vec<Uuid>,
}

impl Controller {
    /// An ACL that already exists is skipped without an error.
    pub(crate) fn create_acls(&self, command: &CreateAcls) -> Decision<MetadataRecord, CreateAclsResponse> {
        let (mut records, mut results) = (Vec::new(), Vec::new());
        let mut seen = BTreeSet::new();
        for (creation, id) in command.request.creations.iter().zip(&command.ids) {
            let rejected = self.check_acl(creation).err();
            if rejected.is_none() {
                let record = record(creation, Uuid::ZERO);
                if !self.image.security.acls.contains_equivalent(&record) && seen.insert(identity(creation)) {
                    records.push(MetadataRecord::AccessControlEntry(AccessControlEntryRecord {
                        id: *id,
                        ..record
                    }));
                }
            }
            results.push(rejected);
        }
        if records.len() > RECORDS_MAX {
            records.clear();
            let rejected = || Some(ApiError::new(ErrorCode::POLICY_VIOLATION, TOO_MANY_RECORDS));
            results.iter_mut().for_each(|result| *result = rejected());
        }
        let results = results.into_iter().map(result).collect();
        Decision { records, reply: CreateAclsResponse { results, ..CreateAclsResponse::default() } }
    }

    fn check_acl(&self, creation: &AclCreation) -> Result<(), ApiError> {
        let invalid = |message: String| Err(ApiError::new(ErrorCode::INVALID_REQUEST, message));
        let resource_type = ResourceType::from_code(creation.resource_type);
        if resource_type == Some(ResourceType::Cluster) && creation.resource_name != CLUSTER_NAME {
            return invalid(format!("The only valid name for the CLUSTER resource is {CLUSTER_NAME}"));
        }
        if creation.resource_name.is_empty() {
            return invalid("Invalid empty resource name".to_owned());
        }
        let unknown = [
            ("resourceType", resource_type.is_none()),
            ("patternType", PatternType::from_code(creation.resource_pattern_type).is_none()),
            ("operation", Operation::from_code(creation.operation).is_none()),
            ("permissionType", PermissionType::from_code(creation.permission_type).is_none()),
        ];
        if let Some((what, _)) = unknown.iter().find(|(_, is_unknown)| *is_unknown) {
            return invalid(format!("Invalid {what} UNKNOWN"));
        }
        if !creation.principal.contains(':') {
            return invalid(format!(
                "Could not parse principal from `{}` (no colon is present separating the principal type from the \
                 principal name)",
                creation.principal
            ));
        }
        self.check_host(&creation.host)
    }

    fn check_host(&self, host: &str) -> Result<(), ApiError> {
        let invalid = |message: String| Err(ApiError::new(ErrorCode::INVALID_REQUEST, message));
        if host.is_empty() {
            return invalid("Host pattern cannot be null or empty".to_owned());
        }
        if host == WILDCARD || !host.contains('/') {
            return Ok(());
        }
        if self.image.metadata_version() < NETWORKS_SINCE {
            let message = "CIDR-based ACL host patterns require metadata version 4.4-IV1 or higher.";
            return Err(ApiError::new(ErrorCode::UNSUPPORTED_VERSION, message));
        }
        match Network::parse(host) {
            Ok(_) => Ok(()),
            Err(reason) => invalid(format!("Invalid CIDR notation '{host}': {reason}")),
        }
    }
}

fn record(creation: &AclCreation, id: Uuid) -> AccessControlEntryRecord {
    AccessControlEntryRecord {
        id,
        resource_type: creation.resource_type,
        resource_name: creation.resource_name.clone(),
        pattern_type: creation.resource_pattern_type,
        principal: creation.principal.clone(),
        host: creation.host.clone(),
        operation: creation.operation,
        permission_type: creation.permission_type,
    }
}

/// The fields that distinguish one ACL from another.
fn identity(creation: &AclCreation) -> ([i8; 4], [&str; 3]) {
    let codes = [
        creation.resource_type,
        creation.resource_pattern_type,
        creation.operation,
        creation.permission_type,
    ];
    (codes, [&creation.resource_name, &creation.principal, &creation.host])
}

fn result(rejected: Option<ApiError>) -> AclCreationResult {
    match rejected {
        // Kafka: on success the message is empty, not null.
        None => AclCreationResult::default(),
        Some(ApiError { code, message }) => AclCreationResult { error_code: code.0, error_message: message },
    }
}

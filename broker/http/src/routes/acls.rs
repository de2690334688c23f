//! ACLs. Their enumerations have Kafka's names, in any case.

use client::admin::acls::any_acl;
use cluster::access::{Operation, PatternType, PermissionType, ResourceType, WILDCARD};
use protocol::messages::AccessControlEntryRecord;
use protocol::messages::create_acls_request::AclCreation;
use protocol::messages::delete_acls_request::DeleteAclsFilter;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::caller::Caller;
use crate::error::ApiError;
use crate::page::{Page, Paging, SortKey};
use crate::route::{Empty, Route};

const SORT_KEYS: &[SortKey<Acl>] = &[
    ("principal", |a, b| a.principal.cmp(&b.principal)),
    ("resource_type", |a, b| a.resource_type.cmp(&b.resource_type)),
    ("resource_name", |a, b| a.resource_name.cmp(&b.resource_name)),
    ("operation", |a, b| a.operation.cmp(&b.operation)),
    ("permission_type", |a, b| a.permission_type.cmp(&b.permission_type)),
    ("host", |a, b| a.host.cmp(&b.host)),
];

pub(crate) fn routes() -> Vec<Route> {
    vec![
        Route::get("/v1/acls", "The ACLs; `q` searches principals and resource names", list),
        Route::post("/v1/acls", "Create an ACL", create),
        Route::delete("/v1/acls", "Delete the one ACL that has exactly these fields", delete),
    ]
}

#[derive(PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema)]
struct Acl {
    /// Such as `User:alice`, or `User:*` for all users.
    principal: String,
    /// `TOPIC`, `GROUP`, `CLUSTER`, `TRANSACTIONAL_ID`, `DELEGATION_TOKEN` or `USER`.
    resource_type: String,
    /// `*` for all resources of the type. The cluster is `kafka-cluster`.
    resource_name: String,
    /// `LITERAL` or `PREFIXED`.
    #[serde(default = "literal")]
    pattern_type: String,
    /// Such as `READ`, `WRITE`, `DESCRIBE_CONFIGS` or `ALL`.
    operation: String,
    /// `ALLOW` or `DENY`.
    permission_type: String,
    #[serde(default = "any_host")]
    host: String,
}

fn literal() -> String {
    PatternType::Literal.name().to_owned()
}

fn any_host() -> String {
    WILDCARD.to_owned()
}

fn list(caller: &mut Caller<'_>, paging: Paging) -> Result<Page<Acl>, ApiError> {
    let mut acls: Vec<Acl> =
        caller.client.retry(|it| it.acls(&any_acl()))?.into_iter().map(Acl::of).collect();
    acls.retain(|it| paging.matches(&it.principal) || paging.matches(&it.resource_name));
    acls.sort();
    paging.sort(&mut acls, SORT_KEYS)?;
    paging.page(acls)
}

fn create(caller: &mut Caller<'_>, acl: Acl) -> Result<Empty, ApiError> {
    caller.client.create_acls(&[acl.encode()?])?.into_iter().try_for_each(|result| result)?;
    Ok(Empty {})
}

fn delete(caller: &mut Caller<'_>, acl: Acl) -> Result<Empty, ApiError> {
    let acl = acl.encode()?;
    let filter = DeleteAclsFilter {
        resource_type_filter: acl.resource_type,
        resource_name_filter: Some(acl.resource_name),
        pattern_type_filter: acl.resource_pattern_type,
        principal_filter: Some(acl.principal),
        host_filter: Some(acl.host),
        operation: acl.operation,
        permission_type: acl.permission_type,
    };
    let deleted =
        caller.client.delete_acls(vec![filter])?.into_iter().flatten().collect::<Result<Vec<_>, _>>()?;
    if deleted.is_empty() { Err(ApiError::not_found("there is no such ACL")) } else { Ok(Empty {}) }
}

impl Acl {
    fn of(acl: AccessControlEntryRecord) -> Self {
        let name = |name: Option<&str>| name.unwrap_or("UNKNOWN").to_owned();
        Self {
            principal: acl.principal,
            resource_type: name(ResourceType::from_code(acl.resource_type).map(ResourceType::name)),
            resource_name: acl.resource_name,
            pattern_type: name(PatternType::from_code(acl.pattern_type).map(PatternType::name)),
            operation: name(Operation::from_code(acl.operation).map(Operation::name)),
            permission_type: name(PermissionType::from_code(acl.permission_type).map(PermissionType::name)),
            host: acl.host,
        }
    }

    /// The codes that only filters have are refused, so a deletion matches one ACL at most.
    fn encode(self) -> Result<AclCreation, ApiError> {
        let resource_type =
            parse("resource_type", &self.resource_type, ResourceType::ALL, ResourceType::name)?;
        let pattern_type = parse("pattern_type", &self.pattern_type, PatternType::ALL, PatternType::name)?;
        let operation = parse("operation", &self.operation, Operation::ALL, Operation::name)?;
        let permission =
            parse("permission_type", &self.permission_type, PermissionType::ALL, PermissionType::name)?;
        Ok(AclCreation {
            resource_type: resource_type.code(),
            resource_name: self.resource_name,
            resource_pattern_type: pattern_type.code(),
            principal: self.principal,
            host: self.host,
            operation: operation.code(),
            permission_type: permission.code(),
        })
    }
}

fn parse<T: Copy>(field: &str, text: &str, all: &[T], name: fn(T) -> &'static str) -> Result<T, ApiError> {
    all.iter().copied().find(|it| name(*it).eq_ignore_ascii_case(text)).ok_or_else(|| {
        let names: Vec<&str> = all.iter().copied().map(name).collect();
        ApiError::bad_request(format!("`{field}` must be one of {}", names.join(", ")))
    })
}

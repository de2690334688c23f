//! ACLs. They have no ids, so an ACL's URL is the search that finds only it.

use std::collections::BTreeMap;

use cluster::access::{ANY, MATCH, Operation, PatternType, PermissionType, ResourceType};
use protocol::error_code::ErrorCode;
use protocol::messages::AccessControlEntryRecord;
use protocol::messages::create_acls_request::AclCreation;
use protocol::messages::delete_acls_request::DeleteAclsFilter;
use serde::Deserialize;

use super::object::{Location, Object, Reply};
use super::request::Request;
use crate::rest::error::RestError;
use crate::rest::media::percent_encode;

/// An ACL in a body, or a filter in a query. A misspelled parameter must not widen a deletion.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Fields {
    resource_type: Option<String>,
    resource_name: Option<String>,
    pattern_type: Option<String>,
    principal: Option<String>,
    host: Option<String>,
    operation: Option<String>,
    permission: Option<String>,
}

#[derive(Deserialize)]
struct Batch {
    data: Vec<Fields>,
}

pub(super) fn select(request: &mut Request<'_, '_>) -> Result<Vec<Object>, RestError> {
    let filter = request.call.query::<Fields>()?.into_filter()?;
    let mut acls = match request.caller.client.retry(|it| it.acls(&filter)) {
        Err(error) if error.code() == Some(ErrorCode::SECURITY_DISABLED) => Vec::new(),
        acls => acls?,
    };
    acls.sort_by(|a, b| names(a).cmp(&names(b)));
    Ok(acls.iter().map(|it| describe(&request.cluster, it)).collect())
}

pub(super) fn create(request: &mut Request<'_, '_>) -> Result<Reply, RestError> {
    let acl = request.body::<Fields>()?.into_acl()?;
    let at = locate(&request.cluster, &acl);
    Ok(store(request, vec![acl])?.created(at))
}

pub(super) fn create_batch(request: &mut Request<'_, '_>) -> Result<Reply, RestError> {
    let acls = request.body::<Batch>()?.data.into_iter().map(Fields::into_acl).collect::<Result<_, _>>()?;
    store(request, acls)
}

pub(super) fn delete(request: &mut Request<'_, '_>) -> Result<Reply, RestError> {
    let fields: Fields = request.call.query()?;
    if [&fields.resource_type, &fields.pattern_type, &fields.operation, &fields.permission].contains(&&None) {
        let why =
            "`resource_type`, `pattern_type`, `operation` and `permission` are required; each may be ANY";
        return Err(RestError::bad_request(why));
    }
    // An unset variable in a script must not delete everybody's ACLs.
    if [&fields.resource_name, &fields.principal, &fields.host].iter().any(|it| it.as_deref() == Some("")) {
        let why = "`resource_name`, `principal` and `host` must not be empty; leave one out to match any";
        return Err(RestError::bad_request(why));
    }
    let mut deleted = Vec::new();
    for acl in request.caller.client.delete_acls(vec![fields.into_filter()?])?.into_iter().flatten() {
        deleted.push(describe(&request.cluster, &acl?));
    }
    Ok(Reply::of(&BTreeMap::from([("data", deleted)])))
}

fn store(request: &mut Request<'_, '_>, acls: Vec<AccessControlEntryRecord>) -> Result<Reply, RestError> {
    let creation = |acl: AccessControlEntryRecord| AclCreation {
        resource_type: acl.resource_type,
        resource_name: acl.resource_name,
        resource_pattern_type: acl.pattern_type,
        principal: acl.principal,
        host: acl.host,
        operation: acl.operation,
        permission_type: acl.permission_type,
    };
    let creations: Vec<_> = acls.into_iter().map(creation).collect();
    request.caller.client.create_acls(&creations)?.into_iter().try_for_each(|result| result)?;
    Ok(Reply::NO_CONTENT)
}

fn describe(cluster: &Location, acl: &AccessControlEntryRecord) -> Object {
    locate(cluster, acl).object("KafkaAcl", names(acl).into_iter().collect())
}

fn locate(cluster: &Location, acl: &AccessControlEntryRecord) -> Location {
    let query = names(acl).map(|(field, value)| format!("{field}={}", percent_encode(value))).join("&");
    cluster.child(&format!("acls?{query}"), "acl")
}

fn names(acl: &AccessControlEntryRecord) -> [(&'static str, &str); 7] {
    const UNKNOWN: &str = "UNKNOWN";
    [
        ("resource_type", ResourceType::from_code(acl.resource_type).map_or(UNKNOWN, ResourceType::name)),
        ("resource_name", &acl.resource_name),
        ("pattern_type", PatternType::from_code(acl.pattern_type).map_or(UNKNOWN, PatternType::name)),
        ("principal", &acl.principal),
        ("host", &acl.host),
        ("operation", Operation::from_code(acl.operation).map_or(UNKNOWN, Operation::name)),
        ("permission", PermissionType::from_code(acl.permission_type).map_or(UNKNOWN, PermissionType::name)),
    ]
}

impl Fields {
    fn into_filter(self) -> Result<DeleteAclsFilter, RestError> {
        let resource_types = ResourceType::ALL.iter().map(|it| (it.name(), it.code()));
        let pattern_types =
            PatternType::ALL.iter().map(|it| (it.name(), it.code())).chain([("MATCH", MATCH)]);
        let operations = Operation::ALL.iter().map(|it| (it.name(), it.code()));
        let permissions = PermissionType::ALL.iter().map(|it| (it.name(), it.code()));
        Ok(DeleteAclsFilter {
            resource_type_filter: code("resource_type", self.resource_type, resource_types.collect())?,
            resource_name_filter: self.resource_name.filter(|it| !it.is_empty()),
            pattern_type_filter: code("pattern_type", self.pattern_type, pattern_types.collect())?,
            principal_filter: self.principal.filter(|it| !it.is_empty()),
            host_filter: self.host.filter(|it| !it.is_empty()),
            operation: code("operation", self.operation, operations.collect())?,
            permission_type: code("permission", self.permission, permissions.collect())?,
        })
    }

    fn into_acl(self) -> Result<AccessControlEntryRecord, RestError> {
        let exact = |filter: DeleteAclsFilter| {
            Some(AccessControlEntryRecord {
                resource_type: ResourceType::from_code(filter.resource_type_filter)?.code(),
                resource_name: filter.resource_name_filter?,
                pattern_type: PatternType::from_code(filter.pattern_type_filter)?.code(),
                principal: filter.principal_filter?,
                host: filter.host_filter?,
                operation: Operation::from_code(filter.operation)?.code(),
                permission_type: PermissionType::from_code(filter.permission_type)?.code(),
                ..Default::default()
            })
        };
        let why = "an ACL needs `resource_type`, `resource_name`, `pattern_type`, `principal`, `host`, \
                   `operation` and `permission`, and none may be ANY or MATCH";
        exact(self.into_filter()?).ok_or_else(|| RestError::bad_request(why))
    }
}

fn code(field: &str, text: Option<String>, mut known: Vec<(&str, i8)>) -> Result<i8, RestError> {
    let Some(text) = text else { return Ok(ANY) };
    known.push(("ANY", ANY));
    known.iter().find(|(name, _)| name.eq_ignore_ascii_case(&text)).map(|(_, code)| *code).ok_or_else(|| {
        let names: Vec<&str> = known.iter().map(|(name, _)| *name).collect();
        RestError::bad_request(format!("`{field}` must be one of {}", names.join(", ")))
    })
}

//! Reads by id or GUID. The caller needs to read one of the schema's subjects, and learns of no others.

use std::collections::BTreeSet;

use schema::framing::SchemaId;
use serde_json::json;

use super::call::Call;
use super::view::{self, View};
use crate::permission::Operation;
use crate::request::{IdRoute, Request, Route};
use crate::response::{Code, Response, Result};
use crate::state::Registry;
use crate::subject::Subject;

pub(super) fn get(call: &Call<'_>, id: SchemaId, route: IdRoute) -> Result {
    let versions = &call.registry.versions;
    let preferred = match id {
        SchemaId::Number(number) => locate(call.registry, call.request, number),
        SchemaId::Guid(_) => Subject::global(),
    };
    let context = preferred.context();
    let readable =
        |scope| versions.with_id(id, scope).filter(|it| call.environment.may_read(&it.key.subject));
    let best = |scope| readable(scope).find(|it| !it.is_deleted).or_else(|| readable(scope).next());
    let version =
        best(&preferred).or_else(|| best(&context)).or_else(|| versions.with_id(id, &context).next());
    let version = version.ok_or_else(|| Code::SchemaNotFound.with(format!("Schema {id} not found")))?;
    call.environment.require_on(Operation::Read.on(&version.key.subject), &format!("schema {id}"))?;

    let listed = readable(&context).filter(|it| call.request.query.selects(it.is_deleted));
    match route {
        IdRoute::Schema => {
            let view = View { id: None, ..view::of(call, version)? };
            let max_id = call.flag("fetchMaxId").then(|| call.registry.context(&context).id_max);
            Ok(Response::json(&match id {
                SchemaId::Number(_) => View { max_id, ..view },
                SchemaId::Guid(_) => View { subject: None, version: None, ..view },
            }))
        }
        IdRoute::Text => view::text(call, version),
        IdRoute::Subjects => call.list(listed.map(|it| &it.key.subject).collect::<BTreeSet<_>>()),
        IdRoute::Versions => call.list(listed.map(|it| &it.key)),
        IdRoute::Ids => {
            let ids: BTreeSet<_> =
                readable(&context).map(|it| (it.key.subject.context_name(), it.id)).collect();
            call.list(ids.iter().map(|(context, id)| json!({"context": context, "id": id})))
        }
    }
}

/// Whether a later record could move the requested id to another context, by adding it to a namesake there.
pub(super) fn is_ambiguous(registry: &Registry, request: &Request) -> bool {
    let Route::Id(SchemaId::Number(id), _) = request.route else { return false };
    let subject = locate(registry, request, id);
    !subject.is_qualified() && registry.versions.first_with_id(id, &subject).is_none()
}

/// Interprets the parameter `subject`, which selects the id's context. An unqualified one is tried in all.
///
/// Permissions play no part here, so that an id names the same schema for every caller.
fn locate(registry: &Registry, request: &Request, id: i32) -> Subject {
    let name = request.query.get("subject").unwrap_or_default();
    let subject = request.resolve(name);
    let subject = registry.alias_target(&subject).unwrap_or(subject);
    if subject.context().is_global() {
        return Subject::default();
    }
    if subject.is_qualified() || subject.is_context() || name.starts_with(":.") || request.context.is_some() {
        return subject;
    }
    let mut namesakes = registry.contexts.keys().map(|context| context.resolve(subject.as_str()));
    namesakes.find(|it| registry.versions.first_with_id(id, it).is_some()).unwrap_or(subject)
}

//! Creates, lists and deletes associations.

use serde::Deserialize;
use serde_json::{Value, json};

use super::call::Call;
use super::candidate::{Candidate, SchemaBody};
use super::view::{self, View};
use super::{deletion, registration};
use crate::association::{Association, Lifecycle, Resource};
use crate::json::{nullable, variant};
use crate::permission::Operation;
use crate::record::Key;
use crate::request::{AssociationFilter, Route};
use crate::response::{Code, Response, Result};
use crate::transaction::Transaction;

#[derive(Deserialize)]
struct Body {
    #[serde(flatten)]
    resource: Resource,
    #[serde(default, deserialize_with = "nullable")]
    associations: Vec<Item>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Item {
    subject: Option<String>,
    association_type: Option<String>,
    lifecycle: Option<Lifecycle>,
    frozen: Option<bool>,
    schema: Option<SchemaBody>,
    normalize: Option<bool>,
}

pub(super) fn list(call: &Call<'_>, filter: &AssociationFilter) -> Result {
    call.list(matching(call, filter).filter(|it| call.environment.may_read(&it.subject)))
}

pub(super) fn put(call: &Call<'_>, transaction: &mut Transaction) -> Result {
    let Body { mut resource, associations } = call.parse_body()?;
    if let Route::UpdateAssociations(Some(id)) = &call.request.route {
        resource.id.clone_from(id);
    }
    if resource.kind.is_empty() {
        resource.kind = "topic".into();
    }
    if [&resource.name, &resource.namespace, &resource.id].iter().any(|it| it.is_empty()) {
        return Err(invalid("it needs a resourceName, a resourceNamespace and a resourceId"));
    }
    if !(1..=TYPES.len()).contains(&associations.len()) {
        return Err(invalid("a resource has one for its key, one for its value, or both"));
    }
    let items = associations.into_iter().map(|item| {
        let registry = &transaction.registry().clone();
        put_item(&Call { registry, ..*call }, transaction, &resource, item)
    });
    let mut response = json!(resource);
    response["associations"] = items.collect::<Result<_>>()?;
    discard_if_dry_run(call, transaction);
    Ok(Response::json(&response))
}

pub(super) fn delete(call: &Call<'_>, transaction: &mut Transaction, filter: &AssociationFilter) -> Result {
    for association in matching(call, filter) {
        let subject = &association.subject;
        let cascades = call.flag("cascadeLifecycle") && association.lifecycle == Lifecycle::Strong;
        let operation = if cascades { Operation::Delete } else { Operation::Write };
        call.environment.require_on(operation.on(subject), "an associated subject")?;
        call.require_writable(subject)?;
        transaction.remove(&Key::Association(association.key()));
        if cascades {
            deletion::purge(transaction, subject, &call.registry.versions.all(subject).collect::<Vec<_>>())?;
            deletion::remove_unused_settings(transaction, subject);
        }
    }
    discard_if_dry_run(call, transaction);
    Ok(Response::no_content())
}

fn matching<'a>(call: &'a Call<'a>, filter: &'a AssociationFilter) -> impl Iterator<Item = &'a Association> {
    let query = &call.request.query;
    let types: Vec<&str> = query.all("associationType").collect();
    call.registry.associations.values().filter(move |it| {
        let is_named = match filter {
            AssociationFilter::Subject(subject) => it.subject == *subject,
            AssociationFilter::ResourceId(id) => it.resource.id == *id,
            AssociationFilter::ResourceName { namespace, name } => {
                it.resource.name == *name && (namespace == "-" || it.resource.namespace == *namespace)
            }
        };
        is_named
            && (types.is_empty() || types.contains(&it.association_type.as_str()))
            && query.get("resourceType").is_none_or(|kind| kind == it.resource.kind)
            && query.get("lifecycle").is_none_or(|name| variant(name) == Some(it.lifecycle))
    })
}

fn put_item(
    call: &Call<'_>,
    transaction: &mut Transaction,
    resource: &Resource,
    item: Item,
) -> Result<Value> {
    let association = validate(call, resource, &item)?;
    let Association { subject, association_type, lifecycle, frozen, .. } = &association;
    let mut response = json!({"subject": subject, "associationType": association_type, "lifecycle": lifecycle, "frozen": frozen});
    if let Some(body) = item.schema {
        let candidate = Candidate::new(call, subject, body, item.normalize == Some(true))?;
        let version = registration::register(call, transaction, candidate)?;
        response["schema"] = json!(View { status: None, ..view::stored(&version) });
    } else {
        call.require_subject(subject, false)?;
    }
    transaction.put(&Key::Association(association.key()), &association);
    Ok(response)
}

fn validate(call: &Call<'_>, resource: &Resource, item: &Item) -> Result<Association> {
    let subject = call.request.resolve(item.subject.as_deref().unwrap_or_default());
    let kind = item.association_type.as_deref().unwrap_or("value");
    if subject.is_context() || !TYPES.contains(&kind) {
        return Err(invalid("it needs a subject, and its type must be key or value"));
    }
    call.environment.require(Operation::Write.on(&subject))?;
    let subject = call.follow_alias(&subject, Operation::Write)?;
    call.require_writable(&subject)?;
    let old = call
        .registry
        .associations
        .values()
        .find(|it| it.resource.id == resource.id && it.association_type == kind);
    let new = Association {
        subject: subject.clone(),
        resource: resource.clone(),
        association_type: kind.into(),
        lifecycle: item.lifecycle.or(old.map(|it| it.lifecycle)).unwrap_or_default(),
        frozen: item.frozen.or(old.map(|it| it.frozen)).unwrap_or_default(),
    };
    let is_update = matches!(call.request.route, Route::UpdateAssociations(_));
    if old.is_some_and(|old| *old != new && (!is_update || old.frozen || old.subject != subject)) {
        return Err(invalid("the resource already has another one of this type. Delete that first"));
    }
    let mut others = call.registry.associations_of(&subject).filter(|it| Some(*it) != old);
    if others.any(|it| [it.lifecycle, new.lifecycle].contains(&Lifecycle::Strong)) {
        return Err(invalid("a strong one must be the only one of its subject"));
    }
    if new.frozen && new.lifecycle == Lifecycle::Weak {
        return Err(invalid("only a strong one can be frozen"));
    }
    Ok(new)
}

fn discard_if_dry_run(call: &Call<'_>, transaction: &mut Transaction) {
    if call.flag("dryRun") {
        *transaction = Transaction::new(call.registry.clone());
    }
}

fn invalid(reason: &str) -> Response {
    Code::InvalidAssociation.with(format!("Invalid association: {reason}"))
}

const TYPES: [&str; 2] = ["key", "value"];

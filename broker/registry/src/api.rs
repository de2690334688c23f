//! Dispatches a request to its handler.

mod associations;
mod call;
mod candidate;
mod compatibility;
mod contexts;
mod deletion;
mod ids;
mod listing;
mod registration;
mod settings;
mod view;

use serde_json::json;

use self::call::Call;
use crate::permission::Environment;
use crate::record::Record;
use crate::request::{Request, Route, SubjectRoute, Verb};
use crate::response::{Response, Result};
use crate::state::Registry;
use crate::subject::Subject;
use crate::transaction::Transaction;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Decision {
    /// One batch, to be appended directly after the records of the snapshot that decided it.
    pub records: Vec<Record>,
    /// Valid once the records are committed.
    pub response: Response,
}

impl Registry {
    /// Authorizes and evaluates a request. This is too slow for a core, because it can parse schemas.
    pub fn decide(&self, request: &Request, body: &[u8], environment: &Environment<'_>) -> Decision {
        let call = Call { registry: self, request, body, environment };
        let mut transaction = Transaction::new(self.clone());
        let outcome = dispatch(&call, &mut transaction);
        // What a cancelled step has returned may have been taken for a result.
        let is_cancelled = environment.cancellation.is_cancelled();
        (if is_cancelled { Err(schema::Cancelled.into()) } else { outcome })
            .and_then(|response| Ok(Decision { records: transaction.finish()?, response }))
            .unwrap_or_else(|response| Decision { records: Vec::new(), response })
    }

    /// Whether a successful response from this snapshot is right even if the snapshot is outdated.
    pub fn can_serve_stale(&self, request: &Request) -> bool {
        request.is_immutable_read() && !ids::is_ambiguous(self, request)
    }
}

fn dispatch(call: &Call<'_>, transaction: &mut Transaction) -> Result {
    if let Some(permission) = call.request.permission() {
        call.environment.require(permission)?;
    }
    match &call.request.route {
        Route::Root => Ok(Response::json(&json!({}))),
        Route::Formats => Ok(Response::json(&["JSON", "PROTOBUF", "AVRO"])),
        Route::ClusterId => {
            let id = call.environment.cluster_id;
            let clusters = json!({"kafka-cluster": id, "schema-registry-cluster": "schema-registry"});
            Ok(Response::json(&json!({"id": "", "scope": {"path": [], "clusters": clusters}})))
        }
        Route::ServerVersion => {
            let build = concat!("millstream-", env!("CARGO_PKG_VERSION"));
            Ok(Response::json(&json!({"version": API_VERSION, "commitId": build})))
        }
        Route::Contexts => contexts::list(call),
        Route::DeleteContext(context) => contexts::delete(call, transaction, context),
        Route::Subjects => listing::subjects(call),
        Route::Subject(subject, route) => dispatch_subject(call, transaction, subject, *route),
        Route::Schemas => listing::schemas(call),
        Route::Id(id, route) => ids::get(call, *id, *route),
        Route::Config(scope, Verb::Get) => settings::get_config(call, scope),
        Route::Config(scope, Verb::Put) => settings::put_config(call, transaction, scope),
        Route::Config(scope, Verb::Delete) => settings::delete_config(call, transaction, scope),
        Route::Mode(scope, Verb::Get) => settings::get_mode(call, scope),
        Route::Mode(scope, Verb::Put) => settings::put_mode(call, transaction, scope),
        Route::Mode(scope, Verb::Delete) => settings::delete_mode(call, transaction, scope),
        Route::Associations(filter) => associations::list(call, filter),
        Route::CreateAssociations | Route::UpdateAssociations(_) => associations::put(call, transaction),
        Route::DeleteAssociations(filter) => associations::delete(call, transaction, filter),
    }
}

fn dispatch_subject(
    call: &Call<'_>,
    transaction: &mut Transaction,
    subject: &Subject,
    route: SubjectRoute,
) -> Result {
    let subject = &call.follow_alias(subject, route.operation())?;
    let select = |selector| call.select(subject, selector, call.flag("deleted"));
    match route {
        SubjectRoute::Register => registration::post(call, transaction, subject),
        SubjectRoute::Lookup => registration::lookup(call, subject),
        SubjectRoute::Check(selector) => compatibility::check(call, subject, selector),
        SubjectRoute::Versions => listing::versions(call, subject),
        SubjectRoute::Version(selector) => Ok(Response::json(&view::of(call, select(selector)?)?)),
        SubjectRoute::Text(selector) => view::text(call, select(selector)?),
        SubjectRoute::Referrers(selector) => listing::referrers(call, call.select(subject, selector, true)?),
        SubjectRoute::WithMetadata => listing::latest_with_metadata(call, subject),
        SubjectRoute::Delete => deletion::delete_subject(call, transaction, subject),
        SubjectRoute::DeleteVersion(selector) => {
            deletion::delete_version(call, transaction, subject, selector)
        }
    }
}

/// The release of Confluent Schema Registry whose API this is.
const API_VERSION: &str = "8.3.1";

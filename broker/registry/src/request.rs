//! Routes a request by its method and target.

use schema::framing::{Guid, SchemaId};

use crate::limits::TARGET_BYTES_MAX;
use crate::permission::{Operation, Permission};
use crate::query::{self, Query};
use crate::response::{Code, Response, Result};
use crate::subject::Subject;

/// A request without its body.
#[derive(Clone, Debug)]
pub struct Request {
    pub(crate) route: Route,
    /// The context of the path's `/contexts/{context}` prefix.
    pub(crate) context: Option<Subject>,
    pub(crate) query: Query,
}

#[derive(Clone, Debug)]
pub(crate) enum Route {
    Root,
    Formats,
    ClusterId,
    ServerVersion,
    Contexts,
    DeleteContext(Subject),
    Subjects,
    Subject(Subject, SubjectRoute),
    Schemas,
    Id(SchemaId, IdRoute),
    Config(Subject, Verb),
    Mode(Subject, Verb),
    Associations(AssociationFilter),
    CreateAssociations,
    UpdateAssociations(Option<String>),
    DeleteAssociations(AssociationFilter),
}

#[derive(Clone, Copy, Debug)]
pub(crate) enum SubjectRoute {
    Register,
    Lookup,
    Check(Option<Selector>),
    Versions,
    Version(Selector),
    Text(Selector),
    Referrers(Selector),
    WithMetadata,
    Delete,
    DeleteVersion(Selector),
}

#[derive(Clone, Copy, Debug)]
pub(crate) enum IdRoute {
    Schema,
    Text,
    Subjects,
    Versions,
    Ids,
}

#[derive(Clone, Copy, Debug)]
pub(crate) enum Verb {
    Get,
    Put,
    Delete,
}

#[derive(Clone, Copy, Debug)]
pub(crate) enum Selector {
    Latest,
    Number(i32),
}

#[derive(Clone, Debug)]
pub(crate) enum AssociationFilter {
    Subject(Subject),
    ResourceId(String),
    ResourceName { namespace: String, name: String },
}

impl Request {
    /// `target` is the percent-encoded path and query.
    pub fn parse(method: &str, target: &str) -> Result<Self, Response> {
        if target.len() > TARGET_BYTES_MAX {
            return Err(Code::TargetTooLong.with(format!("The URL exceeds {TARGET_BYTES_MAX} bytes")));
        }
        let (path, parameters) = target.split_once('?').unwrap_or((target, ""));
        let segments = path.trim_matches('/').split('/').map(query::decode).collect::<Result<Vec<_>>>()?;
        let segments: Vec<&str> = segments.iter().map(String::as_str).collect();
        let (context, path) = match segments.as_slice() {
            ["contexts", name, path @ ..] if !path.is_empty() => (Some(parse_context(name)?), path),
            path => (None, path),
        };
        let route = |method| route(method, path, &context.clone().unwrap_or_default());
        match route(if method == "HEAD" { "GET" } else { method })? {
            Some(route) => Ok(Self { route, context, query: Query::parse(parameters)? }),
            None if ["GET", "POST", "PUT", "DELETE"]
                .into_iter()
                .any(|it| matches!(route(it), Ok(Some(_)))) =>
            {
                Err(Code::MethodNotAllowed.with("HTTP 405 Method Not Allowed"))
            }
            None => Err(no_route()),
        }
    }

    /// Whether the decision can have records. A registration that matches an existing version has none.
    pub fn may_write(&self) -> bool {
        let operation = self.permission().map(|it| it.operation);
        matches!(self.route, Route::Subject(_, SubjectRoute::Register))
            || matches!(operation, Some(Operation::Delete | Operation::AlterConfig))
    }

    /// Whether this gets the schema for an id or GUID, which never changes.
    pub(crate) fn is_immutable_read(&self) -> bool {
        matches!(self.route, Route::Id(_, IdRoute::Schema | IdRoute::Text)) && !self.query.flag("fetchMaxId")
    }

    /// Whether it is an immutable read that parses no schema.
    pub fn is_quick(&self) -> bool {
        self.is_immutable_read() && self.query.get("format").is_none()
    }

    /// A permission without which the request fails. The decision checks it, and possibly others.
    pub fn permission(&self) -> Option<Permission<'_>> {
        Some(match &self.route {
            Route::Subject(subject, route) => route.operation().on(subject),
            Route::Config(scope, Verb::Get) | Route::Mode(scope, Verb::Get) => {
                Operation::DescribeConfig.on(scope)
            }
            Route::Config(scope, _) | Route::Mode(scope, _) => Operation::AlterConfig.on(scope),
            Route::DeleteContext(context) => Operation::Delete.on(context),
            // An association redirects the serializers of any topic.
            Route::CreateAssociations | Route::UpdateAssociations(_) | Route::DeleteAssociations(_) => {
                Permission { operation: Operation::AlterConfig, subject: None }
            }
            Route::Root | Route::Formats | Route::ClusterId | Route::ServerVersion => return None,
            // These depend on the subjects that are found.
            Route::Contexts | Route::Subjects | Route::Schemas | Route::Id(..) | Route::Associations(_) => {
                return None;
            }
        })
    }

    /// Interprets a subject from the query or the body.
    pub(crate) fn resolve(&self, name: &str) -> Subject {
        self.context.clone().unwrap_or_default().resolve(name)
    }
}

impl SubjectRoute {
    pub(crate) fn operation(self) -> Operation {
        match self {
            Self::Register | Self::Check(_) => Operation::Write,
            Self::Delete | Self::DeleteVersion(_) => Operation::Delete,
            Self::Lookup
            | Self::Versions
            | Self::Version(_)
            | Self::Text(_)
            | Self::Referrers(_)
            | Self::WithMetadata => Operation::Read,
        }
    }
}

fn route(method: &str, path: &[&str], context: &Subject) -> Result<Option<Route>> {
    Ok(Some(match (method, path) {
        ("GET" | "POST", [""]) => Route::Root,
        ("GET", ["v1", "metadata", "id"]) => Route::ClusterId,
        ("GET", ["v1", "metadata", "version"]) => Route::ServerVersion,
        ("GET", ["contexts"]) => Route::Contexts,
        ("DELETE", ["contexts", name]) => Route::DeleteContext(parse_context(name)?),
        ("GET", ["subjects"]) => Route::Subjects,
        (_, ["subjects", name, rest @ ..]) => {
            let Some(route) = subject_route(method, rest)? else { return Ok(None) };
            Route::Subject(parse_subject(context, name)?, route)
        }
        ("POST", ["compatibility", "subjects", name, "versions", rest @ ..]) if rest.len() <= 1 => {
            let version = rest.first().copied().map(parse_selector).transpose()?;
            Route::Subject(parse_subject(context, name)?, SubjectRoute::Check(version))
        }
        ("GET", ["schemas"]) => Route::Schemas,
        ("GET", ["schemas", "types"]) => Route::Formats,
        ("GET", ["schemas", "ids", id]) => Route::Id(parse_id(id)?, IdRoute::Schema),
        ("GET", ["schemas", "ids", id, "schema"]) => Route::Id(parse_id(id)?, IdRoute::Text),
        ("GET", ["schemas", "ids", id, "subjects"]) => Route::Id(parse_id(id)?, IdRoute::Subjects),
        ("GET", ["schemas", "ids", id, "versions"]) => Route::Id(parse_id(id)?, IdRoute::Versions),
        ("GET", ["schemas", "guids", guid]) => Route::Id(parse_guid(guid)?, IdRoute::Schema),
        ("GET", ["schemas", "guids", guid, "ids"]) => Route::Id(parse_guid(guid)?, IdRoute::Ids),
        (_, [setting @ ("config" | "mode"), rest @ ..]) if rest.len() <= 1 => {
            let verb = match method {
                "GET" => Verb::Get,
                "PUT" => Verb::Put,
                "DELETE" => Verb::Delete,
                _ => return Ok(None),
            };
            let scope = context.resolve(rest.first().unwrap_or(&""));
            if *setting == "config" { Route::Config(scope, verb) } else { Route::Mode(scope, verb) }
        }
        (_, ["associations", rest @ ..]) => return Ok(association_route(method, rest, context)),
        _ => return Ok(None),
    }))
}

fn subject_route(method: &str, path: &[&str]) -> Result<Option<SubjectRoute>> {
    Ok(Some(match (method, path) {
        ("POST", []) => SubjectRoute::Lookup,
        ("DELETE", []) => SubjectRoute::Delete,
        ("GET", ["metadata"]) => SubjectRoute::WithMetadata,
        ("GET", ["versions"]) => SubjectRoute::Versions,
        ("POST", ["versions"]) => SubjectRoute::Register,
        ("GET", ["versions", version]) => SubjectRoute::Version(parse_selector(version)?),
        ("DELETE", ["versions", version]) => SubjectRoute::DeleteVersion(parse_selector(version)?),
        ("GET", ["versions", version, "schema"]) => SubjectRoute::Text(parse_selector(version)?),
        ("GET", ["versions", version, "referencedby"]) => SubjectRoute::Referrers(parse_selector(version)?),
        _ => return Ok(None),
    }))
}

fn association_route(method: &str, path: &[&str], context: &Subject) -> Option<Route> {
    Some(match (method, path) {
        ("POST", []) => Route::CreateAssociations,
        ("PUT", []) => Route::UpdateAssociations(None),
        ("PUT", &["resources", id]) => Route::UpdateAssociations(Some(id.into())),
        ("DELETE", &["resources", id]) => Route::DeleteAssociations(AssociationFilter::ResourceId(id.into())),
        ("GET", &["resources", id]) => Route::Associations(AssociationFilter::ResourceId(id.into())),
        ("GET", &["resources", namespace, name]) => Route::Associations(AssociationFilter::ResourceName {
            namespace: namespace.into(),
            name: name.into(),
        }),
        ("GET", ["subjects", name]) => Route::Associations(AssociationFilter::Subject(context.resolve(name))),
        _ => return None,
    })
}

fn parse_context(name: &str) -> Result<Subject> {
    Subject::of_context(name).ok_or_else(|| Code::InvalidSubject.with("A context's name cannot contain ':'"))
}

fn parse_subject(context: &Subject, name: &str) -> Result<Subject> {
    let subject = Some(context.resolve(name)).filter(|it| !it.is_context());
    subject.ok_or_else(|| Code::InvalidSubject.with("The specified subject is not valid: it is empty"))
}

fn parse_selector(text: &str) -> Result<Selector> {
    match text.parse() {
        Ok(number @ 1..) => Ok(Selector::Number(number)),
        Ok(-1) => Ok(Selector::Latest),
        _ if text.eq_ignore_ascii_case("latest") => Ok(Selector::Latest),
        _ => Err(Code::InvalidVersion
            .with(format!("Version '{text}' is neither a positive number nor \"latest\""))),
    }
}

fn parse_id(text: &str) -> Result<SchemaId> {
    text.parse().map(SchemaId::Number).map_err(|_| no_route())
}

fn parse_guid(text: &str) -> Result<SchemaId> {
    Guid::parse(text).map(SchemaId::Guid).ok_or_else(|| Code::SchemaNotFound.with("Schema not found"))
}

fn no_route() -> Response {
    Code::NoRoute.with("HTTP 404 Not Found")
}

//! A route: a method and a path, a blocking handler, and the schemas that document it.
//!
//! A handler takes one struct of parameters. Its fields are filled by name from the path's `{segments}`, the
//! query and, for POST and PATCH, the JSON body. Doc comments on the fields of parameters and responses
//! become the descriptions in the OpenAPI file.

use axum::http::Method;
use schemars::generate::SchemaSettings;
use schemars::{JsonSchema, Schema, SchemaGenerator};
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::{Map, Value};

use crate::caller::Caller;
use crate::error::ApiError;
use crate::params::Fields;

pub(crate) type Handler<P, R> = fn(&mut Caller<'_>, P) -> Result<R, ApiError>;
pub(crate) type ErasedHandler =
    Box<dyn Fn(&mut Caller<'_>, Map<String, Value>) -> Result<Output, ApiError> + Send + Sync>;

pub(crate) struct Route {
    pub(crate) method: Method,
    pub(crate) path: &'static str,
    pub(crate) summary: &'static str,
    /// Whether the route changes anything, and so is refused while writes are disabled.
    pub(crate) is_write: bool,
    /// A boolean parameter that, if true, makes a write route change nothing.
    pub(crate) preview: Option<&'static str>,
    /// The response's array that `format=csv` returns, if the route has a `format` parameter.
    pub(crate) rows: &'static str,
    /// The schema of that array's items, if the response's schema omits it.
    row: Option<fn(&mut SchemaGenerator) -> Schema>,
    pub(crate) fields: Fields,
    /// `None` for a download.
    pub(crate) response: Option<fn(&mut SchemaGenerator) -> Schema>,
    pub(crate) action: Action,
}

pub(crate) enum Action {
    /// Runs on a worker, as the signed-in user.
    Call(ErasedHandler),
    ShowSession,
    StartSingleSignOn,
    SignIn,
    SignOut,
}

pub(crate) enum Output {
    Json(Vec<u8>),
    Download(Download),
}

/// Bytes that a browser saves to a file, and never displays.
pub(crate) struct Download {
    /// Characters other than ASCII letters, digits, `.`, `_` and `-` are replaced.
    pub(crate) file_name: String,
    pub(crate) bytes: Vec<u8>,
}

/// The parameters of a route that has none, or the response of one that has nothing to report.
#[derive(Serialize, serde::Deserialize, JsonSchema)]
pub(crate) struct Empty {}

pub(crate) trait Params: DeserializeOwned + JsonSchema + 'static {}
impl<T: DeserializeOwned + JsonSchema + 'static> Params for T {}

pub(crate) trait Response: Serialize + JsonSchema + 'static {}
impl<T: Serialize + JsonSchema + 'static> Response for T {}

impl Route {
    pub(crate) fn get<P: Params, R: Response>(path: Text, summary: Text, handler: Handler<P, R>) -> Self {
        Self::json(Method::GET, path, summary, handler)
    }

    pub(crate) fn post<P: Params, R: Response>(path: Text, summary: Text, handler: Handler<P, R>) -> Self {
        Self::json(Method::POST, path, summary, handler)
    }

    pub(crate) fn patch<P: Params, R: Response>(path: Text, summary: Text, handler: Handler<P, R>) -> Self {
        Self::json(Method::PATCH, path, summary, handler)
    }

    /// Its parameters are in the path and the query.
    pub(crate) fn delete<P: Params, R: Response>(path: Text, summary: Text, handler: Handler<P, R>) -> Self {
        Self::json(Method::DELETE, path, summary, handler)
    }

    /// A GET route whose response is a file.
    pub(crate) fn download<P: Params>(path: Text, summary: Text, handler: Handler<P, Download>) -> Self {
        let erased =
            move |caller: &mut Caller<'_>, params| handler(caller, parse(params)?).map(Output::Download);
        Self::new::<P>(Method::GET, path, summary, Action::Call(Box::new(erased)))
    }

    /// A route that the server implements itself, and that needs no user.
    pub(crate) fn of_session<P: Params, R: Response>(
        method: Method,
        path: Text,
        summary: Text,
        action: Action,
    ) -> Self {
        let response: fn(&mut SchemaGenerator) -> Schema = SchemaGenerator::subschema_for::<R>;
        Self { is_write: false, response: Some(response), ..Self::new::<P>(method, path, summary, action) }
    }

    /// Allows this write route while writes are disabled, if the boolean `parameter` is true.
    pub(crate) fn with_preview(self, parameter: Text) -> Self {
        assert!(self.fields.contains(parameter), "{} has no parameter {parameter}", self.path);
        Self { preview: Some(parameter), ..self }
    }

    /// Names the response's array that `format=csv` returns. The default is `items`.
    pub(crate) fn with_rows<R: Response>(self, rows: Text) -> Self {
        Self { rows, row: Some(SchemaGenerator::subschema_for::<R>), ..self }
    }

    /// The CSV columns that every row has, in order.
    pub(crate) fn columns(&self) -> Vec<String> {
        let settings = SchemaSettings::draft2020_12().for_serialize().with(|it| it.inline_subschemas = true);
        let schema = self.row.or(self.response).map(|it| it(&mut settings.into_generator()).to_value());
        let schema = schema.unwrap_or_default();
        let row = if self.row.is_some() { &schema } else { &schema["properties"][self.rows]["items"] };
        row["required"]
            .as_array()
            .into_iter()
            .flatten()
            .filter_map(Value::as_str)
            .map(str::to_owned)
            .collect()
    }

    pub(crate) fn has_body(&self) -> bool {
        [Method::POST, Method::PATCH].contains(&self.method)
    }

    fn json<P: Params, R: Response>(
        method: Method,
        path: Text,
        summary: Text,
        handler: Handler<P, R>,
    ) -> Self {
        let erased = move |caller: &mut Caller<'_>, params| {
            let response = handler(caller, parse(params)?)?;
            let json = serde_json::to_vec(&response);
            json.map(Output::Json).map_err(|error| ApiError::unavailable(error.to_string()))
        };
        let response: fn(&mut SchemaGenerator) -> Schema = SchemaGenerator::subschema_for::<R>;
        Self {
            response: Some(response),
            ..Self::new::<P>(method, path, summary, Action::Call(Box::new(erased)))
        }
    }

    fn new<P: Params>(method: Method, path: Text, summary: Text, action: Action) -> Self {
        let settings = SchemaSettings::draft2020_12().with(|it| it.inline_subschemas = true);
        let fields = Fields::of(settings.into_generator().subschema_for::<P>().as_value());
        let is_write = method != Method::GET;
        Self {
            method,
            path,
            summary,
            is_write,
            preview: None,
            rows: "items",
            row: None,
            fields,
            response: None,
            action,
        }
    }
}

type Text = &'static str;

fn parse<P: Params>(params: Map<String, Value>) -> Result<P, ApiError> {
    serde_json::from_value(Value::Object(params))
        .map_err(|error| ApiError::bad_request(format!("invalid parameters: {error}")))
}

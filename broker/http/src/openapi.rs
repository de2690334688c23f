//! Generates the OpenAPI 3.1 document from the routes.

use schemars::SchemaGenerator;
use schemars::generate::SchemaSettings;
use serde_json::{Map, Value, json};

use crate::error::ErrorBody;
use crate::guards::REQUEST_HEADER;
use crate::route::{Action, Route};

pub(crate) fn document(routes: &[Route]) -> String {
    let settings = SchemaSettings::draft2020_12().for_serialize();
    let mut schemas = settings.with(|it| it.definitions_path = "/components/schemas".into()).into_generator();
    let mut paths = json!({});
    for route in routes {
        paths[route.path][route.method.as_str().to_lowercase()] = operation(route, &mut schemas);
    }
    let error = json!({"application/json": {"schema": schemas.subschema_for::<ErrorBody>()}});
    let document = json!({
        "openapi": "3.1.0",
        "info": {
            "title": "Millstream HTTP API",
            "version": "1",
            "description": "Acts on the cluster as a Kafka client, with the caller's credentials. Operations \
                            marked `x-write` require the setting `console_writes`.",
        },
        "paths": paths,
        "security": [{"basic": []}, {"bearer": []}, {}],
        "components": {
            "schemas": schemas.take_definitions(true),
            "responses": {"Error": {"description": "The request failed", "content": error}},
            "securitySchemes": {
                "basic": {"type": "http", "scheme": "basic"},
                "bearer": {"type": "http", "scheme": "bearer"},
            },
        },
    });
    format!("{document:#}\n")
}

fn operation(route: &Route, schemas: &mut SchemaGenerator) -> Value {
    let mut content = match route.response {
        Some(schema) => json!({"application/json": {"schema": schema(schemas)}}),
        None => json!({"application/octet-stream": {}}),
    };
    if route.fields.contains("format") && route.response.is_some() {
        content["text/csv"] = json!({});
    }
    let words = route.path.split('/').skip(2).map(|it| it.replace('{', "by_").replace('}', ""));
    let mut operation = json!({
        "operationId": words.fold(route.method.as_str().to_lowercase(), |id, word| format!("{id}_{word}")),
        "summary": route.summary,
        "responses": {
            "200": {"description": "Success", "content": content},
            "default": {"$ref": "#/components/responses/Error"},
        },
    });
    add_parameters(route, &mut operation);
    if route.is_write {
        operation["x-write"] = true.into();
    }
    if !matches!(route.action, Action::Call(_)) {
        operation["security"] = json!([]);
    }
    operation
}

fn add_parameters(route: &Route, operation: &mut Value) {
    let (mut parameters, mut properties, mut required) = (Vec::new(), Map::new(), Vec::new());
    for (name, schema) in &route.fields.schemas {
        let is_in_path = route.path.contains(&format!("{{{name}}}"));
        let is_required = is_in_path || route.fields.required.contains(name);
        if route.has_body() && !is_in_path {
            properties.insert(name.clone(), schema.clone());
            required.extend(is_required.then_some(name));
            continue;
        }
        let mut schema = schema.clone();
        let description = schema.as_object_mut().and_then(|it| it.remove("description"));
        let location = if is_in_path { "path" } else { "query" };
        let mut parameter = json!({"name": name, "in": location, "required": is_required, "schema": schema});
        if let Some(description) = description {
            parameter["description"] = description;
        }
        parameters.push(parameter);
    }
    if route.method != "GET" {
        parameters.push(
            json!({"name": REQUEST_HEADER, "in": "header", "required": true, "schema": {"const": "1"}}),
        );
    }
    operation["parameters"] = parameters.into();
    if route.has_body() {
        let schema = json!({"type": "object", "properties": properties, "required": required});
        operation["requestBody"] = json!({"content": {"application/json": {"schema": schema}}});
    }
}

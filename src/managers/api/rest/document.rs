//! The OpenAPI document, generated from the table of routes. Schemas are derived from examples,
//! which the API's own code creates.

use axum::Extension;
use axum::response::Response;
use http::StatusCode;
use serde_json::{Map, Value, json};

use super::example;
use crate::context::json;
use crate::server::route_entry::{ApiRoute, ApiRouteTable};

pub(crate) const VERSION: &str = "3.1.0";

/// `GET /api/openapi.json`: returns the OpenAPI document of the REST API.
pub(crate) async fn serve(Extension(table): Extension<ApiRouteTable>) -> Response {
    json(StatusCode::OK, &document(table))
}

pub(super) fn routes(table: ApiRouteTable) -> impl Iterator<Item = &'static ApiRoute> {
    table.iter().filter(|route| !route.about.is_empty())
}

pub(super) fn document(table: ApiRouteTable) -> Value {
    let mut paths = Map::new();
    for route in routes(table) {
        let path = paths.entry(route.path()).or_insert_with(|| json!({}));
        path[route.method().to_ascii_lowercase()] = operation(route);
    }
    let failed = json!({
        "description": "An error message that says what went wrong and how to fix it",
        "content": content(&json!({ "code": "not-found", "message": "service web not found" })),
    });
    json!({
        "openapi": VERSION,
        "info": {
            "title": "swarm",
            "version": env!("CARGO_PKG_VERSION"),
            "description": "A REST API that is served next to the Docker Engine API on the same socket and \
                 manages the same objects. Numeric times and durations are in nanoseconds.",
        },
        "paths": paths,
        "components": { "responses": { "Error": failed } },
    })
}

fn operation(route: &ApiRoute) -> Value {
    let in_path = route.path().contains("{id}").then(|| {
        json!({ "name": "id", "in": "path", "required": true, "schema": {"type": "string"},
                "description": "A name, an ID or an ID prefix" })
    });
    let in_query = route.query.iter().map(|(name, about)| {
        json!({ "name": name, "in": "query", "schema": {"type": "string"}, "description": about })
    });
    let (body, example) = ((route.body)(), (route.response)());
    let mut response = json!({ "description": "Success" });
    if !example.is_null() {
        response["content"] = content(&example);
    }
    let mut operation = json!({
        "summary": route.about,
        "operationId": operation_id(route),
        "parameters": in_path.into_iter().chain(in_query).collect::<Vec<_>>(),
        "responses": { "2XX": response, "default": {"$ref": "#/components/responses/Error"} },
    });
    if !body.is_null() {
        operation["requestBody"] = json!({ "required": true, "content": content(&body) });
    }
    operation
}

/// The operation's name for generated clients, such as `getContainersId`.
fn operation_id(route: &ApiRoute) -> String {
    let words =
        route.path().split(|it: char| !it.is_ascii_alphanumeric()).filter(|it| *it != "api");
    words.fold(route.method().to_ascii_lowercase(), |name, word| {
        let (first, rest) = word.split_at(word.len().min(1));
        name + &first.to_ascii_uppercase() + rest
    })
}

fn content(example: &Value) -> Value {
    json!({ "application/json": { "schema": schema(example), "example": example } })
}

/// Derives an OpenAPI schema from an example JSON value. No field is marked as required, because responses omit empty
/// fields.
pub(super) fn schema(example: &Value) -> Value {
    match example {
        Value::Null => json!({}),
        Value::Bool(_) => json!({ "type": "boolean" }),
        Value::Number(it) if it.is_f64() => json!({ "type": "number" }),
        Value::Number(_) => json!({ "type": "integer" }),
        Value::String(_) => json!({ "type": "string" }),
        Value::Array(items) => {
            json!({ "type": "array", "items": items.first().map_or_else(|| json!({}), schema) })
        }
        Value::Object(members) => match members.get(example::ID) {
            Some(one) => json!({ "type": "object", "additionalProperties": schema(one) }),
            None => {
                let members = members.iter().map(|(name, it)| (name.clone(), member(name, it)));
                json!({ "type": "object", "properties": members.collect::<Map<_, _>>() })
            }
        },
    }
}

/// Derives the OpenAPI schema of one JSON field. `Labels` is a special case, because users choose its keys.
fn member(name: &str, example: &Value) -> Value {
    match name {
        "Labels" => json!({ "type": "object", "additionalProperties": {"type": "string"} }),
        _ => schema(example),
    }
}

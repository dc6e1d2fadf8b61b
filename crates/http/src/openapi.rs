//! The OpenAPI document. utoipa derives it from the handlers and their types; the route table adds paths and access levels.

mod examples;
mod page;
mod subjects;
mod types;

use std::sync::LazyLock;

use bytes::Bytes;
use queen_auth::Level;
use serde_json::{Value, json};
use utoipa::OpenApi;
use utoipa::openapi::path::{Operation, ParameterBuilder, ParameterIn};
use utoipa::openapi::security::{HttpAuthScheme, HttpBuilder, SecurityRequirement, SecurityScheme};
use utoipa::openapi::tag::TagBuilder;
use utoipa::openapi::{
    Content, HttpMethod, ObjectBuilder, Paths, Ref, Required, ResponseBuilder, Type,
};

use crate::routes::{Handlers, Op, RouteSpec, TABLE};
pub use examples::{Example, transcripts};
pub use page::{markdown, pages};
use subjects::SUBJECTS;

/// Failures that every route may answer, and what they mean.
const FAILURES: &[(u16, &str)] = &[
    (400, "The request is malformed, or a parameter is invalid"),
    (401, "The token is missing or invalid"),
    (
        403,
        "The token lacks the required role or grant, or a browser sent the request from another site",
    ),
    (405, "The path does not support this method"),
    (413, "The body, a name or the number of items exceeds its limit"),
    (
        429,
        "The node is overloaded by pending writes or unread responses. Retry after `Retry-After` seconds",
    ),
    (500, "Internal error"),
    (
        503,
        "The node is not ready, or the request timed out. With the code `standby`, the cluster is a standby or demoted and rejected a write: send it to the other cluster",
    ),
    (507, "The disk is full, so writes that need more storage are rejected"),
];

static DOCUMENT: LazyLock<Bytes> = LazyLock::new(|| Bytes::from(document().to_string()));

/// The OpenAPI document as text.
pub(crate) fn text() -> Bytes {
    DOCUMENT.clone()
}

/// The OpenAPI document for people, with line breaks.
#[must_use]
pub fn document_text() -> String {
    format!("{:#}\n", document())
}

/// The operation's name; a path that shares it with another gets its own.
fn operation_id(spec: &RouteSpec) -> String {
    let first = TABLE.iter().find(|other| other.op == spec.op);
    let name = format!("{:?}", spec.op);
    if first.is_some_and(|first| first.path == spec.path) { name } else { format!("{name}Batch") }
}

fn document() -> Value {
    let mut document = Handlers::openapi();
    let derived = std::mem::take(&mut document.paths);
    for spec in TABLE {
        if let Some(operation) = described(&derived, spec) {
            document.paths.add_path_operation(
                spec.path,
                vec![method(spec)],
                completed(operation.clone(), spec),
            );
        }
    }
    let tags = SUBJECTS.iter().map(|subject| {
        TagBuilder::new().name(subject.tag).description(Some(subject.description)).build()
    });
    document.tags = Some(tags.collect());
    let bearer = HttpBuilder::new().scheme(HttpAuthScheme::Bearer).bearer_format("JWT").build();
    document
        .components
        .get_or_insert_default()
        .add_security_scheme("bearer", SecurityScheme::Http(bearer));
    let mut document = json!(document);
    allow_overlap(&mut document);
    document
}

/// utoipa describes an untagged enum with `oneOf`, which rejects a value that has the fields of two variants.
fn allow_overlap(value: &mut Value) {
    match value {
        Value::Object(fields) => {
            if let Some(variants) = fields.remove("oneOf") {
                fields.insert("anyOf".to_owned(), variants);
            }
            fields.values_mut().for_each(allow_overlap);
            // A flattened `None` adds no fields, but utoipa describes it as `null`.
            let parts = fields.get_mut("allOf").and_then(Value::as_array_mut).into_iter().flatten();
            for variant in parts.filter_map(|part| part.get_mut("anyOf")?.as_array_mut()).flatten()
            {
                if *variant == json!({"type": "null"}) {
                    *variant = json!({"type": "object"});
                }
            }
        }
        Value::Array(items) => items.iter_mut().for_each(allow_overlap),
        _ => {}
    }
}

fn method(spec: &RouteSpec) -> HttpMethod {
    match spec.method {
        "POST" => HttpMethod::Post,
        "PUT" => HttpMethod::Put,
        "DELETE" => HttpMethod::Delete,
        _ => HttpMethod::Get,
    }
}

/// For a route that shares the handler of another: that route, and its own summary.
fn variant_of(op: Op) -> Option<(Op, &'static str)> {
    Some(match op {
        Op::PopPartition => (Op::PopQueue, "Pop messages from one partition."),
        Op::RetryMessage => (Op::ReplayLetter, "Replay the dead letter of a message."),
        Op::SeekPartition => (Op::Seek, "Seek a group in one partition."),
        Op::DeleteGroupOnQueue => (Op::DeleteGroup, "Delete a group from one queue."),
        Op::StatusQueues => (Op::Queues, "List queues (alias)."),
        Op::Page => (Op::PageFile, "Get the dashboard."),
        _ => return None,
    })
}

/// The route whose handler serves this one: the route itself, unless it is a variant or a second path.
fn primary(spec: &RouteSpec) -> &RouteSpec {
    let op = variant_of(spec.op).map_or(spec.op, |(op, _)| op);
    TABLE.iter().find(|other| other.op == op).unwrap_or(spec)
}

/// The description of a route's handler.
pub(crate) fn described<'a>(derived: &'a Paths, spec: &RouteSpec) -> Option<&'a Operation> {
    let primary = primary(spec);
    derived.get_path_operation(primary.path, method(primary))
}

/// Adds what follows from the route table.
fn completed(mut operation: Operation, spec: &RouteSpec) -> Operation {
    operation.operation_id = Some(operation_id(spec));
    if let Some((_, summary)) = variant_of(spec.op) {
        operation.summary = Some(summary.to_owned());
    } else if spec.path == "/api/v1/ack/batch" {
        operation.summary = Some("Acknowledge a batch.".to_owned());
    }
    let names = spec.path.split('/').filter_map(|part| part.strip_prefix('{')?.strip_suffix('}'));
    let names = names.map(|name| {
        let text = ObjectBuilder::new().schema_type(Type::String).min_length(Some(1));
        ParameterBuilder::new()
            .name(name)
            .parameter_in(ParameterIn::Path)
            .required(Required::True)
            .schema(Some(text))
            .build()
            .into()
    });
    operation.parameters.get_or_insert_default().splice(..0, names);
    let is_public = spec.level == Level::Public;
    operation.security = (!is_public)
        .then(|| vec![SecurityRequirement::default(), SecurityRequirement::new("bearer", [""; 0])]);
    for (status, meaning) in
        FAILURES.iter().filter(|(status, _)| !(is_public && matches!(status, 401 | 403)))
    {
        let error = Content::new(Some(Ref::from_schema_name("ErrorResponse")));
        let mut response =
            ResponseBuilder::new().description(*meaning).content("application/json", error);
        if *status == 413 {
            response = response.content("text/plain", Content::default());
        }
        operation.responses.responses.entry(status.to_string()).or_insert(response.into());
    }
    operation
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn flattened_optional_fields_may_be_absent() {
        let part = document()["components"]["schemas"]["RolledBack"]["allOf"][0].to_string();
        assert!(part.contains("anyOf") && !part.contains("null"), "{part}");
    }

    #[test]
    fn variants_may_overlap() {
        let text = document().to_string();
        assert!(text.contains("anyOf") && !text.contains("oneOf"));
    }

    #[test]
    fn every_reference_names_a_schema() {
        let document = document();
        for rest in document.to_string().split("#/components/schemas/").skip(1) {
            let name = rest.split('"').next().unwrap();
            assert!(document["components"]["schemas"][name].is_object(), "{name}");
        }
    }

    #[test]
    fn operation_ids_are_distinct() {
        let ids: Vec<String> = TABLE.iter().map(operation_id).collect();
        let distinct: BTreeSet<&String> = ids.iter().collect();
        assert_eq!(distinct.len(), ids.len(), "{ids:?}");
    }

    #[test]
    fn the_document_has_every_route() {
        let document = document();
        for spec in TABLE {
            let operation = &document["paths"][spec.path][spec.method.to_ascii_lowercase()];
            assert!(operation["summary"].is_string(), "{} {}", spec.method, spec.path);
        }
    }
}

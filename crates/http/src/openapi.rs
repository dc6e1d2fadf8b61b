//! The OpenAPI document. utoipa derives it from the handlers and their types; the route table adds paths and access levels.

mod page;

use std::sync::LazyLock;

use bytes::Bytes;
use queen_auth::Level;
use serde_json::{Value, json};
use utoipa::OpenApi;
use utoipa::openapi::path::{Operation, ParameterBuilder, ParameterIn};
use utoipa::openapi::security::{HttpAuthScheme, HttpBuilder, SecurityRequirement, SecurityScheme};
use utoipa::openapi::{
    Content, HttpMethod, ObjectBuilder, Paths, Ref, Required, ResponseBuilder, Type,
};

use crate::routes::{Handlers, Op, RouteSpec, TABLE};
pub use page::markdown;

/// Failures that every route may answer, and what they mean.
const FAILURES: &[(u16, &str)] = &[
    (400, "the request is not this route's shape"),
    (401, "no token, or one that is not accepted"),
    (403, "the token's role does not reach this route, or the page that asks is another site's"),
    (405, "the path has no such method"),
    (413, "a body, a name or the number of elements over its limit"),
    (
        429,
        "too many bytes of writes wait, or of answers that nobody reads; Retry-After says when to come again",
    ),
    (500, "a fault of the broker"),
    (503, "the node is not serving, or no answer came in time"),
    (507, "the disk is full for writes that grow storage"),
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
        Op::PopPartition => (Op::PopQueue, "Takes messages of one partition."),
        Op::RetryMessage => (Op::ReplayLetter, "Replays the dead letter of a message."),
        Op::SeekPartition => (Op::Seek, "Moves a group's cursor on one partition."),
        Op::DeleteGroupOnQueue => (Op::DeleteGroup, "Removes a group's cursors on one queue."),
        Op::StatusQueues => (Op::Queues, "The same as `/api/v1/resources/queues`."),
        Op::Page => (Op::PageFile, "The dashboard."),
        _ => return None,
    })
}

/// The description of a route's handler.
pub(crate) fn described<'a>(derived: &'a Paths, spec: &RouteSpec) -> Option<&'a Operation> {
    let op = variant_of(spec.op).map_or(spec.op, |(op, _)| op);
    let first = TABLE.iter().find(|other| other.op == op)?;
    derived.get_path_operation(first.path, method(first))
}

/// Adds what follows from the route table.
fn completed(mut operation: Operation, spec: &RouteSpec) -> Operation {
    operation.operation_id = Some(operation_id(spec));
    if let Some((_, summary)) = variant_of(spec.op) {
        operation.summary = Some(summary.to_owned());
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

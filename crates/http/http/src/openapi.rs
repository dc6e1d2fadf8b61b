//! The OpenAPI document. utoipa derives it from the handlers and their types, and their rules add access levels.

mod examples;
mod page;
mod portable;
mod subjects;
mod types;

use std::sync::LazyLock;

use bytes::Bytes;
use queen_auth::Level;
use queen_http_core::route::Route;
use queen_http_core::wire::ErrorResponse;
use serde_json::{Value, json};
use utoipa::OpenApi;
use utoipa::openapi::path::{Operation, ParameterBuilder, ParameterIn};
use utoipa::openapi::security::{HttpAuthScheme, HttpBuilder, SecurityRequirement, SecurityScheme};
use utoipa::openapi::tag::TagBuilder;
use utoipa::openapi::{Content, ObjectBuilder, Ref, Required, ResponseBuilder, Type};

use crate::router::TABLE;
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
    (408, "The body did not arrive within 60 seconds. The connection is closed"),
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

static DOCUMENT: LazyLock<Bytes> =
    LazyLock::new(|| Bytes::from(portable::rewrite(document()).to_string()));

/// The OpenAPI document as text.
pub(crate) fn text() -> Bytes {
    DOCUMENT.clone()
}

/// The OpenAPI document for people, with line breaks.
#[must_use]
pub fn document_text() -> String {
    format!("{:#}\n", portable::rewrite(document()))
}

/// The document without any route.
pub(crate) fn base() -> utoipa::openapi::OpenApi {
    #[derive(OpenApi)]
    #[openapi(
        info(title = "Queen", description = "A partitioned, transactional message broker."),
        components(schemas(ErrorResponse))
    )]
    struct Base;
    Base::openapi()
}

/// The exact document, from which the reference and the published document are made.
fn document() -> Value {
    let mut document = TABLE.router.get_openapi().clone();
    for route in &TABLE.routes {
        let item = document.paths.paths.get_mut(route.path);
        let operation = item.and_then(|item| match route.method {
            "POST" => item.post.as_mut(),
            "PUT" => item.put.as_mut(),
            "PATCH" => item.patch.as_mut(),
            "DELETE" => item.delete.as_mut(),
            _ => item.get.as_mut(),
        });
        if let Some(operation) = operation {
            complete(operation, route);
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

/// Adds the path parameters, the security requirement and the errors that every route has.
fn complete(operation: &mut Operation, route: &Route) {
    let names = route.path.split('/').filter_map(|part| part.strip_prefix('{')?.strip_suffix('}'));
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
    let is_public = route.rules.access == Level::Public;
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
        let ids: Vec<&str> = TABLE.routes.iter().map(|route| route.id).collect();
        assert!(
            ids.iter().all(|id| id.starts_with(char::is_uppercase)),
            "set operation_id: {ids:?}"
        );
        let distinct: BTreeSet<_> = ids.iter().collect();
        assert_eq!(distinct.len(), ids.len(), "{ids:?}");
    }

    #[test]
    fn the_document_has_every_route() {
        let document = document();
        for route in &TABLE.routes {
            let operation = &document["paths"][route.path][route.method.to_ascii_lowercase()];
            assert!(operation["summary"].is_string(), "{} {}", route.method, route.path);
        }
    }
}

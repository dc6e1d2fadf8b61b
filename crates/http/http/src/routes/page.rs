//! `GET /` and `/assets/*`: the dashboard. It is open to everybody; what it shows is not.

use bytes::Bytes;
use hyper::header::{
    CACHE_CONTROL, CONTENT_SECURITY_POLICY, ETAG, HeaderMap, HeaderValue, IF_NONE_MATCH,
    REFERRER_POLICY, X_CONTENT_TYPE_OPTIONS,
};
use hyper::{Response, StatusCode};
use queen_http_core::answer::AnswerBody;
use queen_http_core::call::Call;
use queen_http_core::error::{self, ApiError, Handled};
use queen_http_core::routes;
use queen_http_core::wire::ErrorResponse;

routes! {
    file(file) {
        access: Public, scope: Nothing, effect: Reads, retry: Safe, locality: ThisNode, load: Light,
        any_query: true,
        aliases: &[Alias { id: "Page", path: "/", summary: "Get the dashboard." }],
    }
    openapi() {
        access: Public, scope: Nothing, effect: Reads, retry: Safe, locality: ThisNode, load: Light,
    }
}

/// Get a dashboard asset.
#[utoipa::path(
    get, path = "/assets/{*file}", tag = "administration", operation_id = "PageFile",
    responses(
        (status = 200, description = "The file"),
        (status = 304, description = "The file matches `If-None-Match`"),
        (status = 404, body = ErrorResponse, description = "The file does not exist"),
    ),
)]
fn file(call: &Call<'_>, file: Option<&str>) -> Handled {
    let path = &file.map_or_else(|| "/".to_owned(), |file| format!("/assets/{file}"));
    let file = queen_dash::file(path).ok_or_else(|| ApiError::no_such_route(path))?;
    let mut answer = if is_known(call.headers, &file.etag) {
        let mut answer = Response::new(AnswerBody::default());
        *answer.status_mut() = StatusCode::NOT_MODIFIED;
        answer
    } else {
        error::answer(StatusCode::OK, file.content_type, Bytes::from_static(file.bytes))
    };
    let headers = answer.headers_mut();
    let tag = HeaderValue::from_str(&file.etag).map_err(|_| ApiError::panicked())?;
    headers.insert(ETAG, tag);
    // Kept, and asked for again each time: another version of the node has another page.
    headers.insert(CACHE_CONTROL, HeaderValue::from_static("no-cache"));
    headers.insert(CONTENT_SECURITY_POLICY, HeaderValue::from_static(queen_dash::POLICY));
    headers.insert(X_CONTENT_TYPE_OPTIONS, HeaderValue::from_static("nosniff"));
    headers.insert(REFERRER_POLICY, HeaderValue::from_static("no-referrer"));
    Ok(answer)
}

/// Whether `If-None-Match` names this tag.
fn is_known(headers: &HeaderMap, etag: &str) -> bool {
    let lists = headers.get_all(IF_NONE_MATCH).iter().filter_map(|list| list.to_str().ok());
    let mut tags = lists.flat_map(|list| list.split(',')).map(str::trim);
    tags.any(|tag| tag == "*" || tag.strip_prefix("W/").unwrap_or(tag) == etag)
}

/// Get the OpenAPI document.
#[utoipa::path(
    get, path = "/api/v1/openapi.json", tag = "administration", operation_id = "OpenApi",
    responses((status = 200, body = serde_json::Value, description = "An OpenAPI 3.1 document")),
)]
#[expect(clippy::unnecessary_wraps, reason = "all handlers have this result")]
fn openapi(_: &Call<'_>) -> Handled {
    Ok(error::answer(StatusCode::OK, error::JSON, crate::openapi::text()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tags_are_found_in_lists() {
        let check = |value: &str, expected: bool| {
            let mut headers = HeaderMap::new();
            headers.insert(IF_NONE_MATCH, value.parse().unwrap());
            assert_eq!(is_known(&headers, "\"a\""), expected, "{value}");
        };
        check("\"a\"", true);
        check("W/\"a\"", true);
        check("\"b\", \"a\"", true);
        check("*", true);
        check("\"b\"", false);
        check("a", false);
        assert!(!is_known(&HeaderMap::new(), "\"a\""));
    }
}

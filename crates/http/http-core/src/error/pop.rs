//! Keeps users' names from changing how Queen MQ's clients treat a failed pop.
//!
//! Their `consume()` searches `error` for certain words before it looks at the status, and then repeats the pop: at once after a
//! timeout, and after a second otherwise. A queue named `order-timeouts` would turn a refusal into an endless loop.

use hyper::StatusCode;

use super::{ApiError, Shape};

/// The words that they search for, in lower case.
const RETRIED: [&str; 5] = ["timeout", "timed out", "connection", "fetch failed", "econnrefused"];

/// The field of the body that has the message.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum TextField {
    Error,
    /// `error` has a fixed summary.
    Detail,
}

impl ApiError {
    /// Moves a pop's message to `detail` if a client would mistake it for a transient failure. A missing grant always moves,
    /// because it always has names.
    pub fn for_pop_clients(mut self) -> Self {
        let is_transient = matches!(self.status.as_u16(), 408 | 429 | 503);
        let text = self.text.to_lowercase();
        let is_mistaken = !is_transient && RETRIED.iter().any(|word| text.contains(word));
        let has_no_detail = matches!(self.shape, Shape::Bare | Shape::Coded(_) | Shape::Pop);
        if has_no_detail && (is_mistaken || self.shape == Shape::Coded("forbidden")) {
            self.text_field = TextField::Detail;
        }
        self
    }

    /// The fields `error` and `detail`. Clients show them as `error: detail`.
    pub(super) fn error_and_detail(&self) -> (&str, Option<&str>) {
        if self.text_field == TextField::Error {
            return (&self.text, None);
        }
        let summary = match self.status {
            StatusCode::FORBIDDEN => "Insufficient permissions",
            status if status.is_client_error() => "invalid pop",
            _ => "the pop failed",
        };
        let rest = self.text.strip_prefix(summary).and_then(|rest| rest.strip_prefix(": "));
        (summary, Some(rest.unwrap_or(&self.text)))
    }
}

#[cfg(test)]
mod tests {
    use queen_api::CallError;
    use serde_json::{Value, json};

    use super::*;

    fn body(error: ApiError) -> Value {
        serde_json::from_slice(&error.for_pop_clients().body()).unwrap()
    }

    #[test]
    fn a_message_that_a_client_would_retry_moves_to_detail() {
        for name in ["Timeouts", "timed out", "CONNECTIONS", "fetch failed", "ECONNREFUSED"] {
            let text = format!("cannot read {name}");
            let expected = json!({"error": "the pop failed", "code": "internal", "detail": text});
            assert_eq!(
                body(ApiError::coded(StatusCode::INTERNAL_SERVER_ERROR, "internal", &text)),
                expected
            );
            let expected =
                json!({"success": false, "error": "invalid pop", "messages": [], "detail": text});
            assert_eq!(body(ApiError::bad_pop(&text)), expected);
        }
    }

    #[test]
    fn other_messages_stay() {
        assert_eq!(
            body(ApiError::bad_request("no")),
            json!({"error": "no", "code": "bad_request"})
        );
        let unavailable = body(CallError::NoLeader.into());
        assert!(unavailable["error"].as_str().unwrap().starts_with("timeout"), "{unavailable}");
    }
}

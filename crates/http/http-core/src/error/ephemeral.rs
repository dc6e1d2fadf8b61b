//! Failures of the routes of ephemeral queues: the usual shape, with codes of their own.

use hyper::StatusCode;
use queen_api::ephemeral::{EphemeralError, Refused};

use super::{ApiError, Shape};

impl ApiError {
    /// 404 of a depth, which is the only route of these that may say so: to its clients any other one means a broker that has no
    /// ephemeral queues.
    pub fn no_ephemeral_queue(queue: &str) -> Self {
        let text = format!("ephemeral queue {queue:?} does not exist");
        Self::new(StatusCode::NOT_FOUND, Shape::Coded("ephemeral_queue_not_found"), text)
    }

    /// A failure that any route may have, in the words of those about ephemeral queues.
    pub fn into_ephemeral(mut self) -> Self {
        let Shape::Coded(code) = self.shape else { return self };
        self.shape = Shape::Coded(match code {
            "bad_body" | "bad_request" => "ephemeral_bad_request",
            // What was there is gone with the leader.
            "outcome_unknown" => "owner_moved",
            other => other,
        });
        self
    }

    /// A call that was handed on and has no answer, in those words.
    pub fn into_owner_silent(mut self) -> Self {
        if matches!(self.shape, Shape::Coded("retry" | "timeout")) {
            self.shape = Shape::Coded("ephemeral_forward_failed");
        }
        self
    }
}

impl From<EphemeralError> for ApiError {
    fn from(error: EphemeralError) -> Self {
        let text = error.to_string();
        match error {
            EphemeralError::Call(error) => Self::from(error),
            EphemeralError::Refused(Refused::QueueFull) => {
                Self::new(StatusCode::TOO_MANY_REQUESTS, Shape::Coded("queue_full"), text)
            }
            EphemeralError::Refused(Refused::NodeFull) => {
                Self::unavailable("ephemeral_unavailable", text)
            }
            EphemeralError::Refused(Refused::RateLimited { retry_after_s }) => {
                let shape = Shape::Coded("rate_limited");
                Self::new(StatusCode::TOO_MANY_REQUESTS, shape, text).retry_after(retry_after_s)
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use queen_api::CallError;

    use super::*;

    #[test]
    fn each_has_its_code() {
        let full = |refused: Refused| ApiError::from(EphemeralError::from(refused));
        for (error, status, code) in [
            (full(Refused::QueueFull), 429, "queue_full"),
            (full(Refused::NodeFull), 503, "ephemeral_unavailable"),
            (full(Refused::RateLimited { retry_after_s: 3 }), 429, "rate_limited"),
            (CallError::LeadLost.into(), 503, "owner_moved"),
            (CallError::NoLeader.into(), 503, "no_leader"),
            (ApiError::bad_body("x"), 400, "ephemeral_bad_request"),
            (
                ApiError::unavailable("retry", "x".into()).into_owner_silent(),
                503,
                "ephemeral_forward_failed",
            ),
            (ApiError::no_ephemeral_queue("q"), 404, "ephemeral_queue_not_found"),
        ] {
            let error = error.into_ephemeral();
            let body = String::from_utf8(error.body().to_vec()).unwrap();
            assert!(body.ends_with(&format!("\"code\":\"{code}\"}}")), "{body}");
            assert_eq!(error.into_answer().status().as_u16(), status, "{body}");
        }
    }
}

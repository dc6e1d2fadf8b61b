//! Failures of authentication and grants.

use hyper::StatusCode;
use queen_access::{Error, Forbidden};
use queen_auth::{Denied, Rejected};

use super::{ApiError, Shape};

impl ApiError {
    /// 403: the token is valid and does not cover this request.
    pub fn forbidden(text: impl Into<String>) -> Self {
        Self::new(StatusCode::FORBIDDEN, Shape::Coded("forbidden"), text)
    }
}

impl From<Denied> for ApiError {
    fn from(denied: Denied) -> Self {
        Self::new(denied.status(), Shape::Bare, denied.text())
    }
}

impl From<Rejected> for ApiError {
    fn from(rejected: Rejected) -> Self {
        match rejected {
            Rejected::Denied(denied) => denied.into(),
            Rejected::KeysUnavailable(cause) => Self::unavailable(
                "auth_unavailable",
                format!("cannot load the identity provider's keys: {cause}"),
            ),
            Rejected::Revoked => {
                Self::new(StatusCode::UNAUTHORIZED, Shape::Bare, "Token has been revoked")
            }
        }
    }
}

impl From<Forbidden> for ApiError {
    fn from(forbidden: Forbidden) -> Self {
        Self::forbidden(forbidden.to_string())
    }
}

impl<E: Into<Self>> From<Error<E>> for ApiError {
    fn from(error: Error<E>) -> Self {
        match error {
            Error::Forbidden(forbidden) => forbidden.into(),
            Error::Broker(error) => error.into(),
        }
    }
}

impl From<queen_access::NotAllowed> for ApiError {
    fn from(error: queen_access::NotAllowed) -> Self {
        match error {
            queen_access::NotAllowed::Level => Denied::Level.into(),
            queen_access::NotAllowed::Claim(text) => Self::forbidden(text),
        }
    }
}

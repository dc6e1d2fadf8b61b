//! The result of authenticating a request.

use serde_json::Value;

use crate::{Denied, Roles};

/// The holder of a valid token.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Principal {
    /// The token's subject, unless it is absent or empty.
    pub sub: Option<String>,
    /// The built-in roles that the token has.
    pub roles: Roles,
    /// Every role or scope in the role claims.
    pub role_names: Vec<String>,
    /// The grants claim, uninterpreted, unless it is absent or null.
    pub grants: Option<Value>,
    /// The tenant claim, uninterpreted, unless it is absent or null.
    pub tenant: Option<Value>,
}

/// Why a request was not authenticated.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Rejected {
    /// The token is missing or invalid.
    Denied(Denied),
    /// The token cannot be verified, because its key may be among those that are not loaded yet. The cause contains no secret.
    KeysUnavailable(String),
    /// The token is in the list of revocations.
    Revoked,
}

impl From<Denied> for Rejected {
    fn from(denied: Denied) -> Self {
        Self::Denied(denied)
    }
}

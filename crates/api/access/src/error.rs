//! The errors of grants.

use queen_api::CallError;
use queen_api::ephemeral::EphemeralError;

/// The caller's grants do not cover a request. Nothing was changed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("Insufficient permissions: {0}")]
pub struct Forbidden(pub(crate) String);

/// A grant that cannot be understood.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct InvalidGrant(pub(crate) String);

/// Why a request through [`Scoped`](crate::Scoped) failed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Error<E = CallError> {
    /// The request did not reach the broker.
    #[error(transparent)]
    Forbidden(#[from] Forbidden),
    /// The broker's own error.
    #[error(transparent)]
    Broker(E),
}

impl From<CallError> for Error {
    fn from(error: CallError) -> Self {
        Self::Broker(error)
    }
}

impl From<EphemeralError> for Error<EphemeralError> {
    fn from(error: EphemeralError) -> Self {
        Self::Broker(error)
    }
}

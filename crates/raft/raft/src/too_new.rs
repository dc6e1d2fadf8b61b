//! Data of a newer release. It is intact and may hold confirmed writes, so the only safe advice
//! is to run that release: a skip or a restore would discard them.

use queen_model::{DecodeError, Entry};

/// An entry or a checkpoint needs a cluster version that this build does not support.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "it needs cluster version {needed}, but this build supports up to {supported}; {}",
    Self::ADVICE
)]
pub struct TooNew {
    needed: u32,
    supported: u32,
}

impl TooNew {
    /// Ends every refusal of a newer release's data.
    pub const ADVICE: &str =
        "the data is intact: start the newer release that wrote it, or a later one";

    /// `None` if the version is supported.
    pub fn of_version(needed: u32, supported: u32) -> Option<Self> {
        (needed > supported).then_some(Self { needed, supported })
    }

    /// `None` unless the entry raises the cluster version above `supported`.
    pub fn of_entry(entry: &Entry, supported: u32) -> Option<Self> {
        Self::of_version(crate::cluster::raised_version(entry)?, supported)
    }
}

/// Bytes that are not an entry of this build.
#[derive(Debug, thiserror::Error)]
pub enum Undecodable {
    /// The entry that raises the cluster version may already have effects of that version, so an
    /// unknown effect gets the same advice as the rise.
    #[error("{0}; {advice}", advice = TooNew::ADVICE)]
    TooNew(DecodeError),
    /// They are damaged.
    #[error("{0}")]
    Invalid(String),
}

pub(crate) fn decode(bytes: &[u8]) -> Result<Entry, Undecodable> {
    Entry::decode(bytes).map_err(|error| match error {
        DecodeError::Unknown { .. } => Undecodable::TooNew(error),
        _ => Undecodable::Invalid(error.to_string()),
    })
}

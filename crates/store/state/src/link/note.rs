//! Facts about the link that an entry carries as the outcome of its last command. They need cluster version 8.
//!
//! | tag | body, in the encoding of rows |
//! | --- | --- |
//! | 0xF040 | the fence: 0 if it was set by hand, or 1 + the last entry that the other cluster copied |
//! | 0xF041 | the name of a standby |

use queen_model::{Entry, Outcome};

use crate::rows::{PutRow, RowError, TakeRow};

/// The cluster version from which entries may hold a [`LinkNote`].
pub const LINK_NOTE_VERSION: u32 = 8;

const FENCE: u16 = 0xF040;
const FORGET: u16 = 0xF041;
const LAYOUT: u16 = 0x8000;

/// Why a demoted cluster must not accept writes again: another cluster has taken its place.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fence {
    /// An operator said so.
    Manual,
    /// The other cluster reported its promotion.
    Superseded {
        /// The last entry of this cluster that it had copied; 0 if that is unknown.
        copied: u64,
    },
}

impl Fence {
    pub(crate) fn put(self, row: &mut Vec<u8>) {
        row.put_number(match self {
            Self::Manual => 0,
            Self::Superseded { copied } => copied.saturating_add(1),
        });
    }

    pub(crate) fn take(take: &mut TakeRow<'_>) -> Result<Self, RowError> {
        Ok(take.number()?.checked_sub(1).map_or(Self::Manual, |copied| Self::Superseded { copied }))
    }
}

/// A fact about the link.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum LinkNote {
    /// The demotion in this entry is a fence.
    Fence(Fence),
    /// Every node drops its record of the standby with this name.
    Forget(String),
}

impl LinkNote {
    /// The note of an entry, if it has one.
    pub fn of(entry: &Entry) -> Option<Self> {
        let outcome = entry.commands.iter().rev().find_map(|command| command.outcome.as_ref())?;
        let mut take = TakeRow(&outcome.body);
        match (outcome.tag, outcome.version) {
            (FENCE, LAYOUT) => Fence::take(&mut take).ok().map(Self::Fence),
            (FORGET, LAYOUT) => take.text().ok().map(|name| Self::Forget(name.to_owned())),
            _ => None,
        }
    }

    /// The note as an outcome.
    pub fn outcome(&self) -> Outcome {
        let mut body = Vec::new();
        let tag = match self {
            Self::Fence(fence) => {
                fence.put(&mut body);
                FENCE
            }
            Self::Forget(name) => {
                body.put_text(name);
                FORGET
            }
        };
        Outcome { tag, version: LAYOUT, body: body.into() }
    }
}

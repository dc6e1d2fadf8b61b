//! The JSON Lines of an export: a [`Header`], an [`Item`] for each message, dead letter and timer, and an [`End`].
//!
//! The items of a partition are in order, and each dead letter follows its message. Every item stands alone, so a program may drop
//! or change some. An unknown field is an error, because ignoring one of a later release could lose data.
#![forbid(unsafe_code)]

mod batch;
mod bounds;
mod consumed;
mod header;
mod item;

use queen_record::ids::Micros;
use serde::{Deserialize, Serialize};

pub use batch::{BatchPart, ExportedBatch};
pub use consumed::ConsumedRuns;
pub use header::{Group, Header, option_to_json, options_from_json, options_to_json};
pub use item::Item;

/// The groups that an export, or one list of a line, may name.
pub const GROUPS_MAX: usize = 10_000;

/// The `type` of a line.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Kind {
    /// A [`Header`].
    Export,
    /// An [`Item`].
    #[default]
    Message,
    /// An [`Item`] with a group and an error.
    DeadLetter,
    /// An [`Item`] with a key and a time or a schedule. Timers follow all other items.
    Timer,
    /// An [`End`] with a cursor. It ends a page of the API, and is in no file.
    More,
    /// An [`End`].
    End,
}

impl Kind {
    /// Reads only the `type` of a line.
    ///
    /// # Errors
    /// It is no JSON object with a known `type`.
    pub fn of(line: &[u8]) -> serde_json::Result<Self> {
        #[derive(Deserialize)]
        struct Typed {
            r#type: Kind,
        }
        serde_json::from_slice(line).map(|typed: Typed| typed.r#type)
    }
}

/// The last line, which shows that nothing is cut off.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct End {
    /// [`Kind::End`] or [`Kind::More`].
    #[serde(rename = "type")]
    pub kind: Kind,
    /// The messages so far.
    pub messages: u64,
    /// The dead letters so far.
    pub dead_letters: u64,
    /// Where the next page starts.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cursor: Option<String>,
}

/// A time as the lines have it.
pub fn time(at: Micros) -> String {
    let mut text = Vec::new();
    queen_time::iso6(&mut text, at);
    String::from_utf8_lossy(&text).into_owned()
}

//! Entries that cannot be applied.

use std::fmt;
use std::str::FromStr;

use queen_model::Entry;
use queen_record::hash::checksum;
use queen_record::ids::EntryIndex;
use serde::{Deserialize, Serialize};

/// An entry that the state refuses: a bug, which every node and every start meets again.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Refused {
    /// Its place.
    pub index: EntryIndex,
    /// The term it was proposed in.
    pub term: u64,
    /// Of its bytes; nodes that hold the same entry name the same one.
    pub digest: String,
    /// The call that it comes from.
    pub command: String,
    /// The effect that does not fit.
    pub effect: String,
    /// Why not.
    pub error: String,
}

impl Refused {
    /// The entry at this place, of which the effect at `effect` does not fit.
    pub fn new(
        (index, term): (EntryIndex, u64),
        entry: &Entry,
        effect: usize,
        error: String,
    ) -> Self {
        let mut bytes = Vec::new();
        entry.encode(&mut bytes);
        let of_effect = |first: u32, count: u32| {
            let first = first as usize;
            (first..first.saturating_add(count as usize)).contains(&effect)
        };
        let mut commands = entry.commands.iter();
        let command = commands.find(|span| of_effect(span.first_effect, span.effect_count));
        let kind = entry.effects.get(effect).map_or("none", |effect| effect.name());
        Self {
            index,
            term,
            digest: entry_digest(&bytes),
            command: command.map_or_else(String::new, |span| format!("request {}", span.request)),
            effect: format!("#{effect} {kind}"),
            error,
        }
    }
}

impl fmt::Display for Refused {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { index, term, digest, command, effect, error } = self;
        write!(
            f,
            "APPLY FAILED DETERMINISTIC: entry {index} of term {term}, {command}, effect {effect}: {error}. A \
             restart will fail on the same entry. If all nodes report this digest, set \
             QUEEN_RAFT_APPLY_SKIP={index}:{digest} on each of them to skip the entry; see docs/cluster-recovery.md"
        )
    }
}

/// The digest of an encoded entry.
pub fn entry_digest(bytes: &[u8]) -> String {
    format!("{:016x}", checksum(bytes))
}

/// An entry to be left out, as `<index>` or `<index>:<digest>`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Skip {
    /// Its index.
    pub index: EntryIndex,
    /// The digest that it must have.
    pub digest: Option<String>,
}

impl FromStr for Skip {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let (index, digest) = match text.split_once(':') {
            Some((index, digest)) => (index, Some(digest.to_ascii_lowercase())),
            None => (text, None),
        };
        let is_digest =
            |text: &String| text.len() == 16 && text.bytes().all(|byte| byte.is_ascii_hexdigit());
        match index.parse() {
            Ok(index) if index > 0 && digest.as_ref().is_none_or(is_digest) => {
                Ok(Self { index: EntryIndex(index), digest })
            }
            _ => Err(format!(
                "contains {text:?}, which is not <index>:<digest>: copy the value from apply.failure in /health"
            )),
        }
    }
}

impl fmt::Display for Skip {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.index)?;
        self.digest.as_ref().map_or(Ok(()), |digest| write!(f, ":{digest}"))
    }
}

/// An entry that was left out.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Skipped {
    /// Its place.
    pub index: u64,
    /// The term it was proposed in.
    pub term: u64,
    /// Of its bytes.
    pub digest: String,
    /// When this node left it out, milliseconds.
    pub at_ms: i64,
}

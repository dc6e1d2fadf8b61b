//! Records in a pipelined entry how far its leader had applied the log when it planned the entry.
//!
//! ```text
//! the entry's last command:  request id = "PIPELINE" | applied index u64;  one Noop effect;  no outcome
//! ```
//!
//! An entry without this command was planned after its predecessor was applied. The request id is not a `UUIDv7`, so it differs
//! from every minted one. Every version applies the command as a no-op.

use queen_model::{CommandSpan, Effect, Entry};
use queen_record::ids::{EntryIndex, Uuid};

const PREFIX: [u8; 8] = *b"PIPELINE";

pub(crate) fn record(entry: &mut Entry, applied: EntryIndex) {
    let id = u128::from(u64::from_le_bytes(PREFIX)) | u128::from(applied.0) << 64;
    entry.commands.push(CommandSpan {
        request: Uuid(id.to_le_bytes()),
        first_effect: entry.commands.last().map_or(0, |last| last.first_effect + last.effect_count),
        effect_count: 1,
        outcome: None,
    });
    entry.effects.push(Effect::Noop);
}

/// Whether the entry was planned while the entry at `index` was still in flight.
pub(crate) fn was_planned_before_applying(entry: &Entry, index: EntryIndex) -> bool {
    let command = entry.commands.last().filter(|command| command.outcome.is_none());
    let applied =
        command.and_then(|command| command.request.0.strip_prefix(&PREFIX)?.try_into().ok());
    applied.is_some_and(|applied| u64::from_le_bytes(applied) < index.0)
}

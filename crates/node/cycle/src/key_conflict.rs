//! Refuses encrypted payloads while members have different keys, because some could not read them.
//!
//! The check is made when a command is planned. A request can be prepared earlier, or on another
//! node, while the members' reports are still due.

use queen_api::CallError;
use queen_cipher::Vault;
use queen_ops::job::{RESULTS_NAMESPACE, StoredResult};
use queen_ops::kv::{KvAction, KvOp};
use queen_ops::timer::{TimerAction, TimerChange};
use queen_planner_ingest::push::PushPart;
use queen_record::frame::FrameReader;

use crate::{Command, Reply};

/// Returns the command, unless it has been refused.
pub(super) fn admit(vault: &Vault, command: Command) -> Option<Command> {
    if !vault.keys_differ() {
        return Some(command);
    }
    match command {
        Command::Push(parts, reply) if has_envelopes(&parts) => refuse(reply),
        Command::PushBatches(parts, _, reply) if has_envelopes(&parts) => refuse(reply),
        Command::StoreEvents(_, reply) if vault.has_key() => refuse(reply),
        Command::Timers(timers, reply) if timers.changes.iter().any(is_encrypted) => refuse(reply),
        Command::Transaction(commit, reply)
            if has_envelopes(&commit.parts)
                || commit.timers.iter().any(is_encrypted)
                || commit.kv.iter().any(is_encrypted_result)
                || commit.purpose.note().is_some_and(|note| note.is_encrypted) =>
        {
            refuse(reply)
        }
        Command::Kv(call) if call.ops.iter().any(is_encrypted_result) => refuse(call.reply),
        Command::Import(step, reply)
            if has_envelopes(&step.parts) || step.letters.iter().any(|it| it.0.encrypted) =>
        {
            refuse(reply)
        }
        other => Some(other),
    }
}

fn refuse<T>(reply: Reply<T>) -> Option<Command> {
    drop(reply.send(Err(CallError::from(queen_api::Unserved::KeysDiffer))));
    None
}

/// A part's frames are all encrypted, or none is.
fn has_envelopes(parts: &[PushPart]) -> bool {
    let mut firsts = parts.iter().filter_map(|part| FrameReader::new(&part.frames).next());
    firsts.any(|frame| frame.is_ok_and(|frame| frame.encrypted))
}

fn is_encrypted(change: &TimerChange) -> bool {
    matches!(change.op.action, TimerAction::Set { encrypted: true, .. })
}

fn is_encrypted_result(op: &KvOp) -> bool {
    let KvAction::Put { value, .. } = &op.action else { return false };
    op.namespace == RESULTS_NAMESPACE && StoredResult::read(value).is_some_and(|it| it.is_encrypted)
}

//! What the command line suggests for a command that it does not know.

use clap::error::{ContextKind, ContextValue, ErrorKind};

/// Commands that consume or remove data, remove members, stop work or cannot be undone. Nobody
/// should run one on a guess.
#[rustfmt::skip]
const NEVER_SUGGESTED: [&str; 21] = [
    "ack", "cancel", "delete", "demote", "erase", "fence", "forget", "mark-restored", "pause", "pop",
    "promote", "promote-dir", "purge", "remove", "replace", "restore", "resume-expiry", "seek",
    "switchover", "unblock", "unfence",
];
/// The action of `queen unblock` that gives a job up.
const GIVE_UP: &str = "dlq";
/// How other programs start a server.
const START_WORDS: [&str; 5] = ["serve", "server", "start", "run", "broker"];
const START_TIP: &str =
    "`queen` without a command runs a broker, and `queen dev` one for this machine";

pub(crate) fn with_safe_suggestions(mut error: clap::Error) -> clap::Error {
    if error.get(ContextKind::SuggestedValue).is_some_and(|value| value.to_string() == GIVE_UP) {
        error.remove(ContextKind::SuggestedValue);
    }
    if error.kind() != ErrorKind::InvalidSubcommand {
        return error;
    }
    let mut names = match error.remove(ContextKind::SuggestedSubcommand) {
        Some(ContextValue::Strings(names)) => names,
        _ => Vec::new(),
    };
    names.retain(|name| !NEVER_SUGGESTED.contains(&&**name));
    let given = error.get(ContextKind::InvalidSubcommand).map(ToString::to_string);
    if given.is_some_and(|word| START_WORDS.contains(&&*word)) {
        error.insert(ContextKind::Suggested, ContextValue::StyledStrs(vec![START_TIP.into()]));
    } else if !names.is_empty() {
        error.insert(ContextKind::SuggestedSubcommand, ContextValue::Strings(names));
    }
    error
}

//! Entries and messages that the tests share.

use queen_model::{Effect, Entry, KINDS_VERSION};
use queen_planner_ingest::push::PushPartItem;
use queen_record::frame::Frame;
use queen_record::hash::tx_hash;
use queen_record::ids::{Micros, Uuid};
use queen_state::State;

/// Applies an entry as it comes back from the log, and returns its index.
pub(crate) fn apply(state: &mut State, entry: &Entry) -> u64 {
    let (index, mut bytes) = (state.applied().next(), Vec::new());
    entry.encode(&mut bytes);
    state.apply(index, 1, &Entry::decode(&bytes).unwrap()).unwrap();
    index.0
}

/// Applies effects that no planner made.
pub(crate) fn apply_effects(state: &mut State, effects: Vec<Effect>) {
    let now = Micros(state.last_now().0 + 1);
    let (pid_base, kv_version_base) = (state.next_partition(), state.kv_version_next());
    let entry = Entry { now, pid_base, kv_version_base, commands: Vec::new(), effects };
    state.apply(state.applied().next(), 1, &entry).unwrap();
}

/// An empty state after a leader's first entry, which raises the cluster version.
pub(crate) fn raised_state() -> State {
    let mut state = State::new();
    apply_effects(&mut state, vec![Effect::CatalogueSet { version: KINDS_VERSION }]);
    state
}

/// Frames one message. Without a text, its transactionId is its id.
pub(crate) fn frame(
    id: Uuid,
    text: Option<&str>,
    data: &[u8],
    frames: &mut Vec<u8>,
) -> PushPartItem {
    let own = id.to_string();
    let transaction_id = text.unwrap_or(&own);
    Frame::new(id, transaction_id, data).encode(frames).unwrap();
    let end = u32::try_from(frames.len()).unwrap();
    PushPartItem { hash: tx_hash(transaction_id), id, end, own_text: text.is_none(), leader: None }
}

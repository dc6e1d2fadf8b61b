//! Entries and states that the tests share.

use queen_model::{CommandSpan, Effect, Entry};
use queen_record::ids::{Micros, PartitionId, Tenant, Uuid};
use queen_state::{State, fixtures};

pub(crate) const T: Tenant = Tenant::DEFAULT;

/// Applies one effect as an entry of this time. It goes through its bytes, as in a replay.
pub(crate) fn try_apply(state: &mut State, effect: Effect, now: Micros) -> Result<(), String> {
    let span =
        CommandSpan { request: Uuid([1; 16]), first_effect: 0, effect_count: 1, outcome: None };
    let (pid_base, kv_version_base) = (state.next_partition(), state.kv_version_next());
    let entry =
        Entry { now, pid_base, kv_version_base, commands: vec![span], effects: vec![effect] };
    let mut bytes = Vec::new();
    entry.encode(&mut bytes);
    let entry = Entry::decode(&bytes).unwrap();
    state.apply(state.applied().next(), 1, &entry).map_err(|error| error.to_string())
}

/// Applies one effect, a little after the last one.
pub(crate) fn apply(state: &mut State, effect: Effect) {
    try_apply(state, effect, Micros(state.last_now().0 + 10)).unwrap();
}

/// A state with the queue `q`, and partitions that are numbered from 1.
pub(crate) fn with_partitions(count: u64) -> State {
    let mut state = State::new();
    apply(&mut state, fixtures::queue(Uuid([10; 16]), Micros(1)));
    for id in (1..=count).map(PartitionId) {
        let create = fixtures::partition(id, Uuid([11; 16]), "q", &format!("p{id}"), Micros(1));
        apply(&mut state, create);
    }
    state
}

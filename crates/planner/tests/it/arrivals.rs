//! What the engine keeps of the partitions that got messages.

use queen_model::{Append, AppendPayload, Effect};
use queen_planner::consume::Engine;
use queen_planner::overlay::Overlay;
use queen_record::ids::{Micros, Offset, PartitionId, Tenant, TxHash, Uuid};
use queen_state::{State, fixtures};

use crate::support::apply_effects;

const T: Tenant = Tenant::DEFAULT;
const QUEUE: &str = "q";

/// Makes a partition with a message.
fn arrive(state: &mut State, engine: &mut Engine) {
    let (id, created) = (state.next_partition(), Micros(state.last_now().0 + 1));
    let make = fixtures::partition(id, Uuid([1; 16]), QUEUE, &id.0.to_string(), created);
    let append = Append {
        id,
        bucket: 0,
        base: Offset(0),
        created,
        hashes: vec![TxHash([4; 16])],
        payload: AppendPayload::Elsewhere { retained: 9 },
    };
    apply_effects(state, vec![make, Effect::Append(append)]);
    engine.appended(state, id);
}

/// A queue that gets new partitions and loses old ones all the time kept them all in memory, though each group had seen them.
#[test]
fn partitions_that_came_and_went_leave_nothing() {
    let (mut state, mut engine, overlay) = (State::new(), Engine::default(), Overlay::default());
    apply_effects(&mut state, vec![fixtures::queue(Uuid([2; 16]), Micros(1))]);
    let group = engine.group(T, QUEUE, "g");
    for looks in [false, true] {
        for n in 0..3000 {
            arrive(&mut state, &mut engine);
            if looks && n % 10 == 0 {
                assert!(engine.load(&state, &overlay, group).ready > 0);
            }
            let id = PartitionId(state.next_partition().0 - 1);
            apply_effects(&mut state, vec![Effect::PartitionDelete { id }]);
            let kept = engine.stats().arrivals;
            assert!(kept <= 100, "{kept} after {n}, with a group that looks: {looks}");
        }
    }
}

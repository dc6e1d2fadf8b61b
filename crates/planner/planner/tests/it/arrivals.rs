//! What the engine keeps of the partitions that got messages.

use queen_model::{Append, AppendPayload, Effect, ExtensionEffect, Partitions, PauseScope};
use queen_planner::consume::{ClaimRequest, Engine};
use queen_planner_ingest::consume::Start;
use queen_planner_ingest::overlay::Overlay;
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

#[test]
fn a_resume_offers_only_the_partitions_of_its_scope() {
    let (mut state, mut engine, overlay) = (State::new(), Engine::default(), Overlay::default());
    apply_effects(&mut state, vec![fixtures::queue(Uuid([2; 16]), Micros(1))]);
    let scope = |digit: u32| PauseScope::of(None, &Partitions::Prefix(digit.to_string()));
    let pause = |digit, since| {
        ExtensionEffect::Pause { tenant: T, queue: QUEUE.into(), scope: scope(digit), since }.into()
    };
    apply_effects(&mut state, (1..=9).map(|digit| pause(digit, Some(Micros(1)))).collect());
    (0..500).for_each(|_| arrive(&mut state, &mut engine));
    let group = engine.group(T, QUEUE, queen_state::QUEUE_MODE);
    let request = ClaimRequest {
        token: 1,
        messages_max: 100,
        partitions_max: 100,
        queue: overlay.queue(&state, T, QUEUE).unwrap(),
        now: state.last_now(),
        pinned_start: Start::All,
        conflates: false,
    };
    assert_eq!(engine.claim_any(&state, &overlay, group, &request, 1), []);
    engine.take_woken();
    apply_effects(&mut state, vec![pause(7, None)]);
    engine.pause_ended(T, QUEUE, &scope(7));
    // They are 7, and 70 to 79.
    assert_eq!((engine.take_woken().len(), engine.load(&state, &overlay, group).ready), (11, 11));
    assert_eq!(engine.claim_any(&state, &overlay, group, &request, 1).len(), 11);
}

//! Declarations of ephemeral queues, over what is in flight.

use queen_model::{Entry, EphemeralOptions, FullPolicy, Refusal};
use queen_planner_ingest::draft::{Draft, Stamp};
use queen_planner_ingest::ephemeral::{EphemeralOverlay, declare};
use queen_record::ids::{Micros, Tenant};
use queen_state::State;

use crate::support::apply;

const TENANT: Tenant = Tenant::DEFAULT;

fn options(length_max: u32) -> EphemeralOptions {
    EphemeralOptions {
        bytes_max: 1000,
        length_max,
        policy: FullPolicy::Reject,
        ttl_s: None,
        lease_s: 30,
        retry_limit: 5,
        window: None,
    }
}

/// Plans these one after the other into one entry; what each said, and the entry if there is one.
fn plan(
    state: &State,
    overlay: &mut EphemeralOverlay,
    wanted: &[(&str, Option<EphemeralOptions>)],
) -> (Vec<Result<bool, Refusal>>, Option<Entry>) {
    let stamp = Stamp { now: Micros(state.last_now().0 + 1), entropy: &mut || 0 };
    let mut draft = Draft::new(stamp, state.next_partition(), state.kv_version_next());
    let plan = state.applied().0 + 1;
    let said = wanted.iter().map(|(queue, options)| {
        declare(state, overlay, &mut draft, (plan, TENANT), (*queue).to_owned(), *options)
    });
    let said = said.collect();
    let entry = (!draft.is_empty()).then(|| draft.finish().0);
    (said, entry)
}

#[test]
fn each_sees_what_the_ones_before_it_leave_and_apply_takes_them() {
    let (mut state, mut overlay) = (State::new(), EphemeralOverlay::default());
    let (one, two) = (Some(options(1)), Some(options(2)));
    let wanted = [("q", None), ("q", one), ("q", None), ("q", None), ("q", two), ("r", one)];
    let (said, entry) = plan(&state, &mut overlay, &wanted);
    assert_eq!(said, [Ok(false), Ok(false), Ok(true), Ok(false), Ok(false), Ok(false)]);
    overlay.retire(apply(&mut state, &entry.unwrap()));
    assert_eq!(state.ephemeral(TENANT, "q"), two.as_ref());
    assert_eq!(state.ephemerals().count(), 2);

    let (said, entry) = plan(&state, &mut overlay, &[("q", two)]);
    assert_eq!((said, entry), (vec![Ok(true)], None), "nothing is written for what is so already");
    let (said, entry) = plan(&state, &mut overlay, &[("q", None), ("q", None)]);
    assert_eq!(said, [Ok(true), Ok(false)]);
    overlay.retire(apply(&mut state, &entry.unwrap()));
    assert_eq!(state.ephemeral(TENANT, "q"), None);
}

#[test]
fn a_name_that_no_row_can_have_is_refused() {
    let (mut state, mut overlay) = (State::new(), EphemeralOverlay::default());
    let (fits, long) = ("x".repeat(495), "x".repeat(496));
    let wanted = [(&*fits, Some(options(1))), (&*long, Some(options(1))), (&*long, None)];
    let (said, entry) = plan(&state, &mut overlay, &wanted);
    let refused = Refusal::NameTooLong { bytes: 496, max: 495 };
    assert_eq!(said, [Ok(false), Err(refused), Ok(false)]);
    overlay.retire(apply(&mut state, &entry.unwrap()));
    assert_eq!(state.ephemerals().count(), 1);
}

//! Random scripts. They have few kinds, customers, IDs and names, so that those often coincide.

use queen_sim_node::rng::Rng;

const STEPS: usize = 50;

#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum Form {
    Unordered,
    Ordered,
    Unique(&'static str),
    Debounced(&'static str),
    /// Debounced in the partition of the ordered jobs.
    OrderedDebounced(&'static str),
}

#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) struct Spec {
    pub(super) kind: &'static str,
    pub(super) key: &'static str,
    /// Without one, the job gets a new ID.
    pub(super) id: Option<&'static str>,
    pub(super) form: Form,
    pub(super) is_delayed: bool,
}

/// How the jobs of a step reach the node.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum Way {
    OneRequest,
    /// Each in a request of its own, before any of those is committed.
    Race,
    Transaction,
}

#[derive(Clone, Debug)]
pub(super) enum Step {
    Enqueue(Vec<Spec>, Way),
    /// Sends an earlier call again.
    Repeat(u64),
    Pop,
    Complete(u64),
    /// Completes a running job, and enqueues one with its ID in the same commit.
    Continue {
        pick: u64,
        is_delayed: bool,
    },
    GiveUp(u64),
    Cancel(u64),
    Wait,
    ChangeLeader,
    Restart {
        checkpoints: bool,
    },
}

fn one_of<T: Copy>(rng: &mut Rng, values: &[T]) -> T {
    values[usize::try_from(rng.below(values.len() as u64)).unwrap()]
}

fn spec(rng: &mut Rng) -> Spec {
    let name = one_of(rng, &["a", "a", "b"]);
    let named = [Form::Unique(name), Form::Unique(name), Form::Debounced(name)];
    let form = match rng.below(7) {
        0 | 1 => Form::Unordered,
        2 => Form::Ordered,
        3 => one_of(rng, &[Form::Ordered, Form::OrderedDebounced(name)]),
        _ => one_of(rng, &named),
    };
    Spec {
        kind: one_of(rng, &["bill", "bill", "ship"]),
        key: one_of(rng, &["acme", "acme", "globex"]),
        // A kind is debounced or not, so no plain job has the identity of a debounced one.
        id: one_of(rng, &[Some("1"), Some("1"), Some("2"), None])
            .filter(|_| !matches!(form, Form::OrderedDebounced(_))),
        form,
        is_delayed: matches!(form, Form::Debounced(_) | Form::OrderedDebounced(_))
            || rng.below(3) == 0,
    }
}

pub(super) fn generate(seed: u64) -> Vec<Step> {
    let mut rng = Rng::new(seed);
    let step = |_| match rng.below(24) {
        0..=6 => {
            let specs = (0..=rng.below(3)).map(|_| spec(&mut rng)).collect();
            Step::Enqueue(specs, one_of(&mut rng, &[Way::OneRequest, Way::Race, Way::Transaction]))
        }
        7 | 8 => Step::Repeat(rng.draw()),
        9..=13 => Step::Pop,
        14 | 15 => Step::Complete(rng.draw()),
        16 => Step::Continue { pick: rng.draw(), is_delayed: rng.below(2) == 0 },
        17 => Step::GiveUp(rng.draw()),
        18 | 19 => Step::Cancel(rng.draw()),
        20..=22 => Step::Wait,
        _ if rng.below(2) == 0 => Step::ChangeLeader,
        _ => Step::Restart { checkpoints: rng.below(2) == 0 },
    };
    (0..STEPS).map(step).collect()
}

//! From a prepared push to the result of each of its items.

use queen_api::{PushAnswer, PushStatus};
use queen_cycle::PartAnswer;
use queen_cycle::Pushed;
use queen_planner_ingest::push::{PushPart, PushVerdict};
use queen_record::ids::Uuid;
use smallvec::SmallVec;

use crate::prepare::Prepared;

/// The IDs of a part's items.
type Minted = SmallVec<[Uuid; 1]>;

/// A prepared push that is handed over, and what its answers are made of.
pub(crate) struct Handed {
    pub(crate) parts: Vec<PushPart>,
    /// The id that each item had.
    pub(crate) minted: Vec<Minted>,
    pub(crate) places: Vec<(u32, u32)>,
}

pub(crate) fn hand_over(prepared: Prepared) -> Handed {
    let Prepared { parts, places } = prepared;
    let ids = |part: &PushPart| part.items.iter().map(|item| item.id).collect();
    let minted = parts.iter().map(ids).collect();
    Handed { parts, minted, places }
}

pub(crate) fn push_answer(
    place: (u32, u32),
    minted: &[Minted],
    answers: &[PartAnswer],
) -> PushAnswer {
    let (part, item) = (place.0 as usize, place.1 as usize);
    match answers.get(part) {
        Some(Ok(verdicts)) => match verdicts.get(item) {
            Some(verdict) => answer_of(verdict, place, minted),
            None => unreachable!("a part has a verdict for each of its items"),
        },
        Some(Err(refusal)) => PushAnswer {
            message_id: minted_id(place, minted),
            status: PushStatus::Refused(refusal.clone()),
        },
        None => unreachable!("a push has an answer for each of its parts"),
    }
}

/// The ID with which an item was handed over.
fn minted_id((part, item): (u32, u32), minted: &[Minted]) -> Uuid {
    let Some(&id) = minted.get(part as usize).and_then(|ids| ids.get(item as usize)) else {
        unreachable!("each item has an ID")
    };
    id
}

/// The answers to all items of a push, in the order of `places`.
pub(crate) fn push_answers(
    places: &[(u32, u32)],
    minted: &[Minted],
    pushed: &Pushed,
) -> Vec<PushAnswer> {
    let answer = |place: &(u32, u32)| {
        pushed.exempt.get(place).map_or_else(
            || push_answer(*place, minted, &pushed.parts),
            |verdict| answer_of(verdict, *place, minted),
        )
    };
    places.iter().map(answer).collect()
}

fn answer_of(verdict: &PushVerdict, place: (u32, u32), minted: &[Minted]) -> PushAnswer {
    let (message_id, status) = match *verdict {
        PushVerdict::Queued { offset, id } => (id, PushStatus::Queued(offset)),
        PushVerdict::Duplicate(original) => (original.id, PushStatus::Duplicate(original.offset)),
        PushVerdict::Timer(timer) => (timer.id, PushStatus::Timer(timer)),
        PushVerdict::LeftOut => (minted_id(place, minted), PushStatus::LeftOut),
        PushVerdict::Elsewhere(home, ref original) => {
            let PushAnswer { message_id, status } = answer_of(original, place, minted);
            (message_id, PushStatus::Elsewhere(home, Box::new(status)))
        }
    };
    PushAnswer { message_id, status }
}

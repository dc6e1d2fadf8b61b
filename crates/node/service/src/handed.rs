//! From a prepared push to the result of each of its items.

use queen_api::{PushAnswer, PushStatus};
use queen_cycle::PartAnswer;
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
            Some(PushVerdict::Queued { offset, id }) => {
                PushAnswer { message_id: *id, status: PushStatus::Queued(*offset) }
            }
            Some(PushVerdict::Duplicate(original)) => PushAnswer {
                message_id: original.id,
                status: PushStatus::Duplicate(original.offset),
            },
            None => unreachable!("a part has a verdict for each of its items"),
        },
        Some(Err(refusal)) => {
            let Some(&id) = minted.get(part).and_then(|ids| ids.get(item)) else {
                unreachable!("each item has an ID")
            };
            PushAnswer { message_id: id, status: PushStatus::Refused(refusal.clone()) }
        }
        None => unreachable!("a push has an answer for each of its parts"),
    }
}

//! The unordered jobs of an import that a group has settled before earlier ones.

use std::collections::BTreeMap;

use queen_model::{PartitionName, Refusal};
use queen_state::State;

use super::ImportStep;

/// The spans that an import may leave in a partition that is no line. Only an edited file needs more.
const SPANS_MAX: usize = 2048;

/// The first and the last item of each run of settled jobs, ascending, by part and group.
pub(super) fn runs(step: &ImportStep) -> BTreeMap<(u32, String), Vec<(u32, u32)>> {
    let mut all = BTreeMap::<_, Vec<(u32, u32)>>::new();
    for ((part, item), group) in &step.settled {
        let runs = all.entry((*part, group.clone())).or_default();
        match runs.last_mut() {
            Some((_, last)) if (*last..=*last + 1).contains(item) => *last = *item,
            _ => runs.push((*item, *item)),
        }
    }
    all
}

pub(super) fn check(state: &State, step: &ImportStep) -> Result<(), Refusal> {
    for ((part, group), runs) in runs(step) {
        let Some(part) = step.parts.get(part as usize) else { continue };
        let (name, queue) = (&part.partition, state.queue(step.tenant, &step.queue));
        let id = queue.and_then(|queue| state.partition_named(queue, name));
        let stored = id.and_then(|id| state.progress().spans(id, queue?.group(&group)?.number));
        // A partition that has had messages does not become a line.
        let row = id.and_then(|id| state.partition(id)).filter(|row| row.last_offset >= 0);
        let traits = row.map_or(part.traits, queen_state::Partition::traits);
        let most = SPANS_MAX * traits.width() as usize;
        let problem = if !(traits.is_line() || PartitionName::new(name).is_spread()) {
            "is ordered, so its messages cannot have settledBy".to_owned()
        } else if stored.map_or(0, queen_state::Spans::count) + runs.len() > most {
            format!("would have more than {most} runs of open jobs between those with settledBy")
        } else {
            continue;
        };
        return Err(Refusal::BadRequest(format!("partition {name:?} {problem}")));
    }
    Ok(())
}

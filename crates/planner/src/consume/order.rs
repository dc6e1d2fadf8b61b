//! Tells which unsettled messages lie before those of a call, so that the transactions of one
//! request can run in offset order.

use std::collections::{BTreeMap, BTreeSet};

use queen_record::ids::{Micros, Offset, PartitionId, TxHash};
use queen_state::State;

use super::ack::{RECOGNISED_BELOW, last_named, places};
use super::part::Part;
use super::view::View;
use super::{AckFacts, AckQuestion, BundleStep, Engine, EngineGroup, GroupAcks, Start};
use crate::ack::Place;

impl Engine {
    /// The values of `wanted` whose messages are unsettled and lie before the last message of a
    /// call, ascending. Each comes with whether `step` passes its message. Changes nothing.
    ///
    /// # Errors
    /// The log must be asked first.
    pub fn unsettled_before<'w, T>(
        &mut self,
        (state, now): (&State, Micros),
        (ack, facts, step): (&GroupAcks, &AckFacts, &BundleStep),
        wanted: &'w BTreeMap<TxHash, T>,
    ) -> Result<Vec<(&'w T, bool)>, AckQuestion> {
        let key = (ack.call.partition, ack.group);
        let found = match (self.view(state, key), self.load_current(state, key, Start::Stored, now))
        {
            (Some(view), Some(part)) => unsettled_before((&view, part), (ack, facts), wanted),
            _ => Ok(BTreeMap::new()),
        };
        self.unload_if_idle(key);
        Ok(found?.into_iter().map(|(offset, value)| (value, step.passes(offset))).collect())
    }

    /// The first offset that a cursor has not passed. Without a cursor, that is the oldest one.
    pub fn position(&mut self, state: &State, key: (PartitionId, EngineGroup)) -> Offset {
        let wanted = self.load_part(state, key, Start::All).map_or(Offset(0), |part| part.wanted());
        self.unload_if_idle(key);
        wanted
    }
}

fn unsettled_before<'w, T>(
    (view, part): (&View<'_>, &Part),
    (ack, facts): (&GroupAcks, &AckFacts),
    wanted: &'w BTreeMap<TxHash, T>,
) -> Result<BTreeMap<Offset, &'w T>, AckQuestion> {
    let (log, known_from) = (view.log_from(Offset(0), part), view.row.hashes_start());
    let conflated = part.lease.is_some_and(|lease| lease.conflated);
    let span = (known_from, last_named(view, part));
    let own = places((view, part), (&ack.call, facts), span, (conflated, &log))?;
    let in_range = |place: &Place| if let Place::InRange(at) = place { Some(*at) } else { None };
    let own: BTreeSet<Offset> = own.iter().filter_map(in_range).collect();
    let mut first = log.first(part.wanted());
    while own.contains(&first) {
        first = log.first(Offset(first.0 + 1));
    }
    let from = first.max(known_from);
    let Some(&last) = own.last().filter(|last| **last > from) else { return Ok(BTreeMap::new()) };
    let is_between = |(offset, _): &(Offset, &T)| {
        (from..last).contains(offset) && !own.contains(offset) && log.skip(*offset).is_none()
    };
    if let Some(keys) = part.keys.as_deref().filter(|_| !conflated) {
        let batch =
            keys.iter().enumerate().map(|(at, it)| (part.offset_at(part.lease_low, at), it));
        let before = batch.skip_while(|it| it.0 < from).take_while(|it| it.0 < last);
        let named = before.filter_map(|(offset, hash)| Some((offset, wanted.get(hash)?)));
        return Ok(named.filter(is_between).collect());
    }
    let own: BTreeSet<TxHash> = ack.call.items.iter().map(|item| item.hash).collect();
    let unknown = wanted.keys().filter(|it| !facts.offsets.contains_key(*it) && !own.contains(it));
    let hashes: Vec<TxHash> = unknown.copied().collect();
    if !hashes.is_empty() {
        // A seek may move the cursor back before the answer arrives.
        let from = Offset(from.0.saturating_sub(RECOGNISED_BELOW)).max(known_from);
        return Err(AckQuestion::Offsets { route: part.route, hashes, from, to: last });
    }
    let offsets = wanted.iter().flat_map(|(hash, value)| {
        facts.offsets.get(hash).into_iter().flatten().map(move |offset| (*offset, value))
    });
    Ok(offsets.filter(is_between).collect())
}

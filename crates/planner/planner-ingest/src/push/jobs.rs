//! What planning a job needs of a push: the stored messages with its ID, and the traits of its partition.

use queen_model::ExtensionEffect;
use queen_record::hash::KindHash;
use queen_record::ids::{Micros, PartitionId, TxHash};
use queen_state::State;

use super::{HashQuestion, Place, PushContext, PushFacts, PushPart};
use crate::draft::{Draft, Route};
use crate::filter::DuplicateFilter;
use crate::overlay::Overlay;
use crate::overlay::{Namesake, QueueView};

/// Finds the messages of one partition by their IDs.
pub struct Namesakes<'a> {
    overlay: &'a Overlay,
    filter: &'a DuplicateFilter,
    facts: &'a PushFacts,
    /// `None` if the partition does not exist.
    pub partition: Option<PartitionId>,
    /// The start of the deduplication window. `None` if the queue does not deduplicate.
    pub since: Option<Micros>,
}

impl<'a> Namesakes<'a> {
    /// For a partition, in a plan with the time `now`.
    pub fn new(
        state: &State,
        overlay: &'a Overlay,
        filter: &'a DuplicateFilter,
        now: Micros,
        (queue, partition): Place,
        facts: &'a PushFacts,
    ) -> Self {
        // A queue that does not exist yet will have the default window, and has no message.
        let window_us = queue.map_or(1, |queue| queue.dedup_window_us);
        let since = (window_us > 0).then(|| state.timestamp_at(Micros(now.0 - window_us)));
        Self { overlay, filter, facts, partition, since }
    }

    /// The same for another partition of the queue.
    #[must_use]
    pub fn of_partition(&self, id: PartitionId) -> Self {
        Self { partition: Some(id), ..*self }
    }

    /// The newest message with this hash that is wanted. `until_kind` promises that any message of
    /// that kind is wanted.
    ///
    /// # Errors
    /// The log must answer this question first.
    pub fn newest(
        &self,
        hash: TxHash,
        until_kind: Option<KindHash>,
        is_wanted: impl Fn(&Namesake) -> bool,
    ) -> Result<Option<Namesake>, HashQuestion> {
        let Some(id) = self.partition else { return Ok(None) };
        let in_flight = self.overlay.namesakes(id, hash).find(&is_wanted);
        if let Some(found) = self.facts.found.get(&(id, hash)) {
            let stored = found.iter().rev().copied().find(is_wanted);
            return Ok(in_flight.into_iter().chain(stored).max_by_key(|it| it.original.offset));
        }
        if in_flight.is_some() {
            return Ok(in_flight);
        }
        let mut bands = Vec::new();
        self.filter.probe(id, hash, &mut bands);
        if bands.is_empty() { Ok(None) } else { Err(HashQuestion { hash, bands, until_kind }) }
    }
}

impl PushContext<'_> {
    pub(super) fn add_traits(
        &self,
        draft: &mut Draft<'_>,
        queue: &QueueView,
        id: PartitionId,
        part: &PushPart,
    ) {
        let traits = part.traits;
        let applied =
            self.state.partition(id).map(queen_state::Partition::traits).unwrap_or_default();
        // An entry in flight may give the partition of a unique name another level.
        if applied.with(traits) != applied || traits.conflates && self.overlay.is_appended(id) {
            draft.add(
                ExtensionEffect::Traits { id, traits }.into(),
                Route::Partition(queue.route, id),
                17,
            );
        }
        if traits.is_line()
            && !applied.is_line()
            && let Some(name) = part.frame(0).and_then(|frame| frame.headers.job().kind())
        {
            let effect = ExtensionEffect::Kind { id, name: name.into() };
            draft.add(effect.into(), Route::Partition(queue.route, id), 20 + name.len());
        }
    }
}

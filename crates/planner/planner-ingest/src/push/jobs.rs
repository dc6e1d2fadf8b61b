//! What planning a job needs of a push: the stored messages with its ID, and the traits of its partition.

use queen_model::{ExtensionEffect, PartitionName, PartitionTraits, Refusal};
use queen_ops::enqueue::{Home, line_of_kind};
use queen_record::hash::KindHash;
use queen_record::ids::{Micros, PartitionId, Tenant, TxHash};
use queen_state::{Queue, State};

use super::{HashQuestion, IdsOf, Place, PushContext, PushFacts, PushPart, PushVerdict};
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

impl PushVerdict {
    /// The same verdict for a job that is placed in `to`, if this one is for a job placed in `from`.
    #[must_use]
    pub fn moved(self, from: Home, to: Home) -> Self {
        match self {
            Self::Elsewhere(home, verdict) if home == to => *verdict,
            verdict @ Self::Elsewhere(..) => verdict,
            verdict if from == to => verdict,
            verdict => Self::Elsewhere(from, Box::new(verdict)),
        }
    }
}

impl PushPart {
    /// The name of each item's kind.
    pub fn kinds(&self) -> impl Iterator<Item = Option<&str>> {
        (0..self.items.len()).map(|at| self.frame(at)?.headers.job().kind())
    }
}

/// The refusal of anything but its own jobs in a line.
#[cold]
pub fn refusal_of_line(partition: &str) -> Refusal {
    Refusal::BadRequest(format!(
        "invalid partition {partition:?}: the broker keeps it for the unordered jobs of one kind, \
         so enqueue a job without a partition, or choose another name"
    ))
}

/// The traits that a partition inherits from the line with its name in another queue of the tenant.
///
/// A handler often pushes to another queue under its job's partition. The broker has chosen that
/// name, so it promises no order there either.
pub fn inherited_line(
    state: &State,
    tenant: Tenant,
    (queue, partition): (&str, &str),
) -> Option<PartitionTraits> {
    if !PartitionName::new(partition).looks_like_line() {
        return None;
    }
    let (_, source) = lines_named(state, tenant, partition).find(|(it, _)| *it.name != *queue)?;
    Some(PartitionTraits { line: source.line, priority: source.priority, ..Default::default() })
}

/// The tenant's queues that have a line with this name, each with the traits of that line.
pub fn lines_named<'s>(
    state: &'s State,
    tenant: Tenant,
    partition: &'s str,
) -> impl Iterator<Item = (&'s Queue, PartitionTraits)> {
    state.catalog().queues(tenant).filter_map(move |queue| {
        let traits = state.partition(state.partition_named(queue, partition)?)?.traits();
        traits.is_line().then_some((queue, traits))
    })
}

impl PushContext<'_> {
    /// The traits of a partition that this part creates.
    #[inline]
    pub(super) fn first_traits(&self, part: &PushPart) -> PartitionTraits {
        let is_compacted = || {
            let options = self.overlay.options(self.state, part.tenant, &part.queue);
            options.is_some_and(|it| it.cleanup.compaction)
        };
        inherited_line(self.state, part.tenant, (&part.queue, &part.partition))
            .filter(|_| part.kinds().all(|kind| kind.is_none()) && !is_compacted())
            .unwrap_or(part.traits)
    }

    /// Refuses a part for a line unless the broker has placed its jobs there, and its plain messages
    /// have an [inherited](inherited_line) name. A timer was checked when it was set.
    #[inline]
    pub(super) fn check_line(
        &self,
        id: Option<PartitionId>,
        part: &PushPart,
    ) -> Result<(), Refusal> {
        let is_line =
            part.traits.is_line() || id.is_some_and(|id| self.overlay.is_line(self.state, id));
        let is_placed = |at| part.job(at).is_some_and(|job| job.traits.is_line());
        if !is_line || part.ids == IdsOf::Earlier || (0..part.items.len()).all(is_placed) {
            return Ok(());
        }
        let fits = |(at, kind): (usize, Option<&str>)| kind.is_none() || is_placed(at);
        inherited_line(self.state, part.tenant, (&part.queue, &part.partition))
            .filter(|_| part.kinds().enumerate().all(fits))
            .map(drop)
            .ok_or_else(|| refusal_of_line(&part.partition))
    }

    /// Gives traits to a partition that is about to get messages of these kinds.
    pub fn add_traits<'k>(
        &mut self,
        draft: &mut Draft<'_>,
        (queue, id): (&QueueView, PartitionId),
        name: &str,
        mut traits: PartitionTraits,
        mut kinds: impl Iterator<Item = &'k str>,
    ) {
        let (state, route) = (self.state, Route::Partition(queue.route, id));
        let mut becomes_line = traits.is_line() && !self.overlay.is_line(state, id);
        // An application has chosen the same name, and relies on the order of its messages.
        if becomes_line && self.overlay.tip(state, id).is_some_and(|tip| tip.last_offset >= 0) {
            traits = PartitionTraits { expires: traits.expires, ..PartitionTraits::default() };
            becomes_line = false;
        }
        let applied = state.partition(id).map(queen_state::Partition::traits).unwrap_or_default();
        // An entry in flight may give the partition of a unique name another level.
        if applied.with(traits) != applied || traits.conflates && self.overlay.is_appended(id) {
            draft.add(ExtensionEffect::Traits { id, traits }.into(), route, 17);
        }
        if becomes_line {
            self.overlay.put_line(self.plan, id);
            if let Some(kind) = kinds.find(|kind| line_of_kind(name, kind).is_some()) {
                let effect = ExtensionEffect::Kind { id, name: kind.into() };
                draft.add(effect.into(), route, 20 + kind.len());
            }
        }
    }
}

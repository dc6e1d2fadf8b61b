//! Decides which dead letters a request selects.

use std::collections::BTreeSet;
use std::convert::Infallible;
use std::ops::Bound;

use queen_api::{CallError, DeadLetterQuery};
use queen_filter::Subject;
use queen_model::{Partitions, error_signature, error_summary};
use queen_record::ids::Uuid;
use queen_state::{LetterEntry, State};

use super::{LETTERS_PER_HOLD, targets};
use crate::Views;
use crate::stored_letters::{WithMetadata, load_for_replay};

/// A step ends after the dead letter that takes its content beyond this.
const STEP_BYTES: usize = 2 << 20;

pub(super) struct Selection<'a> {
    pub(super) query: &'a DeadLetterQuery,
    scope: &'a Partitions,
    /// Those whose content matches, if the query asks about that.
    ids: Option<BTreeSet<Uuid>>,
}

impl<'a> Selection<'a> {
    /// Errors and payloads are not in memory, so a query about them reads every other match once.
    pub(super) fn of(
        views: &Views,
        query: &'a DeadLetterQuery,
        scope: &'a Partitions,
    ) -> Result<Self, CallError> {
        let mut selection = Self { query, scope, ids: None };
        if query.reads_content() {
            let mut ids = BTreeSet::new();
            // An earlier batch can have had the same ID.
            let opened = query
                .batch
                .and_then(|id| Some(views.state.read().batches().find(query.tenant, id)?.opened));
            selection.for_each_step(views, |entries| {
                let loaded = load_for_replay(views, &entries)?.into_iter().map(Content);
                let loaded = loaded.filter(|it| Some(it.0.0.letter.failed) >= opened);
                ids.extend(loaded.filter(|it| it.matches(query)).map(|it| it.0.0.letter.id));
                Ok(())
            })?;
            selection.ids = Some(ids);
        }
        Ok(selection)
    }

    /// Whether it has all dead letters of its queues, or all of its group.
    pub(super) fn is_every(&self) -> bool {
        let DeadLetterQuery { partition, from, to, .. } = self.query;
        matches!((partition, from, to, &self.ids), (None, None, None, None))
            && *self.scope == Partitions::All
    }

    pub(super) fn matches(&self, state: &State, entry: &LetterEntry) -> bool {
        let (Self { query, scope, ids }, letter) = (self, entry.header());
        let partition =
            || state.partition(letter.partition).map_or("", |row| state.partition_name(row));
        query.group.as_ref().is_none_or(|group| group == entry.group())
            && query.partition.as_ref().is_none_or(|name| name == partition())
            && (**scope == Partitions::All || scope.covers(partition()))
            && query.from.is_none_or(|from| letter.failed >= from)
            && query.to.is_none_or(|to| letter.failed < to)
            && ids.as_ref().is_none_or(|ids| ids.contains(&letter.id))
    }

    /// Visits the matches by partition and offset, some at a time, without the state's lock.
    pub(super) fn for_each_step(
        &self,
        views: &Views,
        mut visit: impl FnMut(Vec<LetterEntry>) -> Result<(), CallError>,
    ) -> Result<(), CallError> {
        for target in targets(views, self.query) {
            let mut from = Some(Bound::Unbounded);
            while let Some(start) = from.take() {
                let (mut step, mut bytes) = (Vec::new(), 0);
                let state = views.state.read();
                let Some(queue) = target.queue(&state) else { break };
                for entry in queue.letters().entries_from(start).take(LETTERS_PER_HOLD) {
                    let it = entry.header();
                    from = Some(Bound::Excluded((it.partition, it.offset, it.failed, it.id)));
                    if self.matches(&state, entry) {
                        bytes += entry.payload_bytes() + entry.error_json_bytes();
                        step.push(entry.clone());
                    }
                    if bytes > STEP_BYTES {
                        break;
                    }
                }
                drop(state);
                visit(step)?;
            }
        }
        Ok(())
    }
}

struct Content(WithMetadata);

impl Content {
    fn matches(&self, query: &DeadLetterQuery) -> bool {
        let letter = &self.0.0.letter;
        let payload = || Ok::<_, Infallible>(&letter.payload);
        query.error.as_deref().is_none_or(|text| error_summary(&letter.error).contains(text))
            && query.signature.as_ref().is_none_or(|it| error_signature(&letter.error) == *it)
            && query.batch.is_none_or(|id| self.is_part_of(id))
            && query.filter.as_ref().is_none_or(|it| it.matches(self, payload) == Ok(true))
    }

    /// Whether the job is a part of this batch, and the dead letter is of the group that runs it.
    fn is_part_of(&self, batch: Uuid) -> bool {
        self.0.1.as_ref().is_some_and(|metadata| {
            let job = metadata.headers.job();
            job.part_of() == Some(batch) && job.group() == Some(&*self.0.0.letter.group)
        })
    }
}

impl Subject for Content {
    fn queue(&self) -> &str {
        &self.0.0.letter.queue
    }

    fn partition(&self) -> &str {
        &self.0.0.partition
    }

    fn transaction_id(&self) -> &str {
        &self.0.0.letter.transaction_id
    }

    fn header(&self, name: &str) -> Option<&str> {
        self.0.1.as_ref()?.headers.block().get(name)
    }
}

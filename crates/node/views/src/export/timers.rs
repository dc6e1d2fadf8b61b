//! The timers of an export. They follow all partitions, so that an import can set them in a later run.

use std::ops::Bound;

use queen_api::{CallError, Selection};
use queen_model::MessageMetadata;
use queen_transfer::{Item, Kind};

use super::{PER_HOLD, Page, batches};

impl Page<'_> {
    /// Writes the timers whose keys follow `after`, and advances that. Returns whether it has
    /// reached the end.
    pub(super) fn write_timers(
        &mut self,
        selection: &Selection,
        after: &mut Option<String>,
    ) -> Result<bool, CallError> {
        let Selection { tenant, queue, partitions, .. } = selection;
        loop {
            let keys: Vec<(String, bool)> = {
                let state = self.views.state.read();
                let from = after.as_deref().map_or(Bound::Unbounded, Bound::Excluded);
                let timers = state.timers_from(*tenant, queue, from).take(PER_HOLD);
                timers.map(|it| (it.key.to_owned(), partitions.covers(it.partition))).collect()
            };
            if keys.is_empty() {
                return Ok(true);
            }
            for (key, is_covered) in keys {
                // The cursor names a key, so it must be one that the caller has seen.
                if is_covered {
                    self.write_timer(selection, &key)?;
                }
                *after = Some(key);
                if is_covered && self.is_full() {
                    return Ok(false);
                }
            }
        }
    }

    /// Writes a timer, unless it has fired or moved since it was listed.
    fn write_timer(&mut self, selection: &Selection, key: &str) -> Result<(), CallError> {
        let timer = crate::timer(self.views, selection.tenant, &selection.queue, key)?;
        let Some(timer) = timer.filter(|it| selection.partitions.covers(&it.partition)) else {
            return Ok(());
        };
        let job = timer.options.headers.job();
        let batch = job.awaits_batch().then(|| {
            batches::exported(&self.views.state.read(), selection.tenant, job.finishes()?)
        });
        if batch.as_ref().is_some_and(Option::is_none) {
            return Ok(());
        }
        let schedule = timer.options.schedule;
        // The ID of a recurring timer ends with the time of its next occurrence.
        let prefix = timer.transaction_id.rsplit_once('@').filter(|_| schedule.is_some());
        let item = Item {
            kind: Kind::Timer,
            partition: timer.partition,
            transaction_id: prefix.map_or(&*timer.transaction_id, |it| it.0).to_owned(),
            timer_key: Some(timer.key),
            enqueued: timer.options.job.is_some(),
            batch: batch.flatten(),
            deliver_at: schedule.is_none().then(|| queen_transfer::time(timer.due)),
            cron: schedule.as_ref().map(|it| it.cron.clone()),
            timezone: schedule.map(|it| it.timezone),
            ..Item::with_traits(timer.options.job.unwrap_or_default())
        };
        let metadata =
            MessageMetadata::new(None, timer.producer_sub).with_headers(timer.options.headers);
        self.write_item(item, &timer.payload.unwrap_or_default(), &metadata)
    }
}

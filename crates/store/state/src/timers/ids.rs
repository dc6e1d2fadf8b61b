//! Finds timers by the IDs of their jobs. The index is only in memory, and is built at load.

use std::collections::BTreeSet;

use queen_model::celery_task_of;
use queen_record::hash::checksum;
use queen_record::ids::Tenant;

use super::StoredTimer;
use crate::kv::ByKey;
use crate::{KvView, State};

/// A timer under one of its names. The fields are in the order of the index.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Named {
    /// The number of its queue in the table of timers.
    queue: u32,
    name_hash: u64,
    partition_hash: u32,
    /// `None` only in the lower bound of a search.
    row: Option<ByKey>,
}

/// The timers by queue, name and partition.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct TimerIds(BTreeSet<Named>);

impl TimerIds {
    pub(super) fn add(&mut self, row: KvView<'_>) {
        self.0.extend(entries(row));
    }

    pub(super) fn remove(&mut self, row: KvView<'_>) {
        for entry in entries(row) {
            self.0.remove(&entry);
        }
    }
}

fn entries(row: KvView<'_>) -> impl Iterator<Item = Named> {
    StoredTimer::of(row).into_iter().flat_map(move |timer| {
        let partition_hash = partition_hash(timer.view.partition);
        let hashes = timer.names().map(|name| checksum(name.as_bytes()));
        hashes.chain(timer.schedule_name().map(schedule_hash)).map(move |name_hash| {
            let (queue, row) = row.place();
            Named { queue, name_hash, partition_hash, row: Some(row) }
        })
    })
}

/// Many customers have a schedule of one name, and the search for an ID must not visit those.
fn schedule_hash(name: &str) -> u64 {
    !checksum(name.as_bytes())
}

fn partition_hash(name: &str) -> u32 {
    (checksum(name.as_bytes()) >> 32) as u32
}

impl<'a> StoredTimer<'a> {
    /// The names by which a lookup finds it: the ID of its next message, the ID of its Celery task,
    /// and for a recurring timer the ID without the time of the occurrence.
    pub fn names(&self) -> impl Iterator<Item = &'a str> + use<'a> {
        let id = self.view.transaction_id;
        let recurring = id.rsplit_once('@').filter(|_| self.options.schedule.is_some());
        [Some(id), celery_task_of(id), recurring.map(|(name, _)| name)].into_iter().flatten()
    }

    /// The name of a kind's schedule, if its timer key has more than that.
    pub fn schedule_name(&self) -> Option<&'a str> {
        let key = self.view.key;
        let own = key.rsplit_once(":kind:").map_or(key, |(own, _)| own);
        let is_schedule = self.options.schedule.is_some() && self.options.job.is_some();
        own.rsplit('/').next().filter(|name| is_schedule && *name != key)
    }
}

impl State {
    /// The timers of a queue that have this among their [names](StoredTimer::names), in no
    /// particular order. `partition` selects those that push to it.
    pub fn timers_named<'s>(
        &'s self,
        tenant: Tenant,
        queue: &str,
        name: &'s str,
        partition: Option<&'s str>,
    ) -> impl Iterator<Item = StoredTimer<'s>> + use<'s> {
        let timers = self.timers_with_hash(tenant, queue, checksum(name.as_bytes()), partition);
        timers.filter(move |timer| timer.names().any(|own| own == name))
    }

    /// The same for those that have this [`StoredTimer::schedule_name`].
    pub fn schedules_named<'s>(
        &'s self,
        tenant: Tenant,
        queue: &str,
        name: &'s str,
        partition: Option<&'s str>,
    ) -> impl Iterator<Item = StoredTimer<'s>> + use<'s> {
        let timers = self.timers_with_hash(tenant, queue, schedule_hash(name), partition);
        timers.filter(move |timer| timer.schedule_name() == Some(name))
    }

    fn timers_with_hash<'s>(
        &'s self,
        tenant: Tenant,
        queue: &str,
        name_hash: u64,
        partition: Option<&'s str>,
    ) -> impl Iterator<Item = StoredTimer<'s>> + use<'s> {
        let candidates = self.timers.number(tenant, queue).into_iter().flat_map(move |queue| {
            let wanted = partition.map(partition_hash);
            let first = Named { queue, name_hash, partition_hash: wanted.unwrap_or(0), row: None };
            self.timer_ids.0.range(first..).take_while(move |it| {
                (it.queue, it.name_hash) == (queue, name_hash)
                    && wanted.is_none_or(|hash| hash == it.partition_hash)
            })
        });
        let timers = candidates.filter_map(|it| StoredTimer::of(it.row.as_ref()?.view()));
        timers.filter(move |timer| partition.is_none_or(|it| it == timer.view.partition))
    }

    #[cfg(any(test, feature = "invariants"))]
    pub(super) fn check_timer_ids(&self) -> crate::check::Checked {
        let mut rebuilt = TimerIds::default();
        for (.., row) in self.timers.expired(queen_record::ids::Micros(i64::MAX)) {
            rebuilt.add(row);
        }
        crate::check::require(rebuilt == self.timer_ids, "the index of the timers' IDs is wrong")
    }
}

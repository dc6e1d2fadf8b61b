//! The pushes that this node has refused as the leader: counts, a limited log line, and the latest
//! partitions that were full.

use std::collections::BTreeMap;
use std::sync::Arc;

use queen_model::{NAMES_BYTES_MAX, RefusalKind};
use queen_planner_ingest::push::PushPart;
use queen_record::ids::{Micros, Tenant};

/// The queues and the partitions that are remembered. A refused push can name any, so the oldest
/// are forgotten.
const REMEMBERED_MAX: usize = 1000;
const LOG_EVERY_S: i64 = 10;
/// Waiting timers are reported every second. An older report than this has ended.
const HELD_S: i64 = 5;

/// The refusals of all queues.
#[derive(Debug, Default)]
pub(crate) struct Refusals {
    queues: BTreeMap<(Tenant, Arc<str>), QueueRefusals>,
    /// When a cap or quota last refused a push, by tenant, queue and partition.
    full: BTreeMap<(Tenant, Arc<str>, String), Micros>,
    /// When a cap or quota last kept a due timer back, by the same names.
    held: BTreeMap<(Tenant, Arc<str>, String), (Micros, RefusalKind)>,
    logged: Option<Micros>,
    /// Refused messages since the last log line.
    unlogged: u64,
}

#[derive(Debug, Default)]
struct QueueRefusals {
    /// Messages, by the code of the refusal.
    counts: BTreeMap<&'static str, u64>,
    last: Micros,
    /// When the cap of the whole queue last refused a push.
    full_at: Option<Micros>,
}

impl Refusals {
    /// Counts the messages of a refused part.
    pub(crate) fn add(&mut self, part: &PushPart, kind: RefusalKind, now: Micros) {
        let messages = part.items.len() as u64;
        if part.queue.len() + part.partition.len() > NAMES_BYTES_MAX {
            return;
        }
        let queue: Arc<str> = part.queue.as_str().into();
        let refusals = self.queues.entry((part.tenant, queue.clone())).or_default();
        *refusals.counts.entry(kind.code()).or_default() += messages;
        refusals.last = now;
        if matches!(kind, RefusalKind::BacklogFull { is_whole_queue: true, .. }) {
            refusals.full_at = Some(now);
        }
        forget_oldest(&mut self.queues, |refusals| refusals.last);
        if kind.is_cap() {
            self.full.insert((part.tenant, queue, part.partition.as_str().into()), now);
            forget_oldest(&mut self.full, |time| *time);
        }
        if self.logged.is_some_and(|last| (last..last.plus_seconds(LOG_EVERY_S)).contains(&now)) {
            self.unlogged += messages;
            return;
        }
        self.logged = Some(now);
        let others = std::mem::take(&mut self.unlogged);
        tracing::warn!(
            tenant =
                (part.tenant != Tenant::DEFAULT).then_some(tracing::field::display(part.tenant)),
            queue = part.queue.as_str(),
            partition = part.partition.as_str(),
            code = kind.code(),
            messages,
            others,
            "push refused; `others` counts the refused messages since the previous report"
        );
    }

    /// Notes that a due timer waits for room. A push of its message would be refused.
    pub(crate) fn hold(
        &mut self,
        (tenant, queue, partition): (Tenant, &str, &str),
        kind: RefusalKind,
        now: Micros,
    ) {
        let name = (tenant, Arc::<str>::from(queue), partition.to_owned());
        if matches!(kind, RefusalKind::BacklogFull { is_whole_queue: true, .. }) {
            let refusals = self.queues.entry((tenant, name.1.clone())).or_default();
            (refusals.last, refusals.full_at) = (now, Some(now));
            forget_oldest(&mut self.queues, |refusals| refusals.last);
        }
        self.full.insert(name.clone(), now);
        forget_oldest(&mut self.full, |time| *time);
        self.held.insert(name, (now, kind));
        forget_oldest(&mut self.held, |(time, _)| *time);
    }

    /// The partitions of a queue whose due timers wait for room.
    pub(crate) fn held_of(
        &self,
        tenant: Tenant,
        queue: &str,
        now: Micros,
    ) -> Vec<(String, RefusalKind)> {
        let own = self.held.range((tenant, queue.into(), String::new())..);
        let own = own.take_while(|((of, name, _), _)| *of == tenant && **name == *queue);
        let current = own.filter(|(_, (at, _))| at.plus_seconds(HELD_S) > now);
        current.map(|((.., partition), (_, kind))| (partition.clone(), *kind)).collect()
    }

    /// Each queue with its counts.
    pub(crate) fn counts(
        &self,
    ) -> impl Iterator<Item = (&(Tenant, Arc<str>), &BTreeMap<&'static str, u64>)> {
        self.queues.iter().map(|(queue, refusals)| (queue, &refusals.counts))
    }

    /// The queues of a tenant whose own cap has refused a push, each with the latest time.
    pub(crate) fn full_queues(&self, tenant: Tenant) -> Vec<(Arc<str>, Micros)> {
        let own = self.queues.iter().filter(|((of, _), _)| *of == tenant);
        own.filter_map(|((_, queue), it)| Some((queue.clone(), it.full_at?))).collect()
    }

    /// The queue, the partition and the time of a tenant's latest refusals for lack of room.
    pub(crate) fn full_of(&self, tenant: Tenant) -> Vec<(Arc<str>, String, Micros)> {
        let own = self.full.iter().filter(|((of, ..), _)| *of == tenant);
        own.map(|((_, queue, name), time)| (queue.clone(), name.clone(), *time)).collect()
    }
}

/// Halves a full map, so that the cost is constant for each insertion.
pub(crate) fn forget_oldest<K: Ord, V>(map: &mut BTreeMap<K, V>, time_of: impl Fn(&V) -> Micros) {
    if map.len() > 2 * REMEMBERED_MAX {
        let mut entries: Vec<_> = std::mem::take(map).into_iter().collect();
        entries.sort_by_key(|(_, value)| time_of(value));
        map.extend(entries.into_iter().rev().take(REMEMBERED_MAX));
    }
}

//! Records who polls. A client chooses its name, so the record has a limit in bytes.

use std::convert::Infallible;
use std::hash::{BuildHasher, RandomState};
use std::sync::Arc;
use std::sync::atomic::AtomicU32;
use std::sync::atomic::Ordering::Relaxed;

use queen_api::{PopRequest, PopTarget};
use queen_clock::LeaderClock;
use queen_record::ids::Tenant;
use queen_state::Queue;
use quick_cache::Weighter;
use quick_cache::sync::{Cache, DefaultLifecycle};

use super::{Scope, Slot};

/// Enough for about 50,000 pairs of a worker and a queue. An evicted one returns with its next poll.
const BYTES_MAX: u64 = 16 << 20;
const SLOT_BYTES: usize = 256;
/// A worker is listed for this long after its last poll.
const KEPT_US: i64 = 15 * 60_000_000;
/// Older ones are removed after so many new ones.
const SWEEP_EVERY: u32 = 1024;

/// One worker of one group, on one queue or on the queues with some labels.
#[derive(Clone)]
pub(crate) struct Poller {
    pub(crate) tenant: Tenant,
    pub(crate) group: Arc<str>,
    /// `None` for a pop by labels.
    pub(crate) queue: Option<Arc<str>>,
    labels: [Option<Arc<str>>; 2],
    /// The holder of its leases, without the port.
    pub(crate) origin: Arc<str>,
    name_bytes: usize,
}

impl Poller {
    pub(crate) fn name(&self) -> &str {
        self.origin.get(..self.name_bytes).filter(|name| !name.is_empty()).unwrap_or(&self.origin)
    }

    /// For a pop by labels.
    pub(crate) fn selects(&self, queue: &Queue) -> bool {
        let own = [&queue.options.namespace, &queue.options.task];
        self.labels.iter().zip(own).all(|(it, own)| it.as_deref().is_none_or(|it| *it == **own))
    }
}

/// A worker has several connections, which differ in their ports.
pub(crate) fn without_port(holder: &str) -> &str {
    let host = holder.trim_end_matches(|it: char| it.is_ascii_digit()).strip_suffix(':');
    let is_address = |host: &&str| {
        let last = host.rsplit(' ').next().unwrap_or(host);
        last.starts_with('[') && last.ends_with(']') || last.parse::<std::net::Ipv4Addr>().is_ok()
    };
    host.filter(is_address).unwrap_or(holder)
}

#[derive(Clone)]
struct Bytes;

impl Weighter<u64, Arc<Slot>> for Bytes {
    fn weight(&self, _: &u64, slot: &Arc<Slot>) -> u64 {
        let names = slot.poller.iter().flat_map(|it| {
            [&it.group, &it.origin].into_iter().chain(&it.queue).chain(it.labels.iter().flatten())
        });
        (SLOT_BYTES + names.map(|name| name.len()).sum::<usize>()) as u64
    }
}

pub(super) struct Pollers {
    hasher: RandomState,
    slots: Cache<u64, Arc<Slot>, Bytes, RandomState>,
    added: AtomicU32,
}

impl Pollers {
    pub(super) fn new() -> Self {
        let lifecycle = DefaultLifecycle::default();
        let slots = Cache::with(1 << 15, BYTES_MAX, Bytes, RandomState::new(), lifecycle);
        Self { hasher: RandomState::new(), slots, added: 0.into() }
    }

    /// Counts a pop as running in the slot of its worker. `None` if the worker has no description.
    pub(super) fn enter(
        &self,
        request: &PopRequest,
        (holder, name_bytes): (&str, usize),
        clock: &LeaderClock,
    ) -> Option<Arc<Slot>> {
        let origin = Some(without_port(holder)).filter(|it| !it.is_empty())?;
        let scope = match &request.target {
            PopTarget::Queue(queue) | PopTarget::Partition { queue, .. } => Scope::Queue(queue),
            PopTarget::Labels { namespace, task } => {
                Scope::Labels(namespace.as_deref(), task.as_deref())
            }
        };
        let key = self.hasher.hash_one((request.tenant, &request.group, scope, origin));
        let mut is_new = false;
        let Ok(slot) = self.slots.get_or_insert_with(&key, || {
            is_new = true;
            let (queue, labels) = match scope {
                Scope::Labels(namespace, task) => (None, [namespace, task]),
                Scope::Queue(name) | Scope::AnyPartition(name) | Scope::Partition(name, _) => {
                    (Some(name), [None, None])
                }
            };
            Ok::<_, Infallible>(Slot::new(Some(Box::new(Poller {
                tenant: request.tenant,
                group: request.group.as_str().into(),
                queue: queue.map(Arc::from),
                labels: labels.map(|label| label.map(Arc::from)),
                origin: origin.into(),
                name_bytes,
            }))))
        });
        slot.running.fetch_add(1, Relaxed);
        if is_new && self.added.fetch_add(1, Relaxed).is_multiple_of(SWEEP_EVERY) {
            let now_us = clock.monotonic_us();
            self.slots.retain(|_, slot| is_recent(slot, now_us));
        }
        Some(slot)
    }

    pub(super) fn recent(&self, now_us: i64) -> impl Iterator<Item = Arc<Slot>> {
        self.slots.iter().map(|(_, slot)| slot).filter(move |slot| is_recent(slot, now_us))
    }
}

fn is_recent(slot: &Slot, now_us: i64) -> bool {
    slot.seen_us(now_us) > now_us - KEPT_US
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_port_of_an_address_is_removed() {
        for (holder, origin) in [
            ("web-3:42 as billing at 10.0.0.5:5512", "web-3:42 as billing at 10.0.0.5"),
            ("[::1]:80", "[::1]"),
            ("web-3:42", "web-3:42"),
            ("", ""),
        ] {
            assert_eq!(without_port(holder), origin);
        }
    }
}

//! When the jobs of a queue were last freed from a pause or from the delay of their key. The state
//! forgets both when they end, and the findings count a wait from then. No decision depends on it.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use queen_api::GroupReleases;
use queen_model::PauseScope;

use queen_record::ids::{Micros, TxHash};
use queen_state::{QueueNumber, State};

use crate::refusals::forget_oldest;

/// The ended pauses that one queue remembers. A report compares each with every waiting partition.
const RESUMED_MAX: usize = 32;

#[derive(Debug, Default)]
struct QueueReleases {
    /// The latest last.
    resumed: VecDeque<(PauseScope, Micros)>,
    /// The end of each key's latest delay, by group.
    keys: BTreeMap<Arc<str>, BTreeMap<[u8; 16], Micros>>,
}

/// The releases of all queues.
#[derive(Debug, Default)]
pub(crate) struct Releases(BTreeMap<QueueNumber, QueueReleases>);

impl Releases {
    pub(crate) fn resume(&mut self, queue: QueueNumber, scope: &PauseScope, now: Micros) {
        let resumed = &mut self.0.entry(queue).or_default().resumed;
        resumed.retain(|(other, _)| other != scope);
        if resumed.len() == RESUMED_MAX {
            resumed.pop_front();
        }
        resumed.push_back((scope.clone(), now));
    }

    pub(crate) fn delay(&mut self, queue: QueueNumber, group: Arc<str>, key: TxHash, end: Micros) {
        let keys = self.0.entry(queue).or_default().keys.entry(group).or_default();
        keys.insert(key.0, end);
        forget_oldest(keys, |end| *end);
    }

    pub(crate) fn of_group(&self, queue: QueueNumber, group: &str) -> GroupReleases {
        let Some(all) = self.0.get(&queue) else { return GroupReleases::default() };
        let own =
            all.resumed.iter().filter(|(it, _)| it.group.as_ref().is_none_or(|it| it == group));
        GroupReleases {
            resumed: own.map(|(scope, at)| (scope.partitions(), *at)).collect(),
            keys: all.keys.get(group).cloned().unwrap_or_default(),
        }
    }

    /// Forgets the queues and groups that have been deleted.
    pub(crate) fn prune(&mut self, state: &State) {
        self.0.retain(|number, releases| {
            let Some(queue) = state.queue_by_number(*number) else { return false };
            releases.keys.retain(|group, _| queue.group(group).is_some());
            true
        });
    }
}

//! How far other clusters have carried out this one's erasures. All identify an erasure by the
//! version of its row.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use queen_raft::remote::{Holds, Remote};
use tokio::time::{Instant, sleep};

use crate::Standby;
use crate::control::Control;
use crate::options::default_name;
use crate::protocol::Watch;

/// A standby that runs reports more often.
const SILENCE_MAX: Duration = Duration::from_secs(5);
const RELAY_EVERY: Duration = Duration::from_millis(500);

#[derive(Default)]
pub(crate) struct Erased {
    pub(crate) own: u64,
    /// What the leader of each standby has reported and when, by link ID. It may have come through
    /// a follower or another standby.
    reported: BTreeMap<u32, (u64, Instant)>,
    /// The former source and its position, once this node holds its log for it.
    pub(crate) held_source: Option<(u32, u64)>,
}

impl Erased {
    /// The versions of the standbys that are reporting, which a follower passes on to its leader,
    /// and a standby to its source.
    pub(crate) fn relayed(&self) -> Vec<(u32, u64)> {
        let recent = self.reported.iter().filter(|(_, (_, at))| at.elapsed() < SILENCE_MAX);
        recent.map(|(id, (version, _))| (*id, *version)).collect()
    }

    pub(crate) fn hear(&mut self, versions: impl IntoIterator<Item = (u32, u64)>) {
        let now = Instant::now();
        self.reported.extend(versions.into_iter().map(|(id, version)| (id, (version, now))));
    }
}

/// Whether a standby reports to this node and can continue from its log.
pub(crate) fn is_following(holds: &Holds, id: u32) -> bool {
    holds.get(id).is_some_and(|hold| hold.is_held())
        && holds.silence(id).is_some_and(|silence| silence < SILENCE_MAX)
}

impl Standby {
    /// Says that no member of this cluster has a byte of the erasures up to this version.
    pub fn set_erased(&self, version: u64) {
        self.erased.lock().own = version;
    }

    pub(crate) fn hear_erased(&self, id: u32, watch: &Watch) {
        if watch.node.is_leader {
            let versions =
                watch.erased_by_standbys.iter().copied().chain([(id, watch.node.erased)]);
            self.erased.lock().hear(versions);
        }
    }

    /// The clusters that an erasure waits for on this node, each with its name, its version, and
    /// whether it is reporting.
    pub fn erased_by_standbys(&self) -> Vec<(String, u64, bool)> {
        let Some(holds) = self.remote.get().map(Remote::holds) else { return Vec::new() };
        let (mut names, former_source) = {
            let state = self.state.read();
            (self.other_clusters(&state), self.former_source(&state))
        };
        let mut erased = self.erased.lock();
        // Below cluster version 10 only its hold stands for the former source, and that begins a
        // moment after the promotion.
        if let Some((id, _)) = former_source.filter(|_| former_source != erased.held_source) {
            names.entry(id).or_insert_with(|| default_name(id));
        }
        names.extend(holds.ids().into_iter().filter_map(|id| Some((id, holds.get(id)?.name))));
        erased.reported.retain(|id, (_, at)| names.contains_key(id) || at.elapsed() < SILENCE_MAX);
        let row = |(id, name)| {
            let reported = erased.reported.get(&id);
            let is_relayed =
                !holds.has(id) && reported.is_some_and(|(_, at)| at.elapsed() < SILENCE_MAX);
            let version = reported.map_or(0, |(version, _)| *version);
            (name, version, is_relayed || is_following(holds, id))
        };
        names.into_iter().map(row).collect()
    }
}

/// The leader waits for every listed standby, so a follower passes on the reports of one that may
/// not reach the leader.
pub(crate) async fn relay_to_leader(standby: Arc<Standby>) {
    loop {
        sleep(RELAY_EVERY).await;
        let versions = standby.erased.lock().relayed();
        let is_needed = !versions.is_empty()
            && !standby.queue.is_leading()
            && standby.state.read().erasures().next().is_some();
        let until = Instant::now() + SILENCE_MAX;
        if is_needed && let Err(error) = standby.control(&Control::Erased(versions), until).await {
            tracing::debug!("cannot pass on the standbys' progress in erasures: {}", error.text);
        }
    }
}

//! The replicated list of the clusters that have a copy of the data, so that every later leader
//! knows whom an erasure waits for.
//!
//! Each has a row in [`LinkedClusterTable`].
//! Only the cluster that accepts writes changes the rows, and it always lists itself. A standby
//! copies them, so after its promotion it knows the former source and that cluster's other
//! standbys.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use queen_model::{Effect, Entry, Feature, KvPut, LinkEffect, LinkRole};
use queen_raft::remote::{Holds, Remote};
use queen_record::ids::Micros;
use queen_state::State;
use queen_state::internal::{
    InternalTable, LinkedClusterTable, ListedTable, Prefix, Row, RowChange,
};
use tokio::time::{Instant, sleep};

use crate::control::Control;
use crate::erased::is_following;
use crate::options::default_name;
use crate::order::{Order, accepts_writes};
use crate::protocol::HEARTBEAT;
use crate::{LinkOptions, Standby};

/// Stands for a primary, which gets a link ID only when it is demoted.
const PRIMARY_ID: u32 = 0;
/// The name of a primary without `QUEEN_LINK_NAME`. It is shown only after a failover.
const PRIMARY_NAME: &str = "former-source";
const UPDATE_MAX: Duration = Duration::from_secs(5);

/// Names by link ID.
pub(crate) type Names = BTreeMap<u32, String>;

/// A change of the list.
#[derive(Clone, Debug, Default)]
pub(crate) struct Update {
    pub(crate) add: Names,
    pub(crate) remove: Vec<u32>,
}

/// Every listed cluster, including this one.
pub(crate) fn listed(state: &State) -> Names {
    let rows = state.rows(Prefix::<LinkedClusterTable>::all());
    rows.map(|(id, row)| (id, row.value().unwrap_or_default().to_owned())).collect()
}

fn own_id(state: &State, options: &LinkOptions) -> u32 {
    options.link(state).map_or(PRIMARY_ID, |link| link.id)
}

fn own_name(id: u32, options: &LinkOptions) -> String {
    if id == PRIMARY_ID && options.name.is_empty() {
        PRIMARY_NAME.to_owned()
    } else {
        options.name_of(id)
    }
}

/// The list after an order with these link effects.
fn after_order(
    order: &Order,
    effects: &[LinkEffect],
    state: &State,
    options: &LinkOptions,
) -> Names {
    let mut names = listed(state);
    let mut own = own_id(state, options);
    match (effects.last(), order) {
        (Some(LinkEffect::Demote { id }), _) => {
            names.remove(&own);
            own = *id;
        }
        // A source of cluster version 9 has not listed itself.
        (Some(LinkEffect::Promote { former_source: Some(id) }), _) => {
            names.entry(*id).or_insert_with(|| default_name(*id));
        }
        (Some(LinkEffect::Promote { former_source: None }), _) => {
            if names.is_empty() && state.link().is_some_and(|it| it.role == LinkRole::Standby) {
                names.insert(PRIMARY_ID, PRIMARY_NAME.to_owned());
            }
        }
        (None, Order::List(update) | Order::Forget(_, update))
            if accepts_writes(options.role(state)) =>
        {
            names.extend(update.add.clone());
            names.retain(|id, _| !update.remove.contains(id));
        }
        _ => return names,
    }
    names.insert(own, own_name(own, options));
    names
}

/// The rows that an order with these link effects changes.
pub(crate) fn changes(
    order: &Order,
    effects: &[LinkEffect],
    state: &State,
    options: &LinkOptions,
) -> Update {
    // Only a promotion raises the version for these rows, because a demoted cluster never raises
    // itself.
    let is_promotion = matches!(effects.last(), Some(LinkEffect::Promote { .. }));
    if !is_promotion && !state.features().has(Feature::LinkedClusters) {
        return Update::default();
    }
    let before = listed(state);
    let mut add = after_order(order, effects, state, options);
    let remove = before.keys().copied().filter(|id| !add.contains_key(id)).collect();
    add.retain(|id, name| before.get(id) != Some(name));
    Update { add, remove }
}

impl Update {
    pub(crate) fn is_empty(&self) -> bool {
        self.add.is_empty() && self.remove.is_empty()
    }

    /// The effects for an entry of the time `now`, whose next key gets `first_version`.
    pub(crate) fn effects(self, state: &State, now: Micros, first_version: u64) -> Vec<Effect> {
        let put = |((id, name), version): ((u32, String), u64)| {
            let created = state.row::<LinkedClusterTable>(id).map_or(now, |row| row.created());
            Effect::KvPut(KvPut {
                version,
                created,
                ..LinkedClusterTable::stored(id, &name.as_str(), now)
            })
        };
        let delete = |id| {
            let RowChange { tenant, namespace, key, .. } = LinkedClusterTable::delete(id);
            Effect::KvDelete { tenant, namespace: namespace.to_owned(), key }
        };
        let puts = self.add.into_iter().zip(first_version..).map(put);
        puts.chain(self.remove.into_iter().map(delete)).collect()
    }
}

/// The clusters that an entry removes from the list.
pub(crate) fn removed_by(entry: &Entry) -> impl Iterator<Item = u32> {
    let removals = entry.effects.iter().filter(|effect| matches!(effect, Effect::KvDelete { .. }));
    removals.filter_map(LinkedClusterTable::key_changed_by)
}

impl Standby {
    /// The other listed clusters. A follower or a standby answers only for those that report to it,
    /// so it gets none.
    pub(crate) fn other_clusters(&self, state: &State) -> Names {
        if !self.queue.is_leading() || !accepts_writes(self.options.role(state)) {
            return Names::new();
        }
        let mut names = listed(state);
        names.remove(&own_id(state, &self.options));
        names
    }

    /// The listed clusters that `queen standby forget` removes.
    pub(crate) fn clusters_named(&self, holds: &Holds, name: &str) -> Vec<u32> {
        let mut others = self.other_clusters(&self.state.read());
        others.retain(|id, it| it == name || holds.get(*id).is_some_and(|hold| hold.name == name));
        // A new seed may have the name of the cluster that is gone.
        let (following, gone): (Vec<_>, Vec<_>) =
            others.into_keys().partition(|id| is_following(holds, *id));
        if gone.is_empty() { following } else { gone }
    }

    /// The listed clusters that were seeded again under the same name. Seeding needs empty
    /// directories.
    pub(crate) fn reseeded(&self, holds: &Holds) -> Vec<u32> {
        let state = self.state.read();
        let own = own_id(&state, &self.options);
        let rows = state.rows(Prefix::<LinkedClusterTable>::all());
        let others: Vec<_> = rows.filter(|(id, _)| *id != own).collect();
        let is_reseeded = |(id, old): &&(u32, Row<'_, LinkedClusterTable>)| {
            !holds.has(*id)
                && others.iter().any(|(new_id, new)| {
                    new.value() == old.value()
                        && new.created() > old.created()
                        && is_following(holds, *new_id)
                })
        };
        others.iter().filter(is_reseeded).map(|(id, _)| *id).collect()
    }

    /// The standbys that this node knows and the list lacks, or has only under their default name.
    pub(crate) fn unlisted(&self, holds: &Holds) -> Names {
        let names = listed(&self.state.read());
        let is_news = |(id, name): &(u32, String)| match names.get(id) {
            Some(listed) => listed != name && *listed == default_name(*id),
            // A silent one with a listed name was seeded again.
            None => is_following(holds, *id) || names.values().all(|listed| listed != name),
        };
        let known = holds.ids().into_iter().filter_map(|id| Some((id, holds.get(id)?.name)));
        known.filter(is_news).collect()
    }

    fn has_list_update(&self, holds: &Holds) -> bool {
        let may_list = {
            let state = self.state.read();
            state.features().has(Feature::LinkedClusters)
                && accepts_writes(self.options.role(&state))
        };
        may_list
            && (!self.unlisted(holds).is_empty()
                || self.queue.is_leading() && !self.reseeded(holds).is_empty())
    }
}

/// Lists the standbys that report to this node, which may be the only one that they reach.
pub(crate) async fn run(standby: Arc<Standby>, remote: Remote) {
    loop {
        sleep(HEARTBEAT).await;
        // A node that is behind may still know a standby that the operator has forgotten.
        if !standby.has_list_update(remote.holds()) || remote.catch_up().await.is_err() {
            continue;
        }
        let control = Control::List(standby.unlisted(remote.holds()));
        if let Err(error) = standby.control(&control, Instant::now() + UPDATE_MAX).await {
            tracing::debug!("the list of standbys is not updated yet: {}", error.text);
        }
    }
}

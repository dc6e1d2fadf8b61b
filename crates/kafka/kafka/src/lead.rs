//! What a leader keeps in memory. It is dropped with the term or the cluster's role, because the other cluster may write
//! meanwhile. The groups are then loaded from their rows.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::{Duration, Instant, SystemTime};

use parking_lot::Mutex;
use queen_access::KafkaGroup;
use queen_api::kafka::{GROUP_REFRESH, group_key};
use queen_api::{Api, Expiry};
use queen_kafka_coordinator::{GroupLimits, Groups, Sequences};
use queen_record::ids::{Micros, QueueId, Tenant};
use tokio::time::sleep;

use crate::Options;
use crate::group_retention::HeldTopics;
use crate::group_store::GroupStore;
use crate::rows::{self, Rows};
use crate::standby::Writers;
use crate::transactional_ids::Transactions;

const GROUP_TICK: Duration = Duration::from_millis(100);
const UPKEEP_EVERY: Duration = Duration::from_secs(1);
const STREAMS_MAX: usize = 262_144;
/// How long a group is listed as Kafka's after its last activity.
const GROUP_ROW_SECONDS: i64 = 30 * 86_400;

/// A group or a transactional ID.
pub(crate) type Key = (Tenant, String);
/// A topic, a partition and a producer ID.
pub(crate) type StreamKey = (QueueId, i32, i64);

pub(crate) struct Lead {
    pub(crate) api: Arc<Api>,
    term: u64,
    role_since: Option<Micros>,
    /// The time of the term's first request.
    pub(crate) began: Instant,
    write_timeout: Duration,
    limits: GroupLimits,
    pub(crate) groups: Mutex<Groups<Key>>,
    pub(crate) store: GroupStore,
    pub(crate) held_topics: HeldTopics,
    /// Groups that have committed since their rows were last checked.
    committers: Mutex<BTreeSet<Key>>,
    pub(crate) sequences: Mutex<Sequences<StreamKey>>,
    pub(crate) transactions: Transactions,
    pub(crate) writers: Writers,
    /// Held while a topic is created, changed or deleted, because its row and its queue are two writes.
    pub(crate) topics: tokio::sync::Mutex<()>,
}

/// The current lead of each Raft group.
#[derive(Default)]
pub(crate) struct Leads(Mutex<BTreeMap<usize, std::sync::Weak<Lead>>>);

impl Leads {
    /// Call it on the leader.
    pub(crate) fn current(
        &self,
        raft_group: usize,
        api: &Arc<Api>,
        options: &Options,
    ) -> Arc<Lead> {
        let (term, role_since) = (api.cluster.health().term, api.topics.history().role_since);
        let mut leads = self.0.lock();
        let known = leads.get(&raft_group).and_then(std::sync::Weak::upgrade);
        if let Some(lead) = known
            .filter(|lead| lead.term > term || (lead.term, lead.role_since) == (term, role_since))
        {
            return lead;
        }
        let (join_delay, members) = (options.join_delay, options.group_members_max);
        let defaults = GroupLimits::default();
        let bytes = defaults.bytes.min(options.inflight_bytes);
        let limits = GroupLimits { join_delay, members, bytes, ..defaults };
        let lead = Arc::new(Lead {
            api: api.clone(),
            term,
            role_since,
            writers: Writers::default(),
            began: Instant::now(),
            write_timeout: options.write_timeout,
            limits,
            groups: Mutex::new(Groups::new(limits)),
            store: GroupStore::default(),
            held_topics: HeldTopics::default(),
            committers: Mutex::default(),
            sequences: Mutex::new(Sequences::new(STREAMS_MAX)),
            transactions: Transactions::default(),
            topics: tokio::sync::Mutex::default(),
        });
        leads.insert(raft_group, Arc::downgrade(&lead));
        tokio::spawn(lead.clone().run());
        lead
    }
}

impl Lead {
    /// Applies the timeouts until the term ends. Dropping the groups fails the requests that wait in them.
    async fn run(self: Arc<Self>) {
        let ticks = async {
            while self.is_current() {
                self.groups.lock().tick(Instant::now());
                sleep(GROUP_TICK).await;
            }
        };
        let upkeep = async {
            loop {
                sleep(UPKEEP_EVERY).await;
                self.transactions.forget_idle();
                self.save_groups().await;
                self.publish_groups().await;
            }
        };
        let holds = async {
            loop {
                sleep(GROUP_REFRESH).await;
                self.refresh_holds().await;
            }
        };
        tokio::select! {
            () = ticks => {}
            () = upkeep => {}
            () = holds => {}
        }
        *self.groups.lock() = Groups::new(self.limits);
    }

    pub(crate) fn is_current(&self) -> bool {
        let health = self.api.cluster.health();
        health.term == self.term
            && health.role != "stopped"
            && self.api.topics.history().role_since == self.role_since
    }

    pub(crate) fn rows(&self, tenant: Tenant) -> Rows<'_> {
        Rows { api: &self.api, tenant, timeout: self.write_timeout }
    }

    pub(crate) fn note_commit(&self, group: Key) {
        let mut committers = self.committers.lock();
        if committers.len() < self.limits.groups {
            committers.insert(group);
        }
    }

    pub(crate) fn forget_commits(&self, group: &Key) {
        self.committers.lock().remove(group);
    }

    /// Writes each group's kind and member count to its row, from which any node can list them over HTTP.
    async fn publish_groups(&self) {
        let committers = std::mem::take(&mut *self.committers.lock());
        let mut groups: BTreeMap<_, _> =
            committers.iter().map(|key| (key.clone(), KafkaGroup::default())).collect();
        groups.extend(self.groups.lock().iter().map(|(key, group)| {
            (key.clone(), KafkaGroup::new(group.protocol_type(), group.members().len()))
        }));
        let mut writes = BTreeMap::<Tenant, Vec<_>>::new();
        for (key, group) in groups {
            let (tenant, row_key) = (key.0, group_key(&key.1));
            let stored = self
                .api
                .topics
                .kafka_row(tenant, &row_key)
                .and_then(|row| KafkaGroup::read(&row, SystemTime::now()));
            let is_active = group.live_members > 0 || committers.contains(&key);
            if is_active && stored.is_none() && group.live_members == 0 {
                // The group may have been deleted since its commit.
                let queues = self.api.groups.group(tenant, key.1.clone(), 1).await;
                if queues.is_ok_and(|queues| queues.is_empty()) {
                    continue;
                }
            }
            let is_due = stored.map_or(is_active, |stored| {
                stored.live_members != group.live_members
                    || is_active && stored.inactive >= GROUP_REFRESH
            });
            if is_due {
                writes.entry(tenant).or_default().push(rows::put(
                    row_key,
                    &group,
                    Expiry::After(GROUP_ROW_SECONDS),
                    None,
                ));
            }
        }
        for (tenant, operations) in writes {
            let written = async {
                self.rows(tenant).write(operations.into_iter().collect::<Result<_, _>>()?).await
            };
            if let Err(failure) = written.await {
                tracing::debug!(?failure, "cannot record the members of Kafka groups: retrying");
            }
        }
    }
}

//! Holds back the default retention of the queues that a group's members subscribe to.
//!
//! Retention knows a group only from its first commit. Until then a KV row for each queue stands in
//! for it. The row is written before a join is answered, and deleted after the last member.

use std::collections::{BTreeMap, BTreeSet};

use parking_lot::Mutex;
use queen_api::Expiry;
use queen_api::kafka::{HOLD_PREFIX, hold_key, is_topic_name};
use queen_kafka_coordinator::Group;
use queen_record::ids::Tenant;

use crate::call::NAMES_BYTES_MAX;
use crate::error::Failure;
use crate::group_store::Unwritten;
use crate::lead::{Key, Lead};
use crate::rows;

/// A row outlasts an outage, but ends by itself if no Kafka client reaches the next leader.
const LIFETIME_SECONDS: i64 = 86_400;
const RENEWAL_SECONDS: i64 = 3600;
const ROWS_PER_WRITE: usize = 1000;

/// The topics for which each group may have a row.
#[derive(Default)]
pub(crate) struct HeldTopics(Mutex<BTreeMap<Key, BTreeSet<String>>>);

impl HeldTopics {
    fn add(&self, key: Key, topic: &str) {
        self.0.lock().entry(key).or_default().insert(topic.to_owned());
    }

    fn replace(&self, key: &Key, topics: BTreeSet<String>) {
        if topics.is_empty() {
            self.0.lock().remove(key);
        } else {
            self.0.lock().insert(key.clone(), topics);
        }
    }
}

impl Lead {
    /// Finds the rows that earlier leaders have written.
    pub(crate) async fn load_holds(&self, tenant: Tenant) -> Result<(), Failure> {
        let keys = self.rows(tenant).keys(HOLD_PREFIX).await?;
        let names = keys.iter().filter_map(|key| key.strip_prefix(HOLD_PREFIX)?.split_once('/'));
        for (topic, group) in names {
            self.held_topics.add((tenant, group.to_owned()), topic);
        }
        Ok(())
    }

    /// Makes a group's rows match its members. The caller has locked the group's writes.
    pub(crate) async fn write_holds(&self, key: &Key) -> Result<(), Unwritten> {
        let (tenant, group) = key;
        let wanted = self.topics_to_hold(key);
        let held = self.held_topics.0.lock().get(key).cloned().unwrap_or_default();
        let deletions: Vec<_> =
            held.difference(&wanted).map(|topic| rows::delete(hold_key(topic, group))).collect();
        // They are written apart from the puts, which a full node refuses.
        for batch in deletions.chunks(ROWS_PER_WRITE) {
            self.check_term()?;
            self.rows(*tenant).write_members(batch.to_vec()).await?;
        }
        let renew_before =
            self.api.state.applied_time().map(|now| now.plus_seconds(-RENEWAL_SECONDS));
        let is_due = |row_key: &String| {
            self.api
                .topics
                .kafka_row(*tenant, row_key)
                .is_none_or(|row| Some(row.updated) < renew_before)
        };
        let mut puts = Vec::new();
        for row_key in wanted.iter().map(|topic| hold_key(topic, group)).filter(is_due) {
            puts.push(rows::put(row_key, &true, Expiry::After(LIFETIME_SECONDS), None)?);
        }
        self.held_topics.replace(key, wanted);
        for batch in puts.chunks(ROWS_PER_WRITE) {
            self.rows(*tenant).write_members(batch.to_vec()).await?;
        }
        Ok(())
    }

    fn topics_to_hold(&self, key: &Key) -> BTreeSet<String> {
        let (tenant, group) = key;
        let mut topics =
            self.groups.lock().get(key).and_then(Group::subscriptions).unwrap_or_default();
        topics.retain(|topic| {
            let can_commit = is_topic_name(topic) && topic.len() + group.len() <= NAMES_BYTES_MAX;
            let queue = self.api.topics.queue_definition(*tenant, topic);
            can_commit && queue.is_some_and(|it| it.options.cleanup.consumed_retention_seconds > 0)
        });
        topics
    }

    /// Renews the rows, and follows queues that have gained or lost their default retention.
    pub(crate) async fn refresh_holds(&self) {
        if !self.stores_groups() {
            return;
        }
        let mut keys: BTreeSet<Key> = self.held_topics.0.lock().keys().cloned().collect();
        keys.extend(self.groups.lock().iter().map(|(key, _)| key.clone()));
        for key in &keys {
            let _writing = self.store.lock(key).await;
            if let Err(reason) = self.write_holds(key).await {
                tracing::warn!(
                    ?reason,
                    group = key.1,
                    "cannot update a Kafka group's hold on retention: retrying"
                );
            }
            tokio::task::coop::consume_budget().await;
        }
    }
}

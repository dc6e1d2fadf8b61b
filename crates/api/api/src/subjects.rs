//! The operations of the broker, as one object-safe trait for each subject. An asynchronous call
//! costs one allocation.

mod backups;
mod browse;
mod cluster;
mod dead_letters;
mod delivery;
mod groups;
mod jobs;
mod lookup;
mod messages;
mod monitoring;
mod queues;
mod standby;
mod state;
mod switches;
mod tenants;
mod topics;

use std::sync::Arc;

pub use crate::ephemeral::EphemeralQueues;
pub use backups::Backups;
pub use browse::Browse;
pub use cluster::Cluster;
pub use dead_letters::DeadLetters;
pub use delivery::Delivery;
pub use groups::Groups;
pub use jobs::Jobs;
pub use lookup::Lookup;
pub use messages::Messages;
pub use monitoring::Monitoring;
pub use queues::Queues;
pub use standby::Standby;
pub use state::State;
pub use switches::Switches;
pub use tenants::Tenants;
pub use topics::{KafkaListener, Topics};

/// The broker as a front end sees it. A test can replace single subjects.
///
/// It checks no grants. Requests reach it through `queen_access::Scoped`.
#[derive(Clone)]
pub struct Api {
    /// Pushes, pops, acks, transactions and leases.
    pub messages: Arc<dyn Messages>,
    /// Jobs of a kind.
    pub jobs: Arc<dyn Jobs>,
    /// Reads of stored messages that take no lease.
    pub browse: Arc<dyn Browse>,
    /// Searches for jobs and partitions.
    pub lookup: Arc<dyn Lookup>,
    /// Queues, their options and their counts.
    pub queues: Arc<dyn Queues>,
    /// Consumer groups and their cursors.
    pub groups: Arc<dyn Groups>,
    /// What decides whether a group receives a message: pauses, holds, limits and filters.
    pub delivery: Arc<dyn Delivery>,
    /// Dead letters.
    pub dead_letters: Arc<dyn DeadLetters>,
    /// KV keys, timers, stream queries and traces.
    pub state: Arc<dyn State>,
    /// A tenant's data as a whole: its removal, its export and import, and its quota.
    pub tenants: Arc<dyn Tenants>,
    /// What only the Kafka listener needs.
    pub topics: Arc<dyn Topics>,
    /// The figures behind the metrics and the findings.
    pub monitoring: Arc<dyn Monitoring>,
    /// This node and its cluster.
    pub cluster: Arc<dyn Cluster>,
    /// The link to another cluster.
    pub standby: Arc<dyn Standby>,
    /// Backups, and what the cluster records about them.
    pub backups: Arc<dyn Backups>,
    /// Ephemeral queues.
    pub ephemeral: Arc<dyn EphemeralQueues>,
    /// The parts of the API that an operator turns off and on.
    pub switches: Arc<dyn Switches>,
}

impl Api {
    /// Takes every subject from one broker.
    pub fn of<B>(broker: Arc<B>) -> Self
    where
        B: Messages
            + Jobs
            + Browse
            + Lookup
            + Queues
            + Groups
            + Delivery
            + DeadLetters
            + State
            + Tenants
            + Topics
            + Monitoring
            + Cluster
            + Standby
            + Backups
            + EphemeralQueues
            + Switches
            + 'static,
    {
        Self {
            messages: broker.clone(),
            jobs: broker.clone(),
            browse: broker.clone(),
            lookup: broker.clone(),
            queues: broker.clone(),
            groups: broker.clone(),
            delivery: broker.clone(),
            dead_letters: broker.clone(),
            state: broker.clone(),
            tenants: broker.clone(),
            topics: broker.clone(),
            monitoring: broker.clone(),
            cluster: broker.clone(),
            standby: broker.clone(),
            backups: broker.clone(),
            ephemeral: broker.clone(),
            switches: broker,
        }
    }
}

impl std::fmt::Debug for Api {
    fn fmt(&self, out: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        out.write_str("Api")
    }
}

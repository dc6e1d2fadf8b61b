//! The operations of a node that take several steps: they read its data, send commands to its core,
//! and repeat what a change of leader has interrupted.
//!
//! A [`Service`] reaches its node only through the trait [`Node`], so it knows neither Raft nor the
//! store. Its times are Tokio's, and its IDs the node's, so a simulation can repeat a run.
#![forbid(unsafe_code)]

mod backups;
mod cancels;
mod checks;
mod data;
mod delete_records;
mod enqueue;
mod erasure;
mod events;
mod handed;
mod keys;
mod letters;
mod links;
mod node;
mod offset_reads;
mod prepare;
mod pushes;
mod queues;
mod relay;
mod removal;
mod results;
mod retries;
mod room;
mod seeks;
mod streams;
#[cfg(test)]
mod tests;
mod timers;
mod topics;
mod traces;
mod transactions;
mod transfer;

use std::sync::Arc;
use std::time::Duration;

use queen_api::admission::{AdmissionSeries, Admissions};
use queen_api::{Admission, CallError};
use queen_cycle::{Command, Reply};
use queen_record::ids::{Tenant, Uuid};
use tokio::sync::{Semaphore, oneshot};

pub use data::Data;
use links::LinkRoom;
pub use node::{Growth, NoResponse, Node};
pub use prepare::{Prepared, prepare};
pub use removal::Erasing;
pub use transactions::CommitContext;

/// Reads that run at once; each may hold some tens of megabytes.
const READS_MAX: usize = 8;

/// The settings of a [`Service`]. Start from the default and set fields.
#[derive(Clone, Copy, Debug, Default)]
pub struct Settings {
    /// Whether the node is a member of a cluster.
    pub is_member: bool,
    /// Whether reads run in the calling task, as a simulation needs, instead of on another thread.
    pub reads_in_place: bool,
    /// The compression level of payloads; 0 turns it off.
    pub zstd_level: i32,
    /// The bytes of writes that are admitted and not answered; 0 sets no limit.
    pub admit_bytes_max: usize,
    /// How long a write waits for admission.
    pub admit_hold: Duration,
    /// The seconds for which traces are kept.
    pub traces_kept_s: i32,
    /// The bytes that one caller's idempotency keys may take.
    pub idempotency_bytes_max: u64,
    /// The bytes of new dead letters that make a checkpoint due.
    pub checkpoint_letter_bytes: u64,
}

/// The operations of one node. They fail as the methods of [`queen_api::Api`] that call them.
pub struct Service<N> {
    node: Arc<N>,
    data: Arc<Data>,
    settings: Settings,
    admissions: Admissions,
    link_room: LinkRoom,
    reads: Arc<Semaphore>,
}

#[expect(clippy::missing_errors_doc, reason = "as `Api`")]
impl<N: Node> Service<N> {
    /// The service of a node. `series` shows its admissions.
    pub fn new(
        node: Arc<N>,
        data: Arc<Data>,
        settings: Settings,
        series: &AdmissionSeries,
    ) -> Self {
        let room = |bytes| Admissions::new(bytes, settings.admit_hold, series.clone());
        Self {
            node,
            data,
            settings,
            admissions: room(settings.admit_bytes_max),
            link_room: LinkRoom::new(room(settings.admit_bytes_max / 2)),
            reads: Arc::new(Semaphore::new(READS_MAX)),
        }
    }

    /// Takes room for a write.
    pub fn admit(
        &self,
        tenant: Tenant,
        bytes: usize,
    ) -> impl Future<Output = Result<Admission, CallError>> {
        self.admissions.take(tenant, bytes)
    }

    /// Builds a command around a new reply channel, submits it and waits for the reply.
    pub fn call<T: Send>(
        &self,
        deadline: Duration,
        command: impl FnOnce(Reply<T>) -> Command,
    ) -> impl Future<Output = Result<T, CallError>> + Send {
        let (reply, response) = oneshot::channel();
        self.node.submit(command(reply), response, deadline)
    }

    /// The same for a command of the node itself, which has no deadline and needs no runtime.
    async fn call_own<T>(&self, command: impl FnOnce(Reply<T>) -> Command) -> Result<T, CallError> {
        let (reply, response) = oneshot::channel();
        self.node.submit_own(command(reply));
        response.await.unwrap_or(Err(CallError::LeadLost))
    }

    /// Runs a read of the node's data off the serving threads.
    pub async fn read<T: Send + 'static>(
        &self,
        read: impl FnOnce(&Data) -> Result<T, CallError> + Send + 'static,
    ) -> Result<T, CallError> {
        if self.settings.reads_in_place {
            // Other tasks get their turn, as they would while a thread reads.
            tokio::task::yield_now().await;
            return read(&self.data);
        }
        let data = self.data.clone();
        let Ok(permit) = self.reads.clone().acquire_owned().await else {
            unreachable!("the semaphore is never closed")
        };
        let run = move || {
            // A caller that leaves does not end the read, so its place is taken until it has.
            let _permit = permit;
            read(&data)
        };
        let result = tokio::task::spawn_blocking(queen_api::panic::inherit(run)).await;
        result.unwrap_or_else(|error| match error.try_into_panic() {
            // The request fails as if its handler had panicked.
            Ok(panic) => std::panic::resume_unwind(panic),
            Err(error) => Err(CallError::Internal(error.to_string())),
        })
    }

    /// An ID that no other call gets.
    pub fn new_id(&self) -> Uuid {
        let [id] = *self.node.mint_ids(1) else { unreachable!("one ID was asked for") };
        id
    }
}

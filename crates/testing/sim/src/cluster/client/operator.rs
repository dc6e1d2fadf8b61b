//! An operator who takes one customer after the other through every way to remove and restore work.
//!
//! Each step is repeated until it is confirmed, and every run completes at least one customer.
//!
//! - M1: a cancelled message is not delivered, and a purge removes exactly the messages before it.
//! - M2: a bulk replay turns each dead letter into one copy.
//! - M3: an import stores each exported message once and in order, however often it is interrupted.
//! - M4 (`erasure.rs`): once an erasure is done, no member of either cluster has a byte of its
//!   scope, also after a power cut, and other partitions are whole. No job event of it remains.
//! - M5 (`erasure.rs`): the doctor finds no damage in a restored backup.
//! - M6: once the faults end, each operation and each background job completes.

mod erasure;
mod others;

use std::sync::Arc;
use std::time::Duration;

use queen_broker::Broker;
use queen_broker::api::prelude::*;
use queen_broker::api::{
    AckStatus, BulkReplay, CallError, CancelRequest, DeadLetterQuery, ExportRequest, FetchEntry,
    FetchRequest, FetchedMessages, IdempotencyKey, ImportBatch, ImportStart, Imported, NewMessage,
    PopTarget, PurgeRequest, Pushes, RequestId, Selection, TimerChange, Transaction,
    TransactionAnswer,
};
use queen_model::{OptionChanges, Partitions};
use queen_record::ids::{Tenant, Uuid};
use queen_sim_judge::Judge;
use queen_transfer::{Item, Kind};
use tokio::time::{Instant, sleep};

use super::control::DRAIN_WITHIN;
use super::{CALL_MAX, Client, ack_items, held_of, leased_pop, text};
use crate::calls::{message, timer};
use crate::cluster::sizes::DEAD_LETTERS_MAX;

/// The start of the names of its queues.
pub(crate) const OPERATED: &str = "operated";
const QUEUE: &str = "operated customers";
const TENANT: Tenant = Tenant::DEFAULT;
const GROUP: &str = "clerks";
const MESSAGES: u64 = 6;
/// The lines of one request of an import.
const IMPORT_LINES: usize = 4;

/// Requires that the operator has got through all of its operations.
pub(crate) fn check_operations(judge: &Judge) {
    let counts = judge.counts();
    for what in ["cancels", "imports", "bulk replays", "purges", "backups", "erasures"] {
        if !counts.contains_key(what) {
            judge.violated(format!("M6 the run has no {what}"));
        }
    }
}

/// The customer of one round. Its name is in its partition's name, its payloads and its timer.
struct Customer {
    name: String,
    partition: String,
}

impl Customer {
    fn selection(&self) -> Selection {
        Selection::new(TENANT, QUEUE.to_owned(), Partitions::Prefix(format!("{}/", self.name)))
    }
}

impl Client {
    /// Works until the run has ended and its customer is erased.
    pub(crate) async fn operate(mut self) {
        while self.serve_customer().await.is_some() && !self.world.is_over() {}
    }

    /// `None` if a step has never completed, which is a violation.
    pub(crate) async fn serve_customer(&mut self) -> Option<()> {
        let name = format!("customer-{:016x}", self.rng.draw());
        let customer = Customer { partition: format!("{name}/1"), name };
        self.prepare_queue().await?;
        self.store_messages(&customer).await?;
        self.cancel_second(&customer).await?;
        self.give_up_first(&customer).await?;
        self.copy_by_import(&customer).await?;
        self.replay_all(&customer).await?;
        self.use_other_operations(&customer).await?;
        self.purge_all(&customer).await?;
        self.check_backup().await?;
        self.erase(&customer).await
    }

    /// Repeats an attempt until it has a result. It gives up only long after the faults have ended.
    async fn insist<T, F: Future<Output = Option<T>>>(
        &self,
        what: &str,
        attempt: impl Fn() -> F,
    ) -> Option<T> {
        let mut healed = None;
        loop {
            if let Some(done) = attempt().await {
                return Some(done);
            }
            if self.world.is_over()
                && healed.get_or_insert_with(Instant::now).elapsed()
                    > DRAIN_WITHIN + self.world.clocks_apart()
            {
                self.judge().violated(format!("M6 {what} never completes"));
                return None;
            }
            sleep(Duration::from_millis(50 + self.world.draw(100))).await;
        }
    }

    /// Calls the leader until it responds.
    async fn confirmed<T, F: Future<Output = Result<T, CallError>>>(
        &self,
        what: &str,
        request: impl Fn(Arc<Broker>) -> F,
    ) -> Option<T> {
        self.insist(what, || self.call(what, &request)).await
    }

    /// The same for a request that only reads. A standby may be behind, so it is not asked.
    async fn read<T, F: Future<Output = Result<T, CallError>>>(
        &self,
        what: &str,
        request: impl Fn(Arc<Broker>) -> F,
    ) -> Option<T> {
        let attempt = || async {
            let node = self.current_leader().await?;
            self.wait(&node, what, request(node.api.clone())).await
        };
        self.insist(what, attempt).await
    }

    fn new_id(&self) -> Uuid {
        let [high, low] = [(); 2].map(|()| u128::from(self.world.draw(u64::MAX)));
        Uuid((high << 64 | low).to_le_bytes())
    }

    fn new_request(&self) -> RequestId {
        RequestId { id: self.new_id(), asked_before: None }
    }

    async fn prepare_queue(&self) -> Option<()> {
        let attempt = || async {
            self.remove_phantom().await;
            let changes = OptionChanges::default().encryption_enabled(self.world.sizes.has_key);
            self.configure(QUEUE, changes.timeline(true)).await.then_some(())
        };
        self.insist("a configure", attempt).await
    }

    /// Stores messages exactly once. A push would not do: its forwarded copy can arrive after an
    /// erasure, and create the partition again.
    async fn store(&self, messages: &[NewMessage<'_>], timers: Vec<TimerChange>) -> Option<()> {
        let id = self.new_id().0;
        let mut request = Transaction::new(TENANT, Pushes::Items(messages), self.new_request());
        request.timers = timers;
        request.idempotency_key = Some(IdempotencyKey::new([9; 16], id, id));
        let commit = |api: Arc<Broker>| {
            let mut request = request.clone();
            request.request = self.new_request();
            async move { api.transaction(request, CALL_MAX).await }
        };
        let answer = self.confirmed("a transaction", commit).await?;
        let is_stored = matches!(answer, TransactionAnswer::Committed { .. });
        self.require(is_stored, "M6 a transaction is rolled back", &format!("{answer:?}"));
        is_stored.then_some(())
    }

    async fn store_messages(&self, customer: &Customer) -> Option<()> {
        let payload = format!(r#"{{"of":"{}"}}"#, customer.name);
        let ids: Vec<_> = (0..MESSAGES).map(|n| n.to_string()).collect();
        let item = |id| message(QUEUE, &customer.partition, id, payload.as_bytes());
        let messages: Vec<_> = ids.iter().map(|id| item(id)).collect();
        let far_us = 30 * 86_400 * 1_000_000;
        self.store(&messages, vec![timer(&customer.name, far_us, item("late"))]).await
    }

    async fn fetch(&self, queue: &str, partition: &str, offset: u64) -> Option<FetchedMessages> {
        self.fetch_as(TENANT, queue, partition, offset).await
    }

    async fn fetch_as(
        &self,
        tenant: Tenant,
        queue: &str,
        partition: &str,
        offset: u64,
    ) -> Option<FetchedMessages> {
        let bytes_max = 64 << 20;
        let fetch = |api: Arc<Broker>| async move {
            let (queue, partition) = (queue.to_owned(), partition.to_owned());
            let entries = vec![FetchEntry { queue, partition, offset, bytes_max }];
            let wait = Duration::ZERO;
            api.fetch(FetchRequest {
                tenant,
                entries,
                bytes_max,
                wait,
                bytes_min: 0,
                keeps_offsets: false,
            })
            .await
        };
        self.read("a fetch", fetch).await?.pop()
    }

    /// The transactionIds of a partition's messages from an offset on.
    pub(super) async fn ids_in(
        &self,
        queue: &str,
        partition: &str,
        offset: u64,
    ) -> Option<Vec<String>> {
        let fetched = self.fetch(queue, partition, offset).await?;
        Some(fetched.messages.iter().map(|message| text(&message.transaction_id)).collect())
    }

    async fn cancel_second(&self, customer: &Customer) -> Option<()> {
        let cancel = |api: Arc<Broker>| async move {
            let partition = customer.partition.clone();
            let request = CancelRequest::new(TENANT, QUEUE.to_owned(), partition, "1".to_owned());
            // A standby that is behind does not know the message yet.
            api.cancel(request, CALL_MAX).await?.ok_or(CallError::NoLeader)
        };
        self.confirmed("a cancel", cancel).await?;
        self.judge().count("cancels");
        Some(())
    }

    /// Makes a dead letter of at least one message.
    async fn give_up_first(&self, customer: &Customer) -> Option<()> {
        let attempt = || async {
            let mut request = leased_pop(QUEUE, GROUP, 3, 1);
            let partition = customer.partition.clone();
            request.target = PopTarget::Partition { queue: QUEUE.to_owned(), partition };
            let consumed = self.pop_on(&*self.leader().await?, request).await?;
            for held in held_of(&consumed) {
                let has_cancelled = held.messages.iter().any(|(_, id)| id == "1");
                self.require(!has_cancelled, "M1 a cancelled message is delivered", &held.name);
                let mut items = ack_items(&held, 1);
                for item in &mut items {
                    item.status = AckStatus::DeadLetter;
                }
                self.ack(GROUP, items).await;
            }
            (!self.dead_of(customer).await?.is_empty()).then_some(())
        };
        self.insist("a dead letter", attempt).await
    }

    /// The transactionIds of a customer's dead letters, oldest first.
    async fn dead_of(&self, customer: &Customer) -> Option<Vec<String>> {
        let all = self.dead_letters(QUEUE).await?.into_iter().rev();
        Some(
            all.filter(|it| it.partition == customer.partition)
                .map(|it| it.transaction_id)
                .collect(),
        )
    }

    /// Imports the customer's export under another name, and deletes that queue again.
    async fn copy_by_import(&self, customer: &Customer) -> Option<()> {
        let export = |api: Arc<Broker>| async move {
            api.export(ExportRequest::new(customer.selection(), None)).await
        };
        let page = self.read("an export", export).await?.unwrap_or_default();
        let lines = text(&page.lines).replace(&customer.name, "copy");
        let is_item =
            |line: &&str| matches!(Kind::of(line.as_bytes()), Ok(Kind::Message | Kind::DeadLetter));
        let parsed = lines.lines().filter(is_item).map(serde_json::from_str::<Item>);
        let items = parsed.collect::<Result<Vec<_>, _>>();
        let mut items =
            items.map_err(|error| self.require(false, "M3 a bad line", &error.to_string())).ok()?;
        let messages = items.iter().filter(|item| item.kind == Kind::Message);
        let exported: Vec<_> = messages.map(|item| item.transaction_id.clone()).collect();
        self.require(exported == ["0", "2", "3", "4", "5"], "M3 the export is wrong", &lines);
        // More dead letters than a queue keeps, for the job that deletes them.
        let letter = items.iter().find(|item| item.kind == Kind::DeadLetter).cloned();
        self.require(letter.is_some(), "M3 the export has no dead letter", &lines);
        items.extend((0..=DEAD_LETTERS_MAX).filter_map(|_| letter.clone()));

        let export = self.new_id();
        let queue = &format!("{OPERATED} copy {export}");
        self.insist("an import", || self.import(queue, export, &items)).await?;
        let imported = self.ids_in(queue, "copy/1", 0).await?;
        self.require(imported == exported, "M3 the import is wrong", &format!("{imported:?}"));
        self.judge().count("imports");
        let is_trimmed = || async {
            (self.dead_letters(queue).await?.len() as u64 == DEAD_LETTERS_MAX).then_some(())
        };
        self.insist("the limit on dead letters", is_trimmed).await?;
        let delete = |api: Arc<Broker>| async move {
            api.delete_queue(TENANT, queue.clone(), CALL_MAX).await
        };
        self.confirmed("the deletion of a queue", delete).await.map(drop)
    }

    /// Begins or resumes an import, as `queen import` does. A position is a count of lines.
    async fn import(&self, queue: &str, export: Uuid, items: &[Item]) -> Option<()> {
        let position_of = |imported| match imported {
            Imported::Report(report) => Some(report.position),
            other => {
                self.require(false, "M3 an import is refused", &format!("{other:?}"));
                None
            }
        };
        let mut start =
            ImportStart::new(Selection::new(TENANT, queue.to_owned(), Partitions::All), export);
        (start.options, start.reports) = (Some(OptionChanges::default()), true);
        let begin = |api: Arc<Broker>| async move { api.begin_import(start, CALL_MAX).await };
        let mut position = position_of(self.call("an import", begin).await?)?;
        loop {
            let done = position.parse().unwrap_or(0);
            let count = if (done as u64) < MESSAGES { IMPORT_LINES } else { items.len() };
            let lines: Vec<_> = items.iter().skip(done).take(count).cloned().collect();
            if lines.is_empty() {
                return Some(());
            }
            let positions = (position, (done + lines.len()).to_string());
            let mut batch = ImportBatch::new((TENANT, queue.to_owned()), export, positions, lines);
            (batch.reports, batch.redelivers) = (true, true);
            let send = |api: Arc<Broker>| async move { api.import(batch, CALL_MAX).await };
            position = position_of(self.call("an import", send).await?)?;
        }
    }

    async fn replay_all(&self, customer: &Customer) -> Option<()> {
        let dead = self.insist("a listing", || self.dead_of(customer)).await?;
        let replay = |api: Arc<Broker>| async move {
            let filter = DeadLetterQuery {
                queue: Some(QUEUE.to_owned()),
                partition: Some(customer.partition.clone()),
                limit: 100,
                ..DeadLetterQuery::default()
            };
            let replay =
                BulkReplay { filter, is_group_only: true, is_dry_run: false, is_fresh: false };
            api.replay_dead_letters(replay.into(), CALL_MAX).await
        };
        let attempt = || async {
            let replayed = self.call("a bulk replay", &replay).await?;
            self.require(
                replayed.refusal.is_none(),
                "M2 a replay is refused",
                &format!("{replayed:?}"),
            );
            self.dead_of(customer).await?.is_empty().then_some(())
        };
        self.insist("a bulk replay", attempt).await?;
        let copies = self.ids_in(QUEUE, &customer.partition, MESSAGES).await?;
        self.require(copies == dead, "M2 the copies are wrong", &format!("{copies:?} of {dead:?}"));
        self.judge().count("bulk replays");
        Some(())
    }

    async fn purge_all(&self, customer: &Customer) -> Option<()> {
        let mut request = PurgeRequest::new(customer.selection(), false);
        request.idempotency_key = Some("once".to_owned());
        let purge = |api: Arc<Broker>| {
            let request = request.clone();
            async move { api.purge(request, CALL_MAX).await?.ok_or(CallError::NoLeader) }
        };
        self.confirmed("a purge", &purge).await?;
        let payload = format!(r#""{}""#, customer.name);
        self.store(&[message(QUEUE, &customer.partition, "kept", payload.as_bytes())], Vec::new())
            .await?;
        // Its repetition must not reach the later message.
        self.confirmed("a purge", &purge).await?;
        let start = self.fetch(QUEUE, &customer.partition, 0).await?.bounds.log_start;
        let left = self.ids_in(QUEUE, &customer.partition, start).await?;
        self.require(left == ["kept"], "M1 a purge has left", &format!("{left:?}"));
        self.judge().count("purges");
        Some(())
    }
}

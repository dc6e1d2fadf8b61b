//! Handlers fail while the volumes are full, and then recover.
//!
//! - U4: every backlog then drains without an operator. Each job commits its follow-up or is a dead
//!   letter. None is dropped at the disk limit, and none is given up before its retries are used.

use std::convert::Infallible;
use std::time::Duration;

use queen_broker::api::prelude::*;
use queen_broker::api::{AckStatus, GroupAck, Pushes, Transaction};
use queen_model::{OptionChanges, Preset};
use queen_record::ids::Tenant;
use tokio::time::{sleep, timeout};

use super::{
    BACKLOG, CALL_MAX, Client, LANES, ack_items, eventually, held_of, leased_pop, new_request,
};
use crate::calls::message;
use crate::cluster::{live, within};

const GROUP: &str = "handlers";
const FOLLOW_UPS: &str = "operated follow-ups";
const DRAINS_WITHIN: Duration = Duration::from_mins(3);
const COMPRESSIBLE_BYTES: usize = 512 << 10;
const COMPRESSIBLE_JOBS: u32 = 16;

/// How the handlers fail.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Outage {
    /// For less time than the preset's retries last.
    Short,
    /// While the volumes fill, and for longer than the retries last.
    Long,
    /// For longer than the retries last, in a queue that keeps no dead letters.
    Dropping,
    /// They give up jobs that compress well, whose dead letters would exceed the volumes.
    GivingUp,
}

#[derive(Debug)]
struct Counts {
    pushed: u64,
    completed: u64,
    dead_letters: u64,
}

impl Client {
    pub(super) async fn go_through_outage(&self, outage: Outage) -> Result<(), String> {
        let keeps = outage != Outage::Dropping;
        let mut options = OptionChanges::default().preset(Preset::Recommended);
        if outage != Outage::Short {
            options =
                options.retry_limit(2).max_deliveries(3).retry_delay(200).retry_delay_max(2000);
        }
        self.create_queue(BACKLOG, options.dead_letter_queue(keeps).dlq_after_max_retries(keeps))
            .await?;
        self.create_queue(FOLLOW_UPS, OptionChanges::default()).await?;
        // A member's store is rewritten whole at each checkpoint, so its dead letters must be few.
        let nearly_full = self.world.sizes.volume_bytes / 100 * 78;
        match outage {
            Outage::Short | Outage::Dropping => self.fill(u64::MAX).await?,
            Outage::Long => {
                self.fill(nearly_full).await?;
                self.beside_handlers(AckStatus::Failed, Box::pin(self.fill(u64::MAX))).await?;
            }
            Outage::GivingUp => {
                let payload = vec![b'7'; COMPRESSIBLE_BYTES];
                for _ in 0..COMPRESSIBLE_JOBS {
                    eventually("U2 a push", async || self.push_payload(BACKLOG, &payload).await)
                        .await?;
                }
                self.fill(nearly_full).await?;
            }
        }
        let status =
            if outage == Outage::GivingUp { AckStatus::DeadLetter } else { AckStatus::Failed };
        let Err(_elapsed) = timeout(Duration::from_secs(10), self.handle_jobs(status)).await;
        if !self.is_majority(live(&self.world).len()) {
            return Err("U1 a majority has stopped while the handlers failed".to_owned());
        }
        let allows_letters = matches!(outage, Outage::Long | Outage::GivingUp);
        let ended = |it: &Counts| it.completed + if allows_letters { it.dead_letters } else { 0 };
        let is_drained = || self.count_jobs().is_some_and(|it| it.pushed == ended(&it));
        if self.beside_handlers(AckStatus::Completed, within(DRAINS_WITHIN, is_drained)).await {
            return Ok(());
        }
        let used = self.world.used_percents();
        Err(format!(
            "U4 the backlog ends as {:?}, on volumes at {used:?} percent",
            self.count_jobs()
        ))
    }

    async fn beside_handlers<T>(&self, status: AckStatus, work: impl Future<Output = T>) -> T {
        tokio::select! {
            biased;
            result = work => result,
            never = self.handle_jobs(status) => match never {},
        }
    }

    async fn handle_jobs(&self, status: AckStatus) -> Infallible {
        loop {
            let pause_ms = if self.handle_batch(status).await.is_some() { 10 } else { 500 };
            sleep(Duration::from_millis(pause_ms)).await;
        }
    }

    /// Ends the jobs of one pop with `status`. Each completed job commits a follow-up of one byte.
    async fn handle_batch(&self, status: AckStatus) -> Option<()> {
        let node = self.leader().await?;
        let request = leased_pop(BACKLOG, GROUP, 2 * LANES, LANES);
        let held = held_of(&self.pop_on(&node, request).await?);
        let mut acks: Vec<_> = held.iter().flat_map(|it| ack_items(it, usize::MAX)).collect();
        if acks.is_empty() {
            return None;
        }
        if status != AckStatus::Completed {
            for ack in &mut acks {
                ack.status = status;
            }
            self.ack(GROUP, acks).await;
            return Some(());
        }
        let follow_ups: Vec<_> =
            acks.iter().map(|ack| message(FOLLOW_UPS, "lane", &ack.transaction_id, b"1")).collect();
        let mut commit =
            Transaction::new(Tenant::DEFAULT, Pushes::Items(&follow_ups), new_request(&node));
        commit.acks = acks.iter().map(|ack| GroupAck::new(GROUP.to_owned(), ack.clone())).collect();
        self.wait(&node, "a transaction", node.api.transaction(commit, CALL_MAX)).await.map(drop)
    }

    fn count_jobs(&self) -> Option<Counts> {
        let node = self.world.leader()?;
        let letters =
            node.api.dead_letter_counts().into_iter().find(|(_, queue, _)| queue == BACKLOG);
        let state = node.state.read();
        let appended = |name| {
            let rows = state
                .queue(Tenant::DEFAULT, name)?
                .partitions()
                .filter_map(|id| state.partition(id));
            Some(rows.map(|row| row.next_offset().0).sum())
        };
        Some(Counts {
            pushed: appended(BACKLOG)?,
            completed: appended(FOLLOW_UPS)?,
            dead_letters: letters.map_or(0, |(_, _, count)| count),
        })
    }
}

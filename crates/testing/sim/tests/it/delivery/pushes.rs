//! Pushes: plain ones, those of an open transaction, and those that race with each other.

use std::time::Duration;

use queen_broker::api::TransactionStep;
use queen_broker::cycle::{Command, PreparedTransaction, Pushed};
use queen_model::OpenTransactionId;
use queen_planner_ingest::push::{PushPart, PushVerdict};

use super::cases::Way;
use super::check;
use super::jobs::UNIQUE_IDS;
use super::model::{GROUPS, Message, Presence, SECOND};
use super::pops::Poll;
use super::quotas::{Full, Write, bytes_of};
use super::script::QuotaChange;
use super::world::World;

const TRANSACTION_SECONDS: i64 = 4;

/// The verdicts on a part, or why it was refused and how many of its first items are duplicates.
type Outcome = Result<Vec<PushVerdict>, (Full, usize)>;

struct Push {
    partition: usize,
    messages: Vec<Message>,
    part: PushPart,
}

fn outcome_of(mut produced: Pushed) -> Result<Outcome, String> {
    match produced.parts.remove(0) {
        Ok(verdicts) => Ok(Ok(verdicts)),
        Err(refusal) => Ok(Err((Full::of_refusal(&refusal)?, produced.exempt.len()))),
    }
}

impl World {
    pub(super) fn push(
        &mut self,
        partition: usize,
        (count, bits): (u64, u64),
        is_uncommitted: bool,
    ) -> Result<(), String> {
        if is_uncommitted && self.transaction.is_none() {
            let deadline = self.model.now + TRANSACTION_SECONDS * SECOND;
            let timeout = Duration::from_secs(TRANSACTION_SECONDS.cast_unsigned());
            self.transaction = Some((OpenTransactionId(self.new_token()), deadline));
            self.transact(TransactionStep::Begin("producer".into(), timeout))?;
        }
        let presence = if is_uncommitted { Presence::Uncommitted } else { Presence::Stored };
        let push = self.new_push(partition, (count, bits), presence);
        let parts = vec![push.part.clone()];
        let write = self.write(if is_uncommitted { Way::UncommittedPush } else { Way::Push });
        let outcome = if is_uncommitted {
            let mut transaction = PreparedTransaction::new(self.tenant, parts);
            transaction.purpose = self
                .transaction
                .map(|(id, _)| (id, TransactionStep::Add).into())
                .unwrap_or_default();
            // Whether the first message of a refused part is a duplicate is not reported.
            self.try_commit(transaction)?.map(|mut parts| parts.remove(0)).map_err(|it| (it, 0))
        } else {
            outcome_of(self.node.ask(|reply| Command::Push(parts, reply))?)?
        };
        let room = self.model.room(partition);
        self.note_push(push, write, &outcome, (room, room)).map(drop)
    }

    /// Plans a change of the quota, if any, and then pushes, before any of them is committed. The
    /// new quota applies from the next step on, and must count these pushes.
    pub(super) fn race(
        &mut self,
        change: Option<QuotaChange>,
        pushes: &[(usize, u64)],
    ) -> Result<(), String> {
        // A poll is served between two pushes. The model would expect these to get the second too,
        // or would not know the room that they make.
        self.abandon(|Poll { pop, .. }| {
            pop.commits || pop.partitions == 1 || GROUPS[pop.group].conflates
        })?;
        let quota = change.map(|it| self.quota_of(it));
        let mut write = self.write(Way::RacingPush);
        self.node.hold_commits(true);
        let change = quota.map(|quota| self.send_quota(quota)).transpose()?;
        let mut sent = Vec::new();
        for &(partition, count) in pushes {
            let push = self.new_push(partition, (count, UNIQUE_IDS), Presence::Stored);
            let parts = vec![push.part.clone()];
            let room = self.model.room(partition);
            sent.push((push, room, self.node.start(|reply| Command::Push(parts, reply))?));
        }
        self.node.hold_commits(false);
        self.node.settle()?;
        let mut earlier = 0;
        for (push, room, mut pending) in sent {
            let produced = pending.try_recv().unwrap().map_err(|error| error.to_string())?;
            // A message in flight counts for the backlog even if every filter will skip it.
            let rooms = (room.saturating_sub(earlier), self.model.room(push.partition));
            let outcome = outcome_of(produced)?;
            earlier += outcome.as_ref().map_or(0, |verdicts| verdicts.len() as u64);
            write.used = self.note_push(push, write, &outcome, rooms)?.used_after();
        }
        self.check_bound(false)?;
        if let Some((quota, mut pending)) = quota.zip(change) {
            check!(matches!(pending.try_recv(), Ok(Ok(_))), "{quota:?} was not stored");
            self.account.quota = quota;
        }
        Ok(())
    }

    fn new_push(&mut self, partition: usize, choices: (u64, u64), presence: Presence) -> Push {
        let messages = self.new_messages(partition, choices, presence);
        Push { partition, part: self.prepare(partition, &messages).parts.remove(0), messages }
    }

    /// The caps had room for `certain` to `possible` messages. Returns what the push has added.
    fn note_push(
        &mut self,
        Push { partition, mut messages, part }: Push,
        empty: Write,
        outcome: &Outcome,
        (certain, possible): (u64, u64),
    ) -> Result<Write, String> {
        // Only the first message can repeat an ID.
        let duplicates = match outcome {
            Ok(verdicts) => usize::from(matches!(verdicts[0], PushVerdict::Duplicate(_))),
            Err((_, duplicates)) => *duplicates,
        };
        messages.drain(..duplicates);
        let (mut write, new) = (empty, messages.len() as u64);
        write.bytes = bytes_of(&part, duplicates);
        write.partitions = u64::from(!self.model.exists(partition));
        match outcome {
            Ok(_) => {
                check!(new <= possible, "{new} messages were stored with room for {possible}");
                self.check_admitted(&write)?;
                self.model.append_all(partition, messages, write.bytes);
                return Ok(write);
            }
            Err((Full::Backlog, _)) => {
                check!(new > certain, "{new} messages were refused with room for {certain}");
            }
            Err((Full::Quota, _)) => self.check_refused(&write)?,
        }
        Ok(empty)
    }

    /// Begins or ends the open transaction.
    fn transact(&mut self, step: TransactionStep) -> Result<(), String> {
        let mut transaction = PreparedTransaction::new(self.tenant, Vec::new());
        transaction.purpose = self.transaction.map(|(id, _)| (id, step).into()).unwrap_or_default();
        self.try_commit(transaction)?.map(drop).map_err(|full| format!("refused: {full:?}"))
    }

    pub(super) fn end_transaction(&mut self, commits: bool) -> Result<(), String> {
        if self.transaction.is_some() {
            self.transact(if commits { TransactionStep::Commit } else { TransactionStep::Abort })?;
            self.transaction = None;
            self.end_uncommitted(if commits { Presence::Stored } else { Presence::Gone });
        }
        Ok(())
    }

    pub(super) fn end_uncommitted(&mut self, presence: Presence) {
        let messages = self.model.partitions.iter_mut().flat_map(|it| &mut it.messages);
        for message in messages.filter(|it| it.presence == Presence::Uncommitted) {
            message.presence = presence;
        }
    }
}

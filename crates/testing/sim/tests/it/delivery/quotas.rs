//! A tenant's quota: what it uses, which writes fit, and the bound that no step may pass.

use queen_broker::api::{Expiry, KvOutcome};
use queen_broker::cycle::{Command, KvCommand, TransactionOutcome};
use queen_model::{INTERNAL_TENANT, Quota, Refusal};
use queen_ops::kv::{KvAction, KvOp};
use queen_planner_ingest::push::PushPart;
use queen_state::internal::{InternalTable, QuotaTable};

use super::cases::{Case, Way};
use super::check;
use super::model::{Message, Model, PARTITIONS, Partition};
use super::node::Pending;
use super::script::QuotaChange;
use super::world::{QUEUE, World};

/// What an append counts beside its messages, and a message beside its frame.
pub(super) const APPEND_BYTES: u64 = 40;
const MESSAGE_BYTES: u64 = 16;

#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Usage {
    message_bytes: u64,
    letter_bytes: u64,
    partitions: u64,
}

impl Usage {
    fn bytes(self) -> u64 {
        self.message_bytes + self.letter_bytes
    }
}

/// It outlives the tenant's queue.
#[derive(Default)]
pub(super) struct Account {
    pub(super) quota: Quota,
    /// The use when the bound was last checked.
    checked: Usage,
}

impl Account {
    pub(super) fn is_full(&self) -> bool {
        self.quota.max_bytes.is_some_and(|max| self.checked.bytes() >= max)
    }
}

/// Why a write was refused.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum Full {
    Backlog,
    Quota,
}

impl Full {
    fn of_code(code: &str) -> Option<Self> {
        match code {
            "backlog_full" => Some(Self::Backlog),
            "quota_exceeded" => Some(Self::Quota),
            _ => None,
        }
    }

    pub(super) fn of(outcome: &TransactionOutcome) -> Option<Self> {
        let TransactionOutcome::RolledBack(rollback) = outcome else { return None };
        Self::of_code(rollback.code())
    }

    /// Any other refusal fails the step.
    pub(super) fn of_refusal(refusal: &Refusal) -> Result<Self, String> {
        Self::of_code(refusal.code()).ok_or_else(|| format!("refused: {refusal}"))
    }
}

/// A write, with the quota and the use that it meets.
#[derive(Clone, Copy, Debug)]
pub(super) struct Write {
    way: Way,
    quota: Quota,
    pub(super) used: Usage,
    pub(super) bytes: u64,
    pub(super) partitions: u64,
    /// By how many bytes the node may overestimate it.
    pub(super) slack: u64,
    /// Whether it is a transaction that pushes no more messages than it completes.
    pub(super) has_margin: bool,
}

impl Write {
    pub(super) fn needs_margin(mut self) -> bool {
        self.has_margin = false;
        !self.fits()
    }

    fn fits_bytes(&self, slack: u64) -> bool {
        let max = bound(self.quota.max_bytes, self.has_margin);
        self.bytes == 0 || self.used.bytes() + self.bytes + slack <= max
    }

    fn fits_partitions(&self) -> bool {
        let max = bound(self.quota.max_partitions, self.has_margin);
        self.partitions == 0 || self.used.partitions + self.partitions <= max
    }

    fn fits(&self) -> bool {
        self.fits_bytes(0) && self.fits_partitions()
    }

    pub(super) fn may_be_refused(&self) -> bool {
        !(self.fits_bytes(self.slack) && self.fits_partitions())
    }

    pub(super) fn used_after(&self) -> Usage {
        Usage {
            message_bytes: self.used.message_bytes + self.bytes,
            partitions: self.used.partitions + self.partitions,
            ..self.used
        }
    }
}

/// The documented bound: the limit, or with the margin a tenth more, rounded up.
fn bound(limit: Option<u64>, has_margin: bool) -> u64 {
    limit.map_or(u64::MAX, |limit| if has_margin { (limit * 11).div_ceil(10) } else { limit })
}

/// What one append of a part's items counts, without the first `skipped` of them.
pub(super) fn bytes_of(part: &PushPart, skipped: usize) -> u64 {
    let start = part.items[..skipped].last().map_or(0, |item| u64::from(item.end));
    match (part.items.len() - skipped) as u64 {
        0 => 0,
        count => APPEND_BYTES + MESSAGE_BYTES * count + part.frames.len() as u64 - start,
    }
}

impl Model {
    pub(super) fn exists(&self, partition: usize) -> bool {
        let partition = &self.partitions[partition];
        partition.was_created_empty || !partition.messages.is_empty()
    }

    /// Appends messages that count so many bytes together.
    pub(super) fn append_all(&mut self, partition: usize, messages: Vec<Message>, bytes: u64) {
        for message in messages {
            self.append(partition, message);
        }
        let partition = &mut self.partitions[partition];
        partition.appends.push((partition.messages.len(), bytes));
    }

    /// An append counts until its last message is removed.
    fn retained_bytes(&self, partition: usize) -> u64 {
        let partition = &self.partitions[partition];
        partition.appends.iter().filter(|(end, _)| *end > partition.start).map(|it| it.1).sum()
    }

    /// A message that is cancelled after compaction has passed it counts until its partition is
    /// empty. Returns the bytes of the removed appends that may have had such a message.
    fn lingering_bytes(&self, partition: usize) -> u64 {
        let Partition { appends, cancelled, start, messages, .. } = &self.partitions[partition];
        let firsts = [0].into_iter().chain(appends.iter().map(|(end, _)| *end));
        let lingers = |(first, (end, _)): &(usize, &(usize, u64))| {
            end <= start
                && *start < messages.len()
                && cancelled.range(*first..*end).next().is_some()
        };
        firsts.zip(appends).filter(lingers).map(|(_, (_, bytes))| bytes).sum()
    }
}

impl World {
    /// The node's figures, which [`World::compare_usage`] compares with the model after each step.
    fn usage(&self) -> Usage {
        let state = self.node.state();
        state.queue(self.tenant, QUEUE).map_or_else(Usage::default, |queue| Usage {
            message_bytes: queue.retained_bytes.try_into().unwrap(),
            letter_bytes: queue.letters().bytes(),
            partitions: queue.partition_count(),
        })
    }

    /// Limits are drawn around the current use, because few writes would come near a fixed one.
    pub(super) fn quota_of(&self, change: QuotaChange) -> Quota {
        let used = self.usage();
        Quota::new(
            change.free_bytes.map(|free| used.bytes().saturating_add_signed(free)),
            change.free_partitions.map(|free| used.partitions.saturating_add_signed(free)),
        )
    }

    pub(super) fn send_quota(&mut self, quota: Quota) -> Result<Pending<KvOutcome>, String> {
        let key = self.tenant.to_string();
        let action = if quota == Quota::default() {
            KvAction::Delete { key, expect: None }
        } else {
            let value = quota.to_bytes().into();
            KvAction::Put { key, value, expires: Expiry::Never, expect: None }
        };
        let ops =
            vec![KvOp { namespace: QuotaTable::NAMESPACE.into(), action, is_required: false }];
        self.node.start(|reply| {
            Command::Kv(KvCommand { tenant: INTERNAL_TENANT, ops, request: None, reply })
        })
    }

    pub(super) fn set_quota(&mut self, quota: Quota) -> Result<(), String> {
        self.check_bound(false)?;
        let mut pending = self.send_quota(quota)?;
        check!(matches!(pending.try_recv(), Ok(Ok(_))), "{quota:?} was not stored");
        self.account.quota = quota;
        Ok(())
    }

    /// A write that adds nothing yet.
    pub(super) fn write(&self, way: Way) -> Write {
        let (quota, used) = (self.account.quota, self.usage());
        Write { way, quota, used, bytes: 0, partitions: 0, slack: 0, has_margin: false }
    }

    /// A write of all items of these parts.
    pub(super) fn write_of(&self, way: Way, parts: &[PushPart]) -> Write {
        let mut write = self.write(way);
        for part in parts {
            let partition = PARTITIONS.iter().position(|name| *name == part.partition).unwrap();
            write.bytes += bytes_of(part, 0);
            write.partitions += u64::from(!self.model.exists(partition));
        }
        write
    }

    pub(super) fn check_admitted(&mut self, write: &Write) -> Result<(), String> {
        check!(write.fits(), "{write:?} was admitted");
        if write.bytes > 0 || write.partitions > 0 {
            self.cases.note_if(write.quota != Quota::default(), Case::AdmittedByQuota(write.way));
            self.cases.note_if(self.is_other_tenant_full(), Case::WriteBesideFullTenant);
        }
        Ok(())
    }

    /// The quota has refused the write.
    pub(super) fn check_refused(&mut self, write: &Write) -> Result<(), String> {
        check!(write.may_be_refused(), "{write:?} was refused");
        let case =
            if write.fits_bytes(0) { Case::RefusedForPartitions } else { Case::RefusedForBytes };
        self.cases.note_if(!write.fits(), case(write.way));
        Ok(())
    }

    /// Whatever has raised the use since the last check has left it within the bound. Dead letters
    /// that were filed meanwhile do not count.
    pub(super) fn check_bound(&mut self, has_margin: bool) -> Result<(), String> {
        let (Account { quota, checked }, used) = (&self.account, self.usage());
        let bytes = used.message_bytes + used.letter_bytes.min(checked.letter_bytes);
        let keeps_bytes = used.message_bytes <= checked.message_bytes
            || bytes <= bound(quota.max_bytes, has_margin);
        let keeps_partitions = used.partitions <= checked.partitions
            || used.partitions <= bound(quota.max_partitions, has_margin);
        check!(keeps_bytes && keeps_partitions, "{checked:?} rose to {used:?} under {quota:?}");
        if self.account.is_full() {
            self.cases.note_if(used.letter_bytes > checked.letter_bytes, Case::DeadLetterAtQuota);
            self.cases.note_if(used.bytes() < checked.bytes(), Case::DeletionAtQuota);
        }
        self.account.checked = used;
        Ok(())
    }

    pub(super) fn compare_usage(&self) -> Result<(), String> {
        let used = self.usage();
        let mut message_bytes = 0;
        for (partition, name) in PARTITIONS.iter().enumerate() {
            let id = self.id_of(partition);
            check!(id.is_some() == self.model.exists(partition), "{name} has the ID {id:?}");
            let found = id.map_or(0, |id| self.node.state().partition(id).unwrap().retained_bytes);
            let (found, expected) = (found.cast_unsigned(), self.model.retained_bytes(partition));
            // Compaction frees gaps, and the bytes that appends count beside their messages.
            let may_differ = self.model.partitions[partition].may_be_compacted;
            check!(
                found == expected
                    || may_differ && found <= expected + self.model.lingering_bytes(partition),
                "{name} retains {found} bytes, expected {expected}"
            );
            message_bytes += found;
        }
        let payloads = self.model.letters.iter().map(|letter| {
            self.content(&self.model.partitions[letter.key.1].messages[letter.offset]).0.len()
        });
        let plain = payloads.sum::<usize>() as u64;
        check!(
            used.letter_bytes == plain || self.node.has_key() && used.letter_bytes > plain,
            "the dead letters count {} bytes, expected {plain}",
            used.letter_bytes
        );
        let partitions = (0..PARTITIONS.len()).filter(|it| self.model.exists(*it)).count() as u64;
        let expected = (message_bytes + used.letter_bytes, partitions);
        let found = self.node.state().quota_use(self.tenant);
        check!(found == expected, "the tenant uses {found:?}, expected {expected:?}");
        Ok(())
    }
}

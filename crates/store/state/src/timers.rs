//! Messages that are pushed later: by queue and key, and by when they are due.
//!
//! A timer is kept like a key that expires: its queue in the namespace's place, when it is due in that of the expiry, and the rest
//! of it in that of the value:
//!
//! ```text
//! flags u8 (1 encrypted, 2 raw, 4 producer, 8 options, 16 relative) | id 16 | partition | transactionId | producer, each behind its length u16
//! | options, if flagged (cluster version 8) | payload
//! ```

use std::ops::Bound;

use bytes::Bytes;
use queen_model::{
    DeliveryEffect, Effect, ExtensionEffect, KvPut, TimerEffect, TimerOptions, TimerSet,
};
use queen_record::ids::{Micros, Tenant, Uuid};

use crate::clock::Step;
use crate::cut::RowKey;
use crate::kv::{Keyed, KvView, Row};
use crate::tables::State;

mod ids;

pub(crate) use ids::TimerIds;

const ENCRYPTED: u8 = 1;
const RAW: u8 = 2;
const PRODUCER: u8 = 4;
const OPTIONS: u8 = 8;
/// See [`TimerEffect::Relative`].
const RELATIVE: u8 = 16;

/// A timer as it is stored.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TimerView<'a> {
    /// What it is known by in its queue.
    pub key: &'a str,
    /// Not before.
    pub due: Micros,
    /// The partition that it is pushed to.
    pub partition: &'a str,
    /// The message's transactionId.
    pub transaction_id: &'a str,
    /// The message's id.
    pub id: Uuid,
    /// The payload: JSON, or its sealed envelope.
    pub payload: &'a [u8],
    /// Whether the payload is an envelope.
    pub encrypted: bool,
    /// Whether what was given was no JSON.
    pub is_raw: bool,
    /// Whoever set it, by its token.
    pub producer_sub: Option<&'a str>,
    /// When the timer came to be.
    pub created: Micros,
    /// When it was set last.
    pub updated: Micros,
}

/// A timer with its options.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StoredTimer<'a> {
    /// The parts that every timer has.
    pub view: TimerView<'a>,
    /// The optional parts.
    pub options: TimerOptions,
}

/// A place in the order in which timers are due.
#[derive(Clone, Debug)]
pub struct TimerPlace(Row, Micros);

impl TimerPlace {
    /// The time of the timer that was there.
    pub fn due(&self) -> Micros {
        self.1
    }
}

impl<'a> StoredTimer<'a> {
    fn of(row: KvView<'a>) -> Option<Self> {
        let (flags, rest) = row.value().split_first()?;
        let (id, rest) = rest.split_first_chunk::<16>()?;
        let (partition, rest) = text(rest)?;
        let (transaction_id, rest) = text(rest)?;
        let (producer, rest) = text(rest)?;
        let (options, len) = if flags & OPTIONS == 0 {
            Default::default()
        } else {
            TimerOptions::decode(rest).ok()?
        };
        let payload = rest.get(len..)?;
        let view = TimerView {
            key: row.key(),
            due: row.expires()?,
            partition,
            transaction_id,
            id: Uuid(*id),
            payload,
            encrypted: flags & ENCRYPTED != 0,
            is_raw: flags & RAW != 0,
            producer_sub: (flags & PRODUCER != 0).then_some(producer),
            created: row.created(),
            updated: row.updated(),
        };
        Some(Self { view, options })
    }
}

fn text(bytes: &[u8]) -> Option<(&str, &[u8])> {
    let (len, rest) = bytes.split_first_chunk::<2>()?;
    let (text, rest) = rest.split_at_checked(usize::from(u16::from_le_bytes(*len)))?;
    Some((std::str::from_utf8(text).ok()?, rest))
}

/// The timer as a row of the table.
fn row_of(
    tenant: Tenant,
    queue: &str,
    timer: &TimerView<'_>,
    options: &TimerOptions,
) -> Result<KvPut, String> {
    let (producer, has_options) = (timer.producer_sub, !options.is_empty());
    let flags = [
        (timer.encrypted, ENCRYPTED),
        (timer.is_raw, RAW),
        (producer.is_some(), PRODUCER),
        (has_options, OPTIONS),
    ];
    let flags = flags.iter().filter(|(is_set, _)| *is_set).map(|(_, flag)| flag).sum();
    let mut value = vec![flags];
    value.extend_from_slice(&timer.id.0);
    for text in [timer.partition, timer.transaction_id, producer.unwrap_or_default()] {
        let len = u16::try_from(text.len()).map_err(|_| "a timer field is too long")?;
        value.extend_from_slice(&len.to_le_bytes());
        value.extend_from_slice(text.as_bytes());
    }
    if has_options {
        options.encode(&mut value);
    }
    value.extend_from_slice(timer.payload);
    Ok(KvPut {
        tenant,
        namespace: queue.to_owned(),
        key: timer.key.to_owned(),
        value: Bytes::from(value),
        version: 0,
        expires: Some(timer.due),
        created: timer.created,
        updated: timer.updated,
    })
}

/// The options that an effect gives to this timer.
pub(crate) fn options_for<'e>(timer: &TimerSet, effect: &'e Effect) -> Option<&'e TimerOptions> {
    let Effect::Delivery(DeliveryEffect::Extension(effect)) = effect else { return None };
    let ExtensionEffect::Timer { tenant, queue, key, effect } = effect else { return None };
    let TimerEffect::Options(options) = &**effect else { return None };
    ((*tenant, queue, key) == (timer.tenant, &timer.queue, &timer.key)).then_some(options)
}

impl State {
    /// The timer of this key.
    pub fn timer(&self, tenant: Tenant, queue: &str, key: &str) -> Option<TimerView<'_>> {
        self.stored_timer(tenant, queue, key).map(|timer| timer.view)
    }

    /// [`Self::timer`] with its options.
    pub fn stored_timer(&self, tenant: Tenant, queue: &str, key: &str) -> Option<StoredTimer<'_>> {
        StoredTimer::of(self.timers.get(tenant, queue, key)?)
    }

    /// The timers of a queue from a key on, in the order of the keys' bytes.
    pub fn timers_from<'a>(
        &'a self,
        tenant: Tenant,
        queue: &str,
        from: Bound<&str>,
    ) -> impl Iterator<Item = TimerView<'a>> + use<'a> {
        self.stored_timers_from(tenant, queue, from).map(|timer| timer.view)
    }

    /// [`Self::timers_from`] with their options.
    pub fn stored_timers_from<'a>(
        &'a self,
        tenant: Tenant,
        queue: &str,
        from: Bound<&str>,
    ) -> impl Iterator<Item = StoredTimer<'a>> + use<'a> {
        self.timers.rows_from(tenant, queue, from).filter_map(StoredTimer::of)
    }

    /// The queues that a tenant has timers for, each with their number. They need not exist.
    pub fn timer_queues(&self, tenant: Tenant) -> impl Iterator<Item = (&str, u64)> + '_ {
        self.timers.namespaces(tenant)
    }

    /// When the first timer is due.
    pub fn first_timer(&self) -> Option<Micros> {
        self.timers.first_expiry()
    }

    /// The timers that are due at `now`, the earliest first: tenant, queue and timer.
    pub fn stored_timers_due(
        &self,
        now: Micros,
    ) -> impl Iterator<Item = (Tenant, &str, StoredTimer<'_>)> + '_ {
        let due = self.timers.expired(now);
        due.filter_map(|(tenant, queue, row)| Some((tenant, queue, StoredTimer::of(row)?)))
    }

    /// [`Self::stored_timers_due`] behind a place.
    pub fn stored_timers_due_after(
        &self,
        now: Micros,
        after: Option<TimerPlace>,
    ) -> impl Iterator<Item = (Tenant, &str, StoredTimer<'_>)> + '_ {
        let due = self.timers.expired_after(now, after.map(|place| place.0));
        due.filter_map(|(tenant, queue, row)| Some((tenant, queue, StoredTimer::of(row)?)))
    }

    /// The name of a timer's queue, which need not exist, as the state has it.
    pub fn timer_queue(&self, tenant: Tenant, queue: &str, key: &str) -> Option<&str> {
        self.timers.namespace_of(self.timers.get(tenant, queue, key)?)
    }

    /// The place of a timer.
    pub fn timer_place(&self, tenant: Tenant, queue: &str, key: &str) -> Option<TimerPlace> {
        let row = self.timers.get(tenant, queue, key)?;
        Some(TimerPlace(row.to_row(), row.expires()?))
    }

    /// Timers of a tenant, and the bytes of their keys and messages.
    pub fn timer_totals(&self, tenant: Tenant) -> crate::KvTotals {
        self.timers.totals(tenant)
    }

    pub(crate) fn set_timer(
        &mut self,
        timer: &TimerSet,
        options: Option<&TimerOptions>,
    ) -> Result<(), String> {
        let view = TimerView {
            key: &timer.key,
            due: timer.due,
            partition: &timer.partition,
            transaction_id: &timer.transaction_id,
            id: timer.id,
            payload: &timer.payload,
            encrypted: timer.encrypted,
            is_raw: timer.is_raw,
            producer_sub: timer.producer_sub.as_deref(),
            created: timer.created,
            updated: timer.updated,
        };
        let none = TimerOptions::default();
        self.put_timer(&row_of(timer.tenant, &timer.queue, &view, options.unwrap_or(&none))?)
    }

    pub(crate) fn change_timer(
        &mut self,
        (tenant, queue, key): (Tenant, &str, &str),
        effect: &TimerEffect,
    ) -> Result<(), String> {
        let timer = self.stored_timer(tenant, queue, key);
        let timer = timer.ok_or_else(|| format!("timer {key} of queue {queue} does not exist"))?;
        let row = match effect {
            TimerEffect::Options(options) => row_of(tenant, queue, &timer.view, options)?,
            TimerEffect::Advance { due, id, transaction_id } => {
                let view = TimerView { due: *due, id: *id, transaction_id, ..timer.view };
                row_of(tenant, queue, &view, &timer.options)?
            }
            TimerEffect::Relative => {
                let row = row_of(tenant, queue, &timer.view, &timer.options)?;
                let (flags, rest) = row.value.split_first().ok_or("the timer has no flags")?;
                KvPut { value: [&[flags | RELATIVE], rest].concat().into(), ..row }
            }
        };
        self.put_timer(&row)
    }

    pub(crate) fn move_timers(&mut self, step: Step) -> Result<(), String> {
        let is_relative =
            |row: KvView<'_>| row.value().first().is_some_and(|it| it & RELATIVE != 0);
        for (name, due) in self.timers.moved_by(step, |_, row| is_relative(row)) {
            self.put_timer(&KvPut { expires: Some(due), ..name.to_put() })?;
        }
        Ok(())
    }

    /// Every timer must be in the order of due times, or it would never fire.
    #[cfg(any(test, feature = "invariants"))]
    pub(crate) fn check_timers(&self) -> crate::check::Checked {
        self.timers.check("timers")?;
        let stored: u64 = self.timers.tenants().map(|it| self.timers.totals(it).rows).sum();
        let scheduled = self.stored_timers_due(Micros(i64::MAX)).count() as u64;
        crate::check::same("timers that decode and have a due time", &scheduled, &stored)?;
        self.check_timer_ids()
    }

    fn put_timer(&mut self, put: &KvPut) -> Result<(), String> {
        let (number, row, name) = self.timers.made(put)?;
        self.changes.touch(&RowKey::Keyed(Keyed::Timers, name.clone()), &self.timers);
        self.timers.view(&name).inspect(|old| self.timer_ids.remove(*old));
        self.timers.put(number, row);
        self.timers.view(&name).inspect(|new| self.timer_ids.add(*new));
        Ok(())
    }

    /// Puts a row of the checkpoint.
    pub(crate) fn load_timer(&mut self, put: &KvPut) -> Result<(), String> {
        self.timers.load(put)?;
        self.timers.get(put.tenant, &put.namespace, &put.key).inspect(|it| self.timer_ids.add(*it));
        Ok(())
    }

    pub(crate) fn delete_timer(
        &mut self,
        tenant: Tenant,
        queue: &str,
        key: &str,
    ) -> Result<(), String> {
        let name = self.timers.name(tenant, queue, key);
        let name = name.ok_or_else(|| format!("timer {key} of queue {queue} does not exist"))?;
        self.changes.touch(&RowKey::Keyed(Keyed::Timers, name.clone()), &self.timers);
        self.timers.view(&name).inspect(|old| self.timer_ids.remove(*old));
        self.timers.remove(&name);
        Ok(())
    }
}

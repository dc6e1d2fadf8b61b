//! Messages that are pushed later: by queue and key, and by when they are due.
//!
//! A timer is kept like a key that expires: its queue in the namespace's place, when it is due in that of the expiry, and the rest
//! of it in that of the value:
//!
//! ```text
//! flags u8 (1 encrypted, 2 raw, 4 producer) | id 16 | partition | transactionId | producer, each behind its length u16 | payload
//! ```

use std::ops::Bound;

use bytes::Bytes;
use queen_model::{KvPut, TimerSet};
use queen_record::ids::{Micros, Tenant, Uuid};

use crate::cut::RowKey;
use crate::kv::{Keyed, KvView};
use crate::tables::State;

const ENCRYPTED: u8 = 1;
const RAW: u8 = 2;
const PRODUCER: u8 = 4;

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

impl<'a> TimerView<'a> {
    fn of(row: KvView<'a>) -> Option<Self> {
        let (flags, rest) = row.value().split_first()?;
        let (id, rest) = rest.split_first_chunk::<16>()?;
        let (partition, rest) = text(rest)?;
        let (transaction_id, rest) = text(rest)?;
        let (producer, payload) = text(rest)?;
        Some(Self {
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
        })
    }
}

fn text(bytes: &[u8]) -> Option<(&str, &[u8])> {
    let (len, rest) = bytes.split_first_chunk::<2>()?;
    let (text, rest) = rest.split_at_checked(usize::from(u16::from_le_bytes(*len)))?;
    Some((std::str::from_utf8(text).ok()?, rest))
}

/// The timer as a row of the table.
fn row_of(timer: &TimerSet) -> Result<KvPut, String> {
    let producer = timer.producer_sub.as_deref();
    let flags = [(timer.encrypted, ENCRYPTED), (timer.is_raw, RAW), (producer.is_some(), PRODUCER)];
    let flags = flags.iter().filter(|(is_set, _)| *is_set).map(|(_, flag)| flag).sum();
    let mut value = vec![flags];
    value.extend_from_slice(&timer.id.0);
    for text in [&*timer.partition, &timer.transaction_id, producer.unwrap_or_default()] {
        let len = u16::try_from(text.len()).map_err(|_| "a timer field is too long")?;
        value.extend_from_slice(&len.to_le_bytes());
        value.extend_from_slice(text.as_bytes());
    }
    value.extend_from_slice(&timer.payload);
    Ok(KvPut {
        tenant: timer.tenant,
        namespace: timer.queue.clone(),
        key: timer.key.clone(),
        value: Bytes::from(value),
        version: 0,
        expires: Some(timer.due),
        created: timer.created,
        updated: timer.updated,
    })
}

impl State {
    /// The timer of this key.
    pub fn timer(&self, tenant: Tenant, queue: &str, key: &str) -> Option<TimerView<'_>> {
        TimerView::of(self.timers.get(tenant, queue, key)?)
    }

    /// The timers of a queue from a key on, in the order of the keys' bytes.
    pub fn timers_from<'a>(
        &'a self,
        tenant: Tenant,
        queue: &str,
        from: Bound<&str>,
    ) -> impl Iterator<Item = TimerView<'a>> + use<'a> {
        self.timers.rows_from(tenant, queue, from).filter_map(TimerView::of)
    }

    /// When the first timer is due.
    pub fn first_timer(&self) -> Option<Micros> {
        self.timers.first_expiry()
    }

    /// The timers that are due at `now`, first those that were first: tenant, queue and timer.
    pub fn timers_due(
        &self,
        now: Micros,
    ) -> impl Iterator<Item = (Tenant, &str, TimerView<'_>)> + '_ {
        let due = self.timers.expired(now);
        due.filter_map(|(tenant, queue, row)| Some((tenant, queue, TimerView::of(row)?)))
    }

    /// Timers of a tenant, and the bytes of their keys and messages.
    pub fn timer_totals(&self, tenant: Tenant) -> crate::KvTotals {
        self.timers.totals(tenant)
    }

    pub(crate) fn set_timer(&mut self, timer: &TimerSet) -> Result<(), String> {
        let (number, row, name) = self.timers.made(&row_of(timer)?)?;
        self.touch(&RowKey::Keyed(Keyed::Timers, name));
        self.timers.put(number, row);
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
        self.touch(&RowKey::Keyed(Keyed::Timers, name.clone()));
        self.timers.remove(&name);
        Ok(())
    }
}

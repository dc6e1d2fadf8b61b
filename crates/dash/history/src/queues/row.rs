//! One row: what happened to a queue in a minute, or in several.

use super::QueueRows;

/// What adds up. What follows from the entries that every node applies comes first.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum QueueCount {
    /// Samples that the figures are of.
    Samples,
    /// Messages that were stored.
    PushMessages,
    /// Messages that groups have consumed.
    Consumed,
    /// Partitions that came to be.
    PartitionsMade,
    /// Partitions that went.
    PartitionsGone,
    /// Push requests.
    PushRequests,
    /// Messages that were delivered.
    PopMessages,
    /// Pops that found nothing.
    PopEmpty,
    /// Time from push to delivery over the delivered messages, ms.
    PopLagMs,
    /// Messages that were left out for a newer one.
    Conflated,
    /// Pops that waited for a message when the samples were taken.
    Parked,
    /// Transactions that pushed to it.
    Transactions,
    /// Ack requests, by partition.
    AckRequests,
    /// Acknowledgments that were refused.
    AckFailed,
    /// Messages that were removed for their age.
    Expired,
    /// Messages that were removed since every group was done with them.
    Completed,
    /// Messages that were removed since they had waited for too long.
    Evicted,
    /// Removals of messages.
    Removals,
}

const COUNTS: usize = QueueCount::Removals as usize + 1;
/// The last count that comes to the same on every node.
const SHARED: usize = QueueCount::PartitionsGone as usize;

impl QueueCount {
    /// Whether every node counts the same events, so that the nodes' counts must not be added.
    #[must_use]
    pub fn is_shared(self) -> bool {
        self as usize <= SHARED
    }
}

/// Figures of a queue over a time.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct QueueRow {
    counts: [u64; COUNTS],
    /// The longest time from push to delivery, ms.
    pub lag_most_ms: u64,
}

impl QueueRow {
    /// What something came to.
    #[must_use]
    pub fn count(&self, count: QueueCount) -> u64 {
        self.counts.get(count as usize).copied().unwrap_or(0)
    }

    /// Adds to what something came to.
    pub fn add_count(&mut self, count: QueueCount, more: u64) {
        if let Some(slot) = self.counts.get_mut(count as usize) {
            *slot = slot.saturating_add(more);
        }
    }

    /// Adds what came after it, or what another queue did.
    pub fn add(&mut self, other: &Self) {
        for (own, other) in self.counts.iter_mut().zip(&other.counts) {
            *own = own.saturating_add(*other);
        }
        self.lag_most_ms = self.lag_most_ms.max(other.lag_most_ms);
    }

    /// Adds what another node of the cluster has of the same queue and time.
    pub fn add_node(&mut self, other: &Self) {
        for (at, (own, other)) in self.counts.iter_mut().zip(&other.counts).enumerate() {
            *own = if at <= SHARED { (*own).max(*other) } else { own.saturating_add(*other) };
        }
        self.lag_most_ms = self.lag_most_ms.max(other.lag_most_ms);
    }

    /// Whether nothing happened.
    #[must_use]
    pub fn is_idle(&self) -> bool {
        self.counts.iter().skip(1).all(|count| *count == 0)
    }

    /// All of it as numbers.
    #[must_use]
    pub fn values(&self) -> Vec<u64> {
        std::iter::once(self.lag_most_ms).chain(self.counts).collect()
    }

    /// The row of such numbers; `None` when they are none of this build's.
    #[must_use]
    pub fn from_values(values: &[u64]) -> Option<Self> {
        let (lag_most_ms, counts) = values.split_first()?;
        Some(Self { counts: counts.try_into().ok()?, lag_most_ms: *lag_most_ms })
    }

    /// Messages that went in and out.
    pub(super) fn traffic(&self) -> u64 {
        let parts = [QueueCount::PushMessages, QueueCount::PopMessages, QueueCount::Consumed];
        parts.into_iter().fold(0, |sum: u64, part| sum.saturating_add(self.count(part)))
    }
}

pub(super) fn encode(rows: &QueueRows) -> Vec<u8> {
    let mut out = Vec::new();
    for ((tenant, name), row) in rows {
        let Ok(len) = u16::try_from(name.len()) else { continue };
        out.extend(tenant);
        out.extend(len.to_le_bytes());
        out.extend(name.as_bytes());
        for mut value in row.values() {
            while value >= 0x80 {
                out.push(0x80 | value.to_le_bytes()[0]);
                value >>= 7;
            }
            out.push(value.to_le_bytes()[0]);
        }
    }
    out
}

pub(super) fn decode(mut bytes: &[u8]) -> Option<QueueRows> {
    let mut rows = QueueRows::new();
    while !bytes.is_empty() {
        let (tenant, rest) = bytes.split_first_chunk::<16>()?;
        let (len, rest) = rest.split_first_chunk::<2>()?;
        let (name, rest) = rest.split_at_checked(usize::from(u16::from_le_bytes(*len)))?;
        bytes = rest;
        let mut values = [0; COUNTS + 1];
        for value in &mut values {
            *value = number(&mut bytes)?;
        }
        let key = (*tenant, std::str::from_utf8(name).ok()?.to_owned());
        rows.insert(key, QueueRow::from_values(&values)?);
    }
    Some(rows)
}

fn number(bytes: &mut &[u8]) -> Option<u64> {
    let mut value = 0;
    for shift in (0..64).step_by(7) {
        let (byte, rest) = bytes.split_first()?;
        *bytes = rest;
        value |= u64::from(byte & 0x7F) << shift;
        if byte & 0x80 == 0 {
            return Some(value);
        }
    }
    None
}

//! One row: what a node did and was like in a minute, or in several.

use super::DiskUsage;

/// What adds up.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Count {
    /// Push requests.
    PushRequests,
    /// Messages of them.
    PushMessages,
    /// Pop requests.
    PopRequests,
    /// Messages that they delivered.
    PopMessages,
    /// Time from push to delivery over these messages, ms.
    PopLagMs,
    /// Ack requests.
    AckRequests,
    /// Acknowledgments that were taken.
    AckMessages,
    /// Acknowledgments that were refused.
    AckFailed,
    /// Messages that were dead-lettered.
    DeadLettered,
    /// Transactions.
    Transactions,
    /// Time that the samples cover, ms.
    SampledMs,
    /// Processor time of the process, µs.
    CpuUserUs,
    /// The same of the system for it, µs.
    CpuSystemUs,
}

/// What goes up and down.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Gauge {
    /// Resident memory, bytes.
    ResidentBytes,
    /// Address space, bytes.
    VirtualBytes,
    /// Pops that wait for a message.
    Parked,
    /// Entries that are proposed and not applied.
    InFlight,
    /// Entries that are committed and not applied.
    ApplyLag,
    /// Bytes of the queue logs.
    LogBytes,
    /// Files of the queue logs.
    LogFiles,
    /// How late timers of the serving threads were on average, µs.
    LoopLagUs,
    /// How late the latest of them was, µs.
    LoopLagMostUs,
    /// The longest time from push to delivery, ms.
    PopLagMs,
}

const COUNTS: usize = Count::CpuSystemUs as usize + 1;
const GAUGES: usize = Gauge::PopLagMs as usize + 1;
/// Numbers of a row: how many samples, counts, four for each gauge.
pub(super) const VALUES: usize = 1 + COUNTS + 4 * GAUGES;

/// A gauge over some samples.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Level {
    /// The lowest.
    pub least: u64,
    /// The highest.
    pub most: u64,
    /// The newest.
    pub last: u64,
    /// All together: over the number of samples it is the mean.
    pub total: u64,
}

impl Level {
    pub(super) fn followed_by(self, later: Self) -> Self {
        Self {
            least: self.least.min(later.least),
            most: self.most.max(later.most),
            last: later.last,
            total: self.total.saturating_add(later.total),
        }
    }

    pub(super) fn of(value: u64) -> Self {
        Self { least: value, most: value, last: value, total: value }
    }
}

/// Figures of a node over a time.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Row {
    samples: u64,
    counts: [u64; COUNTS],
    gauges: [Level; GAUGES],
    disk: Option<DiskUsage>,
}

impl Row {
    /// One sample.
    #[must_use]
    pub fn of(counts: &[(Count, u64)], gauges: &[(Gauge, u64)]) -> Self {
        let mut row = Self {
            samples: 1,
            counts: [0; COUNTS],
            gauges: [Level::default(); GAUGES],
            disk: None,
        };
        for (count, value) in counts {
            if let Some(slot) = row.counts.get_mut(*count as usize) {
                *slot = *value;
            }
        }
        for (gauge, value) in gauges {
            if let Some(slot) = row.gauges.get_mut(*gauge as usize) {
                *slot = Level::of(*value);
            }
        }
        row
    }

    /// How many samples it has; at least one.
    #[must_use]
    pub fn samples(&self) -> u64 {
        self.samples
    }

    /// What something came to.
    #[must_use]
    pub fn count(&self, count: Count) -> u64 {
        self.counts.get(count as usize).copied().unwrap_or(0)
    }

    /// How something was.
    #[must_use]
    pub fn gauge(&self, gauge: Gauge) -> Level {
        self.gauges.get(gauge as usize).copied().unwrap_or_default()
    }

    /// Adds what came after it.
    pub fn add(&mut self, later: &Self) {
        self.samples = self.samples.saturating_add(later.samples);
        for (own, other) in self.counts.iter_mut().zip(&later.counts) {
            *own = own.saturating_add(*other);
        }
        for (own, other) in self.gauges.iter_mut().zip(&later.gauges) {
            *own = own.followed_by(*other);
        }
        self.disk = self.disk.into_iter().chain(later.disk).reduce(DiskUsage::followed_by);
    }

    /// Usage of the data volume, if it was sampled.
    #[must_use]
    pub fn disk(&self) -> Option<DiskUsage> {
        self.disk
    }

    /// The row with this usage of the data volume.
    #[must_use]
    pub fn with_disk(self, disk: Option<DiskUsage>) -> Self {
        Self { disk, ..self }
    }

    /// The counts and gauges as numbers.
    #[must_use]
    pub fn values(&self) -> Vec<u64> {
        let levels = self.gauges.iter().flat_map(|level| {
            let Level { least, most, last, total } = *level;
            [least, most, last, total]
        });
        std::iter::once(self.samples).chain(self.counts).chain(levels).collect()
    }

    /// The row of such numbers; `None` when they are none of this build's.
    #[must_use]
    pub fn from_values(values: &[u64]) -> Option<Self> {
        let (samples, rest) = values.split_first().filter(|_| values.len() == VALUES)?;
        let (counts, levels) = rest.split_at_checked(COUNTS)?;
        let mut gauges = [Level::default(); GAUGES];
        for (slot, level) in gauges.iter_mut().zip(levels.chunks_exact(4)) {
            let [least, most, last, total] = *level else { return None };
            *slot = Level { least, most, last, total };
        }
        let counts = counts.try_into().ok()?;
        (*samples > 0).then_some(Self { samples: *samples, counts, gauges, disk: None })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_comes_later_is_added() {
        let sample = |count, gauge| {
            Row::of(&[(Count::PopMessages, count)], &[(Gauge::Parked, gauge), (Gauge::InFlight, 7)])
        };
        let mut row = sample(3, 10);
        row.add(&sample(4, 2));
        row.add(&sample(0, 6));
        assert_eq!((row.samples(), row.count(Count::PopMessages)), (3, 7));
        assert_eq!(row.gauge(Gauge::Parked), Level { least: 2, most: 10, last: 6, total: 18 });
        assert_eq!(row.gauge(Gauge::InFlight).total, 21);
        assert_eq!(Row::from_values(&row.values()), Some(row));
    }

    #[test]
    fn numbers_of_another_build_are_no_row() {
        let values = Row::of(&[], &[]).values();
        assert_eq!(values.len(), VALUES);
        assert_eq!(Row::from_values(values.get(1..).unwrap()), None);
        assert_eq!(Row::from_values(&[0; VALUES]), None);
        assert_eq!(Row::from_values(&[]), None);
    }
}

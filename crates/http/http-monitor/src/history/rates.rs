//! Rates per second, also of a step that the range cuts or that has only begun.
//!
//! Nodes take their samples at different times, so each one's count is divided by its own time.

use queen_history::queues::QueueCount;
use queen_history::{Count, Row};
use queen_http_core::wire::Decimal;

use super::{QueuesTold, Range, Told, at, now};

/// What one node has counted in a step, and the milliseconds that its samples cover.
type Sampled = (u64, u64);

impl Range {
    /// The rate of one figure of the nodes.
    pub(crate) fn node_rate(&self, told: &[Told], minute: u32, count: Count) -> Decimal {
        let sampled = |row: &Row| (row.count(count), row.count(Count::SampledMs));
        self.rate(minute, told, |node, minute| find(&node.rows, minute).map(sampled))
    }

    /// The rate of one figure of a queue.
    pub(crate) fn queue_rate(
        &self,
        told: &[QueuesTold],
        (minute, queue): (u32, &str),
        count: QueueCount,
    ) -> Decimal {
        self.rate(minute, told, |node, minute| {
            let row = find(&node.steps, minute).and_then(|rows| rows.get(queue));
            // Without the node's own row of this step, the whole step counts.
            let whole = || row.map(|_| 1000 * self.seconds());
            let sampled_ms = find(&node.sampled_ms, minute).copied().or_else(whole)?;
            Some((row.map_or(0, |row| row.count(count)), sampled_ms))
        })
    }

    fn rate<N>(
        &self,
        minute: u32,
        nodes: &[N],
        of: impl Fn(&N, u32) -> Option<Sampled>,
    ) -> Decimal {
        let (start, end) = (at(minute), at(minute.saturating_add(self.width)));
        let is_open = end > self.to.min(now());
        let whole = |node| {
            let Some((count, sampled_ms)) = of(node, minute) else {
                // Its next sample may still be in this step.
                let before = minute.checked_sub(self.width).filter(|_| is_open)?;
                return of(node, before).map(|sampled| self.extended(sampled));
            };
            Some(if is_open || start < self.from {
                self.extended((count, sampled_ms))
            } else {
                count
            })
        };
        Decimal::ratio(nodes.iter().filter_map(whole).sum(), self.seconds())
    }

    /// The count of a whole step at the same rate.
    fn extended(&self, (count, sampled_ms): Sampled) -> u64 {
        let step_ms = 1000 * self.seconds();
        if !(1..step_ms).contains(&sampled_ms) {
            return count;
        }
        let whole = u128::from(count) * u128::from(step_ms) / u128::from(sampled_ms);
        u64::try_from(whole).unwrap_or(u64::MAX)
    }
}

fn find<T>(rows: &[(u32, T)], minute: u32) -> Option<&T> {
    let at = rows.binary_search_by_key(&minute, |(minute, _)| *minute).ok()?;
    rows.get(at).map(|(_, row)| row)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_node_without_a_sample_in_the_new_step_keeps_its_last_rate() {
        let row = |pushes, minutes: u64| {
            Row::of(&[(Count::PushMessages, pushes), (Count::SampledMs, minutes * 60_000)], &[])
        };
        let node = |rows| Told { server: String::new(), port: 0, rows };
        let told = [node(vec![(5, row(3000, 5))]), node(vec![(5, row(600, 5)), (10, row(120, 1))])];
        let range = Range { from: at(5), to: at(11), width: 5 };
        for minute in [5, 10] {
            let rate = range.node_rate(&told, minute, Count::PushMessages);
            assert_eq!(serde_json::json!(rate), serde_json::json!(Decimal::ratio(12, 1)));
        }
    }
}

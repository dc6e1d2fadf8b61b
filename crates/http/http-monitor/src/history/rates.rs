//! Rates per second, also of a step that the range cuts or that has only begun.
//!
//! A step that has ended is divided by the longest time that a node has sampled in it. Clients move
//! to another node during a restart, so one node's missing time does not raise the rate.
//! In a step that is cut, each node's count is divided by its own time.

use queen_history::queues::QueueCount;
use queen_history::{Count, Row};
use queen_http_core::wire::Decimal;

use super::{QueuesTold, Range, Told, at, now};

/// What one node has counted in a step, and the milliseconds that its samples cover.
type Sampled = (u64, u64);

/// A rate over a shorter part of an ended step would be mostly noise, and would stay in the chart.
const COVERED_MS_MIN: u64 = 5000;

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
        let sampled = |node: &QueuesTold, minute| {
            let row = find(&node.steps, minute).and_then(|rows| rows.get(queue));
            // Without the node's own row of this step, the whole step counts.
            let whole = || row.map(|_| 1000 * self.seconds());
            let sampled_ms = find(&node.sampled_ms, minute).copied().or_else(whole)?;
            Some((row.map_or(0, |row| row.count(count)), sampled_ms))
        };
        // Of the nodes that count the same events, the one that has seen most stands for all.
        let fullest = told.iter().max_by_key(|node| sampled(node, minute));
        let nodes = fullest.filter(|_| count.is_shared()).map_or(told, std::slice::from_ref);
        self.rate(minute, nodes, sampled)
    }

    fn rate<N>(
        &self,
        minute: u32,
        nodes: &[N],
        of: impl Fn(&N, u32) -> Option<Sampled>,
    ) -> Decimal {
        let (start, end) = (at(minute), at(minute.saturating_add(self.width)));
        let is_open = end > self.to.min(now());
        let sampled = nodes.iter().filter_map(|node| {
            // Its next sample may still be in this step.
            let before = || of(node, minute.checked_sub(self.width).filter(|_| is_open)?);
            of(node, minute).or_else(before)
        });
        let step_ms = 1000 * self.seconds();
        let longest_ms = sampled.clone().map(|(_, ms)| ms).max().filter(|ms| *ms > 0);
        let covered_ms = longest_ms.unwrap_or(step_ms).clamp(COVERED_MS_MIN, step_ms);
        let whole = |(count, sampled_ms): Sampled| {
            // A row of an earlier release, or of a long interval, can cover more than its step.
            let has_own_time = is_open || start < self.from || sampled_ms > step_ms;
            let ms = if has_own_time && sampled_ms > 0 { sampled_ms } else { covered_ms };
            let whole =
                (u128::from(count) * u128::from(step_ms) + u128::from(ms / 2)) / u128::from(ms);
            u64::try_from(whole).unwrap_or(u64::MAX)
        };
        Decimal::ratio(sampled.map(whole).fold(0, u64::saturating_add), self.seconds())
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
    fn a_restart_does_not_change_a_steady_rate() {
        let range = Range { from: at(0), to: at(9), width: 1 };
        let node = |&(pushes, seconds): &(u64, u64)| {
            let counts = [(Count::PushMessages, pushes), (Count::SampledMs, 1000 * seconds)];
            Told { server: String::new(), port: 0, rows: vec![(5, Row::of(&counts, &[]))] }
        };
        // In the last case, the clients of a node have moved to another.
        for nodes in [&[(100, 20)][..], &[(535, 107)], &[(150, 30), (150, 60)]] {
            let told: Vec<Told> = nodes.iter().map(node).collect();
            let rate = range.node_rate(&told, 5, Count::PushMessages);
            assert_eq!(
                serde_json::json!(rate),
                serde_json::json!(Decimal::ratio(5, 1)),
                "{nodes:?}"
            );
        }
    }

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

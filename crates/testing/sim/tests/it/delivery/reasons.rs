//! What is reported as kept back cannot be popped, and what is leased or can be popped is never
//! excused: not in its reason, not in the order of the list, and not in the wait that alerts.

use queen_broker::api::{LagReason, PartitionLag, PartitionLagQuery, Throttle};
use queen_broker::cycle::Command;

use super::cases::Case;
use super::check;
use super::model::{GROUPS, Key, Next, PARTITIONS, SECOND};
use super::world::{QUEUE, World};

fn key_of(row: &PartitionLag) -> Key {
    let group = GROUPS.iter().position(|group| *group.name == *row.group).unwrap();
    (group, PARTITIONS.iter().position(|name| *name == row.partition).unwrap())
}

impl World {
    fn is_requested(&self, row: &PartitionLag) -> bool {
        let progress = &self.model.reader(key_of(row)).progress;
        matches!(row.reason, LagReason::Backoff(_))
            && progress.blocker.is_some()
            && progress.is_requested
    }

    fn is_excused(&self, row: &PartitionLag) -> bool {
        matches!(row.reason, LagReason::Paused | LagReason::Limited(_) | LagReason::Delayed(_))
            || self.is_requested(row)
    }

    pub(super) fn check_reasons(&mut self, rows: &[PartitionLag]) -> Result<(), String> {
        let mut has_passed_pause = false;
        for row in rows {
            self.check_limit(row)?;
            self.cases.note_if(self.is_requested(row), Case::RequestedWait);
            has_passed_pause |= row.reason == LagReason::Paused;
            check!(!has_passed_pause || self.is_excused(row), "{row:?} is listed after a pause");
        }
        for demand in queen_views::demands(&self.node.views).unwrap() {
            if demand.tenant != self.tenant || *demand.queue != *QUEUE {
                continue;
            }
            let own = || rows.iter().filter(|row| row.group == demand.group);
            let waits = || own().filter(|row| !self.is_excused(row)).map(|row| self.wait_us(row));
            let (least, oldest) = (waits().map(|it| it.0).max(), waits().map(|it| it.1).max());
            let is_limited = own().any(|row| matches!(row.reason, LagReason::Limited(_)));
            self.cases.note_if(is_limited && oldest.is_some(), Case::LimitBesideUnexcused);
            // The node's times are a few rounds after the step's.
            let seconds =
                |wait: Option<i64>, slack: i64| (wait.unwrap_or(0) + slack).max(0) / SECOND;
            let expected = seconds(least, -500)..=seconds(oldest, 500);
            let found = demand.unexplained_seconds.unwrap_or(0).cast_signed();
            check!(expected.contains(&found), "{demand:?}, expected {expected:?} from {rows:?}");
        }
        Ok(())
    }

    /// Reads the lag as the broker does. Check the polls first: its round could hide a missed
    /// wake-up.
    pub(super) fn explained_lag(&mut self) -> Result<Vec<PartitionLag>, String> {
        let mut scan = self.node.views.limit_scan(Some(self.tenant), None);
        while !scan.groups.is_empty() {
            scan = self.node.ask(|reply| Command::ScanLimits(scan, reply))?;
        }
        self.node.views.set_reached_limits(Some(self.tenant), None, scan.found);
        let query =
            PartitionLagQuery { tenant: self.tenant, limit: 100, ..PartitionLagQuery::default() };
        Ok(queen_views::partition_lag(&self.node.views, &query, &queen_model::Partitions::All)
            .unwrap()
            .value)
    }

    /// `compare_lag` checks the other reasons.
    fn check_limit(&self, row: &PartitionLag) -> Result<(), String> {
        let key = key_of(row);
        let (certain, possible) = self.model.allowance(key);
        let agrees = match row.reason {
            LagReason::Limited(Throttle::KeyDelay(_)) => self.model.is_key_delayed(key),
            LagReason::Limited(_) => certain == 0 && matches!(self.model.next(key), Next::Ready(_)),
            LagReason::Ready | LagReason::NoConsumer => possible > 0,
            _ => true,
        };
        check!(agrees, "{row:?} has an allowance of {certain} to {possible}");
        Ok(())
    }

    /// The least and the most that it has waited. A wait starts again when a pause, a key delay or
    /// a requested retry ends.
    fn wait_us(&self, row: &PartitionLag) -> (i64, i64) {
        let (model, overdue) = (&self.model, self.overdue_us(row));
        let progress = &model.reader(key_of(row)).progress;
        let was_requested = progress.blocker.is_some() && progress.is_requested;
        let freed = match progress.lease {
            Some(_) if was_requested => model.now,
            _ if was_requested => model.released_at.max(progress.not_before),
            _ => model.released_at,
        };
        (overdue.min(model.now - freed), overdue)
    }

    /// For how long its next message has waited beyond the queue's delays.
    fn overdue_us(&self, row: &PartitionLag) -> i64 {
        let (model, key) = (&self.model, key_of(row));
        let delay = model.options.delayed_processing.max(model.options.window_buffer);
        let message = &model.partitions[key.1].messages[model.pending(key)[0]];
        model.now - message.created - i64::from(delay) * SECOND
    }
}

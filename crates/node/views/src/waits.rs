//! Sorts the waiting jobs of a group by what they wait for, during a walk over its queue.

use std::collections::BTreeMap;

use queen_api::{CallError, LagReason, Throttle};
use queen_model::DeliveryLimits;
use queen_record::ids::{Micros, Offset, PartitionId, QueueId};

use crate::Views;
use crate::oldest::Oldest;
use crate::reasons::Wait;
use crate::walk::At;

/// The failing keys of one group that are kept, and its delayed ones.
const KEYS_MAX: usize = 1000;

/// Reads the separator of one queue when it is first needed.
#[derive(Default)]
pub(crate) struct KeyRule(Option<DeliveryLimits>);

impl KeyRule {
    fn key_of<'s>(&mut self, at: At<'s>) -> &'s str {
        at.key(self.0.get_or_insert_with(|| at.state.key_rule(at.queue))).name
    }
}

/// What the jobs of one group wait for.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Waits {
    /// The job that a pop could have got for longest.
    pub(crate) ready: Option<Micros>,
    /// The job that has waited for longest without an excuse, and is not running.
    pub(crate) queued: Option<Micros>,
    /// The oldest that waits for a retry that is not excused, or for its failing partition.
    pub(crate) retrying: Option<Micros>,
    /// A partition of each key that has a job which keeps failing.
    pub(crate) failing: BTreeMap<Box<str>, PartitionId>,
    /// A partition of each key that a consumer has delayed, and the end of the delay.
    pub(crate) delayed: BTreeMap<Box<str>, (PartitionId, Micros)>,
    /// The job whose handler has asked for waits for longest: since when, and its place.
    pub(crate) postponed: Option<(Micros, PartitionId, Offset)>,
    /// The job that has lacked a handler for longest: its partition, and its failure.
    pub(crate) unhandled: Option<(PartitionId, queen_model::Failure)>,
}

#[derive(Default)]
pub(crate) struct WaitSum {
    ready: Oldest,
    queued: Oldest,
    retrying: Oldest,
    found: Waits,
}

impl WaitSum {
    pub(crate) fn visit(&mut self, at: At<'_>, job: Offset, wait: Wait<'_>, rule: &mut KeyRule) {
        if let Some(queued) = wait.queued.filter(|_| !wait.is_excused()) {
            self.queued.add_since(at.id, queued, at.row, wait.freed_since);
        }
        match wait.reason {
            LagReason::Held | LagReason::Paused => return,
            LagReason::Ready => self.ready.add_since(at.id, job, at.row, wait.due_since),
            LagReason::Backoff(_) | LagReason::WaitingForRoom(_) | LagReason::Stopped(_)
                if !wait.is_excused() =>
            {
                self.retrying.add_since(at.id, job, at.row, wait.freed_since);
            }
            LagReason::Limited(Throttle::KeyDelay(until)) => {
                keep(&mut self.found.delayed, rule.key_of(at), (at.id, until));
            }
            _ => {}
        }
        if let Some(failure) = wait.failure.filter(|it| it.lacks_handler) {
            if self.found.unhandled.as_ref().is_none_or(|(_, other)| failure.at < other.at) {
                self.found.unhandled = Some((at.id, failure.clone()));
            }
        } else if let Some(since) = wait.requested_since {
            let own = (since, at.id, job);
            self.found.postponed = Some(self.found.postponed.map_or(own, |other| other.min(own)));
        }
        if wait.keeps_failing() {
            keep(&mut self.found.failing, rule.key_of(at), at.id);
        }
    }

    /// Asks the log at most `lookups` times.
    pub(crate) fn finish(
        self,
        views: &Views,
        route: QueueId,
        mut lookups: usize,
    ) -> Result<Waits, CallError> {
        Ok(Waits {
            ready: self.ready.find(views, route, &mut lookups)?,
            queued: self.queued.find(views, route, &mut lookups)?,
            retrying: self.retrying.find(views, route, &mut lookups)?,
            ..self.found
        })
    }
}

fn keep<T>(keys: &mut BTreeMap<Box<str>, T>, key: &str, value: T) {
    if keys.len() < KEYS_MAX && !keys.contains_key(key) {
        keys.insert(key.into(), value);
    }
}

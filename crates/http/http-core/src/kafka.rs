//! Warns a client whose message goes to a Kafka topic, but to no partition that Kafka clients read.

use queen_api::{Pushes, TimerAction, TimerChange};

use crate::call::Call;
use crate::warning::{quoted, warn};

/// The warning about the first such partition of a request, if it has one.
#[derive(Debug)]
#[must_use]
pub struct HiddenPartition(Option<String>);

impl HiddenPartition {
    /// Checks the queue and partition of each message.
    pub fn among<'p>(
        call: &Call<'_>,
        places: impl IntoIterator<Item = (&'p str, &'p str)>,
    ) -> Self {
        let (true, Ok(api)) = (call.has_kafka, call.api()) else { return Self(None) };
        let mut last = None;
        let mut distinct = places.into_iter().filter(|place| last.replace(*place) != Some(*place));
        Self(distinct.find_map(|(queue, partition)| {
            let last = api.hidden_from_kafka(call.tenant, queue, partition)?.saturating_sub(1);
            Some(format!(
                "Kafka clients cannot see partition {} of {}: they read partitions 0 to {last}",
                quoted(partition),
                quoted(queue),
            ))
        }))
    }

    /// Checks the messages of a request, and those that its timers will push.
    pub fn of(call: &Call<'_>, pushes: Pushes<'_>, timers: &[TimerChange]) -> Self {
        let timers = timers.iter().filter_map(|TimerChange { op, .. }| match &op.action {
            TimerAction::Set { partition, .. } => Some((&*op.queue, &**partition)),
            TimerAction::Cancel | TimerAction::Run { .. } => None,
        });
        match pushes {
            Pushes::Items(items) => {
                Self::among(call, items.iter().map(|it| (it.queue, it.partition)).chain(timers))
            }
            Pushes::Framed(groups, _) => Self::among(
                call,
                groups.iter().map(|it| (&*it.queue, &*it.partition)).chain(timers),
            ),
        }
    }

    /// Call it once the request has succeeded, because a refused caller may not know of the topic.
    pub fn warn(self) {
        if let Some(text) = self.0 {
            warn(text);
        }
    }
}

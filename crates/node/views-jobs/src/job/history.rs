//! Divides the events and traces of one ID in a partition among the jobs that have used the ID.
//!
//! An event names its offset. A trace belongs to the message whose `messageId` it has, or else to
//! the newest that existed at its time. A replay is the same job, so its copy takes over the
//! entries of the group that failed.

use std::collections::{BTreeMap, BTreeSet};

use queen_api::{JobEvent, JobEventKind};
use queen_qlog::FoundHash;
use queen_record::ids::{Micros, Uuid};

use super::TraceOrigin;

/// The position of an imported dead letter that has no offset.
const NO_OFFSET: i64 = i64::MIN;
/// Replay events of 0.5 do not name their copy, which was appended within this time.
const COPY_DELAY_MAX_US: i64 = 1000;

/// A message that the step has reached.
struct Message {
    position: i64,
    /// None of its traces is older.
    since: Micros,
    id: Option<Uuid>,
}

pub(super) struct History {
    /// Oldest first. A trace comes with the message ID that it names.
    entries: Vec<(JobEvent, Option<Uuid>)>,
    /// The position of each replay's copy, by that of the original and by group.
    copies: BTreeMap<i64, BTreeMap<String, i64>>,
    /// Newest first.
    messages: Vec<Message>,
}

fn position_of(event: &JobEvent) -> i64 {
    event.offset.map_or(NO_OFFSET, |offset| offset.0.cast_signed())
}

fn named_message(event: &JobEvent) -> Option<Uuid> {
    let origin: TraceOrigin = serde_json::from_slice(event.trace.as_deref()?).ok()?;
    Uuid::parse(&origin.message_id?)
}

impl History {
    pub(super) fn new(events: Vec<JobEvent>, hits: &[FoundHash]) -> Self {
        let mut copies = BTreeMap::<_, BTreeMap<_, _>>::new();
        for event in events.iter().filter(|it| it.kind == JobEventKind::Replayed) {
            let times = event.at.0..event.at.0.saturating_add(COPY_DELAY_MAX_US);
            let appended = || Some(hits.iter().find(|it| times.contains(&it.created.0))?.offset);
            let copy = event.copy.or_else(appended).filter(|copy| Some(*copy) > event.offset);
            if let Some((group, copy)) = event.group.clone().zip(copy) {
                copies.entry(position_of(event)).or_default().insert(group, copy.0.cast_signed());
            }
        }
        let ids: Vec<_> = events.iter().map(named_message).collect();
        Self { entries: events.into_iter().zip(ids).collect(), copies, messages: Vec::new() }
    }

    /// The positions that the events name. Their messages may be gone.
    pub(super) fn positions(&self) -> impl Iterator<Item = i64> {
        let own = self.entries.iter().filter_map(|(it, _)| Some(it.offset?.0.cast_signed()));
        own.chain(self.copies.values().flat_map(|it| it.values().copied()))
    }

    /// Call it for the newest message first.
    pub(super) fn add_message(&mut self, position: i64, created: Option<Micros>, id: Option<Uuid>) {
        if self.entries.is_empty() {
            return;
        }
        // A message whose time is lost is taken to follow the events of those before it.
        let is_older = |it: &&JobEvent| it.trace.is_none() && position_of(it) < position;
        let after_older = || Some(self.entries.iter().map(|it| &it.0).rfind(is_older)?.at);
        let since = created.or_else(after_older).unwrap_or(Micros(i64::MIN));
        self.messages.push(Message { position, since, id });
    }

    /// The last copy that a group's replays have made of a message, or else the message itself.
    fn last_copy(&self, mut position: i64, group: Option<&str>) -> i64 {
        while let Some(copy) = self.copies.get(&position).and_then(|copies| match group {
            Some(group) => copies.get(group),
            None => copies.values().max(),
        }) {
            position = *copy;
        }
        position
    }

    /// The message of a trace. `is_free` is false if its time is that of an earlier step's message.
    fn traced(&self, at: Micros, id: Option<Uuid>, is_free: bool) -> Option<i64> {
        let named = self.messages.iter().find(|it| id.is_some() && it.id == id);
        let may_own = |it: &&Message| is_free && it.since <= at && id.and(it.id).is_none();
        named.or_else(|| self.messages.iter().find(may_own)).map(|it| it.position)
    }

    /// Returns the timelines of the added messages by position, and the entries that belong neither
    /// to them nor to newer ones. `traces_until` passes from each step to the next.
    pub(super) fn divide(
        mut self,
        traces_until: &mut Option<Micros>,
        is_last_step: bool,
    ) -> (BTreeMap<i64, Vec<JobEvent>>, Vec<JobEvent>) {
        let reached: BTreeSet<i64> = self.messages.iter().map(|it| it.position).collect();
        let mut timelines = BTreeMap::<_, Vec<_>>::new();
        let mut unclaimed = Vec::new();
        let mut has_traces = false;
        for (entry, id) in std::mem::take(&mut self.entries) {
            let group = entry.group.as_deref();
            let owner = if entry.trace.is_some() {
                has_traces = true;
                let is_free = traces_until.is_none_or(|until| entry.at < until);
                // A producer can write a trace before it pushes the message.
                let oldest = reached.first().filter(|_| is_last_step && is_free && id.is_none());
                match self.traced(entry.at, id, is_free).or(oldest.copied()) {
                    Some(own) => *reached.get(&self.last_copy(own, group)).unwrap_or(&own),
                    None if is_free => NO_OFFSET,
                    None => continue,
                }
            } else {
                self.last_copy(position_of(&entry), group)
            };
            if reached.contains(&owner) {
                timelines.entry(owner).or_default().push(entry);
            } else if owner == NO_OFFSET {
                unclaimed.push(entry);
            }
        }
        if has_traces {
            *traces_until = self.messages.iter().map(|it| it.since).chain(*traces_until).min();
        }
        (timelines, unclaimed)
    }
}

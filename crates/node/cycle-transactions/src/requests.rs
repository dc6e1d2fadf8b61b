//! Calls that may arrive twice, and what was answered to them.
//!
//! The node that takes a call gives it an id and asks again under that id when the lead passed on before the answer came. What
//! a push stored is known by its transactionIds; for transactions, keys and acks the outcome rides in the entry that carries
//! them out. Every node remembers it for a while. An ack whose outcome is forgotten is applied again, which its lease makes safe.
//!
//! - I1: a call under an id is carried out once, whoever is asked how often, for as long as the taking node asks.
//! - I2: a node that cannot know (it began to follow after the call came, or had to forget) says so, and does nothing.
//!
//! Only durations are compared, never the clocks of two nodes.

use std::collections::VecDeque;

use queen_api::{CallError, RequestId};
use queen_cycle_core::Table;
use queen_model::{Entry, Outcome};
use queen_record::ids::{Micros, Uuid};

use super::outcome;

/// How long outcomes are kept: more than a taking node goes on asking.
const KEPT_US: i64 = 120_000_000;
/// Bytes of outcomes that are kept at most.
const BYTES_MAX: usize = 64 << 20;
/// The share of that for the outcomes of acks. They are the most frequent, and must not displace those of transactions.
const ACK_SHARE: usize = 16;
/// Bytes that one takes beside its own.
const HEAD_BYTES: usize = 120;
/// What a call takes from one node to the other at most, and two clocks' difference in pace.
const MARGIN_US: i64 = 1_000_000;

/// What is known of a call that arrives.
#[derive(Debug)]
pub(super) enum Arrival {
    /// It is to be carried out.
    New,
    /// It was, with this outcome.
    Done(Outcome),
    /// Neither is known.
    Unsure(CallError),
}

#[derive(Debug)]
struct Kept {
    at: Micros,
    id: Uuid,
    bytes: usize,
}

/// The calls of the last minutes.
#[derive(Debug, Default)]
pub(super) struct Requests {
    /// This node's own clock, which never goes back.
    now: Micros,
    /// All entries since then are known; nothing before the first round.
    since: Option<Micros>,
    /// `None` while it is being carried out.
    outcomes: Table<Uuid, Option<Outcome>>,
    kept: VecDeque<Kept>,
    /// Replaces [`BYTES_MAX`].
    bytes_max: Option<usize>,
    bytes: usize,
    /// The outcomes of acks.
    acks: Option<Box<Self>>,
}

impl Requests {
    pub(super) fn set_bytes_max(&mut self, bytes: usize) {
        self.bytes_max = Some(bytes);
    }

    /// The node's clock has moved on.
    pub(super) fn clock(&mut self, now: Micros) {
        self.now = self.now.max(now);
        self.since.get_or_insert(self.now);
        if let Some(acks) = &mut self.acks {
            acks.bytes_max = Some(self.bytes_max.unwrap_or(BYTES_MAX) / ACK_SHARE);
            acks.clock(now);
        }
        while let Some(first) = self.kept.front()
            && (first.at.0 + KEPT_US < self.now.0
                || self.bytes > self.bytes_max.unwrap_or(BYTES_MAX))
            && let Some(first) = self.kept.pop_front()
        {
            self.bytes -= first.bytes;
            self.outcomes.remove(&first.id);
            // Of what came up to then some may be forgotten.
            self.since = self.since.max(Some(first.at));
        }
    }

    /// A call arrives; when it is new, it is being carried out from here on.
    pub(super) fn arrives(&mut self, request: Option<RequestId>) -> Arrival {
        let Some(RequestId { id, asked_before }) = request else { return Arrival::New };
        match self.outcomes.get(&id) {
            Some(Some(outcome)) => return Arrival::Done(outcome.clone()),
            Some(None) => return Arrival::Unsure(CallError::UnderWay),
            None => {}
        }
        if let Some(ago) = asked_before {
            let ago = i64::try_from(ago.as_micros()).unwrap_or(i64::MAX);
            let came = self.now.0.saturating_sub(ago).saturating_sub(MARGIN_US);
            if self.since.is_none_or(|since| came < since.0) {
                return Arrival::Unsure(CallError::Forgotten);
            }
        }
        self.outcomes.insert(id, None);
        Arrival::New
    }

    /// A call came to nothing that must be remembered.
    pub(super) fn ended(&mut self, request: Option<RequestId>) {
        if let Some(RequestId { id, .. }) = request
            && let Some(None) = self.outcomes.get(&id)
        {
            self.outcomes.remove(&id);
        }
    }

    /// An entry is applied.
    pub(super) fn applied(&mut self, entry: &Entry) {
        for command in &entry.commands {
            let Some(outcome) = &command.outcome else { continue };
            let (at, id, bytes) = (self.now, command.request, outcome.body.len() + HEAD_BYTES);
            let is_ack = outcome.tag == outcome::ACKS;
            let table = if is_ack { self.acks.get_or_insert_default() } else { &mut *self };
            table.outcomes.insert(id, Some(outcome.clone()));
            table.kept.push_back(Kept { at, id, bytes });
            table.bytes += bytes;
        }
    }

    /// The outcome of an ack that was applied under this id.
    pub(super) fn ack(&self, id: Uuid) -> Option<&Outcome> {
        self.acks.as_ref()?.outcomes.get(&id)?.as_ref()
    }

    /// The plan ends here: what was being carried out is known by its entry, or was not.
    pub(super) fn begin_anew(&mut self) {
        self.outcomes.retain(|_, outcome| outcome.is_some());
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use queen_model::CommandSpan;
    use queen_state::fixtures::first_entry;
    use std::time::Duration;

    use super::*;

    const ID: Uuid = Uuid([7; 16]);

    fn first() -> RequestId {
        RequestId { id: ID, asked_before: None }
    }

    fn again(seconds: u64) -> RequestId {
        RequestId { id: ID, asked_before: Some(Duration::from_secs(seconds)) }
    }

    fn entry(id: Uuid, bytes: usize) -> Entry {
        let outcome = Outcome { tag: 6, version: 1, body: Bytes::from(vec![0; bytes]) };
        let (first_effect, effect_count) = (0, 1);
        let commands =
            vec![CommandSpan { request: id, first_effect, effect_count, outcome: Some(outcome) }];
        Entry { commands, ..first_entry(Micros(1), vec![queen_model::Effect::Noop]) }
    }

    fn at(seconds: i64) -> Micros {
        Micros(seconds * 1_000_000)
    }

    #[test]
    fn a_call_is_carried_out_once() {
        let mut requests = Requests::default();
        requests.clock(at(100));
        assert!(matches!(requests.arrives(Some(first())), Arrival::New));
        assert!(matches!(requests.arrives(Some(again(0))), Arrival::Unsure(CallError::UnderWay)));
        requests.applied(&entry(ID, 3));
        requests.clock(at(150));
        assert!(matches!(requests.arrives(Some(again(50))), Arrival::Done(_)));
        requests.begin_anew();
        assert!(matches!(requests.arrives(Some(first())), Arrival::Done(_)));
        assert!(matches!(requests.arrives(None), Arrival::New));
    }

    #[test]
    fn what_came_to_nothing_may_be_tried_again() {
        let mut requests = Requests::default();
        requests.clock(at(100));
        assert!(matches!(requests.arrives(Some(first())), Arrival::New));
        requests.ended(Some(first()));
        requests.clock(at(110));
        assert!(matches!(requests.arrives(Some(again(5))), Arrival::New));
        requests.begin_anew();
        assert!(matches!(requests.arrives(Some(again(5))), Arrival::New));
    }

    #[test]
    fn who_cannot_know_does_nothing() {
        let mut requests = Requests::default();
        assert!(matches!(requests.arrives(Some(again(0))), Arrival::Unsure(CallError::Forgotten)));
        requests.clock(at(100));
        requests.clock(at(110));
        // It came when this node did not follow yet, or just so.
        for ago in [20, 10] {
            assert!(matches!(
                requests.arrives(Some(again(ago))),
                Arrival::Unsure(CallError::Forgotten)
            ));
        }
        assert!(matches!(requests.arrives(Some(again(9))), Arrival::New));
        requests.ended(Some(again(9)));
        // What had to be forgotten for its size may have been this one.
        requests.applied(&entry(Uuid([1; 16]), BYTES_MAX));
        requests.clock(at(111));
        assert!(matches!(requests.arrives(Some(again(5))), Arrival::Unsure(CallError::Forgotten)));
        assert!(matches!(requests.arrives(Some(first())), Arrival::New));
    }

    #[test]
    fn acks_displace_only_other_acks() {
        let mut requests = Requests::default();
        requests.clock(at(100));
        requests.applied(&entry(ID, 3));
        for number in 10..30 {
            let mut ack = entry(Uuid([number; 16]), BYTES_MAX / ACK_SHARE / 4);
            ack.commands[0].outcome.as_mut().unwrap().tag = outcome::ACKS;
            requests.applied(&ack);
        }
        requests.clock(at(110));
        assert!(requests.ack(Uuid([10; 16])).is_none() && requests.ack(Uuid([29; 16])).is_some());
        assert!(matches!(requests.arrives(Some(again(5))), Arrival::Done(_)));
    }

    #[test]
    fn outcomes_are_forgotten_with_time() {
        let mut requests = Requests::default();
        requests.clock(at(100));
        requests.applied(&entry(ID, 3));
        requests.clock(at(221));
        assert_eq!((requests.outcomes.len(), requests.kept.len(), requests.bytes), (0, 0, 0));
    }
}

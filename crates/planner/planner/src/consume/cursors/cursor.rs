//! A group's position in a partition. Its fields are private, so that it passes no offset without a reason.

use std::sync::Arc;

use queen_model::{Ahead, PassReason, PassedRange};
use queen_record::ids::{Micros, Offset};
use queen_state::Skip;

use crate::ack::Reason;

/// Why a cursor passes offsets.
#[derive(Clone, Copy, Debug)]
pub(super) enum Pass {
    /// The group receives their messages, and they are settled.
    Settled(Reason),
    /// The delivery rule has said why the group does not receive them.
    Skipped(#[expect(dead_code, reason = "a proof: the state has the reason")] Skip),
}

#[derive(Clone, Debug, Default)]
pub(crate) struct Cursor {
    wanted: Offset,
    /// Where it starts, while only the log can tell. It is not stored until then.
    since: Option<Micros>,
    ahead: Option<Arc<Ahead>>,
    is_ahead_changed: bool,
    /// What it has passed without completing it, since the last row.
    passed: Vec<PassedRange>,
    /// The lowest offset to which it has moved back since then.
    rewound: Option<Offset>,
}

/// What a lookup of the message reports, if that is not `completed`.
fn recorded(reason: Reason) -> Option<PassReason> {
    Some(match reason {
        Reason::Completed => return None,
        Reason::DeadLettered => PassReason::DeadLettered,
        Reason::Dropped => PassReason::Dropped,
        Reason::Conflated => PassReason::Conflated,
        Reason::BeforeStart => PassReason::BeforeStart,
        Reason::Seek => PassReason::Seek,
        Reason::Unknown => PassReason::Unknown,
    })
}

impl Cursor {
    /// A stored cursor.
    pub(super) fn stored(wanted: Offset, ahead: Option<Arc<Ahead>>) -> Self {
        Self { wanted, ahead, ..Self::default() }
    }

    /// A new cursor, before the oldest retained message.
    pub(super) fn new(log_start: Offset, since: Option<Micros>) -> Self {
        Self { wanted: log_start, since, ..Self::default() }
    }

    /// The first offset that it has not passed.
    pub(crate) fn wanted(&self) -> Offset {
        self.wanted
    }

    pub(crate) fn since(&self) -> Option<Micros> {
        self.since
    }

    /// The messages above it that are settled.
    pub(crate) fn settled(&self) -> &[PassedRange] {
        self.ahead.as_ref().map_or(&[], |ahead| &ahead.settled)
    }

    pub(crate) fn window_end(&self) -> Offset {
        self.ahead.as_ref().map_or(Offset(0), |ahead| ahead.window_end)
    }

    fn ahead_mut(&mut self) -> &mut Ahead {
        self.is_ahead_changed = true;
        Arc::make_mut(self.ahead.get_or_insert_default())
    }

    fn record(&mut self, range: Option<PassedRange>) {
        self.passed.extend(range.filter(|range| range.reason != PassReason::DeadLettered));
    }

    /// The only way forward. Messages that were settled alone keep their own reason.
    pub(super) fn pass(&mut self, end: Offset, pass: Pass) {
        if let Pass::Settled(reason) = pass {
            self.since = None;
            let (after, last) = (self.wanted.0.cast_signed() - 1, end.0.cast_signed() - 1);
            self.record(recorded(reason).and_then(|it| PassedRange::between(after, last, it)));
        }
        self.wanted = self.wanted.max(end);
        let count = self.settled().partition_point(|range| range.last < end);
        if count > 0 {
            for range in self.ahead_mut().settled.drain(..count).collect::<Vec<_>>() {
                self.record(Some(range));
            }
        }
        self.close_passed_window();
    }

    #[inline]
    fn close_passed_window(&mut self) {
        if (1..=self.wanted.0).contains(&self.window_end().0) {
            self.ahead_mut().window_end = Offset(0);
        }
    }

    /// Hands the offsets below `cut` to a new cursor, and continues behind them.
    pub(super) fn split_before(&mut self, cut: Offset) -> Self {
        let mut front = Self::stored(std::mem::replace(&mut self.wanted, cut), None);
        if let count @ 1.. = self.settled().partition_point(|range| range.last < cut) {
            front.ahead_mut().settled = self.ahead_mut().settled.drain(..count).collect();
        }
        self.close_passed_window();
        front
    }

    pub(super) fn take_passed_of(&mut self, other: &mut Self) {
        self.passed.append(&mut other.passed);
    }

    /// Settles a message above the first.
    pub(super) fn settle_alone(&mut self, offset: Offset, reason: Reason) {
        self.ahead_mut().settle(offset, recorded(reason).unwrap_or(PassReason::Unknown));
    }

    /// Replaces the reason of a message, if it is settled.
    pub(super) fn relabel(&mut self, offset: Offset, reason: PassReason) {
        if offset < self.wanted {
            self.record(Some(PassedRange::one(offset, reason)));
        } else if self.settled().binary_search_by_key(&offset, |range| range.first).is_ok() {
            self.ahead_mut().settle(offset, reason);
        }
    }

    pub(super) fn open_window(&mut self, end: Offset) {
        self.ahead_mut().window_end = end;
    }

    /// Makes every message from `first` on pending again. `first` is not above the cursor.
    pub(super) fn rewind(&mut self, first: Offset) {
        if first < self.wanted {
            (self.wanted, self.rewound) =
                (first, Some(self.rewound.map_or(first, |it| it.min(first))));
        }
        let last = first.0.cast_signed() - 1;
        let clip = |it: &PassedRange| {
            PassedRange::between(
                it.first.0.cast_signed() - 1,
                last.min(it.last.0.cast_signed()),
                it.reason,
            )
        };
        self.passed = self.passed.iter().filter_map(clip).collect();
        self.is_ahead_changed |= self.ahead.take().is_some();
    }

    pub(crate) fn is_rewound(&self) -> bool {
        self.rewound.is_some()
    }

    /// Where it has moved back to since its last row, if it has moved on again.
    pub(super) fn take_rewound(&mut self) -> Option<Offset> {
        self.rewound.take().filter(|first| *first < self.wanted)
    }

    /// What must follow its next row: the new lookahead if that has changed, and the passed ranges.
    pub(super) fn take_changes(&mut self) -> (Option<Arc<Ahead>>, Vec<PassedRange>) {
        let ahead = std::mem::take(&mut self.is_ahead_changed)
            .then(|| self.ahead.clone().unwrap_or_default());
        (ahead, std::mem::take(&mut self.passed))
    }
}

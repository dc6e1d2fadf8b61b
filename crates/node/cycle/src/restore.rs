//! After a restore, the first entry skips the key versions that the lost history may have issued, records the truncation, aborts
//! the open transactions, and suspends the expiry that would delete the restored backlog.
//!
//! A single node cannot tell whether its directory is an older copy. So after each start it raises
//! its key versions to the clock, before it issues the first one, and does nothing else of the above.

use std::collections::VecDeque;

use queen_cycle_core::Round;
use queen_cycle_transactions::Writer;
use queen_lookup::{Reader, overdue};
use queen_model::{Effect, Entry, LinkEffect};
use queen_ops::kv::KvOp;
use queen_planner_ingest::draft::Route;
use queen_record::ids::{EntryIndex, Micros};
use queen_state::internal::{InternalTable, SuspensionTable, TruncationTable};
use queen_state::{Queue, State};

use super::{Command, Cycle};

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Progress {
    #[default]
    Done,
    Due,
    /// The plan with this number has it.
    Planned(u64),
}

/// What the first entry after a restore has to do.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Restore {
    progress: Progress,
    /// If it suspends expiry: when this node started, and the age limit of dead letters in seconds.
    suspends: Option<(Micros, u64)>,
    /// The last entry of the restored log. If a later one of another node has skipped versions, this node need not.
    last_restored: Option<EntryIndex>,
    /// Whether the key versions have yet to be raised to the clock.
    must_raise_versions: bool,
}

impl Cycle {
    /// Makes the next plan skip key versions, before it serves any request.
    pub fn skip_key_versions(&mut self) {
        self.planners.restore.progress = Progress::Due;
    }

    /// Makes the key versions rise to the clock before a client gets the next one.
    pub fn raise_key_versions(&mut self) {
        self.planners.restore.must_raise_versions = true;
    }

    /// Makes the plan that skips key versions also suspend the expiry of queues with [`overdue`] data. That is not done if
    /// another node has planned an entry since `started`.
    pub fn suspend_overdue_expiry(&mut self, started: Micros, letter_age_s: u64) {
        self.planners.restore.suspends = Some((started, letter_age_s));
    }

    /// Makes a skip by another node count as this one's, if its entry is above `last`. Otherwise each restored member would abort
    /// the open transactions when it is first elected.
    pub fn accept_skips_after(&mut self, last: EntryIndex) {
        self.planners.restore.last_restored = Some(last);
    }

    /// Whether a skip was asked for, and is not applied yet.
    pub fn is_skipping_key_versions(&self) -> bool {
        self.planners.restore.is_pending(self.cx.plans.applied())
    }
}

impl Restore {
    /// Returns whether the draft has the skip. It must get nothing more, because an entry numbers its keys from its base.
    pub(super) fn plan(&mut self, round: &mut Round<'_>, writer: &mut Writer) -> bool {
        let state = round.state;
        if self.progress != Progress::Due {
            return false;
        }
        round.plans.raise_version(state, &mut round.draft, Route::System);
        if let Some((_, letter_age_s)) = self.suspends {
            let queues = endangered(state, round.reader, round.now, letter_age_s);
            round.change_rows(queues.iter().map(|queue| SuspensionTable::put(queue.number, &())));
        }
        writer.abort_transactions(round);
        round.change_rows([TruncationTable::put(round.now, &())]);
        let count = state.versions_lost_in_restore(round.now);
        round.draft.add(Effect::Link(LinkEffect::SkipKeyVersions { count }), Route::System, 16);
        (self.progress, self.must_raise_versions) = (Progress::Planned(round.plan), false);
        true
    }

    /// Returns whether the draft raises the key versions. As with a skip, it must get nothing more.
    pub(super) fn raise_versions(
        &mut self,
        round: &mut Round<'_>,
        waiting: &VecDeque<Command>,
    ) -> bool {
        let writes_key = |command: &Command| match command {
            Command::Kv(command) => command.ops.iter().any(KvOp::is_write),
            Command::Transaction(commit, _) => commit.kv.iter().any(KvOp::is_write),
            _ => false,
        };
        if !self.must_raise_versions || !waiting.iter().any(writes_key) {
            return false;
        }
        self.must_raise_versions = false;
        let clock = u64::try_from(round.now.0).unwrap_or(0);
        let count = clock.saturating_sub(round.draft.next_key_version());
        round.draft.add(Effect::Link(LinkEffect::SkipKeyVersions { count }), Route::System, 16);
        true
    }

    /// Whether retention must wait, because the applied state may lack a suspension.
    pub(super) fn holds_retention(self, applied: u64) -> bool {
        self.suspends.is_some()
            && matches!(self.progress, Progress::Planned(plan) if plan > applied)
    }

    /// Another node's entry is applied.
    pub(super) fn followed(&mut self, index: EntryIndex, entry: &Entry) {
        self.suspends = self.suspends.filter(|(started, _)| entry.now < *started);
        let is_skip =
            |effect: &Effect| matches!(effect, Effect::Link(LinkEffect::SkipKeyVersions { .. }));
        if self.last_restored.is_some_and(|last| index > last) && entry.effects.iter().any(is_skip)
        {
            *self = Self::default();
        }
    }

    fn is_pending(self, applied: u64) -> bool {
        match self.progress {
            Progress::Done => false,
            Progress::Due => true,
            Progress::Planned(plan) => plan > applied,
        }
    }

    /// An entry in flight may be lost with the leadership.
    pub(super) fn after_role_change(self, applied: u64) -> Self {
        if self.is_pending(applied) {
            Self { progress: Progress::Due, ..self }
        } else {
            Self { must_raise_versions: self.must_raise_versions, ..Self::default() }
        }
    }
}

fn endangered<'s>(
    state: &'s State,
    reader: &Reader,
    now: Micros,
    letter_age_s: u64,
) -> Vec<&'s Queue> {
    let found = match overdue(state, reader.qlog(), now, letter_age_s) {
        Ok(found) => found,
        Err(error) => {
            tracing::error!(
                "cannot tell what has expired since the backup, so expiry is suspended for every queue: {error}"
            );
            return state.catalog().all_queues().collect();
        }
    };
    let named = found.into_iter().inspect(|it| {
        tracing::warn!(
            queue = &*it.queue.name,
            messages = it.messages,
            dead_letters = it.dead_letters,
            "expiry is suspended after a restore; consume the backlog before `queen resume-expiry` lets it expire"
        );
    });
    named.map(|it| it.queue).collect()
}

//! The questions to the logs that the shell has still to take, and the damage that their results have shown.

use queen_api::CallError;
use queen_lookup::{FilterRead, Lookup, LookupError};
use queen_qlog::{Allowance, Damage};

/// What the pops of one plan may read on the core thread: 2 MiB of plain records, or 256 KiB of encrypted ones.
const PLAN_READ_BYTES: u64 = 2 << 20;

#[derive(Default)]
pub(super) struct Lookups {
    last_ticket: u64,
    allowance: Allowance,
    plain: Vec<Lookup>,
    filtered: Vec<FilterRead>,
    damage: Option<Damage>,
}

impl Lookups {
    /// The log is still answering earlier questions, so no ticket is used again.
    pub(super) fn after_role_change(&self) -> Self {
        Self { last_ticket: self.last_ticket, ..Self::default() }
    }

    pub(super) fn begin_plan(&mut self) {
        self.allowance = Allowance::new(PLAN_READ_BYTES);
    }

    pub(super) fn allowance(&self) -> &Allowance {
        &self.allowance
    }

    pub(super) fn last_ticket(&self) -> u64 {
        self.last_ticket
    }

    pub(super) fn ticket(&mut self) -> u64 {
        self.last_ticket += 1;
        self.last_ticket
    }

    pub(super) fn push(&mut self, lookup: Lookup) {
        self.plain.push(lookup);
    }

    pub(super) fn extend(&mut self, lookups: Vec<Lookup>) {
        self.plain.extend(lookups);
    }

    pub(super) fn push_filtered(&mut self, read: FilterRead) {
        self.filtered.push(read);
    }

    pub(super) fn take(&mut self) -> Vec<Lookup> {
        std::mem::take(&mut self.plain)
    }

    pub(super) fn take_filter_reads(&mut self) -> Vec<FilterRead> {
        std::mem::take(&mut self.filtered)
    }

    pub(super) fn note_damage(&mut self, damage: Option<Damage>) {
        self.damage = damage.or(self.damage.take());
    }

    /// Notes damage for the shell and turns it into the caller's error.
    pub(super) fn failed(&mut self, error: &LookupError) -> CallError {
        self.damage = Some(error.into());
        CallError::Internal(error.to_string())
    }

    pub(super) fn take_damage(&mut self) -> Option<Damage> {
        self.damage.take()
    }
}

//! Log lookups that have not been sent to the lookup threads yet, and the damage that their
//! results have shown.

use queen_api::CallError;
use queen_lookup::{FilterRead, Lookup, LookupError};
use queen_qlog::{Allowance, Damage};

/// What the pops of one plan may read on the core thread: 2 MiB of plain records, or 256 KiB of encrypted ones.
const PLAN_READ_BYTES: u64 = 2 << 20;

/// The lookups of the current plan.
#[derive(Default)]
pub struct Lookups {
    last_ticket: u64,
    allowance: Allowance,
    plain: Vec<Lookup>,
    filtered: Vec<FilterRead>,
    damage: Option<Damage>,
}

impl Lookups {
    /// Keeps the ticket counter, because results of earlier lookups may still arrive.
    pub(crate) fn after_role_change(&self) -> Self {
        Self { last_ticket: self.last_ticket, ..Self::default() }
    }

    pub(crate) fn begin_plan(&mut self) {
        self.allowance = Allowance::new(PLAN_READ_BYTES);
    }

    /// The bytes that this plan may still read on the core thread.
    pub fn allowance(&self) -> &Allowance {
        &self.allowance
    }

    /// The latest ticket.
    pub fn last_ticket(&self) -> u64 {
        self.last_ticket
    }

    /// A new ticket, which identifies the result of a lookup. Tickets ascend.
    pub fn ticket(&mut self) -> u64 {
        self.last_ticket += 1;
        self.last_ticket
    }

    /// Adds a lookup.
    pub fn push(&mut self, lookup: Lookup) {
        self.plain.push(lookup);
    }

    /// Adds several lookups.
    pub fn extend(&mut self, lookups: Vec<Lookup>) {
        self.plain.extend(lookups);
    }

    /// Adds a read for the filter threads.
    pub fn push_filtered(&mut self, read: FilterRead) {
        self.filtered.push(read);
    }

    /// Takes the lookups.
    pub fn take(&mut self) -> Vec<Lookup> {
        std::mem::take(&mut self.plain)
    }

    /// Takes the reads for the filter threads.
    pub fn take_filter_reads(&mut self) -> Vec<FilterRead> {
        std::mem::take(&mut self.filtered)
    }

    /// Notes damage, if there is any, for the node to report.
    pub fn note_damage(&mut self, damage: Option<Damage>) {
        self.damage = damage.or(self.damage.take());
    }

    /// Notes the damage behind an error, and returns the caller's error.
    pub fn failed(&mut self, error: &LookupError) -> CallError {
        self.damage = Some(error.into());
        CallError::Internal(error.to_string())
    }

    /// Takes the latest damage.
    pub fn take_damage(&mut self) -> Option<Damage> {
        self.damage.take()
    }
}

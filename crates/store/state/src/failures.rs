//! The failures and the lease holder of a cursor, and their stored form.
//!
//! Both are stored after the cursor's retry state, and only if the cursor has one of them.

use std::sync::Arc;

use queen_model::{Failure, Failures, RetryState, Trial, failures_from_bytes, failures_to_bytes};
use queen_record::ids::Offset;

use crate::cursor::{Busy, Cursor};
use crate::rows::{PutRow, RowError, TakeRow};

impl Cursor {
    /// The failures of messages that the group has not completed.
    pub fn failures(&self) -> Option<&Arc<Failures>> {
        self.busy.as_ref()?.failures.as_ref()
    }

    /// The last failure of the blocking message, unless that is below `log_start`, so that retention has removed it.
    pub fn last_failure(&self, log_start: Offset) -> Option<&Failure> {
        self.failures()?.last.as_ref().filter(|failure| failure.offset >= log_start)
    }

    pub(crate) fn failure_bytes(&self) -> usize {
        self.failures().map_or(0, |failures| failures.bytes())
    }

    /// The consumer that took [`Cursor::lease`].
    pub fn holder(&self) -> Option<&Arc<str>> {
        self.busy.as_ref()?.holder.as_ref()
    }
}

/// The retry state, if it has key delays.
fn delays(busy: &Busy) -> Option<&RetryState> {
    busy.retry.as_deref().filter(|retry| retry.delays > 0)
}

const IS_TRIAL: u8 = 8;
const IS_SPENT: u8 = 16;

fn trial_flags(busy: &Busy) -> u8 {
    match busy.retry.as_ref().and_then(|retry| retry.trial) {
        None => 0,
        Some(Trial::Spent) => IS_TRIAL | IS_SPENT,
        Some(_) => IS_TRIAL,
    }
}

pub(crate) fn is_stored(busy: &Busy) -> bool {
    busy.holder.is_some()
        || busy.failures.is_some()
        || delays(busy).is_some()
        || trial_flags(busy) != 0
}

pub(crate) fn put(busy: &Busy, row: &mut Vec<u8>) {
    let [holder, failures, has_delays] =
        [busy.holder.is_some(), busy.failures.is_some(), delays(busy).is_some()].map(u8::from);
    row.push(holder | failures << 1 | has_delays << 2 | trial_flags(busy));
    if let Some(holder) = &busy.holder {
        row.put_text(holder);
    }
    if let Some(failures) = &busy.failures {
        failures_to_bytes(failures, row);
    }
    if let Some(retry) = delays(busy) {
        row.put_number(retry.delayed.0);
        row.put_number(retry.delays.into());
    }
}

pub(crate) fn take(take: &mut TakeRow<'_>, busy: &mut Busy) -> Result<(), RowError> {
    let parts = if take.is_empty() { 0 } else { take.byte()? };
    if parts & 1 != 0 {
        busy.holder = Some(take.text()?.into());
    }
    if parts & 2 != 0 {
        let (failures, used) = failures_from_bytes(take.0)?;
        busy.failures = Some(Arc::new(failures));
        take.bytes(used)?;
    }
    if parts & 4 != 0 {
        let retry = busy.retry.get_or_insert_default();
        (retry.delayed, retry.delays) = (Offset(take.number()?), take.narrow("key delays")?);
    }
    if parts & IS_TRIAL != 0 {
        let trial = if parts & IS_SPENT == 0 { Trial::Allowed } else { Trial::Spent };
        busy.retry.get_or_insert_default().trial = Some(trial);
    }
    Ok(())
}

//! The resolutions of the history, and how long each is kept.

use crate::store::Table;

/// Minutes that one row covers. Each step is a multiple of the one before.
pub(crate) const STEPS: [u32; 3] = [1, 15, 60];
pub(crate) const DAY: u32 = 24 * 60;
pub(crate) const MINUTES_KEPT: u32 = 7 * 60;
pub(crate) const QUARTERS_KEPT: u32 = 26 * 60;

/// The longest step that divides `width`.
pub(crate) fn step_for(width: u32) -> u32 {
    STEPS.into_iter().rfind(|step| width.is_multiple_of(*step)).unwrap_or(1)
}

/// Removes the rows that are too old at `minute`. Hours are kept for `hours_kept` minutes.
pub(crate) fn expire(
    table: &mut Table<'_>,
    minute: u32,
    hours_kept: u32,
) -> Result<(), redb::Error> {
    for (step, kept) in STEPS.into_iter().zip([MINUTES_KEPT, QUARTERS_KEPT, hours_kept]) {
        if let Some(last) = minute.checked_sub(kept) {
            table.retain_in((step, 0)..=(step, last), |_, _| false)?;
        }
    }
    Ok(())
}

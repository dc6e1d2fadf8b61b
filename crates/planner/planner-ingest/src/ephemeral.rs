//! Declarations of ephemeral queues: what they hold is planned by nobody.

use std::collections::BTreeMap;

use queen_model::{Effect, EphemeralOptions, EphemeralSet, Refusal};
use queen_record::ids::Tenant;
use queen_state::State;

use crate::draft::{Draft, Route};

/// Bytes of a declared queue's name at most: a store key of 511 less the tenant.
const NAME_BYTES_MAX: usize = 511 - 16;

/// What plans that are not applied leave of the declarations that they change.
#[derive(Debug, Default)]
pub struct EphemeralOverlay {
    rows: BTreeMap<(Tenant, String), (u64, Option<EphemeralOptions>)>,
}

impl EphemeralOverlay {
    fn options(&self, state: &State, tenant: Tenant, queue: &str) -> Option<EphemeralOptions> {
        if !self.rows.is_empty()
            && let Some((_, row)) = self.rows.get(&(tenant, queue.to_owned()))
        {
            return *row;
        }
        state.ephemeral(tenant, queue).copied()
    }

    /// Forgets what plans up to `plan` noted: they are applied.
    pub fn retire(&mut self, plan: u64) {
        self.rows.retain(|_, (of, _)| *of > plan);
    }
}

/// Declares a queue with these options, or declares it no more without any; whether it was declared.
///
/// # Errors
/// `Refusal::NameTooLong`.
pub fn declare(
    state: &State,
    overlay: &mut EphemeralOverlay,
    draft: &mut Draft<'_>,
    (plan, tenant): (u64, Tenant),
    queue: String,
    options: Option<EphemeralOptions>,
) -> Result<bool, Refusal> {
    let before = overlay.options(state, tenant, &queue);
    if before == options {
        return Ok(before.is_some());
    }
    if queue.len() > NAME_BYTES_MAX {
        return Err(Refusal::NameTooLong { bytes: queue.len(), max: NAME_BYTES_MAX });
    }
    overlay.rows.insert((tenant, queue.clone()), (plan, options));
    let bytes = 100 + queue.len();
    let effect = match options {
        Some(options) => Effect::EphemeralSet(EphemeralSet { tenant, queue, options }),
        None => Effect::EphemeralDelete { tenant, queue },
    };
    draft.add(effect, Route::Anywhere, bytes);
    Ok(before.is_some())
}

//! Items of earlier releases that have been superseded. They still work, and nothing else in the workspace uses them.
#![expect(deprecated, reason = "this module implements the deprecated items")]

use queen_model::{OptionChanges, OptionsPatch, QueueOptions, Refusal, RetryPatch};
use queen_record::ids::{Tenant, Uuid};
use queen_state::State;

use crate::catalog::Catalog;
use crate::draft::Draft;
use crate::limits::check_names;
use crate::timer::{self, TimerOp, TimerOverlay, TimerResult};

/// Carries out operations on timers.
#[deprecated(note = "use `timer::apply`")]
pub fn carry_out(
    state: &State,
    overlay: &mut TimerOverlay,
    draft: &mut Draft<'_>,
    plan: (u64, Tenant),
    ops: Vec<TimerOp>,
) -> Vec<TimerResult> {
    timer::apply(state, overlay, draft, plan, ops.into_iter().map(Into::into).collect())
}

impl Catalog<'_> {
    /// Creates a queue or changes its options, and leaves its retry options as they are.
    ///
    /// # Errors
    /// A name or an option is out of range.
    #[deprecated(note = "use `configure_queue`")]
    pub fn configure(
        &mut self,
        draft: &mut Draft<'_>,
        (tenant, name): (Tenant, &str),
        patch: OptionsPatch,
        replace: bool,
    ) -> Result<(Uuid, QueueOptions), Refusal> {
        check_names(name, "")?;
        let stored = self.stored_options(tenant, name);
        let options = OptionChanges::from(patch).apply(&stored, replace, u32::MAX)?.base;
        Ok((self.upsert(draft, (tenant, name), &stored.base, &options), options))
    }

    /// Like [`Catalog::configure`], with the retry options.
    ///
    /// # Errors
    /// Also when a retry option is out of range, or needs a newer cluster version.
    #[deprecated(note = "use `configure_queue`")]
    pub fn configure_with_retry(
        &mut self,
        draft: &mut Draft<'_>,
        queue: (Tenant, &str),
        (patch, retry): (OptionsPatch, &RetryPatch),
        replace: bool,
        cluster_version: u32,
    ) -> Result<(Uuid, QueueOptions), Refusal> {
        self.configure_queue(draft, queue, &(patch, retry.clone()).into(), replace, cluster_version)
    }
}

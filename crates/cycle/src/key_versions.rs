//! After a restore, the first entry skips the key versions that the lost history may have issued.

use queen_model::{Effect, Feature, LinkEffect};
use queen_planner::draft::{Draft, Route};
use queen_state::State;

use super::{Context, Cycle};

/// The progress of the skip.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Skip {
    #[default]
    Done,
    Due,
    /// The plan with this number has it.
    Planned(u64),
}

impl Cycle {
    /// Makes the next plan skip key versions, before it serves any request.
    pub fn skip_key_versions(&mut self) {
        self.skip = Skip::Due;
    }

    /// Whether a skip was asked for, and is not applied yet.
    pub fn is_skipping_key_versions(&self) -> bool {
        self.skip.is_pending(self.cx.plans.applied())
    }
}

impl Skip {
    /// Returns whether the draft has the skip. It must get nothing else, because an entry numbers its keys from its base.
    pub(super) fn plan_skip(
        &mut self,
        cx: &mut Context,
        state: &State,
        draft: &mut Draft<'_>,
    ) -> bool {
        if *self != Skip::Due || !cx.features.has(Feature::Standby) {
            return false;
        }
        cx.plans.raise_version(state, draft, Route::System);
        let count = state.versions_lost_in_restore(draft.now());
        draft.add(Effect::Link(LinkEffect::SkipKeyVersions { count }), Route::System, 16);
        *self = Skip::Planned(cx.plans.current());
        true
    }

    fn is_pending(self, applied: u64) -> bool {
        match self {
            Self::Done => false,
            Self::Due => true,
            Self::Planned(plan) => plan > applied,
        }
    }

    /// An entry in flight may be lost with the leadership.
    pub(super) fn after_role_change(self, applied: u64) -> Self {
        if self.is_pending(applied) { Self::Due } else { Self::Done }
    }
}

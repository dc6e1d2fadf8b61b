//! After a restore, the first entry skips the key versions that the lost history may have issued.

use queen_model::{Effect, LINK_VERSION, LinkEffect};
use queen_planner::draft::{Draft, Route};
use queen_state::State;

use super::{Cycle, Planned, RetentionDone};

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
        match self.skip {
            Skip::Done => false,
            Skip::Due => true,
            Skip::Planned(plan) => plan > self.applied,
        }
    }

    /// Returns whether the draft has the skip. It must get nothing else, because an entry numbers its keys from its base.
    pub(super) fn plan_skip(&mut self, state: &State, draft: &mut Draft<'_>) -> bool {
        let version = self.cluster_version(state);
        if self.skip != Skip::Due || version < LINK_VERSION {
            return false;
        }
        if state.catalogue().max(self.frontier.catalogue) < version {
            draft.add(Effect::CatalogueSet { version }, Route::System, 16);
        }
        let count = state.versions_lost_in_restore(draft.now());
        draft.add(Effect::Link(LinkEffect::SkipKeyVersions { count }), Route::System, 16);
        self.skip = Skip::Planned(self.proposed + 1);
        true
    }

    pub(super) fn finish_skip(&mut self, draft: Draft<'_>) -> Planned {
        let entry = draft.finish();
        self.note_proposed(&entry.0);
        Planned { entry: Some(entry), lookups: Vec::new(), retention: RetentionDone::default() }
    }

    /// An entry in flight may be lost with the leadership.
    pub(super) fn skip_after_begin(&self) -> Skip {
        if self.is_skipping_key_versions() { Skip::Due } else { Skip::Done }
    }
}

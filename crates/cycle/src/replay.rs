//! The dead letters of a replay: each is removed in the entry that stores its copy.

use queen_api::{Rollback, RollbackReason};
use queen_model::DELIVERY_VERSION;
use queen_planner::draft::Draft;
use queen_planner::push::{PushFacts, PushPart, PushVerdict};
use queen_record::ids::{Tenant, Uuid};
use queen_state::State;

use super::{Cycle, TransactionOutcome};

/// A dead letter that a transaction replays.
#[derive(Clone, Debug)]
pub struct ReplayedLetter {
    /// The queue that holds it.
    pub queue: String,
    /// Its id.
    pub id: Uuid,
    /// The only group that receives the copy, with the copy's part and item in the transaction.
    pub only_for: Option<(String, (u32, u32))>,
}

impl Cycle {
    pub(super) fn judge_letters(
        &self,
        state: &State,
        tenant: Tenant,
        letters: &[ReplayedLetter],
    ) -> Result<(), TransactionOutcome> {
        let refuse = |error| {
            Err(TransactionOutcome::RolledBack(Rollback {
                reason: RollbackReason::BadRequest,
                error,
            }))
        };
        for ReplayedLetter { queue: name, id, only_for } in letters {
            let live = self.overlay.queue(state, tenant, name).filter(|view| !view.in_flight);
            let queue = live.and_then(|_| state.queue(tenant, name));
            let queue = queue.filter(|queue| {
                queue.dead_letter(*id).is_some() && !self.overlay.is_letter_gone(*id)
            });
            let queue = queue.ok_or(TransactionOutcome::LetterGone)?;
            let Some((group, _)) = only_for else { continue };
            if self.cluster_version(state) < DELIVERY_VERSION {
                return refuse(format!(
                    "failedGroupOnly needs cluster version {DELIVERY_VERSION}: upgrade every node first"
                ));
            }
            if queue.group(group).is_none() || self.overlay.is_group_deleted(tenant, name, group) {
                return refuse(format!(
                    "consumer group {group:?} was deleted, so the message cannot be delivered"
                ));
            }
        }
        Ok(())
    }

    /// Removes the dead letters and addresses their copies, which `verdicts` locate.
    pub(super) fn move_letters(
        &mut self,
        state: &State,
        draft: &mut Draft<'_>,
        (tenant, letters): (Tenant, Vec<ReplayedLetter>),
        (parts, verdicts): (&[(PushPart, PushFacts)], &[Vec<PushVerdict>]),
    ) {
        for ReplayedLetter { queue, id, only_for } in letters {
            if let Some((group, (part, item))) = only_for
                && let Some(PushVerdict::Queued { offset, .. }) =
                    verdicts.get(part as usize).and_then(|of| of.get(item as usize))
                && let Some((part, _)) = parts.get(part as usize)
                && let Some(view) = self.overlay.queue(state, tenant, &part.queue)
                && let Some(partition) =
                    self.overlay.partition(state, tenant, &part.queue, &view, &part.partition)
            {
                self.engine.address(
                    draft,
                    self.proposed + 1,
                    view.route,
                    (partition, *offset),
                    &group,
                );
            }
            self.remove_letter(draft, tenant, queue, id);
        }
    }
}

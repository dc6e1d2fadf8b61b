//! The groups of an import: which of them it creates, and which it leaves out.
//!
//! A cursor makes its group a consumer, which holds back retention and fills a cap. A group that
//! the queue does not have therefore gets one only if the import may create groups, and reports it.

use std::collections::BTreeSet;

use queen_api::{ImportReport, QUEUE_MODE};
use queen_cycle_core::Round;
use queen_cycle_pops::Scans;
use queen_cycle_pops::filters::{GroupName, require_filter};
use queen_model::{Effect, Refusal};
use queen_planner_ingest::catalog::{Catalog, GroupTerms};
use queen_planner_ingest::consume::Start;
use queen_planner_ingest::draft::Route;
use queen_planner_ingest::limits::check_names;
use queen_planner_ingest::overlay::QueueView;
use queen_record::hash::tx_hash;
use queen_state::internal::ImportTerms;
use queen_state::{Group, Queue};

use super::ImportStep;

fn applied<'s>(round: &Round<'s>, step: &ImportStep, name: &str) -> Option<(&'s Queue, &'s Group)> {
    round.overlay.queue(round.state, step.tenant, &step.queue).filter(|view| !view.in_flight)?;
    let queue = round.state.queue(step.tenant, &step.queue)?;
    let is_deleted = round.overlay.is_group_deleted(step.tenant, &step.queue, name);
    Some((queue, queue.group(name).filter(|_| !is_deleted)?))
}

fn is_subscribed(round: &Round<'_>, step: &ImportStep, name: &str) -> bool {
    round.overlay.subscription(round.state, step.tenant, &step.queue, name).is_some()
}

/// Creates the queue and the groups with a subscription. They start at the oldest message, and are
/// moved past what they had consumed.
pub(super) fn create(
    round: &mut Round<'_>,
    scans: &mut Scans,
    step: &ImportStep,
    report: &mut ImportReport,
) -> Result<QueueView, Refusal> {
    let state = round.state;
    let (queue, plan) = ((step.tenant, step.queue.as_str()), round.plan);
    check_names(queue.1, "")?;
    let view = Catalog { state, overlay: round.overlay, plan }.queue_to_import(
        &mut round.draft,
        step.tenant,
        &step.queue,
    );
    for (group, conflation, filter) in &step.groups {
        if applied(round, step, group).is_some_and(|(_, it)| it.cursor_count > 0)
            || is_subscribed(round, step, group)
        {
            continue;
        }
        if step.keeps_groups {
            report.skipped_groups.insert(group.clone());
            continue;
        }
        let terms = GroupTerms { start: Start::All, since: round.now, conflation: *conflation };
        match filter {
            Some(wanted) => {
                let name = GroupName { tenant: step.tenant, queue: &step.queue, group };
                require_filter(round, scans, name, wanted, Some(terms))?;
            }
            None => drop(Catalog { state, overlay: round.overlay, plan }.register(
                &mut round.draft,
                queue,
                group,
                terms,
            )?),
        }
        report.created_groups.insert(group.clone());
    }
    let missing = step.hidden_groups.iter().filter(|name| !is_subscribed(round, step, name));
    report.skipped_groups.extend(missing.cloned());
    Ok(view)
}

/// Removes the positions that the step must not set, and reports the groups that the queue lacks.
pub(super) fn select_positions(
    round: &Round<'_>,
    step: &mut ImportStep,
    terms: Option<&ImportTerms>,
    report: &mut ImportReport,
) {
    let consumers = step.consumed.iter().chain(&step.settled).map(|(_, group)| group);
    let named: BTreeSet<_> = consumers.chain(step.readers.iter().map(|(_, group)| group)).collect();
    let mut subscribed = BTreeSet::new();
    for name in named {
        let known = applied(round, step, name);
        if is_subscribed(round, step, name) {
            subscribed.insert(name.clone());
        } else if !known.is_some_and(|(_, group)| group.is_consumer()) {
            let is_skipped = |terms: &ImportTerms| {
                terms.hidden.contains(&tx_hash(name))
                    || terms.keeps_groups && !known.is_some_and(has_lost_its_partitions)
            };
            if terms.is_some_and(is_skipped) {
                report.skipped_groups.insert(name.clone());
            } else {
                report.created_groups.insert(name.clone());
            }
        }
    }
    let is_kept = |group: &String| !report.skipped_groups.contains(group);
    step.consumed.retain(|(_, group)| is_kept(group));
    step.settled.retain(|(_, group)| is_kept(group));
    // These read every partition, with or without a cursor.
    step.readers
        .retain(|(_, group)| is_kept(group) && !subscribed.contains(group) && group != QUEUE_MODE);
}

/// Whether a name without cursors is that of a group whose partitions were deleted. The other such
/// names come from dead letters, which an import may have brought.
fn has_lost_its_partitions((queue, group): (&Queue, &Group)) -> bool {
    queue.letters().all().rev().all(|letter| letter.group != group.number)
}

/// The effect that must follow the step's dead letters if they would create the group of queue
/// mode. Unlike other groups, that one is a consumer as soon as a dead letter names it.
pub(super) fn removal_of_queue_mode(
    round: &Round<'_>,
    step: &ImportStep,
    view: &QueueView,
) -> Option<(Effect, Route)> {
    let is_unwanted = step.has_letter_of_queue_mode()
        && applied(round, step, QUEUE_MODE).is_none()
        && !is_subscribed(round, step, QUEUE_MODE)
        && step.consumed.iter().chain(&step.settled).all(|(_, group)| group != QUEUE_MODE);
    is_unwanted.then(|| {
        let (queue, group) = (step.queue.clone(), QUEUE_MODE.to_owned());
        let effect = Effect::GroupDelete { tenant: step.tenant, queue, group, metadata: true };
        (effect, Route::Queue(view.route))
    })
}

/// The number of a group, if it has a filter.
pub(super) fn filtered(round: &Round<'_>, step: &ImportStep, name: &str) -> Option<u32> {
    let (_, group) = applied(round, step, name)?;
    group.filter().map(|_| group.number.0.get())
}

//! Sums over all queues of a tenant.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use queen_api::{CallError, Counts, Label, LabelSummary, Overview, QueueLiveness, Spread};
use queen_record::ids::Tenant;

use super::oldest::seconds_since;
use super::sampled::{self, Figured};
use crate::Views;

/// Sums by label, sorted by it; queues without the label are left out.
pub fn labels(
    views: &Arc<Views>,
    tenant: Tenant,
    label: Label,
) -> Result<Vec<LabelSummary>, CallError> {
    let mut sums: BTreeMap<String, LabelSummary> = BTreeMap::new();
    for queue in sampled::all(views, tenant)? {
        let Some((namespace, task, partitions)) = facts(views, &queue) else { continue };
        let label = match label {
            Label::Namespace => namespace,
            Label::Task => task,
        };
        if label.is_empty() {
            continue;
        }
        let sum = sums
            .entry(label.clone())
            .or_insert_with(|| LabelSummary { label, ..LabelSummary::default() });
        sum.queues += 1;
        sum.partitions += partitions;
        add(&mut sum.counts, &queue.figures.counts);
    }
    Ok(sums.into_values().collect())
}

/// Namespace, task and number of partitions.
fn facts(views: &Views, queue: &Figured) -> Option<(String, String, u64)> {
    let state = views.state.read();
    let queue = queue.target.queue(&state)?;
    let options = &queue.options;
    Some((options.namespace.clone(), options.task.clone(), queue.partition_count()))
}

/// When the partitions of each queue were written to, those with the most partitions first.
pub fn liveness(views: &Arc<Views>, tenant: Tenant) -> Result<Vec<QueueLiveness>, CallError> {
    let mut rows = Vec::new();
    for queue in sampled::all(views, tenant)? {
        let Some((namespace, task, partitions)) = facts(views, &queue) else { continue };
        let Figured { target, figures } = &queue;
        let [live_hour, live_day, live_week] = figures.writes.within;
        rows.push(QueueLiveness {
            queue: target.name.to_string(),
            namespace,
            task,
            partitions,
            live_hour,
            live_day,
            live_week,
            made_day: figures.writes.made,
            oldest_write: figures.writes.oldest,
            newest_write: figures.writes.newest,
            pending: figures.counts.pending,
            taken: figures.taken,
        });
    }
    rows.sort_by(|a, b| b.partitions.cmp(&a.partitions).then_with(|| a.queue.cmp(&b.queue)));
    Ok(rows)
}

/// Everything in one view.
pub fn overview(views: &Arc<Views>, tenant: Tenant) -> Result<Overview, CallError> {
    let figured = sampled::all(views, tenant)?;
    let now = views.clock.now();
    let mut view =
        Overview { now, age_seconds: sampled::age_seconds(&figured, now), ..Overview::default() };
    let (mut namespaces, mut tasks) = (BTreeSet::new(), BTreeSet::new());
    let (mut ages, mut lengths) = (Vec::new(), Vec::new());
    for queue in &figured {
        let Some((namespace, task, partitions)) = facts(views, queue) else { continue };
        view.queues += 1;
        view.partitions += partitions;
        namespaces.insert(namespace);
        tasks.insert(task);
        add(&mut view.counts, &queue.figures.counts);
        if queue.figures.counts.pending > 0 {
            lengths.push(queue.figures.counts.pending);
            ages.extend(queue.figures.oldest.map(|oldest| seconds_since(oldest, now)));
        }
    }
    let named = |labels: &BTreeSet<String>| labels.iter().filter(|label| !label.is_empty()).count();
    (view.namespaces, view.tasks) = (named(&namespaces) as u64, named(&tasks) as u64);
    (view.lag_seconds, view.lag_messages) = (spread(&ages), spread(&lengths));
    Ok(view)
}

fn add(sum: &mut Counts, part: &Counts) {
    sum.total += part.total;
    sum.pending += part.pending;
    sum.processing += part.processing;
    sum.completed += part.completed;
    sum.dead_letter += part.dead_letter;
}

fn spread(values: &[u64]) -> Spread {
    let sum: u128 = values.iter().map(|value| u128::from(*value)).sum();
    let mean = sum / (values.len() as u128).max(1);
    Spread {
        mean: u64::try_from(mean).unwrap_or(u64::MAX),
        max: values.iter().copied().max().unwrap_or(0),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_mean_is_over_what_is_there() {
        assert_eq!(spread(&[]), Spread::default());
        assert_eq!(spread(&[1, 4]), Spread { mean: 2, max: 4 });
        assert_eq!(spread(&[u64::MAX; 3]), Spread { mean: u64::MAX, max: u64::MAX });
    }
}

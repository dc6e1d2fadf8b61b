//! What happened to queues, step by step: traffic, lag, who waited, what was removed.

use std::collections::{BTreeMap, BTreeSet};

use queen_api::Api;
use queen_history::queues::{QueueCount, QueueRow};

use crate::app::Call;
use crate::error::{self, Answer, ApiError};
use crate::json::Json;
use crate::routes::analytics::workload::{GroupBy, Labels};
use crate::routes::history::{self, QueueStep, QueuesTold, Range};
use crate::routes::truncation::{self, Gaps};
use crate::routes::wide;

/// The steps of all nodes as one, without the queues that are not asked for.
pub(super) async fn steps<A: Api>(
    call: &Call<'_, A>,
    range: Range,
) -> Result<(Vec<QueueStep>, Gaps), ApiError> {
    let mut all: BTreeMap<u32, BTreeMap<String, QueueRow>> = BTreeMap::new();
    let (told, gaps) = told(call, range).await?;
    for QueuesTold { steps, .. } in told {
        for (minute, rows) in steps {
            let step = all.entry(minute).or_default();
            for (queue, row) in rows {
                step.entry(queue).or_default().add_node(&row);
            }
        }
    }
    Ok((all.into_iter().collect(), gaps))
}

async fn told<A: Api>(
    call: &Call<'_, A>,
    range: Range,
) -> Result<(Vec<QueuesTold>, Gaps), ApiError> {
    let queue = call.query.filled("queue")?;
    let (mut told, gaps) = history::gather_queues(call, range).await?;
    if let Some(queue) = queue {
        let steps = told.iter_mut().flat_map(|told| &mut told.steps);
        steps.for_each(|(_, rows)| rows.retain(|name, _| *name == queue));
    }
    Ok((told, gaps))
}

/// Mean and longest time from push to delivery, ms; `null` where nothing was delivered.
pub(super) fn lag(json: &mut Json, row: &QueueRow) {
    let delivered = row.count(QueueCount::PopMessages);
    let is_known = delivered > 0;
    let mean = row.count(QueueCount::PopLagMs) / delivered.max(1);
    json.field("avgLagMs").option(is_known.then_some(mean), |json, lag| json.u64(lag));
    json.field("maxLagMs").option(is_known.then_some(row.lag_most_ms), |json, lag| json.u64(lag));
}

/// Pops that waited, on average.
pub(super) fn parked(row: &QueueRow) -> u64 {
    row.count(QueueCount::Parked) / row.count(QueueCount::Samples).max(1)
}

async fn done<A>(call: &Call<'_, A>, json: Json) -> Result<Answer, ApiError> {
    let room = call.room(wide(json.as_slice().len())).await?;
    Ok(error::ok_in(room, json))
}

/// Everything that was done with each queue.
pub(crate) async fn operations<A: Api>(call: &Call<'_, A>) -> Result<Answer, ApiError> {
    let range = Range::of(call)?;
    let (steps, gaps) = steps(call, range).await?;
    let mut json = Json::new();
    json.raw("{");
    range.show(&mut json, steps.len());
    gaps.show(&mut json);
    json.field("series").raw("[");
    let mut queues = BTreeSet::new();
    for (minute, rows) in &steps {
        for (queue, row) in rows {
            queues.insert(queue);
            json.next().raw("{").field("bucket").iso0(history::at(*minute));
            json.field("queueName").string(queue);
            counts(&mut json, row);
            json.field("partitionCount").null();
            lag(&mut json, row);
            for (name, count) in [
                ("pushPerSecond", QueueCount::PushMessages),
                ("popPerSecond", QueueCount::PopMessages),
                ("ackPerSecond", QueueCount::Consumed),
                ("emptyPerSecond", QueueCount::PopEmpty),
            ] {
                json.field(name).ratio(row.count(count), range.seconds());
            }
            json.field("parkedCount").u64(parked(row)).raw("}");
        }
    }
    json.raw("]").field("queues").raw("[");
    for queue in queues {
        json.next().string(queue);
    }
    json.raw("]}");
    done(call, json).await
}

/// The counts that a queue's steps and the sums of many have in common.
pub(super) fn counts(json: &mut Json, row: &QueueRow) {
    for (name, count) in [
        ("pushRequests", QueueCount::PushRequests),
        ("pushMessages", QueueCount::PushMessages),
        ("popMessages", QueueCount::PopMessages),
        ("popEmpty", QueueCount::PopEmpty),
        ("ackRequests", QueueCount::AckRequests),
        ("ackSuccess", QueueCount::Consumed),
        ("ackFailed", QueueCount::AckFailed),
        ("transactions", QueueCount::Transactions),
        ("conflated", QueueCount::Conflated),
        ("partitionsCreated", QueueCount::PartitionsMade),
        ("partitionsDeleted", QueueCount::PartitionsGone),
    ] {
        json.field(name).u64(row.count(count));
    }
}

/// How long messages lay before they were delivered, newest first.
pub(crate) async fn lags<A: Api>(call: &Call<'_, A>) -> Result<Answer, ApiError> {
    let range = Range::of(call)?;
    let mut json = Json::new();
    json.raw("[");
    let (steps, gaps) = steps(call, range).await?;
    for (minute, rows) in steps.iter().rev() {
        for (queue, row) in rows {
            let delivered = row.count(QueueCount::PopMessages);
            if delivered == 0 {
                continue;
            }
            json.next().raw("{").field("queueName").string(queue);
            json.field("popCount").u64(delivered);
            lag(&mut json, row);
            json.field("bucketMinutes").u64(range.width.into());
            json.field("bucketTime").iso0(history::at(*minute)).raw("}");
        }
    }
    json.raw("]");
    Ok(truncation::with_header(done(call, json).await?, gaps.truncated || !gaps.nodes.is_empty()))
}

/// Pops that waited on each node.
pub(crate) async fn parked_by_node<A: Api>(call: &Call<'_, A>) -> Result<Answer, ApiError> {
    let range = Range::of(call)?;
    let (told, gaps) = told(call, range).await?;
    let mut json = Json::new();
    json.raw("{");
    range.show(&mut json, told.iter().map(|told| told.steps.len()).max().unwrap_or(0));
    gaps.show(&mut json);
    json.field("series").raw("[");
    for QueuesTold { server, steps, .. } in &told {
        for (minute, rows) in steps {
            for (queue, row) in rows.iter().filter(|(_, row)| row.count(QueueCount::Parked) > 0) {
                json.next().raw("{").field("bucket").iso0(history::at(*minute));
                json.field("queueName").string(queue).field("hostname").string(server);
                json.field("workerId").u64(0).field("parkedCount").u64(parked(row)).raw("}");
            }
        }
    }
    json.raw("]").field("replicas").raw("[");
    for told in &told {
        json.next().raw("{").field("hostname").string(&told.server);
        json.field("workerId").u64(0).raw("}");
    }
    json.raw("]}");
    done(call, json).await
}

/// What was removed, and why.
pub(crate) async fn retention<A: Api>(call: &Call<'_, A>) -> Result<Answer, ApiError> {
    let range = Range::of(call)?;
    let group_by = GroupBy::asked(call)?;
    let labels = Labels::of(call, false).await?;
    let (mut steps, gaps) = steps(call, range).await?;
    for (_, rows) in &mut steps {
        rows.retain(|queue, _| labels.keeps(queue));
    }
    let mut json = Json::new();
    json.raw("{");
    range.show(&mut json, steps.len());
    gaps.show(&mut json);
    json.field("series").raw("[");
    let (mut all, mut by_queue) = (QueueRow::default(), BTreeMap::<&str, QueueRow>::new());
    for (minute, rows) in &steps {
        let mut step = QueueRow::default();
        for (queue, row) in rows.iter().filter(|(_, row)| row.count(QueueCount::Removals) > 0) {
            step.add(row);
            by_queue.entry(queue).or_default().add(row);
        }
        json.next().raw("{").field("bucket").iso0(history::at(*minute));
        removed(&mut json, &step);
        json.raw("}");
        all.add(&step);
    }
    json.raw("]").field("totals").raw("{");
    removed(&mut json, &all);
    json.raw("}");
    if let Some(group_by) = group_by {
        let mut groups: BTreeMap<&str, (u64, QueueRow)> = BTreeMap::new();
        for (queue, row) in &by_queue {
            let (queues, sum) = groups.entry(labels.key(group_by, queue)).or_default();
            *queues += 1;
            sum.add(row);
        }
        json.field("rows").raw("[");
        for (key, (queues, sum)) in &groups {
            json.next().raw("{").field("key").string(key).field("queues").u64(*queues);
            removed(json.field("totals").raw("{"), sum);
            json.raw("}}");
        }
        json.raw("]");
    }
    json.raw("}");
    done(call, json).await
}

fn removed(json: &mut Json, row: &QueueRow) {
    let counts = [QueueCount::Expired, QueueCount::Completed, QueueCount::Evicted];
    let [aged, completed, evicted] = counts.map(|count| row.count(count));
    json.field("retentionMsgs").u64(aged).field("completedRetentionMsgs").u64(completed);
    json.field("evictionMsgs").u64(evicted).field("totalMsgs").u64(aged + completed + evicted);
    json.field("eventCount").u64(row.count(QueueCount::Removals));
}

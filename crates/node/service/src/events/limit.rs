//! Keeps job events within a byte limit, and trace queues at the configured retention.

use std::collections::BTreeMap;

use queen_api::{CallError, QueueChange};
use queen_cycle::Command;
use queen_model::OptionChanges;
use queen_planner::cleanup::Trim;
use queen_record::ids::{LogId, Micros, Offset, PartitionId};
use queen_views::trace_queue::{self, QUEUE, event_lanes};

use crate::{Data, Node, Service};

/// The lanes that one step trims, and the appends of each.
const LANES_MAX: usize = 1024;
const APPENDS_MAX: usize = 256;
/// A step goes below the limit by this share of it, so that the next batch needs no step.
const SLACK_DIVISOR: u64 = 8;

/// A partition that has events.
struct Lane {
    id: PartitionId,
    log: LogId,
    start: Offset,
    oldest: Option<Micros>,
    count: u64,
    bytes: u64,
}

impl<N: Node> Service<N> {
    /// Updates the options of the trace queues, and removes some of the oldest events if all of
    /// them exceed `bytes_max`. Returns whether it has asked for a removal. Call it on the leader.
    ///
    /// # Errors
    /// A command has failed.
    pub async fn limit_events(&self, bytes_max: u64) -> Result<bool, CallError> {
        let trims = oldest_events(&self.data, bytes_max);
        let is_over = !trims.is_empty();
        if is_over {
            self.call_own(|reply| Command::Trim(trims, reply)).await?;
        }
        let kept_s = self.settings.traces_kept_s;
        let outdated: Vec<_> = trace_queue::all(&self.data.state.read())
            .filter(|(_, it)| it.options.retention_seconds != kept_s || it.options.task.is_empty())
            .map(|(owner, queue)| (owner, queue.tenant))
            .collect();
        for (owner, keeper) in outdated {
            let changes =
                OptionChanges::default().retention_seconds(kept_s).task(owner.to_string());
            let change = QueueChange::new(keeper, QUEUE.to_owned(), changes);
            self.call_own(|reply| Command::ConfigureQueue(change, reply)).await?;
        }
        Ok(is_over)
    }
}

fn lanes(data: &Data) -> Vec<Lane> {
    let state = data.state.read();
    let mut lanes = Vec::new();
    for (_, queue) in trace_queue::all(&state) {
        lanes.extend(event_lanes(&state, queue).map(|(id, row)| Lane {
            id,
            log: data.reader.qlog().log_of(queue.route, Some(id)),
            start: row.log_start(),
            oldest: row.time_of(row.log_start()),
            count: row.retained_count(),
            bytes: u64::try_from(row.retained_bytes).unwrap_or(0),
        }));
    }
    lanes.retain(|lane| lane.count > 0);
    lanes
}

/// The trims of one step. A damaged lane is reported, and does not keep the others from shrinking.
fn oldest_events(data: &Data, bytes_max: u64) -> Vec<Trim> {
    let mut lanes = lanes(data);
    let total: u64 = lanes.iter().map(|lane| lane.bytes).sum();
    if total <= bytes_max {
        return Vec::new();
    }
    lanes.sort_by_key(|lane| lane.oldest);
    // Up to this time, every append is in the list.
    let mut known_until = lanes.get(LANES_MAX).and_then(|it| it.oldest).unwrap_or(Micros(i64::MAX));
    let mut appends = Vec::new();
    for lane in lanes.iter().take(LANES_MAX) {
        match data.reader.qlog().appends(lane.log, lane.id, lane.start, known_until, APPENDS_MAX) {
            Ok(places) => {
                if let Some(last) = places.get(APPENDS_MAX) {
                    known_until = known_until.min(last.created);
                }
                appends.extend(places.into_iter().map(|place| (lane, place)));
            }
            Err(error) => data.cleanup_failed(error.into()),
        }
    }
    appends.sort_by_key(|(_, place)| place.created);
    let mut excess = total - (bytes_max - bytes_max / SLACK_DIVISOR);
    let mut ends = BTreeMap::new();
    for (lane, place) in appends {
        if excess == 0 || place.created > known_until {
            break;
        }
        // An estimate: the index has only the compressed size.
        excess = excess.saturating_sub(lane.bytes / lane.count * (place.end.0 - place.base.0));
        ends.insert(lane.id, place.end);
    }
    let trims = ends.into_iter().map(|(id, end)| data.cleanup_source().trim_to(id, end));
    trims.filter_map(|trim| trim.map_err(|error| data.cleanup_failed(error)).ok()?).collect()
}

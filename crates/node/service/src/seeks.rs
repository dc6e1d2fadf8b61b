//! Seeks: they look at the state first and then send one command or several.

use std::time::Duration;

use queen_api::{CallError, Seek, SeekTo};
use queen_cycle::{Command, SeekCommand};
use queen_planner::consume::Place;
use queen_record::hash::queue_id;
use queen_record::ids::{Micros, Offset, PartitionId, Tenant};

use crate::Data;
use crate::{Node, Service};

/// Rows that one command changes at most: a plan must not hold up the others.
const ROWS_PER_COMMAND: usize = 1024;

#[expect(clippy::missing_errors_doc, reason = "as `Api`")]
impl<N: Node> Service<N> {
    /// Moves a group's cursors; `None` without such a queue or partition.
    pub async fn seek(&self, seek: Seek, deadline: Duration) -> Result<Option<u64>, CallError> {
        let Seek { tenant, group, queue, partition, to } = seek;
        queen_planner_ingest::limits::check_names(&queue, &group)?;
        self.node.read_barrier(deadline).await?;
        let mut moved = 0;
        let mut from = Some(PartitionId(0));
        while let Some(first) = from {
            let (name, pin) = (queue.clone(), partition.clone());
            let found =
                self.read(move |data| places(data, (tenant, &name), pin.as_deref(), to, first));
            let Some((places, next)) = found.await? else { break };
            from = next;
            let (queue, group) = (queue.clone(), group.clone());
            moved += self
                .call(deadline, |reply| {
                    Command::Seek(SeekCommand { tenant, queue, group, places, reply })
                })
                .await?;
        }
        Ok((moved > 0).then_some(moved))
    }
}

/// A run of places to seek to, and the partition after it.
type Places = (Vec<(PartitionId, Place)>, Option<PartitionId>);

/// Where the next partitions of a queue are put, from `first` on.
fn places(
    data: &Data,
    (tenant, name): (Tenant, &str),
    pin: Option<&str>,
    to: SeekTo,
    first: PartitionId,
) -> Result<Option<Places>, CallError> {
    let _fatal = queen_api::panic::fatal();
    let (rows, next) = {
        let state = data.state.read();
        let Some(queue) = state.queue(tenant, name) else { return Ok(None) };
        let ids: Vec<PartitionId> = match pin {
            Some(pin) => state.partition_named(queue, pin).into_iter().collect(),
            None => queue.partitions_from(first).take(ROWS_PER_COMMAND).collect(),
        };
        let next = ids.last().filter(|_| pin.is_none()).map(|last| PartitionId(last.0 + 1));
        let row = |id: PartitionId| {
            let row = state.partition(id)?;
            Some((id, row.created, row.last_created, row.next_offset()))
        };
        (ids.into_iter().filter_map(row).collect::<Vec<_>>(), next)
    };
    if rows.is_empty() {
        return Ok(None);
    }
    let route = queue_id(tenant, name);
    let to = match to {
        SeekTo::Time(date) => SeekTo::Time(data.state.read().timestamp_of_date(date)),
        SeekTo::End => to,
    };
    let place = |(id, created, last_created, end): (PartitionId, Micros, Micros, Offset)| {
        let place = match to {
            SeekTo::End => Place::End,
            SeekTo::Time(time) if created >= time => Place::Next(Offset(0)),
            // What is appended meanwhile is after the time, and stands from here on.
            SeekTo::Time(time) if last_created < time => Place::Next(end),
            SeekTo::Time(time) => {
                let qlog = data.reader.qlog();
                let log = qlog.log_of(route, Some(id));
                let found = qlog.first_at_or_after(log, id, time);
                let found = found.map_err(|error| data.damaged(error))?;
                Place::Next(found.map_or(end, |(offset, _)| offset))
            }
        };
        Ok((id, place))
    };
    let places = rows.into_iter().map(place).collect::<Result<Vec<_>, CallError>>()?;
    Ok(Some((places, next)))
}

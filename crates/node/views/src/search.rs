//! Searches stored messages by scanning the logs, a bounded amount in each step.

mod matcher;

use queen_api::{
    CallError, FetchEntry, FetchError, FetchRequest, FetchedMessages, OffsetQuery, SearchCursor,
    SearchHit, SearchHits, SearchQuery,
};
use queen_model::Partitions;
use queen_record::ids::{Micros, PartitionId, Uuid};

use crate::Views;
use crate::backlog::only_name;
use crate::fetch::{self, Fetch};
use crate::stored::detach;
use crate::walk::{self, Target};
use matcher::Matcher;

/// The work of one step, in bytes of payload.
const STEP_BYTES: u64 = 32 << 20;
/// What a message and a partition cost besides their payloads: a step covers at most 65,536 and 4,096 of them.
const MESSAGE_COST: u64 = STEP_BYTES / 65_536;
const PARTITION_COST: u64 = STEP_BYTES / 4096;
/// Payload bytes of one read.
const READ_BYTES: u64 = 4 << 20;
/// A step ends once its matches have this many bytes.
const MATCH_BYTES_MAX: usize = 4 << 20;

/// Partitions that are compared with the scope under one hold of the lock.
const NAMES_PER_HOLD: usize = 2048;

/// A partition as it was when the search reached it.
struct Partition {
    id: PartitionId,
    name: String,
    uuid: Uuid,
    start: u64,
    end: u64,
    last_created: Micros,
}

struct Step<'a> {
    views: &'a Views,
    query: &'a SearchQuery,
    scope: &'a Partitions,
    matcher: Matcher,
    page: SearchHits,
    work_bytes: u64,
    match_bytes: usize,
}

/// Runs one step of a search. Returns `None` if the query names a queue that does not exist.
pub fn search_messages(
    views: &Views,
    query: &SearchQuery,
    scope: &Partitions,
) -> Result<Option<SearchHits>, CallError> {
    let Some(mut targets) = walk::selected(views, query.tenant, query.queue.as_deref()) else {
        return Ok(None);
    };
    targets.sort_by(|a, b| a.name.cmp(&b.name));
    let count = || targets.iter().map(|target| retained(views, target, (query, scope))).sum();
    let page = SearchHits { total: query.cursor.is_none().then(count), ..SearchHits::default() };
    let matcher = Matcher::new(query);
    let mut step = Step { views, query, scope, matcher, page, work_bytes: 0, match_bytes: 0 };
    for target in &targets {
        let from = match &query.cursor {
            Some(cursor) if *cursor.queue > *target.name => continue,
            Some(cursor) if *cursor.queue == *target.name => (cursor.partition, cursor.offset),
            _ => (PartitionId(0), 0),
        };
        if let Some((partition, offset)) = step.scan_queue(target, from)? {
            step.page.next =
                Some(SearchCursor { queue: target.name.to_string(), partition, offset });
            break;
        }
    }
    Ok(Some(step.page))
}

/// Number of retained messages in the selected partitions of a queue.
fn retained(views: &Views, target: &Target, (query, scope): (&SearchQuery, &Partitions)) -> u64 {
    if only_name(query.partition.as_deref(), scope).is_some() {
        let partition = next_partition(views, target, (query, scope), PartitionId(0));
        return partition.map_or(0, |partition| partition.end - partition.start);
    }
    let mut count = 0;
    walk::all(views, target, |at| {
        if scope.covers(at.name()) {
            count += at.row.next_offset().0 - at.row.log_start().0;
        }
    });
    count
}

/// The first selected partition at or after `from`.
fn next_partition(
    views: &Views,
    target: &Target,
    (query, scope): (&SearchQuery, &Partitions),
    mut from: PartitionId,
) -> Option<Partition> {
    let (state, id) = loop {
        let state = views.state.read();
        let queue = target.queue(&state)?;
        if let Some(name) = only_name(query.partition.as_deref(), scope) {
            let id = state
                .partition_named(queue, name)
                .filter(|id| *id >= from && scope.covers(name))?;
            break (state, id);
        }
        let is_covered = |id: &PartitionId| {
            state.partition(*id).is_some_and(|row| scope.covers(state.partition_name(row)))
        };
        let mut ids = queue.partitions_from(from);
        let found = ids.by_ref().take(NAMES_PER_HOLD).find(is_covered);
        let next = ids.next();
        drop(ids);
        match found {
            Some(id) => break (state, id),
            None => from = next?,
        }
    };
    let row = state.partition(id)?;
    Some(Partition {
        id,
        name: state.partition_name(row).to_owned(),
        uuid: row.uuid,
        start: row.log_start().0,
        end: row.next_offset().0,
        last_created: row.last_created,
    })
}

impl Step<'_> {
    /// Returns where to continue if the step ends within this queue.
    fn scan_queue(
        &mut self,
        target: &Target,
        (mut id, mut offset): (PartitionId, u64),
    ) -> Result<Option<(PartitionId, u64)>, CallError> {
        while let Some(partition) = next_partition(self.views, target, (self.query, self.scope), id)
        {
            let first = if partition.id == id { offset } else { 0 };
            let first = first.clamp(partition.start, partition.end);
            if self.is_full() {
                return Ok(Some((partition.id, first)));
            }
            let next = self.scan_partition(target, &partition, first)?;
            self.page.scanned += next - first;
            self.work_bytes += PARTITION_COST;
            if next < partition.end {
                return Ok(Some((partition.id, next)));
            }
            (id, offset) = (PartitionId(partition.id.0 + 1), 0);
        }
        Ok(None)
    }

    /// Returns the first offset that was not examined.
    fn scan_partition(
        &mut self,
        target: &Target,
        partition: &Partition,
        first: u64,
    ) -> Result<u64, CallError> {
        let mut next = first.max(self.first_in_range(target, partition)?);
        while next < partition.end && !self.is_full() {
            let fetched = self.read(target, partition, next)?;
            // Retention has overtaken the search.
            if fetched.bounds.log_start > next {
                next = fetched.bounds.log_start;
                continue;
            }
            if fetched.messages.is_empty() {
                let is_damaged = fetched.error == Some(FetchError::Damaged);
                self.page.unreadable_partitions += u64::from(is_damaged);
                return Ok(partition.end);
            }
            for mut message in fetched.messages {
                if next >= partition.end || self.query.to.is_some_and(|to| message.created >= to) {
                    return Ok(partition.end);
                }
                if self.is_full() {
                    break;
                }
                next = message.offset.0 + 1;
                self.work_bytes += MESSAGE_COST + message.data.len() as u64;
                if self.matcher.matches(&message) {
                    detach(&mut message);
                    self.match_bytes += message.data.len()
                        + message.transaction_id.len()
                        + message.headers.block().as_bytes().len();
                    self.page.matches.push(SearchHit {
                        queue: target.name.clone(),
                        partition: partition.name.clone(),
                        partition_uuid: partition.uuid,
                        message,
                    });
                }
            }
        }
        Ok(next.min(partition.end))
    }

    /// The first offset at or after the start of the time range.
    fn first_in_range(&self, target: &Target, partition: &Partition) -> Result<u64, CallError> {
        let Some(at) = self.query.from else { return Ok(0) };
        if partition.last_created < at {
            return Ok(partition.end);
        }
        let (queue, name) = (target.name.to_string(), partition.name.clone());
        let query = OffsetQuery { queue, partition: name, at };
        let found = fetch::offsets(self.views, target.tenant, &[query])?.pop();
        Ok(found.and_then(|found| found.found).map_or(partition.end, |(offset, _)| offset))
    }

    fn read(
        &self,
        target: &Target,
        partition: &Partition,
        offset: u64,
    ) -> Result<FetchedMessages, CallError> {
        let (queue, partition) = (target.name.to_string(), partition.name.clone());
        let mut fetch = Fetch::new(FetchRequest {
            keeps_offsets: false,
            tenant: target.tenant,
            entries: vec![FetchEntry { queue, partition, offset, bytes_max: READ_BYTES }],
            bytes_max: READ_BYTES,
            wait: std::time::Duration::ZERO,
            bytes_min: 0,
        });
        fetch.pass(self.views)?;
        Ok(fetch.into_messages().pop().unwrap_or_default())
    }

    fn is_full(&self) -> bool {
        self.work_bytes >= STEP_BYTES
            || self.match_bytes >= MATCH_BYTES_MAX
            || self.page.matches.len() >= self.query.limit.max(1)
    }
}

//! The requests that the scripts and the loads share. A job's ID is its offset.

use std::ops::Range;
use std::time::Duration;

use queen_broker::api::{NewJob, NewMessage, PopRequest, PopTarget, QueueChange};
use queen_broker::cycle::{Command, Pushed};
use queen_model::{OptionChanges, OptionValue, Patch, QueueOption};
use queen_record::headers::{HeaderLimits, HeadersBuilder};
use queen_record::ids::Tenant;
use queen_sim_node::jobs::{BuiltJob, HeaderTerms};

use crate::delivery::node::{Node, Pending};
use crate::delivery::tenants::TENANTS;
pub(super) use crate::delivery::world::QUEUE;

pub(in crate::delivery) const TENANT: Tenant = TENANTS[0];

pub(in crate::delivery) fn configure(
    node: &mut Node,
    options: &[(&str, OptionValue)],
) -> Result<(), String> {
    let mut changes = OptionChanges::default();
    for (name, value) in options {
        changes.set(QueueOption::named(name).unwrap(), Patch::Set(value.clone())).unwrap();
    }
    let change = QueueChange::new(TENANT, QUEUE.into(), changes);
    node.ask(|reply| Command::ConfigureQueue(change, reply)).map(drop)
}

/// The header that a filter looks at.
pub(super) fn color_of(offset: usize) -> usize {
    usize::from(matches!(offset % 7, 2 | 5 | 6))
}

pub(super) fn push(
    node: &mut Node,
    partition: &str,
    offsets: Range<usize>,
) -> Result<Pending<Pushed>, String> {
    // The jobs of a line are enqueued, with the customer and the kind of its name.
    let line = partition.split_once("spread-normal-");
    let features = node.state().features();
    let content = |offset: usize| {
        let (id, mut headers) = (offset.to_string(), HeadersBuilder::new(HeaderLimits::default()));
        headers.add("color".to_owned(), color_of(offset).to_string()).unwrap();
        let job = line.map(|(prefix, kind)| {
            headers.add("kind".to_owned(), kind.to_owned()).unwrap();
            let job = NewJob {
                queue: QUEUE,
                kind,
                id: &id,
                key: prefix.strip_suffix('/'),
                ..NewJob::default()
            };
            BuiltJob::new(job, &HeaderTerms::default(), id.clone(), features).unwrap()
        });
        (id, headers.finish(), job)
    };
    let contents: Vec<_> = offsets.map(content).collect();
    let items = contents.iter().map(|(id, headers, job)| {
        let (transaction_id, payload) = (Some(id.as_str()), id.as_bytes());
        let plain = NewMessage {
            queue: QUEUE,
            partition,
            transaction_id,
            payload,
            ..NewMessage::default()
        };
        NewMessage { headers: headers.block(), ..job.as_ref().map_or(plain, BuiltJob::message) }
    });
    let parts = node.prepare(TENANT, &items.collect::<Vec<_>>()).parts;
    node.start(|reply| Command::Push(parts, reply))
}

/// A pop of one job that shares partitions and does not wait, unless `change` says otherwise.
pub(in crate::delivery) fn pop_request(
    group: &str,
    change: impl FnOnce(&mut PopRequest),
) -> PopRequest {
    let target = PopTarget::Queue(QUEUE.into());
    let mut request = PopRequest {
        batch: Some(1),
        partitions: Some(1),
        per_partition: Some(u32::MAX),
        conflation: Some(false),
        shares_partitions: true,
        ..PopRequest::new(TENANT, target, group.into(), Duration::from_hours(24))
    };
    change(&mut request);
    request
}

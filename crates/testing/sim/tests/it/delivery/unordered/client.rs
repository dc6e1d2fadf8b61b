//! The requests that the scripts and the loads share. A job's ID is its offset.

use std::ops::Range;
use std::time::Duration;

use queen_broker::api::{NewMessage, PopRequest, PopTarget, QueueChange};
use queen_broker::cycle::{Command, Pushed};
use queen_model::{OptionChanges, OptionValue, Patch, QueueOption};
use queen_record::headers::{HeaderLimits, HeadersBuilder};
use queen_record::ids::Tenant;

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
    let content = |offset: usize| {
        let mut headers = HeadersBuilder::new(HeaderLimits::default());
        headers.add("color".to_owned(), color_of(offset).to_string()).unwrap();
        (offset.to_string(), headers.finish())
    };
    let contents: Vec<_> = offsets.map(content).collect();
    let items = contents.iter().map(|(id, headers)| NewMessage {
        queue: QUEUE,
        partition,
        transaction_id: Some(id),
        payload: id.as_bytes(),
        headers: headers.block(),
        ..NewMessage::default()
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

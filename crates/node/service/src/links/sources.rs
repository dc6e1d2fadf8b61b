//! Reads the sources of links, and admits a transaction by the bytes that it will copy.
//!
//! The size of a request says nothing about its copies, and only the log knows theirs. So a
//! transaction takes room as it reads. If there is none, it drops what it has read, waits for the
//! room that it now knows it needs, and reads again.

use std::collections::BTreeMap;
use std::time::Duration;

use queen_api::admission::Admissions;
use queen_api::{
    Admission, CallError, FetchEntry, FetchRequest, Link, NewMessage, RefusalKind, Rollback,
    StoredMessage,
};
use queen_record::ids::Tenant;
use queen_views::Fetch;
use tokio::sync::Semaphore;

use crate::{Node, Service};

/// Links to messages this close to each other share a read of up to so many bytes.
const NEAR_OFFSETS: u64 = 64;
const READ_BYTES: u64 = 256 << 10;
/// The copies of one transaction.
const LINKED_BYTES_MAX: usize = 32 << 20;
/// Reads whose result has no room yet.
const READS_MAX: usize = 8;

/// Queue, partition and offset.
pub(super) type Source<'a> = (&'a str, &'a str, u64);

/// The linked messages, or why the transaction is rolled back.
type Sources<'a> = Result<BTreeMap<Source<'a>, StoredMessage>, Rollback>;

pub(super) fn source_of(link: &Link) -> Option<Source<'_>> {
    link.source.as_ref().map(|(queue, partition)| (&**queue, &**partition, link.offset.0))
}

/// The room for copies. It is apart from that of request bodies, which a transaction already holds
/// when it waits here.
pub(crate) struct LinkRoom {
    admissions: Admissions,
    reads: Semaphore,
}

enum Attempt<'a> {
    Read(Sources<'a>),
    NeedsRoom(usize),
}

impl LinkRoom {
    pub(crate) fn new(admissions: Admissions) -> Self {
        Self { admissions, reads: Semaphore::new(READS_MAX) }
    }

    /// The sources of the links among `items`, with the room for their copies.
    pub(super) async fn read<'a>(
        &self,
        log: &Service<impl Node>,
        tenant: Tenant,
        items: &[NewMessage<'a>],
    ) -> Result<(Sources<'a>, Admission), CallError> {
        let mut admission = Admission::unlimited();
        loop {
            match self.attempt(log, tenant, items, &mut admission).await? {
                Attempt::Read(sources) => return Ok((sources, admission)),
                Attempt::NeedsRoom(bytes) => {
                    drop(admission);
                    admission = self.admissions.take(tenant, bytes).await?;
                }
            }
        }
    }

    async fn attempt<'a>(
        &self,
        log: &Service<impl Node>,
        tenant: Tenant,
        items: &[NewMessage<'a>],
        admission: &mut Admission,
    ) -> Result<Attempt<'a>, CallError> {
        let links = || items.iter().filter_map(|item| item.link);
        let mut wanted: BTreeMap<Source<'a>, usize> = BTreeMap::new();
        for source in links().filter_map(source_of) {
            *wanted.entry(source).or_default() += 1;
        }
        let (mut found, mut bytes, max) = (BTreeMap::new(), 0, LINKED_BYTES_MAX);
        while let Some((&first @ (queue, partition, offset), _)) = wanted.first_key_value() {
            let near =
                wanted.range(first..=(queue, partition, offset.saturating_add(NEAR_OFFSETS)));
            let bytes_max = if near.count() > 1 { READ_BYTES } else { 1 };
            let Ok(_reading) = self.reads.acquire().await else {
                unreachable!("the semaphore is never closed")
            };
            for message in fetch(log, tenant, first, bytes_max).await? {
                let source = (queue, partition, message.offset.0);
                let Some(copies) = wanted.remove(&source) else { continue };
                bytes += copies * (message.data.len() + message.headers.block().as_bytes().len());
                found.insert(source, message);
            }
            if bytes > max {
                let error =
                    format!("transaction rolled back: its links copy more than {max} bytes");
                let rollback = Rollback { reason: RefusalKind::TooLarge, error };
                return Ok(Attempt::Read(Err(rollback)));
            }
            if wanted.contains_key(&first) {
                let Some(link) = links().find(|link| source_of(link) == Some(first)) else {
                    unreachable!("each wanted source is that of a link")
                };
                return Ok(Attempt::Read(Err(Rollback::of_link(link, false))));
            }
            if !self.admissions.try_grow(admission, bytes) {
                // Doubling bounds the number of attempts.
                let needed = if wanted.is_empty() { bytes } else { max.min(2 * bytes) };
                return Ok(Attempt::NeedsRoom(needed));
            }
        }
        Ok(Attempt::Read(Ok(found)))
    }
}

async fn fetch(
    log: &Service<impl Node>,
    tenant: Tenant,
    (queue, partition, offset): Source<'_>,
    bytes_max: u64,
) -> Result<Vec<StoredMessage>, CallError> {
    let (queue, partition) = (queue.to_owned(), partition.to_owned());
    let entries = vec![FetchEntry { queue, partition, offset, bytes_max }];
    let request = FetchRequest {
        tenant,
        entries,
        bytes_max,
        wait: Duration::ZERO,
        bytes_min: 0,
        keeps_offsets: false,
    };
    let mut fetch = Fetch::new(request);
    let read = log.read(move |data| fetch.pass(&data.views).map(|()| fetch.into_messages()));
    Ok(read.await?.pop().unwrap_or_default().messages)
}

//! The calls of a tail.

use std::time::Duration;

use super::From;
use super::wire::{
    CORRUPT, Changed, ChangedEntry, FetchEntry, Offsets, Partition, Request, TimeEntry, UNKNOWN,
};
use crate::failure::Failure;
use crate::node::{Call, Node, Parts};
use crate::{names, retry};

/// Partitions whose place in time one call asks for.
const TIMES_MAX: usize = 1000;
/// Payload bytes of one answer.
const BYTES_MAX: u64 = 8 * 1024 * 1024;

/// Reads one queue by offset.
pub(super) struct Reader<'a> {
    pub(super) node: &'a Node,
    pub(super) queue: &'a str,
}

impl Reader<'_> {
    /// The partitions that were written since a time, and the time to ask with next; all of them without one.
    pub(super) fn changed(
        &self,
        since: Option<&str>,
    ) -> Result<(Vec<Partition>, Option<String>), Failure> {
        let (mut rows, mut after, mut next_since) = (Vec::new(), None::<String>, None);
        loop {
            let after_text = after.as_deref();
            let entry = ChangedEntry { queue: self.queue, since, after: after_text };
            let route = ["api", "v1", "partitions", "changed"];
            let call = Call::post(&route, &Request::of(vec![entry]))?.repeatable();
            let changed: Changed = retry::patiently(|| self.node.call(&call))?.read()?;
            // That of the first page: what is written during the pass is seen by the next one.
            if !changed.safe_time_degraded {
                next_since.get_or_insert(changed.safe_time);
            }
            let Some(page) = changed.entries.into_iter().next() else { break };
            if let Some(error) = page.error {
                return Err(self.refused(&error));
            }
            rows.extend(page.partitions);
            if page.next.is_none() {
                break;
            }
            after = page.next;
        }
        Ok((rows, next_since))
    }

    /// The offsets where a tail of these partitions begins.
    pub(super) fn begins(&self, names: &[&str], from: &From) -> Result<Vec<u64>, Failure> {
        let timestamp = match from {
            From::Time(time) => time,
            // Only the bounds are looked at.
            From::Start | From::End => "1970-01-01",
        };
        let mut begins = Vec::with_capacity(names.len());
        let request = |names: &[&str]| {
            let queue = self.queue;
            let entries = names.iter().map(|partition| TimeEntry { queue, partition, timestamp });
            Call::post(&["api", "v1", "fetch", "offsets"], &Request::of(entries.collect()))
                .map(Call::repeatable)
        };
        for mut parts in names.chunks(TIMES_MAX).map(Parts::of) {
            while let Some((_, reply)) = parts.send(self.node, request)? {
                let reply = reply.map_err(|error| match (from, error.status) {
                    (From::Time(time), Some(400)) => {
                        Failure::said(format!("--from {time}: {}", error.text))
                    }
                    _ => error.into(),
                })?;
                for found in reply.read::<Offsets>()?.entries {
                    if let Some(error) = found.error {
                        return Err(self.refused(&error));
                    }
                    begins.push(match from {
                        From::Start => found.log_start_offset,
                        From::End => found.high_watermark,
                        From::Time(_) => found.offset.unwrap_or(found.high_watermark),
                    });
                }
            }
        }
        Ok(begins)
    }

    /// The call for the messages of these partitions from these offsets on. It waits for the first.
    pub(super) fn fetch(&self, places: &[(&str, u64)], wait: Duration) -> Result<Call, Failure> {
        let queue = self.queue;
        let entries = places.iter();
        let entries =
            entries.map(|(partition, offset)| FetchEntry { queue, partition, offset: *offset });
        let request = Request {
            max_bytes: Some(BYTES_MAX),
            max_wait_ms: Some(u64::try_from(wait.as_millis()).unwrap_or(0)),
            ..Request::of(entries.collect())
        };
        Ok(Call::post(&["api", "v1", "fetch"], &request)?.repeatable().waiting(wait))
    }

    /// What an entry's error means.
    pub(super) fn refused(&self, error: &str) -> Failure {
        match error {
            UNKNOWN => names::no_queue(self.node, self.queue),
            CORRUPT => Failure::said(format!(
                "queue {} is damaged on this node: check the node's log for the location, and see docs/recovery.md",
                self.queue
            )),
            error => {
                let queue = self.queue;
                Failure::said(format!("the node cannot read queue {queue} by offset: {error}"))
            }
        }
    }
}

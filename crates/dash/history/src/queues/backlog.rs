//! The backlog of every queue during the last hour, one sample per minute.
//!
//! A sample is a value of the step 0, which earlier releases do not read. Each of its rows is
//! `[tenant 16][name length u16][name][backlog u64]`, little-endian.

use std::io;

use redb::ReadableTable;

use super::{QueueHistory, QueueKey};

const STEP: u32 = 0;
const MINUTES: u32 = 60;

impl QueueHistory {
    /// Keeps the sample of a minute since 1970. It replaces one of that minute or, after a clock step, a later one.
    ///
    /// # Errors
    /// It is not kept.
    pub fn set_backlog(&self, minute: u32, queues: &[(QueueKey, u64)]) -> io::Result<()> {
        let mut sample = Vec::new();
        for ((tenant, name), backlog) in queues.iter().filter(|(_, backlog)| *backlog > 0) {
            let Ok(length) = u16::try_from(name.len()) else { continue };
            sample.extend(
                [tenant, &length.to_le_bytes()[..], name.as_bytes(), &backlog.to_le_bytes()]
                    .concat(),
            );
        }
        let kept = minute.saturating_sub(MINUTES)..minute;
        self.store.write(|table| {
            table.retain_in((STEP, 0)..=(STEP, u32::MAX), |(_, at), _| kept.contains(&at))?;
            Ok(table.insert((STEP, minute), &*sample).map(drop)?)
        })
    }

    /// Each sampled minute of the hour up to `minute`, with the backlog of one queue or of all queues of the tenant.
    ///
    /// # Errors
    /// The file cannot be read.
    pub fn backlog(
        &self,
        minute: u32,
        tenant: [u8; 16],
        queue: Option<&str>,
    ) -> io::Result<Vec<(u32, u64)>> {
        let total = |mut sample: &[u8]| {
            let rows = std::iter::from_fn(|| take_row(&mut sample));
            let selected = rows.filter(|(of, name, _)| {
                *of == tenant && queue.is_none_or(|it| it.as_bytes() == *name)
            });
            selected.fold(0, |sum: u64, (.., backlog)| sum.saturating_add(backlog))
        };
        self.store.read(|table| {
            let samples = table.range((STEP, minute.saturating_sub(MINUTES))..=(STEP, u32::MAX))?;
            samples
                .map(|stored| {
                    Ok(stored.map(|(key, sample)| (key.value().1, total(sample.value())))?)
                })
                .collect()
        })
    }
}

fn take_row<'a>(bytes: &mut &'a [u8]) -> Option<([u8; 16], &'a [u8], u64)> {
    let (tenant, rest) = bytes.split_first_chunk()?;
    let (length, rest) = rest.split_first_chunk()?;
    let (name, rest) = rest.split_at_checked(usize::from(u16::from_le_bytes(*length)))?;
    let (backlog, rest) = rest.split_first_chunk()?;
    *bytes = rest;
    Some((*tenant, name, u64::from_le_bytes(*backlog)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_hour_is_kept_for_each_tenant_and_queue_across_restarts() {
        let directory = tempfile::tempdir().unwrap();
        let open = || QueueHistory::open(&directory.path().join("dash.db"), 1).unwrap();
        let row = |tenant, queue: &str, backlog| (([tenant; 16], queue.to_owned()), backlog);
        for (minute, backlog) in [(1, 9), (500, 9), (50, 9), (50, 1), (100, 0)] {
            open()
                .set_backlog(minute, &[row(1, "a", backlog), row(1, "b", 2), row(7, "a", 4)])
                .unwrap();
        }
        let series = |minute, tenant, queue| open().backlog(minute, [tenant; 16], queue).unwrap();
        assert_eq!(series(100, 1, None), [(50, 3), (100, 2)]);
        assert_eq!(series(100, 1, Some("a")), [(50, 1), (100, 0)]);
        assert_eq!(series(150, 7, None), [(100, 4)]);
        assert_eq!(open().read((0, 1000), 1).unwrap().0, []);
    }
}

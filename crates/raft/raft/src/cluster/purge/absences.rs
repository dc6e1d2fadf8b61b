//! Tracks when each member last responded, and stores that time for absent members in `raft/member_holds.json`.
//!
//! The file is written only when a member becomes absent or returns. It is advisory: without it the holds start again,
//! which costs disk space and no data.

use std::collections::BTreeMap;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use tokio::time::Instant;

use crate::cluster::files::Files;
use crate::cluster::runtime::blocking;

const FILE: &str = "member_holds.json";
/// Shorter silences are not stored. Followers ping once a second.
const STORE_AFTER: Duration = Duration::from_secs(3);

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
struct Stored {
    /// Unix time of the last response, by member id.
    absent_since_ms: BTreeMap<u64, i64>,
}

pub(super) struct Absences {
    files: Files,
    /// One moment on both clocks. Later times are derived from the monotonic one.
    origin: (Instant, i64),
    last_seen_ms: BTreeMap<u64, i64>,
    /// The file's content; `None` if it is invalid.
    stored: Option<Stored>,
    has_warned: bool,
}

impl Absences {
    pub(super) fn load(files: Files, now_ms: i64) -> Self {
        let stored = files.read::<Stored>(FILE).map(Option::unwrap_or_default).ok();
        if stored.is_none() {
            tracing::warn!(
                "raft/{FILE} is unreadable and will be replaced: holds for absent members start again"
            );
        }
        let absent = stored.iter().flat_map(|stored| &stored.absent_since_ms);
        // A clock that was set back must not extend a hold.
        let last_seen_ms = absent.map(|(node, since)| (*node, now_ms.min(*since))).collect();
        Self { files, origin: (Instant::now(), now_ms), last_seen_ms, stored, has_warned: false }
    }

    /// Takes the age of each other member's last response. Members that are not listed are forgotten.
    pub(super) fn update(&mut self, responses: &BTreeMap<u64, Option<Duration>>) {
        let now_ms = self.now_ms();
        self.last_seen_ms.retain(|node, _| responses.contains_key(node));
        for (node, age) in responses {
            let seen = self.last_seen_ms.entry(*node).or_insert(now_ms);
            // An old response was counted before. Rounding it again could change the file.
            if let Some(age) = age.filter(|age| *age < STORE_AFTER) {
                *seen = (*seen).max(now_ms.saturating_sub(millis(age)));
            }
        }
    }

    /// Time since the member's last response, across restarts.
    pub(super) fn silence(&self, node: u64) -> Duration {
        let ms = self.last_seen_ms.get(&node).map_or(0, |seen| self.now_ms().saturating_sub(*seen));
        Duration::from_millis(u64::try_from(ms).unwrap_or(0))
    }

    /// Writes the file if it is out of date. The next call retries a failed write.
    pub(super) async fn save(&mut self) {
        let mut absent_since_ms = self.last_seen_ms.clone();
        absent_since_ms.retain(|node, _| self.silence(*node) >= STORE_AFTER);
        let current = Stored { absent_since_ms };
        if self.stored.as_ref() == Some(&current) {
            return;
        }
        let files = self.files.clone();
        let written = blocking(move || files.replace(FILE, &current).map(|()| current)).await;
        match written.and_then(|written| written.map_err(std::io::Error::other)) {
            Ok(current) => (self.stored, self.has_warned) = (Some(current), false),
            Err(error) => {
                if !std::mem::replace(&mut self.has_warned, true) {
                    tracing::warn!("could not store the member holds, retrying: {error}");
                }
            }
        }
    }

    fn now_ms(&self) -> i64 {
        self.origin.1.saturating_add(millis(self.origin.0.elapsed()))
    }
}

fn millis(time: Duration) -> i64 {
    i64::try_from(time.as_millis()).unwrap_or(i64::MAX)
}

#[cfg(test)]
mod tests {
    use std::path::Path;
    use std::sync::Arc;

    use queen_io::SimDisk;
    use queen_io::sim::Choice;

    use super::*;

    const MINUTE: Duration = Duration::from_mins(1);

    fn load(disk: &SimDisk, now_ms: i64) -> Absences {
        Absences::load(Files::open(Arc::new(disk.clone()), Path::new("/")).unwrap(), now_ms)
    }

    #[tokio::test(start_paused = true)]
    async fn an_absence_survives_a_power_cut_until_the_member_returns_or_is_removed() {
        let disk = SimDisk::new();
        let mut absences = load(&disk, 1_000_000);
        let responses = BTreeMap::from([(2, Some(Duration::ZERO)), (3, None), (4, None)]);
        absences.update(&responses);
        let mut calls = Vec::new();
        for _ in 0..2 {
            tokio::time::advance(MINUTE).await;
            absences.update(&responses);
            absences.save().await;
            calls.push(disk.calls());
        }
        assert_eq!(calls[0], calls[1], "a continuing absence is written once");

        let disk = disk.crash_now(&Choice::AllLost);
        let mut absences = load(&disk, 1_300_000);
        absences.update(&BTreeMap::from([(2, None), (3, None), (4, None)]));
        assert_eq!((absences.silence(2), absences.silence(3)), (Duration::ZERO, 5 * MINUTE));
        absences.update(&BTreeMap::from([(3, Some(Duration::ZERO))]));
        absences.save().await;
        assert_eq!(load(&disk, 2_000_000).stored, Some(Stored::default()));
    }

    #[tokio::test(start_paused = true)]
    async fn an_invalid_file_or_a_future_time_starts_the_hold_now() {
        for text in ["garbage", r#"{"absent_since_ms":{"3":9223372036854775807}}"#] {
            let disk = SimDisk::new();
            disk.set_contents(&Path::new("/raft").join(FILE), text.as_bytes());
            let mut absences = load(&disk, 0);
            absences.update(&BTreeMap::from([(3, None)]));
            tokio::time::advance(MINUTE).await;
            absences.save().await;
            assert_eq!(load(&disk, 120_000).silence(3), 2 * MINUTE, "{text}");
        }
    }
}

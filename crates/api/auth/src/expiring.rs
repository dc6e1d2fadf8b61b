//! The long-lived tokens of the node's own secret that are still used shortly before their end.

use std::collections::BTreeMap;
use std::sync::atomic::Ordering;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use crate::verified::Verified;

const DAY_S: u64 = 86_400;
const NOTICE_S: u64 = 7 * DAY_S;
/// A program renews a token with a shorter life.
const LIFETIME_MIN_S: u64 = 2 * NOTICE_S;
/// A token's use is recorded this often, so that requests do not share a lock.
const NOTED_EVERY_S: u64 = 60;
const TOKENS_MAX: usize = 256;
const SUBJECT_BYTES_MAX: usize = 256;

/// The time of the last use, by expiry and subject.
#[derive(Debug, Default)]
pub(super) struct Expiring(Mutex<BTreeMap<(u64, String), u64>>);

impl Expiring {
    pub(super) fn note_use(&self, token: &Verified, now_s: u64) {
        let minute = now_s / NOTED_EVERY_S;
        if token.signer.is_some() || token.noted.load(Ordering::Relaxed) == minute {
            return;
        }
        token.noted.store(minute, Ordering::Relaxed);
        let whole = |seconds| Some(Duration::try_from_secs_f64(seconds).ok()?.as_secs());
        let times = token.claims.times;
        let is_near = |exp: &u64| exp.saturating_sub(now_s) <= NOTICE_S;
        let Some(exp) = times.exp.and_then(whole).filter(is_near) else { return };
        let is_long_lived = match times.iat.and_then(whole) {
            Some(iat) => exp.saturating_sub(iat) >= LIFETIME_MIN_S,
            // `queen init` of 0.5.0 wrote no `iat`. A use before the last day counts through it.
            None => exp.saturating_sub(now_s) > DAY_S,
        };
        if !is_long_lived {
            return;
        }
        let mut subject = token.claims.principal.sub.clone().unwrap_or_default();
        subject.truncate(subject.floor_char_boundary(SUBJECT_BYTES_MAX));
        let mut used = self.recent(now_s);
        used.insert((exp, subject), now_s);
        if used.len() > TOKENS_MAX {
            used.pop_last();
        }
    }

    pub(super) fn subjects(&self, now_s: u64) -> BTreeMap<String, u64> {
        // The earliest expiry of a subject is inserted last.
        self.recent(now_s).keys().rev().map(|(exp, subject)| (subject.clone(), *exp)).collect()
    }

    fn recent(&self, now_s: u64) -> MutexGuard<'_, BTreeMap<(u64, String), u64>> {
        let mut used = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        used.retain(|_, used_s| now_s.saturating_sub(*used_s) <= DAY_S);
        used
    }
}

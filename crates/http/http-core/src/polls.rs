//! The long polls that have an ID, and the IDs that were ended. A pop key counts as such an ID.
//!
//! An end can overtake its poll, and a follower can repeat a poll, so ends are remembered. They
//! are not replicated, and old ones are dropped: a client repeats its end until the poll responds.

use std::collections::{BTreeMap, HashMap, VecDeque};
use std::hash::{BuildHasher, Hash, RandomState};
use std::sync::{Mutex, MutexGuard, PoisonError};

use queen_record::ids::Tenant;
use tokio::sync::oneshot;

/// The ends that are remembered for one tenant. Each takes 8 bytes.
const ENDS_MAX: usize = 1024;
const TENANTS_MAX: usize = 256;

#[derive(Debug, Default)]
pub struct Polls {
    /// Its key is secret, so a caller cannot choose names that collide.
    hasher: RandomState,
    state: Mutex<State>,
}

#[derive(Debug, Default)]
struct State {
    /// By the hash of the name and a serial number. Dropping a sender ends its poll.
    waiting: BTreeMap<(u64, u64), oneshot::Sender<()>>,
    serial: u64,
    /// Hashes, oldest first.
    ended: HashMap<Tenant, VecDeque<u64>>,
    /// The keys of `ended`, oldest first.
    tenants: VecDeque<Tenant>,
}

/// A registered poll.
#[derive(Debug)]
pub struct Waiting<'a> {
    polls: &'a Polls,
    key: (u64, u64),
    end: oneshot::Receiver<()>,
}

impl Polls {
    /// Registers a poll, unless it was ended already.
    pub fn begin(&self, tenant: Tenant, name: impl Hash) -> Option<Waiting<'_>> {
        let hash = self.hasher.hash_one((tenant, name));
        let mut state = self.lock();
        if state.ended.get(&tenant).is_some_and(|ended| ended.contains(&hash)) {
            return None;
        }
        state.serial += 1;
        let key = (hash, state.serial);
        let (sender, end) = oneshot::channel();
        state.waiting.insert(key, sender);
        Some(Waiting { polls: self, key, end })
    }

    /// Ends the polls with this name, including those that arrive later.
    pub fn end(&self, tenant: Tenant, name: impl Hash) {
        let hash = self.hasher.hash_one((tenant, name));
        let mut state = self.lock();
        state.waiting.extract_if((hash, 0)..=(hash, u64::MAX), |_, _| true).for_each(drop);
        if !state.ended.contains_key(&tenant) {
            if state.tenants.len() == TENANTS_MAX
                && let Some(oldest) = state.tenants.pop_front()
            {
                state.ended.remove(&oldest);
            }
            state.tenants.push_back(tenant);
        }
        let ended = state.ended.entry(tenant).or_default();
        if !ended.contains(&hash) {
            if ended.len() == ENDS_MAX {
                ended.pop_front();
            }
            ended.push_back(hash);
        }
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Waiting<'_> {
    /// The output of `work`, unless the poll has ended before that is ready.
    pub async fn unless_ended<T>(mut self, work: impl Future<Output = T>) -> Option<T> {
        let output = tokio::select! {
            biased;
            output = work => output,
            _ = &mut self.end => return None,
        };
        (self.end.try_recv() == Err(oneshot::error::TryRecvError::Empty)).then_some(output)
    }

    pub async fn ended(mut self) {
        let (Ok(()) | Err(_)) = (&mut self.end).await;
    }
}

impl Drop for Waiting<'_> {
    fn drop(&mut self) {
        self.polls.lock().waiting.remove(&self.key);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn tenant(number: usize) -> Tenant {
        Tenant(queen_record::ids::Uuid((number as u128).to_le_bytes()))
    }

    #[test]
    fn ends_are_separate_and_bounded_for_each_tenant() {
        let polls = Polls::default();
        polls.end(tenant(0), "a");
        assert!(polls.begin(tenant(1), "a").is_some());
        (0..2 * ENDS_MAX).for_each(|name| polls.end(tenant(1), name));
        assert!(polls.begin(tenant(0), "a").is_none());
        assert_eq!(polls.lock().ended[&tenant(1)].len(), ENDS_MAX);
        (0..2 * TENANTS_MAX).for_each(|number| polls.end(tenant(number), "b"));
        assert_eq!(polls.lock().ended.len(), TENANTS_MAX);
        assert!(polls.lock().waiting.is_empty());
    }
}

//! Reuses the parts of wide pushes.
//!
//! A part has three small allocations. They are made on an HTTP thread and would be freed on the core thread, which costs the
//! allocator a cache miss for each. The pool is shared by the process, and has no effect on any result.

use std::sync::{Mutex, PoisonError};

use bytes::Bytes;
use queen_planner_ingest::push::PushPart;

/// Shorter lists are not worth the lock.
const PARTS_MIN: usize = 8;
/// These bound the pool at 1 MiB with short names, and 5 MiB with the longest.
const PARTS_MAX: usize = 4096;
const ITEMS_MAX: usize = 2;

static POOL: Pool = Pool(Mutex::new(Vec::new()));

/// Up to `count` used parts without items or frames. The caller must overwrite their other fields.
pub fn take_spare_parts(count: usize) -> Vec<PushPart> {
    POOL.take(count)
}

pub(crate) fn recycle(parts: Vec<PushPart>) {
    POOL.put(parts);
}

struct Pool(Mutex<Vec<Vec<PushPart>>>);

impl Pool {
    fn take(&self, count: usize) -> Vec<PushPart> {
        if count < PARTS_MIN {
            return Vec::new();
        }
        let spare = self.0.lock().unwrap_or_else(PoisonError::into_inner).pop();
        let mut parts = spare.unwrap_or_default();
        parts.truncate(count);
        parts
    }

    fn put(&self, mut parts: Vec<PushPart>) {
        if parts.len() < PARTS_MIN {
            return;
        }
        for part in &mut parts {
            (part.frames, part.packed) = (Bytes::new(), None);
            (part.jobs, part.packed_runs) = (Vec::new(), Vec::new());
            part.items.clear();
            part.items.shrink_to(ITEMS_MAX);
        }
        let mut lists = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if lists.iter().map(Vec::capacity).sum::<usize>() + parts.capacity() <= PARTS_MAX {
            lists.push(parts);
        }
    }
}

#[cfg(test)]
mod tests {
    use queen_planner_ingest::push::{IdsOf, PushPartItem};
    use queen_record::hash::tx_hash;
    use queen_record::ids::{Tenant, Uuid};

    use super::*;

    #[test]
    fn the_pool_is_bounded_and_holds_no_messages() {
        let (hash, id) = (tx_hash("t"), Uuid([1; 16]));
        let frames = Bytes::from(vec![7; 100]);
        let part = PushPart {
            tenant: Tenant::DEFAULT,
            queue: "q".to_owned(),
            partition: "p".to_owned(),
            items: vec![PushPartItem { hash, id, end: 1, own_text: false, leader: None }; 9],
            frames: frames.clone(),
            packed: Some(frames.clone()),
            packed_runs: Vec::new(),
            ids: IdsOf::Node,
            jobs: Vec::new(),
            traits: queen_model::PartitionTraits::default(),
        };
        let pool = Pool(Mutex::default());
        for parts in vec![vec![part; PARTS_MAX / 2]; 3] {
            pool.put(parts);
        }
        assert!(frames.is_unique());
        let taken = [1, 10, PARTS_MAX, 10].map(|count| pool.take(count));
        assert_eq!(taken.each_ref().map(Vec::len), [0, 10, PARTS_MAX / 2, 0]);
        for part in taken.iter().flatten() {
            assert!(part.items.is_empty() && part.items.capacity() <= ITEMS_MAX);
        }
    }
}

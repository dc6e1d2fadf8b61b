//! Keeps the last count of a large queue's keys, so that a page does not wait for a walk.
//!
//! A read of an older count starts the next walk in the background. A count that nobody replaces is
//! dropped.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use queen_api::{CallError, KeyQuery};
use queen_model::DeliveryLimits;
use queen_state::QueueNumber;

use super::count::{KeyCount, count};
use crate::Views;
use crate::walk::Target;

/// A count is replaced after this long, and after so many times its own duration.
const FRESH_US: i64 = 5_000_000;
const REST_FACTOR: i64 = 10;
const KEPT: Duration = Duration::from_mins(1);

#[derive(Default)]
pub(crate) struct KeyCache {
    /// Each count, and whether its successor is being made.
    counts: Mutex<BTreeMap<QueueNumber, (Arc<KeyCount>, bool)>>,
    /// Held during a walk, so that readers who wait together cause one.
    walking: Mutex<()>,
}

/// The count of all partitions and groups of a queue.
pub(super) fn recent(
    views: &Arc<Views>,
    target: &Target,
    limits: &DeliveryLimits,
) -> Result<Arc<KeyCount>, CallError> {
    let _fatal = queen_api::panic::fatal();
    if let Some(count) = known(views, target, limits) {
        return Ok(count);
    }
    let _turn = views.keys.walking.lock();
    known(views, target, limits).map_or_else(|| replace(views, target, limits), Ok)
}

fn known(views: &Arc<Views>, target: &Target, limits: &DeliveryLimits) -> Option<Arc<KeyCount>> {
    let mut counts = views.keys.counts.lock();
    let (count, is_replaced) =
        counts.get_mut(&target.number()).filter(|(it, _)| it.separator == limits.separator)?;
    let rest_us = FRESH_US.max(REST_FACTOR * (count.ended.0 - count.started.0));
    // A count from the future was made before the clock was corrected.
    if (views.clock.now().0 - count.ended.0).abs() >= rest_us
        && !std::mem::replace(is_replaced, true)
    {
        let (views, target, limits) = (views.clone(), target.clone(), limits.clone());
        tokio::task::spawn_blocking(move || {
            let _turn = views.keys.walking.lock();
            if replace(&views, &target, &limits).is_err() {
                // The next reader walks itself, and gets the error.
                views.keys.counts.lock().remove(&target.number());
            }
        });
    }
    Some(count.clone())
}

fn replace(
    views: &Arc<Views>,
    target: &Target,
    limits: &DeliveryLimits,
) -> Result<Arc<KeyCount>, CallError> {
    let count = Arc::new(count(views, target, limits, &KeyQuery::default())?);
    let number = target.number();
    let earlier = views.keys.counts.lock().insert(number, (count.clone(), false));
    drop(earlier);
    let (node, started) = (Arc::downgrade(views), count.started);
    tokio::spawn(async move {
        tokio::time::sleep(KEPT).await;
        let Some(views) = node.upgrade() else { return };
        let mut counts = views.keys.counts.lock();
        let is_own = counts.get(&number).is_some_and(|(count, _)| count.started == started);
        let expired = is_own.then(|| counts.remove(&number));
        // Freeing many keys takes too long for a thread that serves requests.
        tokio::task::spawn_blocking(move || drop(expired));
    });
    Ok(count)
}

//! A node that has grown large, or short of memory, goes on serving what it has.

use queen_broker::api::prelude::*;
use queen_broker::api::{AckStatus, MemoryPressure};

use crate::support::{Rig, ids, pop};

#[tokio::test]
async fn under_memory_pressure_existing_groups_drain_and_a_further_one_is_refused() {
    let rig = Rig::new();
    rig.push("q", "p", &["a"]).await;
    rig.push("q", "other", &["b"]).await;
    rig.push("unread", "p", &["c"]).await;
    assert_eq!(ids(&rig.pop("q", "old", 1).await).len(), 1);
    rig.set_pressure(MemoryPressure::Hard);
    assert_eq!(ids(&rig.pop("q", "old", 1).await).len(), 1);
    assert_eq!(ids(&rig.pop("unread", "first", 1).await), ["c"]);
    assert!(rig.api().pop(pop("q", "new", 1)).await.is_err());
    rig.set_pressure(MemoryPressure::Soft);
    assert_eq!(ids(&rig.pop("q", "new", 1).await).len(), 1);
}

#[tokio::test]
async fn a_lag_report_that_cannot_be_made_is_replaced_by_the_last_with_its_age() {
    let mut rig = Rig::new();
    let mut number = 0;
    let indexes = |rig: &Rig| {
        let files = rig.disk.files().into_iter();
        files
            .filter(|(path, _)| path.extension().is_some_and(|it| it == "qidx"))
            .collect::<Vec<_>>()
    };
    while number < 3 || indexes(&rig).len() < 2 {
        rig.push("q", "p", &[&format!("{number:0>200}")]).await;
        number += 1;
    }
    // The first report would look up the time of any message behind the lease.
    let popped = rig.pop("q", "g", 1000).await;
    rig.restart();
    let before = rig.api().lag_report().await.unwrap();
    // The time of the second message is only in an index.
    rig.ack("g", &popped, &[(&ids(&popped)[0], AckStatus::Completed)]).await;
    for (path, len) in indexes(&rig) {
        rig.disk.set_unreadable(&path, 0..len);
    }
    rig.advance_seconds(1000);
    let after = rig.api().lag_report().await.unwrap();
    let (before_group, group) = (&before.groups[0].1, &after.groups[0].1);
    assert_eq!(group.lag, number);
    assert!(after.age_seconds.abs_diff(1000) <= 1, "{}", after.age_seconds);
    assert_eq!(group.lag_seconds, before_group.lag_seconds + after.age_seconds);
}

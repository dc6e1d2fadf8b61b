//! The byte limit of job events.

use std::time::Duration;

use queen_broker::api::prelude::*;
use queen_broker::api::usage::HeldBy;
use queen_broker::api::{AckStatus, Pushes, QueueChange, Transaction};
use queen_io::Space;
use queen_model::OptionChanges;
use queen_record::ids::{Tenant, Uuid};

use crate::support::{DEADLINE, REQUEST, Rig, item};

/// Returns the bytes of the events once they meet the condition.
async fn event_bytes(rig: &Rig, condition: impl Fn(u64) -> bool) -> u64 {
    let met = async {
        let mut ticks = tokio::time::interval(Duration::from_millis(10));
        loop {
            ticks.tick().await;
            let parts = rig.api().usage().await.unwrap().queues.into_iter().flat_map(|it| it.parts);
            let events = parts.filter(|part| part.held_by == HeldBy::JobEvents);
            let bytes = events.map(|part| part.disk_bytes).sum();
            if condition(bytes) {
                return bytes;
            }
        }
    };
    tokio::time::timeout(DEADLINE, met).await.unwrap()
}

#[tokio::test]
async fn events_are_gone_before_a_push_is_refused() {
    let mut rig = Rig::new();
    super::fill(&rig.disk, 50);
    rig.restart();
    rig.configure("q", OptionChanges::default().timeline(true).retry_limit(9)).await;
    rig.push("q", "p", &["job"]).await;
    let popped = rig.pop("q", "g", 1).await;
    rig.ack("g", &popped, &[("job", AckStatus::Failed)]).await;
    event_bytes(&rig, |bytes| bytes > 0).await;
    // Pushes are refused above 84 GiB.
    let used = (84 << 30) - (128 << 20);
    rig.disk.set_space(Space { used, available: (100 << 30) - used, files_percent: 0 });
    event_bytes(&rig, |bytes| bytes == 0).await;
    rig.push("q", "p", &["accepted"]).await;
}

#[tokio::test]
async fn a_queue_that_resembles_the_trace_queue_is_an_ordinary_one() {
    let (rig, tenant) = (Rig::new(), Tenant(Uuid([7; 16])));
    let options = OptionChanges::default().retention_enabled(true).dedup_window_seconds(0);
    let change = QueueChange::new(tenant, "traces".to_owned(), options.task(tenant.to_string()));
    rig.api().configure_queue(change, DEADLINE).await.unwrap();
    let items = [item("traces", "e01", None)];
    rig.api()
        .transaction(Transaction::new(tenant, Pushes::Items(&items), REQUEST), DEADLINE)
        .await
        .unwrap();
    let queues = rig.api().usage().await.unwrap().queues;
    assert_eq!(queues.iter().map(|it| &*it.queue).collect::<Vec<_>>(), ["traces"]);
}

//! The service against a fake node, whose core and leader fail as a test tells them to.

mod fake;

use std::sync::Arc;
use std::time::Duration;

use queen_api::{
    CallError, CancelRequest, ImportBatch, NewMessage, Place, PurgeRequest, PushAnswer, PushStatus,
    Pushes, RequestId, Selection,
};
use queen_model::Partitions;
use queen_planner_ingest::limits::REASON_BYTES_MAX;
use queen_record::ids::{Offset, Tenant, Uuid};

use crate::{Erasing, Service};
pub(crate) use fake::ids;
use fake::{Fake, Fault};

const DEADLINE: Duration = Duration::from_secs(3);

/// Pushes one message to each of the partitions `a`, `b` and `a`.
async fn push(service: &Service<Fake>, has_ids: bool) -> Result<Vec<PushAnswer>, CallError> {
    let items = [("a", "1"), ("b", "2"), ("a", "3")].map(|(partition, id)| {
        let transaction_id = has_ids.then_some(id);
        NewMessage { queue: "q", partition, transaction_id, payload: b"1", ..NewMessage::default() }
    });
    let request = RequestId { id: Uuid([7; 16]), asked_before: None };
    service.push(Tenant::DEFAULT, Pushes::Items(&items), request, DEADLINE).await
}

/// What [`push`] returns if it stored the first IDs of its node, and nothing else is stored.
fn stored_once() -> Vec<PushAnswer> {
    let answer =
        |(message_id, at)| PushAnswer { message_id, status: PushStatus::Queued(Offset(at)) };
    ids(3).into_iter().zip([0, 0, 1]).map(answer).collect()
}

/// A leader's node, and the service of its follower.
fn cluster() -> (Arc<Fake>, Service<Fake>) {
    let (leader, service) = Fake::single();
    (leader, Fake::follower_of(service).1)
}

fn purge(is_dry_run: bool, key: Option<&str>) -> PurgeRequest {
    let selection = Selection::new(Tenant::DEFAULT, "q".to_owned(), Partitions::Prefix("a".into()));
    let mut request = PurgeRequest::new(selection, is_dry_run);
    request.idempotency_key = key.map(str::to_owned);
    request
}

#[tokio::test(start_paused = true)]
async fn a_push_is_answered_in_the_order_of_its_items() {
    let (node, service) = Fake::single();
    assert_eq!(push(&service, true).await, Ok(stored_once()));
    assert_eq!(node.commands(), 1);
}

#[tokio::test(start_paused = true)]
async fn a_follower_has_the_leader_plan_its_push() {
    let (leader, service) = Fake::single();
    let (follower, service) = Fake::follower_of(service);
    assert_eq!(push(&service, true).await, Ok(stored_once()));
    assert_eq!((follower.commands(), leader.commands()), (0, 1));
}

#[tokio::test(start_paused = true)]
async fn a_push_that_a_lost_leader_has_stored_is_no_duplicate_of_itself() {
    for (leader, service) in [Fake::single(), cluster()] {
        leader.fail([Fault::LostAfter, Fault::LostBefore, Fault::LostAfter]);
        assert_eq!(push(&service, true).await, Ok(stored_once()));
        assert_eq!((leader.commands(), leader.messages()), (4, 3));
    }
}

#[tokio::test(start_paused = true)]
async fn a_repeated_push_still_reports_the_duplicates_of_another() {
    let (node, service) = Fake::single();
    push(&service, true).await.unwrap();
    node.fail([Fault::LostAfter]);
    let answers = push(&service, true).await.unwrap();
    let statuses: Vec<_> = answers.into_iter().map(|answer| answer.status).collect();
    assert_eq!(statuses, [0, 0, 1].map(|at| PushStatus::Duplicate(Offset(at))));
}

#[tokio::test(start_paused = true)]
async fn a_push_without_transaction_ids_is_not_repeated() {
    for (leader, service) in [Fake::single(), cluster()] {
        leader.fail([Fault::LostAfter]);
        assert_eq!(push(&service, false).await, Err(CallError::Forgotten));
        assert_eq!((leader.commands(), leader.messages()), (1, 3));
    }
}

#[tokio::test(start_paused = true)]
async fn a_push_that_has_reached_no_leader_is_always_repeated() {
    let (leader, service) = Fake::single();
    let (follower, service) = Fake::follower_of(service);
    follower.fail([Fault::Unsent, Fault::Unsent]);
    assert_eq!(push(&service, false).await.unwrap().len(), 3);
    assert_eq!(leader.commands(), 1);
}

#[tokio::test(start_paused = true)]
async fn a_full_leader_refuses_a_push_unless_it_may_be_stored() {
    let (leader, service) = cluster();
    leader.fail([Fault::LostAfterAndFull]);
    assert_eq!(push(&service, true).await, Err(CallError::Forgotten));
    assert_eq!(push(&service, true).await, Err(CallError::StorageFull));
    assert_eq!(leader.commands(), 1);
}

#[tokio::test(start_paused = true)]
async fn without_a_leader_nothing_is_sent() {
    let (node, service) = Fake::single();
    node.set_leader(Place::Nowhere);
    assert_eq!(push(&service, true).await, Err(CallError::NoLeader));
    // An empty state must not be taken for a missing queue.
    assert_eq!(service.purge(purge(false, None), DEADLINE).await.err(), Some(CallError::NoLeader));
    let cancel = CancelRequest::new(Tenant::DEFAULT, "q".into(), "a".into(), "1".into());
    assert_eq!(service.cancel(cancel, DEADLINE).await.err(), Some(CallError::NoLeader));
    let erasure = service.begin_erasure(purge(false, None), DEADLINE).await;
    assert_eq!((erasure.err(), node.commands()), (Some(CallError::NoLeader), 0));
}

#[tokio::test(start_paused = true)]
async fn an_erasure_takes_its_id_from_its_key_or_from_the_node() {
    let (node, service) = Fake::single();
    let begin = async |key| match service.begin_erasure(purge(false, key), DEADLINE).await {
        Ok(Erasing::Begun(id)) => id,
        other => panic!("{other:?}"),
    };
    assert_eq!([begin(None).await, begin(None).await], *ids(2));
    assert_eq!(begin(Some("k")).await, begin(Some("k")).await);
    assert_ne!(begin(Some("k")).await, begin(Some("l")).await);
    let commands = node.commands();
    let counted = service.begin_erasure(purge(true, None), DEADLINE).await;
    assert!(matches!(counted, Ok(Erasing::Counted(_))), "{counted:?}");
    assert_eq!(node.commands(), commands);
}

#[tokio::test(start_paused = true)]
async fn an_imported_dead_letter_has_the_limits_of_a_filed_one() {
    let (node, service) = Fake::single();
    let import = async |field: &str| {
        let mut line = serde_json::json!({
            "type": "deadLetter", "partition": "p", "transactionId": "t", "consumerGroup": "g",
            "payload": 1,
        });
        line[field] = "x".repeat(1 << 20).into();
        let items = vec![serde_json::from_str(&line.to_string()).unwrap()];
        let (queue, positions) = ((Tenant::DEFAULT, "q".to_owned()), Default::default());
        service.import(ImportBatch::new(queue, Uuid([1; 16]), positions, items), DEADLINE).await
    };
    import("error").await.unwrap();
    let refused = import("producerSub").await.unwrap_err().to_string();
    assert!(refused.contains("producerSub is longer than 65535 bytes"), "{refused}");
    let errors: Vec<_> = node.imported_letters().iter().map(|it| it.error.len()).collect();
    assert_eq!(errors, [REASON_BYTES_MAX]);
}

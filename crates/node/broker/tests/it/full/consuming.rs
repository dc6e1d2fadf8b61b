//! Failures, dead letters, commits and locks while pushes are refused.

use queen_broker::api::prelude::*;
use queen_broker::api::{
    Ack, AckStatus, CallError, CursorName, Expiry, GroupAck, JobNote, JobPlace, KvAction, KvOp,
    KvOutcome, KvResult, NoteKind, PopAnswer, Pushes, Transaction, TransactionAnswer, kafka,
};
use queen_io::Space;
use queen_model::{Failure, LOCK_NAMESPACE, OptionChanges};
use queen_record::ids::Offset;

use super::{fill, looked};
use crate::support::{DEADLINE, REQUEST, Rig, T, ids, item, text};

/// The percent in use at which pushes are refused, and consumers have room or have none.
const OVER_LIMIT: u64 = 86;
const NO_ROOM: u64 = 90;

async fn restart_at(rig: &mut Rig, percent: u64) {
    fill(&rig.disk, percent);
    rig.restart();
    looked(rig, percent >= OVER_LIMIT).await;
}

async fn with_job(options: OptionChanges, percent: u64) -> Rig {
    let mut rig = Rig::new();
    rig.configure("q", options).await;
    rig.push("q", "p", &["job"]).await;
    restart_at(&mut rig, percent).await;
    rig
}

/// Returns whether the job became a dead letter.
async fn run(rig: &Rig, status: AckStatus) -> bool {
    let popped = rig.pop("q", "g", 1).await;
    assert_eq!(ids(&popped), ["job"]);
    rig.ack("g", &popped, &[("job", status)]).await[0].result.clone().unwrap().dead_lettered
}

fn last_failure(rig: &Rig) -> Option<Failure> {
    rig.api().cursor_status(&CursorName::new(T, "q", "p", "g"))?.failure
}

async fn pass_backoff(rig: &Rig) {
    assert!(ids(&rig.pop("q", "g", 1).await).is_empty(), "it is retried at once");
    rig.advance_seconds(31);
}

#[tokio::test]
async fn a_failure_keeps_its_backoff_and_its_count() {
    let rig = with_job(OptionChanges::default().retry_limit(2).retry_delay(5000), OVER_LIMIT).await;
    for _ in 0..2 {
        assert!(!run(&rig, AckStatus::Failed).await);
        assert!(!last_failure(&rig).unwrap().waits_for_disk);
        pass_backoff(&rig).await;
    }
    assert!(run(&rig, AckStatus::Failed).await);
}

#[tokio::test]
async fn without_room_for_its_dead_letter_a_job_is_retried_beyond_both_limits() {
    for status in [AckStatus::Failed, AckStatus::DeadLetter] {
        let mut rig =
            with_job(OptionChanges::default().retry_limit(0).max_deliveries(2), NO_ROOM).await;
        for _ in 0..4 {
            assert!(!run(&rig, status).await);
            restart_at(&mut rig, NO_ROOM).await;
            assert!(last_failure(&rig).unwrap().waits_for_disk);
            pass_backoff(&rig).await;
        }
        restart_at(&mut rig, 50).await;
        assert!(run(&rig, status).await);
    }
}

#[tokio::test]
async fn no_job_is_dropped_while_pushes_are_refused() {
    let options = OptionChanges::default().dead_letter_queue(false).dlq_after_max_retries(false);
    let rig = with_job(options.max_deliveries(1), OVER_LIMIT).await;
    run(&rig, AckStatus::Retry).await;
    let is_recorded = async {
        while !last_failure(&rig).is_some_and(|failure| failure.waits_for_disk) {
            rig.settle().await;
        }
    };
    tokio::time::timeout(DEADLINE, is_recorded).await.unwrap();
    for status in [AckStatus::Failed, AckStatus::Completed] {
        pass_backoff(&rig).await;
        run(&rig, status).await;
    }
}

#[tokio::test]
async fn dead_letters_are_admitted_by_their_stored_size() {
    let mut rig = Rig::new();
    let payload = "7".repeat(1 << 20);
    for partition in ["a", "b"] {
        rig.push_payloads("q", partition, &[("job", &payload)]).await;
    }
    // Pushes are accepted, and one of the two dead letters fits.
    rig.disk.set_space(Space { used: 83 << 20, available: 17 << 20, files_percent: 0 });
    rig.restart();
    let popped = [rig.pop("q", "g", 1).await, rig.pop("q", "g", 1).await];
    assert_eq!(commit(&rig, &popped, AckStatus::DeadLetter, None).await, Ok(()));
    assert_eq!(rig.api().dead_letter_counts(), [(T, "q".to_owned(), 1)]);
}

async fn commit(
    rig: &Rig,
    popped: &[PopAnswer],
    status: AckStatus,
    follow_up: Option<&str>,
) -> Result<(), CallError> {
    let mut message = item("out", "p", None);
    message.payload = follow_up.unwrap_or_default().as_bytes();
    let pushes = Vec::from_iter(follow_up.map(|_| message));
    let mut request = Transaction::new(T, Pushes::Items(&pushes), REQUEST);
    for popped in popped {
        let claim = &popped.claims[0];
        for message in &claim.messages {
            let lease = popped.lease.map(|lease| lease.to_string());
            let ack =
                Ack::new(text(&message.transaction_id), Some(claim.partition_id), lease, status);
            request.acks.push(GroupAck::new("g".to_owned(), ack));
        }
    }
    let answer = rig.api().transaction(request, DEADLINE).await?;
    assert!(matches!(answer, TransactionAnswer::Committed { .. }), "{answer:?}");
    Ok(())
}

#[tokio::test]
async fn a_commit_may_write_as_much_as_it_acknowledges() {
    use AckStatus::{Completed, DeadLetter, Failed};
    let mut rig = Rig::new();
    rig.push_payloads("q", "p", &[("a", "111"), ("b", "22"), ("later", "3333333")]).await;
    let popped = [rig.pop("q", "g", 2).await];
    let refused = Err(CallError::StorageFull);
    let status = |rig: &Rig| rig.api().cursor_status(&CursorName::new(T, "q", "p", "g")).unwrap();
    restart_at(&mut rig, NO_ROOM).await;
    assert_eq!(commit(&rig, &popped, Completed, Some("1")).await, refused);
    assert!(status(&rig).is_allowance_used);
    // Commits have room here, and dead letters have none.
    restart_at(&mut rig, 88).await;
    assert!(!status(&rig).is_allowance_used);
    assert_eq!(commit(&rig, &[], Completed, Some("1")).await, refused);
    assert_eq!(commit(&rig, &popped, Failed, Some("1")).await, refused);
    assert_eq!(commit(&rig, &popped, DeadLetter, Some("1")).await, refused);
    assert_eq!(commit(&rig, &popped, Completed, Some("123456")).await, refused);
    assert_eq!(commit(&rig, &popped, Completed, Some("12345")).await, Ok(()));
    assert_eq!(ids(&rig.pop("out", "g", 9).await).len(), 1);
}

#[tokio::test]
async fn a_checkpoint_may_write_as_much_as_the_commit_of_its_job() {
    let mut rig = Rig::new();
    rig.push_payloads("q", "p", &[("export", "111"), ("later", "3333333")]).await;
    let lease = rig.pop("q", "g", 2).await.lease.unwrap();
    let store = async |rig: &Rig, kind, page: &str| {
        let mut message = item("out", "p", None);
        message.payload = page.as_bytes();
        let pushes = [message];
        let mut request = Transaction::new(T, Pushes::Items(&pushes), REQUEST);
        let place = JobPlace {
            queue: "q".into(),
            partition: "p".into(),
            group: "g".into(),
            offset: Offset(0),
        };
        let value = r#"{"page": 12345}"#.into();
        request.job = Some(Box::new(JobNote { place, lease, kind, value, is_encrypted: false }));
        let answer = rig.api().transaction(request, DEADLINE).await?;
        assert!(matches!(answer, TransactionAnswer::Committed { .. }), "{answer:?}");
        Ok(())
    };
    let refused = Err(CallError::StorageFull);
    restart_at(&mut rig, NO_ROOM).await;
    assert_eq!(store(&rig, NoteKind::Checkpoint, "1").await, refused);
    restart_at(&mut rig, OVER_LIMIT).await;
    assert_eq!(store(&rig, NoteKind::Progress, "1").await, refused);
    assert_eq!(store(&rig, NoteKind::Checkpoint, "1234").await, refused);
    assert_eq!(store(&rig, NoteKind::Checkpoint, "123").await, Ok(()));
    assert_eq!(ids(&rig.pop("out", "g", 9).await).len(), 1);
}

#[tokio::test]
async fn a_held_lock_is_renewed_and_a_new_one_is_refused() {
    let write = async |rig: &Rig, key: &str, token: u64| {
        let action = KvAction::Put {
            key: key.to_owned(),
            value: "{}".into(),
            expires: Expiry::After(600),
            expect: Some(token),
        };
        let op = KvOp { namespace: LOCK_NAMESPACE.to_owned(), action, is_required: true };
        match rig.api().kv(T, vec![op], REQUEST, DEADLINE).await? {
            KvOutcome::Done(results) if let [KvResult::Judged { version, .. }] = results[..] => {
                Ok(version)
            }
            other => panic!("{other:?}"),
        }
    };
    let mut rig = Rig::new();
    let token = write(&rig, "held#0", 0).await.unwrap();
    restart_at(&mut rig, OVER_LIMIT).await;
    assert_eq!(write(&rig, "new#0", 0).await, Err(CallError::StorageFull));
    let token = write(&rig, "held#0", token).await.unwrap();
    restart_at(&mut rig, NO_ROOM).await;
    assert_eq!(write(&rig, "held#0", token).await, Err(CallError::StorageFull));
}

#[tokio::test]
async fn a_kafka_group_can_hold_retention_back() {
    let rig = with_job(OptionChanges::default(), OVER_LIMIT).await;
    for (key, is_stored) in [(kafka::hold_key("q", "g"), true), (kafka::topic_key("q"), false)] {
        let action =
            KvAction::Put { key, value: "{}".into(), expires: Expiry::Never, expect: None };
        let op = KvOp { namespace: kafka::NAMESPACE.to_owned(), action, is_required: true };
        assert_eq!(rig.api().kv(T, vec![op], REQUEST, DEADLINE).await.is_ok(), is_stored);
    }
}

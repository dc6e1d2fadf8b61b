//! Transactions: all of it or nothing, whatever guard fails.

use queen_broker::api::prelude::*;
use queen_broker::api::{
    Ack, AckStatus, Expiry, GroupAck, KvAction, KvLost, KvOp, KvOutcome, KvResult, NewMessage,
    Number, PopAnswer, PositionSet, PushStatus, Pushes, QUEUE_MODE, RefusalKind, Transaction,
    TransactionAnswer,
};
use queen_model::OptionChanges;
use queen_record::ids::Offset;

use crate::support::{DEADLINE, REQUEST, Rig, T, ids, item, text};

/// A transaction under construction.
#[derive(Default)]
struct Parts {
    acks: Vec<GroupAck>,
    pushes: Vec<(&'static str, &'static str, String)>,
    positions: Vec<PositionSet>,
    keys: Vec<KvOp>,
}

impl Parts {
    /// Acknowledges the first `count` messages of the answer's first claim.
    fn ack(mut self, group: &str, answer: &PopAnswer, count: usize, status: AckStatus) -> Self {
        let claim = &answer.claims[0];
        for message in &claim.messages[..count] {
            let item = Ack::new(
                text(&message.transaction_id),
                Some(claim.partition_id),
                answer.lease.map(|lease| lease.to_string()),
                status,
            );
            self.acks.push(GroupAck::new(group.to_owned(), item));
        }
        self
    }

    fn push(mut self, queue: &'static str, partition: &'static str, id: &str) -> Self {
        self.pushes.push((queue, partition, id.to_owned()));
        self
    }

    fn position(mut self, queue: &str, partition: &str, offset: Option<u64>) -> Self {
        self.positions.push(PositionSet {
            queue: queue.to_owned(),
            partition: partition.to_owned(),
            group: "g".to_owned(),
            offset: offset.map(Offset),
            note: Some("noted".to_owned()),
            subscribe: None,
        });
        self
    }

    fn key(mut self, action: KvAction) -> Self {
        self.keys.push(KvOp { namespace: "n".to_owned(), action, is_required: true });
        self
    }

    async fn run(self, rig: &Rig) -> TransactionAnswer {
        let items: Vec<NewMessage<'_>> = self
            .pushes
            .iter()
            .map(|(queue, partition, id)| item(queue, partition, Some(id)))
            .collect();
        let mut transaction = Transaction::new(T, Pushes::Items(&items), REQUEST);
        transaction.acks = self.acks;
        transaction.positions = self.positions;
        transaction.kv = self.keys;
        rig.api().transaction(transaction, DEADLINE).await.unwrap()
    }
}

fn refused(answer: &TransactionAnswer) -> RefusalKind {
    match answer {
        TransactionAnswer::RolledBack(rollback) => {
            assert!(rollback.error.contains("rolled back"), "{rollback:?}");
            rollback.reason
        }
        other => panic!("{other:?}"),
    }
}

fn statuses(answer: &TransactionAnswer) -> Vec<PushStatus> {
    match answer {
        TransactionAnswer::Committed { pushes, .. } => {
            pushes.iter().map(|push| push.status.clone()).collect()
        }
        other => panic!("{other:?}"),
    }
}

#[tokio::test]
async fn acks_and_pushes_to_many_queues_happen_together() {
    let rig = Rig::new();
    rig.push("in", "a", &["1", "2", "3"]).await;
    let taken = rig.pop("in", "g", 3).await;
    let answer = Parts::default()
        .ack("g", &taken, 3, AckStatus::Completed)
        .push("out", "x", "o1")
        .push("other", "y", "o2")
        .push("out", "x", "o3")
        .push("out", "x", "o1")
        .run(&rig)
        .await;
    let (queued, again) = (PushStatus::Queued, PushStatus::Duplicate(Offset(0)));
    let first = queued(Offset(0));
    assert_eq!(statuses(&answer), [first.clone(), first, queued(Offset(1)), again]);
    assert!(ids(&rig.pop("in", "g", 3).await).is_empty());
    assert_eq!(ids(&rig.pop("out", "g", 10).await), ["o1", "o3"]);
    assert_eq!(ids(&rig.pop("other", "g", 10).await), ["o2"]);
}

#[tokio::test]
async fn a_refused_ack_leaves_nothing_and_the_leases_run_on() {
    let rig = Rig::new();
    rig.push("in", "a", &["1", "2"]).await;
    rig.push("in", "b", &["3"]).await;
    let a = rig.pop("in", "g", 2).await;
    let b = rig.pop("in", "g", 1).await;
    let bundle = || {
        Parts::default()
            .ack("g", &a, 2, AckStatus::Completed)
            .ack("g", &b, 1, AckStatus::Completed)
            .push("out", "x", "o1")
    };
    let mut stale = bundle();
    stale.acks[2].item.lease = a.lease.map(|lease| lease.to_string());
    assert_eq!(refused(&stale.run(&rig).await), RefusalKind::RejectedAck);
    let mut unknown = bundle();
    unknown.acks[2].item.transaction_id = "never".to_owned();
    assert_eq!(refused(&unknown.run(&rig).await), RefusalKind::RejectedAck);
    assert!(ids(&rig.pop("out", QUEUE_MODE, 1).await).is_empty());
    assert_eq!(statuses(&bundle().run(&rig).await), [PushStatus::Queued(Offset(0))]);
    // Sent again it is another transaction, and its leases are gone.
    assert_eq!(refused(&bundle().run(&rig).await), RefusalKind::RejectedAck);
}

#[tokio::test]
async fn a_stored_id_rolls_back_also_when_only_the_log_knows_it() {
    let mut rig = Rig::new();
    rig.push("out", "x", &["o1"]).await;
    rig.push("in", "a", &["1"]).await;
    rig.restart();
    let taken = rig.pop("in", "g", 1).await;
    let bundle = Parts::default().ack("g", &taken, 1, AckStatus::Completed).push("out", "x", "o1");
    assert_eq!(refused(&bundle.run(&rig).await), RefusalKind::Duplicate);
    let only_acks = Parts::default().ack("g", &taken, 1, AckStatus::Completed);
    assert!(statuses(&only_acks.run(&rig).await).is_empty());
}

/// Though the log is asked about the acks once more when all is known of the push.
#[tokio::test]
async fn what_is_wrong_with_an_ack_is_said_before_what_is_wrong_with_a_push() {
    let rig = Rig::new();
    rig.push("out", "p", &["stored"]).await;
    rig.push("q", "p", &["1", "2"]).await;
    let taken = rig.pop("q", "g", 2).await;
    let mut bundle = Parts::default().ack("g", &taken, 2, AckStatus::DeadLetter);
    bundle.acks[1].item.transaction_id = "unknown".to_owned();
    let answer = bundle.push("out", "p", "stored").run(&rig).await;
    assert_eq!(refused(&answer), RefusalKind::RejectedAck, "{answer:?}");
}

#[tokio::test]
async fn acks_of_one_lease_are_one_decision_and_later_ones_see_earlier_ones() {
    let rig = Rig::new();
    rig.configure("in", OptionChanges::default().retry_limit(0)).await;
    rig.push("in", "a", &["1", "2", "3", "4"]).await;
    let taken = rig.pop("in", "g", 4).await;
    let mut bundle = Parts::default().ack("g", &taken, 3, AckStatus::Completed);
    bundle.acks[1].item.status = AckStatus::Failed;
    let TransactionAnswer::Committed { acks, .. } = bundle.run(&rig).await else { panic!() };
    let dead: Vec<bool> = acks.iter().map(|ack| ack.dead_lettered).collect();
    assert_eq!(dead, [false, true, false]);
    assert_eq!(ids(&rig.pop("in", "g", 4).await), ["4"]);
    // Unfenced acks of the same cursor after a fenced one stand on what it left.
    rig.push("in", "b", &["5", "6"]).await;
    let taken = rig.pop("in", "h", 1).await;
    let pinned = rig.pop("in", "h", 1).await;
    assert_eq!((ids(&taken).len(), ids(&pinned).len()), (1, 1));
    let mut bundle = Parts::default().ack("h", &pinned, 1, AckStatus::Completed);
    let mut second = bundle.acks[0].clone();
    second.item.lease = None;
    bundle.acks.push(second);
    // The first call commits it; for the second it is at the cursor: a completed there is a no-op, which holds.
    assert!(matches!(bundle.run(&rig).await, TransactionAnswer::Committed { .. }));
}

/// More than are read at once.
#[tokio::test]
async fn messages_of_many_partitions_are_given_up_together() {
    let rig = Rig::new();
    let mut bundle = Parts::default();
    for n in 0..30 {
        rig.push("in", &format!("p{n}"), &["1", "2"]).await;
        bundle = bundle.ack("g", &rig.pop("in", "g", 2).await, 2, AckStatus::DeadLetter);
    }
    let TransactionAnswer::Committed { acks, .. } = bundle.run(&rig).await else { panic!() };
    assert_eq!(acks.iter().filter(|ack| ack.dead_lettered).count(), 60);
    assert!(ids(&rig.pop("in", "g", 9).await).is_empty());
}

#[tokio::test]
async fn positions_move_forget_and_are_refused() {
    let rig = Rig::new();
    rig.push("q", "a", &["1", "2", "3"]).await;
    let bundle = Parts::default().position("none", "a", Some(0));
    assert_eq!(refused(&bundle.run(&rig).await), RefusalKind::QueueNotFound);
    let bundle = Parts::default().position("q", "a", Some(4)).push("q", "a", "x");
    let TransactionAnswer::Committed { .. } = bundle.run(&rig).await else { panic!() };
    assert!(ids(&rig.pop("q", "g", 9).await).is_empty());
    let bundle = Parts::default().position("q", "a", Some(9));
    assert_eq!(refused(&bundle.run(&rig).await), RefusalKind::BadRequest);
    assert!(statuses(&Parts::default().position("q", "a", Some(1)).run(&rig).await).is_empty());
    let taken = rig.pop("q", "g", 9).await;
    assert_eq!(ids(&taken), ["2", "3", "x"]);
    // A position ends the lease that is there.
    assert!(statuses(&Parts::default().position("q", "a", Some(2)).run(&rig).await).is_empty());
    let stale = Parts::default().ack("g", &taken, 1, AckStatus::Completed);
    assert_eq!(refused(&stale.run(&rig).await), RefusalKind::RejectedAck);
    assert!(statuses(&Parts::default().position("q", "a", None).run(&rig).await).is_empty());
    assert_eq!(ids(&rig.pop("q", "g", 9).await), ["1", "2", "3", "x"]);
    // One in a partition that nobody wrote to makes it.
    let made = Parts::default().position("q", "new", Some(0)).position("q", "new", None);
    assert!(statuses(&made.run(&rig).await).is_empty());
    rig.push("q", "new", &["n"]).await;
    assert_eq!(ids(&rig.pop("q", "g", 9).await), ["n"]);
}

/// Nobody waits for as long as a partition was there without one.
#[tokio::test]
async fn a_partition_made_by_a_position_is_as_old_as_its_first_message() {
    let mut rig = Rig::new();
    rig.configure("q", OptionChanges::default()).await;
    assert!(statuses(&Parts::default().position("q", "p", Some(0)).run(&rig).await).is_empty());
    rig.advance_seconds(600);
    rig.push("q", "p", &["1"]).await;
    rig.push("q", "p", &["2"]).await;
    rig.advance_seconds(5);
    for _ in 0..2 {
        let groups = rig.api().groups(T).await.unwrap();
        assert_eq!((groups[0].lag, groups[0].lag_seconds), (2, 5));
        rig.restart();
    }
}

#[tokio::test]
async fn a_transaction_survives_a_restart_whole() {
    let mut rig = Rig::new();
    rig.push("in", "a", &["1"]).await;
    let taken = rig.pop("in", "g", 1).await;
    let bundle = Parts::default()
        .ack("g", &taken, 1, AckStatus::Completed)
        .push("out", "x", "o1")
        .position("in", "b", Some(0));
    assert_eq!(statuses(&bundle.run(&rig).await).len(), 1);
    rig.restart();
    assert!(ids(&rig.pop("in", "g", 1).await).is_empty());
    assert_eq!(ids(&rig.pop("out", "g", 1).await), ["o1"]);
}

fn once() -> KvAction {
    let (key, value, expires) = ("done-1".to_owned(), "true".into(), Expiry::After(60));
    KvAction::Put { key, value, expires, expect: Some(0) }
}

fn count() -> KvAction {
    let (delta, expires) = (Number::parse("1").unwrap(), Expiry::Never);
    KvAction::Incr { key: "count".to_owned(), delta, min: None, max: None, expires }
}

#[tokio::test]
async fn keys_share_the_fate_of_everything_else() {
    let mut rig = Rig::new();
    rig.push("in", "a", &["1"]).await;
    let taken = rig.pop("in", "g", 1).await;
    let step = || Parts::default().key(once()).key(count()).push("out", "x", "o1");
    let mut stale = step().ack("g", &taken, 1, AckStatus::Completed);
    stale.acks[0].item.lease = None;
    stale.acks[0].item.transaction_id = "never".to_owned();
    assert_eq!(refused(&stale.run(&rig).await), RefusalKind::RejectedAck);
    let first = step().ack("g", &taken, 1, AckStatus::Completed).run(&rig).await;
    let TransactionAnswer::Committed { kv, .. } = first else { panic!("{first:?}") };
    assert!(
        matches!(&kv[1], KvResult::Judged { done: Ok(()), value: Some(one), .. } if one == "1")
    );
    rig.restart();
    // The gate is closed: neither the count nor the push of a second step happens.
    let again = Parts::default().key(count()).push("out", "x", "o2").key(once()).run(&rig).await;
    let TransactionAnswer::KeyRefused(refused) = again else { panic!("{again:?}") };
    assert_eq!(
        (refused.at, refused.lost, refused.value.as_deref()),
        (1, KvLost::Exists, Some(&b"true"[..]))
    );
    assert_eq!(ids(&rig.pop("out", "g", 10).await), ["o1"]);
    let action = KvAction::Get { key: "count".to_owned() };
    let get = KvOp { namespace: "n".to_owned(), action, is_required: false };
    let read = rig.api().kv(T, vec![get], REQUEST, DEADLINE).await.unwrap();
    let KvOutcome::Done(results) = read else { panic!("{read:?}") };
    let KvResult::Got(Some(row)) = &results[0] else { panic!("{results:?}") };
    assert_eq!(row.value.as_deref(), Some(&b"1"[..]));
}

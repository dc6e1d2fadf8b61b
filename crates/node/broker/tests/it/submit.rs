//! Several operations in one call.

use queen_broker::api::prelude::*;
use queen_broker::api::{
    Ack, AckStatus, Acks, CallError, Link, NewMessage, Operation, PopAnswer, PopRequest, Pushes,
    Transaction, TransactionAnswer, Write, Written,
};
use queen_record::ids::Offset;

use crate::support::{DEADLINE, REQUEST, Rig, T, ids, item, pop};

fn next_pop(queue: &str) -> PopRequest {
    PopRequest { follows_write: true, ..pop(queue, "g", 1) }
}

/// Completes the message of a pop, and pops the next one of its queue.
fn ack_and_pop(queue: &str, popped: &PopAnswer) -> Operation<'static> {
    let lease = popped.lease.map(|lease| lease.to_string());
    let partition = Some(popped.claims[0].partition_id);
    let ack = Ack::new(ids(popped).remove(0), partition, lease, AckStatus::Completed);
    Operation {
        write: Some(Write::Ack(Acks::new(T, "g".to_owned(), vec![ack]))),
        pop: Some(next_pop(queue)),
    }
}

fn commit<'a>(items: &'a [NewMessage<'a>]) -> Write<'a> {
    Write::Transaction(Box::new(Transaction::new(T, Pushes::Items(items), REQUEST)))
}

/// A round counts its entries after it has responded, so this waits for a later round that writes nothing.
async fn applied_entries(rig: &Rig) -> u64 {
    assert!(!rig.delete_queue("absent").await.unwrap());
    rig.api().health().applied
}

#[tokio::test]
async fn the_acks_and_pops_of_several_queues_share_one_entry() {
    let rig = Rig::new();
    let mut operations = Vec::new();
    for queue in ["a", "b", "c"] {
        rig.push(queue, "p", &["1", "2"]).await;
        operations.push(ack_and_pop(queue, &rig.pop(queue, "g", 1).await));
    }
    let api = rig.api();
    let before = applied_entries(&rig).await;
    for submitted in api.submit(operations, DEADLINE).await {
        let written = submitted.write.unwrap().await.unwrap();
        assert!(matches!(&written, Written::Ack(all) if all[0].result.is_ok()), "{written:?}");
        assert_eq!(ids(&submitted.pop.unwrap().await.unwrap()), ["2"]);
    }
    assert_eq!(applied_entries(&rig).await, before + 1);
}

#[tokio::test]
async fn an_operation_that_has_to_wait_is_not_overtaken() {
    let rig = Rig::new();
    rig.push("source", "p", &["linked"]).await;
    // The source of a link is read on another thread.
    let link =
        Link::new(Some(("source".to_owned(), "p".to_owned())), Offset(0), "linked".to_owned());
    let linked = NewMessage { link: Some(&link), ..item("q", "p", Some("linked")) };
    let items = [[item("q", "p", Some("first"))], [linked], [item("q", "p", Some("last"))]];
    let operations = items.iter().map(|items| Operation { write: Some(commit(items)), pop: None });
    let api = rig.api();
    for submitted in api.submit(operations.collect(), DEADLINE).await {
        let written = submitted.write.unwrap().await.unwrap();
        assert!(matches!(written, Written::Transaction(TransactionAnswer::Committed { .. })));
    }
    assert_eq!(ids(&rig.pop("q", "g", 9).await), ["first", "linked", "last"]);
}

#[tokio::test]
async fn a_refused_write_leaves_out_only_its_own_pop() {
    let rig = Rig::new();
    rig.push("a", "p", &["1"]).await;
    rig.push("b", "p", &["1"]).await;
    let name = "x".repeat(100_000);
    let invalid = [item(&name, "p", None)];
    let operations = vec![
        Operation { write: Some(commit(&invalid)), pop: Some(next_pop("a")) },
        Operation { write: None, pop: Some(next_pop("b")) },
    ];
    let api = rig.api();
    let mut submitted = api.submit(operations, DEADLINE).await;
    let (second, first) = (submitted.remove(1), submitted.remove(0));
    assert!(matches!(first.write.unwrap().await, Err(CallError::Refused(_))));
    assert!(first.pop.is_none() && second.write.is_none());
    assert_eq!(ids(&second.pop.unwrap().await.unwrap()), ["1"]);
    assert_eq!(ids(&rig.pop("a", "g", 1).await), ["1"]);
}

#[tokio::test]
async fn a_pop_whose_outcome_is_dropped_gives_its_lease_back() {
    let rig = Rig::new();
    rig.push("q", "p", &["1", "2"]).await;
    let operation = ack_and_pop("q", &rig.pop("q", "g", 1).await);
    let api = rig.api();
    let submitted = api.submit(vec![operation], DEADLINE).await.remove(0);
    submitted.write.unwrap().await.unwrap();
    drop(submitted.pop);
    let again = rig.waiting(pop("q", "g", 1)).await.unwrap();
    assert_eq!((ids(&again), again.claims[0].attempt), (vec!["2".to_owned()], 1));
}

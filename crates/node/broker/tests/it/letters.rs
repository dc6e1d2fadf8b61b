//! Dead letters that are replayed or deleted, and cursors that are moved by hand.

use queen_broker::api::prelude::*;
use queen_broker::api::{
    Ack, AckStatus, DeadLetterQuery, GroupAck, LetterRef, LetterSelect, PartitionRef, PopRequest,
    Pushes, ReplayEnd, ReplayRequest, ReplayTo, SeekTo, Subscribe, Transaction, TransactionAnswer,
};
use queen_model::OptionChanges;
use queen_record::ids::{Micros, PartitionId, Uuid};

use crate::support::{DEADLINE, REQUEST, Rig, T, ids, pop, seek};

/// Pushes a message and gives up on it; returns its partition.
async fn bury(rig: &Rig, queue: &str, id: &str) -> PartitionId {
    rig.push(queue, "p", &[id]).await;
    let taken = rig.pop(queue, "g", 1).await;
    let partition = taken.claims[0].partition_id;
    rig.ack("g", &taken, &[(id, AckStatus::DeadLetter)]).await;
    partition
}

async fn letters(rig: &Rig) -> Vec<(Uuid, String)> {
    let query = DeadLetterQuery { tenant: T, limit: 100, ..DeadLetterQuery::default() };
    let page = rig.api().list_dead_letters(query.into()).await.unwrap();
    page.rows.into_iter().map(|row| (row.id, row.transaction_id)).collect()
}

async fn replay(rig: &Rig, letter: LetterRef, to: ReplayTo) -> Option<ReplayEnd> {
    let request = ReplayRequest::new(T, letter, to);
    rig.api().replay_letter(request, DEADLINE).await.unwrap().map(|replay| replay.end)
}

#[tokio::test]
async fn a_replay_moves_the_letter_and_is_stored_once() {
    let mut rig = Rig::new();
    let partition = bury(&rig, "q", "1").await;
    bury(&rig, "q", "2").await;
    let first = letters(&rig).await[1].0;
    let end = replay(&rig, LetterRef::Id(first), ReplayTo::default()).await;
    assert!(matches!(end, Some(ReplayEnd::Moved(_))), "{end:?}");
    assert_eq!(ids(&rig.pop("q", "g", 9).await), ["1"]);
    assert_eq!(replay(&rig, LetterRef::Id(first), ReplayTo::default()).await, None);
    // By its message, to another place; and after a restart it is gone too.
    let by_message = |id: &str| LetterRef::Message {
        partition: PartitionRef::Number(partition),
        transaction_id: id.to_owned(),
    };
    let to = ReplayTo { queue: Some("other".into()), partition: None };
    let end = replay(&rig, by_message("2"), to).await;
    assert!(matches!(end, Some(ReplayEnd::Moved(_))), "{end:?}");
    assert_eq!(ids(&rig.pop("other", "h", 9).await).len(), 1);
    rig.restart();
    assert!(letters(&rig).await.is_empty());
    assert_eq!(replay(&rig, by_message("1"), ReplayTo::default()).await, None);
}

#[tokio::test]
async fn pages_of_many_letters_follow_each_other() {
    let rig = Rig::new();
    for (queue, count) in [("q", 1500), ("r", 900)] {
        let names: Vec<String> = (0..count).map(|n| format!("{queue}{n}")).collect();
        for names in names.chunks(300) {
            let names: Vec<&str> = names.iter().map(String::as_str).collect();
            rig.push(queue, "p", &names).await;
            let taken = rig.pop(queue, "g", 300).await;
            let dead: Vec<_> = names.iter().map(|name| (*name, AckStatus::DeadLetter)).collect();
            rig.ack("g", &taken, &dead).await;
            rig.advance_seconds(1);
        }
    }
    let api = rig.api();
    let page = async |query: DeadLetterQuery| {
        let page = api.list_dead_letters(query.into()).await.unwrap();
        let rows = page.rows.into_iter().map(|row| (row.failed, row.id, row.queue));
        (rows.collect::<Vec<_>>(), page.total)
    };
    let all_of = |queue: Option<&str>, group: Option<&str>| DeadLetterQuery {
        tenant: T,
        queue: queue.map(str::to_owned),
        group: group.map(str::to_owned),
        limit: 5000,
        ..DeadLetterQuery::default()
    };
    for (query, count) in [
        (all_of(None, None), 2400),
        (all_of(None, Some("g")), 2400),
        (all_of(Some("q"), None), 1500),
        (all_of(Some("r"), Some("g")), 900),
        (all_of(None, Some("other")), 0),
    ] {
        let (all, total) = page(query.clone()).await;
        assert_eq!((all.len(), total), (count, count), "{query:?}");
        assert!(all.is_sorted_by(|a, b| (a.0, a.1) > (b.0, b.1)), "newest first, none twice");
        let mut pages = Vec::new();
        for offset in (0..3000).step_by(700) {
            let (rows, total) = page(DeadLetterQuery { offset, limit: 700, ..query.clone() }).await;
            assert_eq!(total, count);
            pages.extend(rows);
        }
        assert_eq!(pages, all);
        // From the middle on, and before it.
        let Some((middle, ..)) = all.get(count / 2).cloned() else { continue };
        let since = page(DeadLetterQuery { from: Some(middle), ..query.clone() }).await;
        let before = page(DeadLetterQuery { to: Some(middle), ..query }).await;
        assert_eq!((since.0.len(), before.0.len()), (since.1, before.1));
        assert_eq!([since.0, before.0].concat(), all);
    }
    // All of a queue are deleted, however many that are; those of others stay.
    let of_q = LetterSelect::Queue { queue: "q".to_owned(), group: Some("g".to_owned()) };
    assert_eq!(api.delete_letters(T, of_q, DEADLINE).await.unwrap(), 1500);
    assert_eq!(page(all_of(None, None)).await.1, 900);
}

/// More than one entry may hold: the call is refused and changes nothing, where it once stopped the node.
#[tokio::test]
async fn more_than_an_entry_holds_is_not_filed_at_once() {
    let mut rig = Rig::new();
    rig.cycle.planning.command_bytes_max = 1 << 20;
    rig.restart();
    let names: Vec<String> = (0..60).map(|n| n.to_string()).collect();
    let payload = format!("\"{}\"", "x".repeat(32 << 10));
    for name in &names {
        rig.push_payloads("q", "p", &[(name, &payload)]).await;
    }
    let taken = rig.pop("q", "g", 60).await;
    let partition = taken.claims[0].partition_id;
    let dead = |from: usize, to: usize| -> Vec<(&str, AckStatus)> {
        names[from..to].iter().map(|name| (name.as_str(), AckStatus::DeadLetter)).collect()
    };
    let answers = rig.ack("g", &taken, &dead(0, 60)).await;
    assert_eq!(answers.len(), 60);
    for answer in answers {
        let error = answer.result.unwrap_err();
        assert!(error.contains("too large"), "{error}");
    }
    assert!(letters(&rig).await.is_empty());
    let transaction = |lease: Option<Uuid>, from, to| {
        let mut transaction = Transaction::new(T, Pushes::Items(&[]), REQUEST);
        for (name, status) in dead(from, to) {
            let lease = lease.map(|lease| lease.to_string());
            let ack = Ack::new(name.to_owned(), Some(partition), lease, status);
            transaction.acks.push(GroupAck::new("g".to_owned(), ack));
        }
        transaction
    };
    let answer = rig.api().transaction(transaction(taken.lease, 0, 60), DEADLINE).await.unwrap();
    let TransactionAnswer::RolledBack(rollback) = answer else { panic!("{answer:?}") };
    assert!(rollback.error.contains("too large"), "{rollback:?}");
    let mut lease = taken.lease;
    for (from, to) in [(0, 30), (30, 60)] {
        let answer = rig.api().transaction(transaction(lease, from, to), DEADLINE).await.unwrap();
        assert!(matches!(answer, TransactionAnswer::Committed { .. }), "{answer:?}");
        lease = rig.pop("q", "g", 60).await.lease;
    }
    assert_eq!(letters(&rig).await.len(), 60);
}

#[tokio::test]
async fn a_refused_replay_keeps_the_letter() {
    let rig = Rig::new();
    bury(&rig, "q", "1").await;
    let letter = letters(&rig).await[0].0;
    let to = ReplayTo { queue: Some("n".repeat(500)), partition: None };
    let end = replay(&rig, LetterRef::Id(letter), to).await;
    assert!(matches!(end, Some(ReplayEnd::Refused(_))), "{end:?}");
    assert_eq!(letters(&rig).await.len(), 1);
}

#[tokio::test]
async fn letters_are_deleted_by_queue_group_and_message() {
    let rig = Rig::new();
    let partition = bury(&rig, "q", "1").await;
    bury(&rig, "q", "2").await;
    bury(&rig, "r", "3").await;
    let delete = async |select| rig.api().delete_letters(T, select, DEADLINE).await.unwrap();
    let of_queue = |queue: &str, group: Option<&str>| LetterSelect::Queue {
        queue: queue.to_owned(),
        group: group.map(str::to_owned),
    };
    assert_eq!(delete(of_queue("none", None)).await, 0);
    assert_eq!(delete(of_queue("q", Some("other"))).await, 0);
    let of_message = LetterSelect::Message {
        partition: PartitionRef::Number(partition),
        transaction_id: "1".to_owned(),
    };
    assert_eq!(delete(of_message.clone()).await, 1);
    assert_eq!(delete(of_message).await, 0);
    assert_eq!(delete(of_queue("q", Some("g"))).await, 1);
    let left: Vec<String> = letters(&rig).await.into_iter().map(|letter| letter.1).collect();
    assert_eq!(left, ["3"]);
    rig.delete_queue("r").await.unwrap();
    assert_eq!(delete(of_queue("r", None)).await, 0);
}

#[tokio::test]
async fn a_group_seeks_to_a_time_and_to_the_end() {
    let rig = Rig::new();
    let moved = async |seek| rig.api().seek(seek, DEADLINE).await.unwrap();
    assert_eq!(moved(seek(None, SeekTo::End)).await, None);
    rig.push("q", "a", &["1"]).await;
    rig.advance_seconds(10);
    rig.push("q", "a", &["2"]).await;
    rig.push("q", "b", &["3"]).await;
    let taken = rig.pop("q", "g", 9).await;
    // The newest message of the partition that was taken is after any time seen so far.
    let middle = taken.claims[0].messages.last().unwrap().created;
    assert_eq!(moved(seek(None, SeekTo::End)).await, Some(2));
    assert!(ids(&rig.pop("q", "g", 9).await).is_empty());
    let stale = rig.ack("g", &taken, &[("2", AckStatus::Completed)]);
    assert!(stale.await[0].result.is_err(), "a seek ends the lease");
    assert_eq!(moved(seek(Some("a"), SeekTo::Time(middle))).await, Some(1));
    assert_eq!(ids(&rig.pop("q", "g", 9).await), ["2"]);
    assert_eq!(moved(seek(Some("a"), SeekTo::Time(Micros(0)))).await, Some(1));
    assert_eq!(ids(&rig.pop("q", "g", 9).await), ["1", "2"]);
    assert_eq!(moved(seek(Some("a"), SeekTo::Time(Micros(i64::MAX)))).await, Some(1));
    assert!(ids(&rig.pop("q", "g", 9).await).is_empty());
    assert_eq!(moved(seek(Some("none"), SeekTo::End)).await, None);
}

#[tokio::test]
async fn a_seek_wakes_a_parked_pop() {
    let rig = Rig::new();
    rig.push("q", "a", &["1"]).await;
    rig.api().seek(seek(None, SeekTo::End), DEADLINE).await.unwrap();
    let waiting = rig.waiting(pop("q", "g", 1));
    // Parked or not yet: either way the seek must reach it.
    rig.api().seek(seek(None, SeekTo::Time(Micros(0))), DEADLINE).await.unwrap();
    assert_eq!(ids(&waiting.await.unwrap()), ["1"]);
}

#[tokio::test]
async fn a_changed_subscription_counts_for_partitions_without_a_cursor() {
    let rig = Rig::new();
    let new = PopRequest { subscribe: Subscribe::New, ..pop("q", "g", 9) };
    rig.push("q", "a", &["1"]).await;
    assert!(ids(&rig.consume(new.clone()).await).is_empty());
    let changed = rig.api().resubscribe(T, "g".into(), Micros(1), DEADLINE).await.unwrap();
    assert_eq!(changed, 1);
    assert_eq!(rig.api().resubscribe(T, "h".into(), Micros(1), DEADLINE).await.unwrap(), 0);
    assert_eq!(ids(&rig.consume(new).await), ["1"]);
}

#[tokio::test]
async fn a_letter_deleted_with_its_queue_is_not_deleted_twice() {
    let rig = Rig::new();
    rig.configure("q", OptionChanges::default().retry_limit(0)).await;
    bury(&rig, "q", "1").await;
    let select = LetterSelect::Queue { queue: "q".into(), group: None };
    let (api, other) = (rig.api(), rig.api());
    let letters = tokio::spawn(async move { api.delete_letters(T, select, DEADLINE).await });
    let queue = tokio::spawn(async move { other.delete_queue(T, "q".into(), DEADLINE).await });
    letters.await.unwrap().unwrap();
    assert!(queue.await.unwrap().unwrap());
    rig.push("q", "p", &["1"]).await;
    assert_eq!(ids(&rig.pop("q", "g", 1).await), ["1"]);
}

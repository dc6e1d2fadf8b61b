//! Messages of many partitions that one call gives up.

use bytes::Bytes;
use queen_broker::api::{Ack, AckStatus, Acks};
use queen_broker::cycle::Command;
use queen_broker::lookup::{Answer, Found, Lookup};
use queen_planner::consume::{AckQuestion, DeadMessage};
use queen_record::ids::{Offset, PartitionId, Uuid};
use tokio::sync::oneshot::channel;

use crate::member::{Member, push_command};
use crate::support::{T, item};

const PARTITIONS: u64 = 40;
const TRANSACTION_ID: &str = "t";

fn pushes() -> Command {
    let names: Vec<String> = (0..PARTITIONS).map(|n| n.to_string()).collect();
    let items: Vec<_> = names.iter().map(|name| item("q", name, Some(TRANSACTION_ID))).collect();
    push_command(&items).0
}

/// The answer of a log in which each partition has one message.
fn answer(lookup: Lookup) -> Found {
    let Lookup::Ack { ack, of, question } = lookup else { panic!("{lookup:?}") };
    match question {
        AckQuestion::Offsets { hashes, .. } => {
            let offsets = hashes.into_iter().map(|hash| (hash, vec![Offset(0)])).collect();
            Found::Offsets { ack, of, offsets: Ok(offsets) }
        }
        AckQuestion::Messages { offsets, .. } => {
            let message = |offset| {
                let message = DeadMessage {
                    id: Uuid([1; 16]),
                    transaction_id: TRANSACTION_ID.to_owned(),
                    payload: Bytes::from_static(b"1"),
                    encrypted: false,
                };
                (offset, message)
            };
            let messages = offsets.into_iter().map(message).collect();
            Found::Messages { ack, of, messages: Ok(messages) }
        }
    }
}

/// What is read of one partition may be megabytes: with all of them at once the node was out of memory.
#[test]
fn their_messages_are_read_a_few_partitions_at_a_time() {
    let mut node = Member::new();
    let entry = node.plan(10, pushes()).0.unwrap();
    node.apply(&entry, true);
    let ack =
        |id| Ack::new(TRANSACTION_ID.into(), Some(PartitionId(id)), None, AckStatus::DeadLetter);
    let first = entry.effects.iter().find_map(|effect| match effect {
        queen_model::Effect::PartitionCreate(made) => Some(made.id.0),
        _ => None,
    });
    let items = (0..PARTITIONS).map(|n| ack(first.unwrap() + n)).collect();
    let (reply, mut done) = channel();
    let command = Command::Ack(Acks::new(T, "g".to_owned(), items), reply);
    let (mut entry, mut open) = node.plan(11, command);
    let mut read = 0usize;
    loop {
        if let Some(entry) = entry.take() {
            node.apply(&entry, true);
        }
        let is_large = |lookup: &&Lookup| {
            matches!(lookup, Lookup::Ack { question: AckQuestion::Messages { .. }, .. })
        };
        let large = open.iter().filter(is_large).count();
        assert!(large <= 8, "{large} partitions are read at once");
        let Some(lookup) = open.pop() else { break };
        read += usize::from(is_large(&&lookup));
        let found = Answer { found: answer(lookup), metadata: Vec::new() };
        let planned = node.plan(11 + i64::try_from(read).unwrap(), Command::Answer(found));
        entry = planned.0;
        open.extend(planned.1);
    }
    assert_eq!(read, 40);
    let done = done.try_recv().unwrap().unwrap();
    assert!(done.iter().all(|item| item.as_ref().is_ok_and(|done| done.dead_lettered)), "{done:?}");
    assert_eq!(node.state.queue(T, "q").unwrap().letters().count(), PARTITIONS);
}

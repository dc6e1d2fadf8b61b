//! Uses the superseded items as a program written against an earlier release does: old paths, struct literals, exhaustive matches.
#![expect(deprecated, reason = "the subject of these tests")]

use queen_broker::api::{
    AckItem, AckStatus, Api, DeadLetterQuery, LetterRef, MessageQuery, PopAnswer, PushBatch, Reads,
    ReplayTo, Transaction, TransactionAck, TransactionAnswer,
};
use queen_broker::cycle::{
    AckCommand, Command, ConfigureCommand, ExtendCommand, Input, PopCommand, TransactionCommand,
};
use queen_model::{
    DeliveryEffect, Effect, KINDS_VERSION, OptionsPatch, Patch, RetryOptions, RetryPatch,
};
use tokio::sync::oneshot::channel;

use crate::member::Member;
use crate::support::{DEADLINE, REQUEST, Rig, T, ids, pop};

fn item(popped: &PopAnswer, status: AckStatus) -> AckItem {
    AckItem {
        transaction_id: ids(&popped.clone().into()).remove(0),
        partition_id: Some(popped.claims[0].partition_id),
        lease: popped.lease.map(|lease| lease.to_string()),
        status,
        error: Some("boom".to_owned()),
    }
}

fn transaction(item: AckItem) -> Transaction<'static> {
    let acks = vec![TransactionAck { group: "g".to_owned(), item }];
    let (pushes, (positions, kv, timers)) = (PushBatch::Items(&[]), Default::default());
    Transaction { tenant: T, acks, pushes, positions, kv, timers, request: REQUEST }
}

#[tokio::test]
async fn the_methods_of_the_first_release_work() {
    let rig = Rig::new();
    let api = rig.api();
    let patch =
        OptionsPatch { retry_limit: Patch::Set(0), ttl: Patch::Reset, ..OptionsPatch::default() };
    let configured = api.configure(T, "q".into(), patch.clone(), false, DEADLINE).await.unwrap();
    assert_eq!(
        (configured.options.retry_limit, &configured.options),
        (0, &patch.applied(None, false))
    );

    rig.push("q", "p", &["1"]).await;
    let popped = api.pop(pop("q", "g", 1)).await.unwrap();
    let lease = popped.lease.unwrap().to_string();
    assert_eq!(api.extend(T, lease, 60, DEADLINE).await.unwrap().renewed, 1);
    let acked = api.ack(T, "g".into(), vec![item(&popped, AckStatus::Failed)], DEADLINE).await;
    assert!(acked.unwrap()[0].result.clone().unwrap().dead_lettered);

    let query = DeadLetterQuery { tenant: T, limit: 1, ..DeadLetterQuery::default() };
    let letter = api.dead_letters(query).await.unwrap().rows.remove(0);
    assert_eq!(letter.error, "boom");
    let replayed = api.replay(T, LetterRef::Id(letter.id), ReplayTo::default(), DEADLINE).await;
    let popped = api.pop(pop("q", "g", 1)).await.unwrap();
    assert_eq!(ids(&popped.clone().into()), [replayed.unwrap().unwrap().copy_id]);
    let done = api.transaction(transaction(item(&popped, AckStatus::Completed)), DEADLINE).await;
    assert!(matches!(done, Ok(TransactionAnswer::Committed { .. })), "{done:?}");

    assert_eq!(api.queue(T, "q".into(), 9).await.unwrap().unwrap().partitions.len(), 1);
    assert_eq!(api.group(T, "g".into(), 9).await.unwrap().len(), 1);
    assert_eq!(api.lagging(T, 0).await.unwrap().len(), 0);
    let query = MessageQuery { tenant: T, limit: 9, ..MessageQuery::default() };
    assert_eq!(api.messages(query).await.unwrap().rows.len(), 2);
}

#[tokio::test]
async fn delays_and_retry_options_of_the_second_release_take_effect() {
    let rig = Rig::new();
    let api = rig.api();
    let mut retry = RetryPatch::default();
    retry.max_deliveries = Patch::Set(9);
    let expected = retry.applied(RetryOptions::default(), &Patch::Absent).unwrap();
    let patches = (OptionsPatch::default(), retry);
    api.configure_with_retry(T, "q".into(), patches, false, DEADLINE).await.unwrap();
    assert_eq!((api.retry_policy(T, "q").unwrap().options, expected.max_deliveries), (expected, 9));

    let delays = vec![Some(3_600_000)];
    rig.push("q", "a", &["1"]).await;
    let acks = (
        vec![item(&PopAnswer::from(rig.pop("q", "g", 1).await), AckStatus::Retry)],
        delays.clone(),
    );
    api.ack_with_delays(T, "g".into(), acks, DEADLINE).await.unwrap()[0].result.clone().unwrap();
    rig.push("q", "b", &["2"]).await;
    let retried = transaction(item(&PopAnswer::from(rig.pop("q", "g", 1).await), AckStatus::Retry));
    let done = api.transaction_with_delays(retried, delays, DEADLINE).await;
    assert!(matches!(done, Ok(TransactionAnswer::Committed { .. })), "{done:?}");
    assert_eq!(ids(&rig.pop("q", "g", 1).await), [""; 0], "both partitions wait");
}

/// Compiles only while `Input` and its commands have exactly their released variants and fields.
fn is_a_request(input: &Input) -> bool {
    #[expect(clippy::unneeded_field_pattern, reason = "`..` would accept a new field")]
    match input {
        Input::Transaction(command) => {
            let TransactionCommand {
                is_own,
                tenant: _,
                acks: _,
                parts: _,
                positions: _,
                kv: _,
                timers: _,
                cycle: _,
                letter: _,
                request: _,
                reply: _,
            } = &**command;
            !is_own
        }
        Input::Pop(PopCommand { token: _, request: _, reply: _ })
        | Input::Ack(AckCommand { tenant: _, group: _, items: _, reply: _ })
        | Input::Extend(ExtendCommand { tenant: _, lease: _, seconds: _, reply: _ })
        | Input::Push(_)
        | Input::Kv(_)
        | Input::Timers(_)
        | Input::Register(_)
        | Input::Declare(_)
        | Input::Flags(_)
        | Input::Configure(_)
        | Input::DeleteQueue(_)
        | Input::DeleteGroup(_)
        | Input::DeleteLetters(_)
        | Input::Resubscribe(_)
        | Input::Seek(_) => true,
        Input::Abandon(_)
        | Input::Retention(_)
        | Input::Found(_)
        | Input::Digest
        | Input::Stop
        | Input::Progress => false,
    }
}

#[test]
fn the_cycle_plans_superseded_commands() {
    let configure = |lease_time| {
        let patch = OptionsPatch { lease_time: Patch::Set(lease_time), ..OptionsPatch::default() };
        ConfigureCommand { tenant: T, queue: "q".into(), patch, replace: false, reply: channel().0 }
    };
    let mut member = Member::new();
    member.cycle.others_read(KINDS_VERSION);
    let input = Input::Configure(configure(7));
    assert!(is_a_request(&input));
    let command = Command::from(input);
    assert!(matches!(command, Command::Input(_)) && command.kind() == "configure");
    let entry = member.plan(1, command).0.unwrap();
    assert!(
        matches!(&entry.effects[0], Effect::QueueUpsert { options, .. } if options.lease_time == 7)
    );
    member.apply(&entry, true);

    let mut retry = RetryPatch::default();
    retry.jitter = Patch::Set(250);
    let entry = member.plan(2, Command::Configure(Box::new(configure(7)), retry)).0.unwrap();
    let [Effect::Delivery(DeliveryEffect::QueueRetry { options, .. })] = &entry.effects[..] else {
        panic!("{entry:?}")
    };
    assert_eq!(options.jitter, 250);
}

//! Quotas, one plan at a time.

use metrics::Counter;
use queen_broker::api::QueueChange;
use queen_broker::cipher::{EncryptionKey, Vault, VaultCounters};
use queen_broker::cycle::{Command, ImportStep, KvCommand, TimerChanges};
use queen_model::{DlqInsert, INTERNAL_TENANT, MessageMetadata, OptionChanges, Quota};
use queen_record::ids::{Micros, PartitionId, Uuid};
use queen_state::internal::{InternalTable, QuotaTable};
use tokio::sync::oneshot::channel;

use crate::member::{Member, SECOND, push_command};
use crate::support::{T, item, timer};

fn max_bytes(max: u64) -> Command {
    let ops = vec![QuotaTable::put(T, &Quota::new(Some(max), None)).into()];
    Command::Kv(KvCommand { tenant: INTERNAL_TENANT, ops, request: None, reply: channel().0 })
}

/// Plans and applies one command in each second.
fn lead(mut member: Member, commands: impl IntoIterator<Item = Command>) -> Member {
    for (seconds, command) in (2..).zip(commands) {
        let entry = member.plan(seconds, command).0.unwrap();
        member.apply(&entry, true);
    }
    member
}

#[test]
fn a_first_quota_counts_the_pushes_in_flight() {
    let push = |member: &mut Member, seconds, id| {
        member.plan(seconds, push_command(&[item("q", "p", Some(id))]).0).0
    };
    let mut member = lead(Member::new(), []);
    // It has room for one message.
    let quota = member.plan(5, max_bytes(100)).0.unwrap();
    let first = push(&mut member, 6, "a").unwrap();
    member.apply(&quota, true);
    assert!(push(&mut member, 7, "b").is_none());
    member.apply(&first, true);
    assert!(push(&mut member, 8, "c").is_none());
    assert!((51..=100).contains(&member.state.quota_use(T).0));
}

#[test]
fn imported_dead_letters_count_while_they_are_in_flight() {
    let begin = || ImportStep { tenant: T, queue: "q".to_owned(), ..ImportStep::default() };
    let import = |step| Command::Import(Box::new(step), channel().0);
    let with_letter = || {
        let letter = DlqInsert {
            id: Uuid::default(),
            tenant: T,
            queue: "q".to_owned(),
            partition: PartitionId(0),
            group: "g".to_owned(),
            offset: -1,
            message_id: None,
            transaction_id: "a".to_owned(),
            payload: vec![b'1'; 600].into(),
            encrypted: false,
            error: String::new(),
            retries: 0,
            failed: Micros(0),
        };
        let mut step = begin();
        step.from = Some(String::new());
        step.letters.push((letter, MessageMetadata::new(None, None), ("p".to_owned(), None)));
        import(step)
    };
    let mut member = lead(Member::new(), [max_bytes(1000), import(begin())]);
    let first = member.plan(5, with_letter()).0.unwrap();
    assert!(member.plan(6, with_letter()).0.is_none());
    member.apply(&first, true);
    assert_eq!(member.state.quota_use(T), (600, 1));
}

#[test]
fn a_timer_that_fits_only_unsealed_waits_without_keeping_the_leader_busy() {
    let key = EncryptionKey::parse(&"5a".repeat(32)).unwrap();
    let [sealed, opened, failed] = std::array::from_fn(|_| Counter::noop());
    let vault = Vault::new(Some(&key), VaultCounters { sealed, opened, failed });
    let set = TimerChanges::new(T, vec![timer("k", 10 * SECOND, &"1".repeat(600))], None);
    let encrypt =
        QueueChange::new(T, "q".into(), OptionChanges::default().encryption_enabled(true));
    let commands = [
        Command::Timers(set, channel().0),
        Command::ConfigureQueue(encrypt, channel().0),
        max_bytes(800),
    ];
    let mut member = lead(Member::with_vault(vault), commands);
    assert!(member.plan(20, Command::Progress).0.is_none());
    assert!(member.cycle.next_due() > Some(Micros(20 * SECOND)));

    let raise = member.plan(21, max_bytes(1200)).0.unwrap();
    member.apply(&raise, true);
    let fired = member.plan(22, Command::Progress).0.unwrap();
    member.apply(&fired, true);
    assert!((801..=1200).contains(&member.state.quota_use(T).0));
}

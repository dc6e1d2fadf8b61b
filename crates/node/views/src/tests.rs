//! The costs of walks and exports, by counts.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::{Mutex, RwLock};
use queen_api::{CallError, Selection};
use queen_cipher::Vault;
use queen_clock::LeaderClock;
use queen_io::{ManualClock, SimDisk};
use queen_lookup::Reader;
use queen_model::{
    Append, AppendPayload, DeliveryLimits, DlqInsert, Effect, GroupUpsert, KeyLimits, KvPut, NIL,
    Partitions, SubscriptionMode,
};
use queen_qlog::{Damage, DurablePoint, Qlog};
use queen_record::ids::{Micros, Offset, PartitionId, Tenant, TxHash, Uuid};
use queen_state::internal::{InternalTable, LimitKey, LimitTable};
use queen_state::{Keyspace, State, fixtures};

use crate::figures::Gathering;
use crate::walk::Target;
use crate::{PageLimits, Storage, Views, backlog, sampled};

#[global_allocator]
static ALLOCATOR: queen_memory::Allocator = queen_memory::Allocator;
/// The allocator counts for the whole process, so the tests with a large state take turns.
static TURN: Mutex<()> = Mutex::new(());

const TENANT: Tenant = Tenant::DEFAULT;
const CREATED: Micros = Micros(5000);
const NOW: Micros = Micros(10_000_000);

#[derive(Default)]
struct Store {
    rows: BTreeMap<Vec<u8>, Vec<u8>>,
    /// The number of rows of each read.
    reads: Mutex<Vec<usize>>,
    /// Applied during the next read.
    meanwhile: Mutex<Vec<Effect>>,
    state: Option<Arc<RwLock<State>>>,
}

impl Storage for Arc<Store> {
    fn letter_rows(&self, keys: &[Vec<u8>]) -> Result<Vec<Option<Vec<u8>>>, CallError> {
        self.reads.lock().push(keys.len());
        let effects = std::mem::take(&mut *self.meanwhile.lock());
        if !effects.is_empty() {
            apply(&mut self.state.as_ref().unwrap().write(), effects);
        }
        Ok(keys.iter().map(|key| self.rows.get(key).cloned()).collect())
    }

    fn report_damage(&self, damage: Damage) -> CallError {
        panic!("{damage}")
    }
}

fn apply(state: &mut State, effects: Vec<Effect>) {
    let mut entry = fixtures::first_entry(CREATED.max(Micros(state.last_time().0 + 1)), effects);
    entry.pid_base = state.next_partition();
    state.apply(state.applied().next(), 1, &entry).unwrap();
}

/// A node with empty logs, after a checkpoint.
fn node(effects: Vec<Effect>) -> (Arc<Views>, Arc<Store>) {
    let mut state = State::new();
    state.keep_letters_in_store();
    apply(&mut state, effects);
    let rows = [state.begin_cut(&[]), state.take_cut_rows(100_000)].concat();
    state.finish_cut();
    let letters = rows.into_iter().filter(|row| row.keyspace == Keyspace::DeadLetters);
    let rows = letters.map(|row| (row.key, row.value.unwrap())).collect();
    let state = Arc::new(RwLock::new(state));
    let store = Arc::new(Store { rows, state: Some(state.clone()), ..Store::default() });
    let options = queen_qlog::Options { fsync_threads: 0, ..queen_qlog::Options::new("/qlog") };
    let (qlog, recovery) =
        Qlog::open(Arc::new(SimDisk::new()), options, &DurablePoint::default()).unwrap();
    recovery.for_each(&mut |_| Ok(())).unwrap();
    let reader = Reader::new(qlog, Vault::without_key().into());
    let clock = Arc::new(LeaderClock::new(Arc::new(ManualClock::new(NOW.0))));
    let views = Views::new(state, reader, clock, Box::new(store.clone()), PageLimits::default());
    (Arc::new(views), store)
}

/// The queue `q`, in which a key has two partitions that are far apart.
fn queue(partitions: u64) -> Vec<Effect> {
    let partition = |n: u64| {
        let name = format!("customer-{}/{n}", n % (partitions / 2));
        fixtures::partition(PartitionId(n), Uuid::v7(5, 0, n), "q", &name, CREATED)
    };
    [fixtures::queue(NIL, CREATED)].into_iter().chain((1..=partitions).map(partition)).collect()
}

fn append(partition: u64, base: u64, created: Micros) -> Effect {
    Effect::Append(Append {
        id: PartitionId(partition),
        bucket: 0,
        base: Offset(base),
        created,
        hashes: vec![TxHash([1; 16])],
        payload: AppendPayload::Elsewhere { retained: 99 },
    })
}

/// The same queue with a message in each partition, for so many groups.
fn backlog_of(partitions: u64, groups: u64) -> Vec<Effect> {
    let mut effects = queue(partitions);
    effects.extend((1..=partitions).map(|n| append(n, 0, CREATED)));
    effects.extend((0..groups).map(|number| {
        Effect::GroupUpsert(GroupUpsert {
            tenant: TENANT,
            queue: "q".into(),
            group: number.to_string(),
            id: NIL,
            mode: SubscriptionMode::All,
            subscribe_at: CREATED,
            conflation: false,
            registered: CREATED,
        })
    }));
    effects
}

/// Allows each key one lease, and the first `named` keys two.
fn limits(group: &str, separator: &str, named: u64, version: u64) -> Effect {
    let mut limits =
        DeliveryLimits { separator: Some(separator.to_owned()), ..DeliveryLimits::default() };
    limits.per_key.max_in_flight = Some(1);
    let mut own = KeyLimits::default();
    own.limit.max_in_flight = Some(2);
    limits.keys.extend((0..named).map(|n| (format!("customer-{n}"), own)));
    let row = LimitTable::stored(LimitKey::new(NIL, group), &&*limits.to_bytes(group), CREATED);
    Effect::KvPut(KvPut { version, ..row })
}

/// A walk just before its end, and the bytes that it holds.
fn walked(views: &Views, target: &Target) -> (Gathering, u64) {
    let before = queen_memory::in_use_bytes();
    let mut gathering = Gathering::new(NOW);
    backlog::all(views, target, |backlogs| gathering.visit(views, backlogs)).unwrap();
    (gathering, queen_memory::in_use_bytes().saturating_sub(before))
}

#[test]
fn groups_that_see_a_partition_alike_share_one_result_of_the_rule() {
    let mut effects = backlog_of(2, 9);
    let Some(Effect::GroupUpsert(late)) = effects.last_mut() else { unreachable!() };
    (late.mode, late.subscribe_at) = (SubscriptionMode::Timestamp, NOW);
    effects.push(Effect::CursorSet(fixtures::cursor(PartitionId(1), "3")));
    let (views, _) = node(effects);
    let target = Target::find(&views, TENANT, "q").unwrap();
    let mut gathering = Gathering::new(NOW);
    let mut decided: Vec<String> = Vec::new();
    backlog::all(&views, &target, |backlogs| {
        decided.push(gathering.visit_groups(&views, backlogs).iter().map(|it| &*it.name).collect());
    })
    .unwrap();
    assert_eq!(decided, ["0348", "08"]);
    let groups = gathering.finish(&views, &target, &mut 0).unwrap().groups;
    let found: Vec<_> = groups.iter().map(|it| (it.lag, it.demand.ready)).collect();
    assert_eq!(found, [2, 2, 2, 2, 2, 2, 2, 2, 0].map(|it| (it, it)));
}

#[test]
fn a_walk_keeps_only_the_delayed_messages_that_it_will_look_up() {
    let _turn = TURN.lock();
    let mut effects = backlog_of(2100, 40);
    let Effect::QueueUpsert { options, .. } = &mut effects[0] else { unreachable!() };
    options.delayed_processing = 1;
    let (views, _) = node(effects);
    // Only the log knows the time of the second of three messages.
    for n in 1..=2100 {
        let mut effects = vec![append(n, 1, Micros(NOW.0 - 2)), append(n, 2, Micros(NOW.0 - 1))];
        effects.extend((0..40).map(|group| {
            let mut cursor = fixtures::cursor(PartitionId(n), &group.to_string());
            cursor.committed = 0;
            Effect::CursorSet(cursor)
        }));
        apply(&mut views.state.write(), effects);
    }
    let (_, retained) = walked(&views, &Target::find(&views, TENANT, "q").unwrap());
    assert!(retained < 6 << 20, "{retained} bytes");
}

#[test]
fn a_walk_copies_neither_keys_nor_limits_for_each_group() {
    let _turn = TURN.lock();
    let mut effects = backlog_of(4000, 200);
    effects.extend([limits("", "/", 500, 1), limits("1", "/", 7, 2), limits("2", "-", 0, 3)]);
    let (views, _) = node(effects);
    let target = Target::find(&views, TENANT, "q").unwrap();
    let (gathering, retained) = walked(&views, &target);
    assert!(retained < 16 * 2000 * 200, "{retained} bytes");
    let figures = gathering.finish(&views, &target, &mut 0).unwrap();
    let demands = figures.groups.iter().map(|it| (it.demand.ready, it.demand.limited));
    let expected = [(2500, 1500), (2007, 1993), (1, 3999), (2500, 1500)];
    assert_eq!(demands.take(4).collect::<Vec<_>>(), expected);
}

#[test]
fn the_walker_does_not_repeat_a_costly_walk_at_once() {
    let _turn = TURN.lock();
    let (views, _) = node(backlog_of(3200, 200));
    let mut runtime = tokio::runtime::Builder::new_current_thread();
    runtime.enable_time().start_paused(true).build().unwrap().block_on(async {
        let mut walks = Vec::new();
        let mut scrapes = tokio::time::interval(Duration::from_secs(1));
        for _ in 0..9 {
            scrapes.tick().await;
            walks.push(sampled::all(&views, TENANT).unwrap().remove(0).figures);
        }
        walks.dedup_by(|a, b| Arc::ptr_eq(a, b));
        assert_eq!(walks.len(), 2);
    });
}

#[test]
fn the_walker_rests_until_an_entry_is_applied() {
    let _turn = TURN.lock();
    let (views, _) = node(backlog_of(10_002, 1));
    let mut runtime = tokio::runtime::Builder::new_current_thread();
    runtime.enable_time().start_paused(true).build().unwrap().block_on(async {
        // A walk makes new figures, and a renewal changes those that nobody else has.
        let figures = || sampled::all(&views, TENANT).unwrap().remove(0).figures;
        let mut scrapes = tokio::time::interval(Duration::from_millis(100));
        let mut walks = Vec::new();
        for _ in 0..100 {
            scrapes.tick().await;
            walks.push(Arc::as_ptr(&figures()));
        }
        walks.dedup();
        assert_eq!(walks.len(), 2);
        apply(&mut views.state.write(), vec![append(1, 1, Micros(CREATED.0 + 1))]);
        for _ in 0..30 {
            scrapes.tick().await;
        }
        assert_eq!(figures().counts.pending, 10_003);
    });
}

/// A dead letter without a message.
fn letter(partition: u64, number: u64, payload_bytes: usize) -> Effect {
    Effect::DlqInsert(DlqInsert {
        id: Uuid::v7(5, 0, number),
        tenant: TENANT,
        queue: "q".into(),
        partition: PartitionId(partition),
        group: "g".into(),
        offset: -1,
        message_id: None,
        transaction_id: number.to_string(),
        payload: format!("{:?}", "x".repeat(payload_bytes)).into(),
        encrypted: false,
        error: "boom".into(),
        retries: 0,
        failed: CREATED,
    })
}

/// The numbers of the dead letters on all pages.
fn exported(views: &Views, partitions: Partitions) -> Vec<u64> {
    let selection = Selection::new(TENANT, "q".to_owned(), partitions);
    let mut numbers = Vec::new();
    let mut cursor: Option<String> = None;
    loop {
        let page =
            crate::export(views, crate::ExportSource::Node, &selection, NIL, cursor.as_deref());
        let page = page.unwrap().unwrap().lines;
        for line in str::from_utf8(&page).unwrap().lines() {
            let line: serde_json::Value = serde_json::from_str(line).unwrap();
            numbers.extend(line["transactionId"].as_str().map(|it| it.parse::<u64>().unwrap()));
            cursor = line["cursor"].as_str().map(str::to_owned);
        }
        if cursor.is_none() {
            return numbers;
        }
    }
}

#[test]
fn an_export_reads_the_store_once_for_many_dead_letters() {
    let _turn = TURN.lock();
    for per_partition in [1, 3000] {
        let mut effects = queue(3000);
        effects.extend((0..3000).map(|n| letter(1 + n / per_partition, n, 1)));
        let (views, store) = node(effects);
        assert!(exported(&views, Partitions::All).into_iter().eq(0..3000));
        let reads = store.reads.lock();
        assert_eq!((reads.len(), reads.iter().sum()), (2, 3000));
    }
}

#[test]
fn an_export_reads_ahead_only_within_its_selection_and_a_byte_limit() {
    let _turn = TURN.lock();
    let mut effects = queue(20);
    effects.extend((1..=20).map(|n| letter(n, n, 300_000)));
    let (views, store) = node(effects);
    let key = Partitions::of_key("customer-3", Some("/")).unwrap();
    assert_eq!(exported(&views, key), [3, 13]);
    assert_eq!(*store.reads.lock(), [2]);
    assert!(exported(&views, Partitions::All).into_iter().eq(1..=20));
    assert_eq!(store.reads.lock().iter().max(), Some(&4));
}

#[test]
fn an_export_has_the_dead_letters_that_a_partition_has_at_its_turn() {
    let mut effects = queue(4);
    effects.extend([1, 2, 4].map(|n| letter(n, n, 1)));
    let (views, store) = node(effects);
    let removal = Effect::DlqDelete { tenant: TENANT, queue: "q".into(), id: Uuid::v7(5, 0, 2) };
    *store.meanwhile.lock() = vec![removal, letter(3, 3, 1)];
    assert_eq!(exported(&views, Partitions::All), [1, 3, 4]);
}

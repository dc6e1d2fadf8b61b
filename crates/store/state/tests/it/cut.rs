//! A checkpoint taken while apply goes on holds exactly the rows of its entry, and loads back to the same state.

use std::collections::BTreeMap;
use std::ops::Bound;

use bytes::Bytes;
use proptest::prelude::*;
use queen_model::{
    Append, AppendPayload, CursorSet, DlqInsert, Effect, EphemeralOptions, EphemeralSet,
    ExtensionEffect, Flag, FullPolicy, GroupUpsert, KvPut, Lease, PassReason, PassedRange,
    QueueOptions, Released, SharedCopy, SubscriptionMode, TimerSet, Watermark,
};
use queen_record::ids::{Micros, Offset, PartitionId, TxHash, Uuid};
use queen_state::{Keyspace, KvTotals, RowPlace, State, StoredRow, fixtures, stored_again};

use crate::support::{T, try_apply};

#[derive(Clone, Debug)]
enum Op {
    Queue(u8),
    DeleteQueue(u8),
    Partition(u8),
    Append(usize, u8),
    Cursor(usize, u8, bool),
    Subscribe(u8, u8),
    DeleteGroup(u8, u8, bool),
    Dead(usize, u8),
    Passed(usize, u8, i64),
    Copy(usize, u64),
    Sweep(u32),
    Marks(usize, u64, u64),
    DeletePartition(usize),
    Put(u8, u8, u8),
    Forget(u8, u8),
    Timer(u8, u8, u8),
    Cancel(u8, u8),
    Declare(u8, u8),
    Undeclare(u8),
    Flag(usize, bool),
    BeginCut,
    Pull(usize),
    BeginDigest,
    Count(usize),
}

fn op() -> impl Strategy<Value = Op> {
    let (queue, group, at) = (0u8..3, 0u8..3, 0usize..24);
    prop_oneof![
        2 => queue.clone().prop_map(Op::Queue),
        1 => queue.clone().prop_map(Op::DeleteQueue),
        6 => queue.clone().prop_map(Op::Partition),
        8 => (at.clone(), 1u8..4).prop_map(|(at, n)| Op::Append(at, n)),
        8 => (at.clone(), group.clone(), any::<bool>()).prop_map(|(a, g, l)| Op::Cursor(a, g, l)),
        2 => (queue.clone(), group.clone()).prop_map(|(q, g)| Op::Subscribe(q, g)),
        1 => (queue, group.clone(), any::<bool>()).prop_map(|(q, g, m)| Op::DeleteGroup(q, g, m)),
        4 => (at.clone(), group.clone(), 0i64..6).prop_map(|(at, g, last)| Op::Passed(at, g, last)),
        2 => (at.clone(), 0u64..3).prop_map(|(at, original)| Op::Copy(at, original)),
        2 => (at.clone(), group).prop_map(|(at, g)| Op::Dead(at, g)),
        4 => (at.clone(), 0u64..9, 0u64..9).prop_map(|(at, l, t)| Op::Marks(at, l, t)),
        1 => at.prop_map(Op::DeletePartition),
        4 => (0u8..3, 0u8..6, any::<u8>()).prop_map(|(n, k, v)| Op::Put(n, k, v)),
        2 => (0u8..3, 0u8..6).prop_map(|(n, k)| Op::Forget(n, k)),
        4 => (0u8..3, 0u8..6, any::<u8>()).prop_map(|(q, k, due)| Op::Timer(q, k, due)),
        2 => (0u8..3, 0u8..6).prop_map(|(q, k)| Op::Cancel(q, k)),
        3 => (0u8..6, any::<u8>()).prop_map(|(q, ttl)| Op::Declare(q, ttl)),
        2 => (0u8..6).prop_map(Op::Undeclare),
        2 => (0usize..4, any::<bool>()).prop_map(|(flag, is_on)| Op::Flag(flag, is_on)),
        2 => (1u32..6).prop_map(Op::Sweep),
        2 => Just(Op::BeginCut),
        6 => (1usize..8).prop_map(Op::Pull),
        2 => Just(Op::BeginDigest),
        6 => (1usize..8).prop_map(Op::Count),
    ]
}

fn live_partition(state: &State, at: usize) -> Option<PartitionId> {
    let live: Vec<_> = state.partitions().map(|(id, _)| id).collect();
    let live: Vec<_> = live.into_iter().filter(|id| state.partition(*id).is_some()).collect();
    (!live.is_empty()).then(|| live[at % live.len()])
}

/// The effect that an operation means in this state, if it means one.
#[expect(clippy::too_many_lines, reason = "one arm per operation")]
fn effect(state: &State, op: &Op, now: Micros) -> Option<Effect> {
    let queue_name = |q: u8| format!("queue-{q}");
    let group_name = |g: u8| format!("group-{g}");
    let uuid = Uuid::v7(now.0.unsigned_abs(), 0, 1);
    Some(match op {
        Op::Queue(q) => Effect::QueueUpsert {
            tenant: T,
            queue: queue_name(*q),
            id: uuid,
            options: QueueOptions::implicit("a.b").into(),
            created: now,
        },
        Op::DeleteQueue(q) => {
            state.queue(T, &queue_name(*q))?;
            Effect::QueueDelete { tenant: T, queue: queue_name(*q) }
        }
        Op::Partition(q) => {
            state.queue(T, &queue_name(*q))?;
            let name = format!("p{}", now.0);
            fixtures::partition(state.next_partition(), uuid, &queue_name(*q), &name, now)
        }
        Op::Append(at, count) => {
            let id = live_partition(state, *at)?;
            Effect::Append(Append {
                id,
                bucket: 0,
                base: state.partition(id)?.next_offset(),
                created: now,
                hashes: vec![TxHash([*count; 16]); usize::from(*count)],
                payload: AppendPayload::Elsewhere { retained: 77 },
            })
        }
        Op::Cursor(at, g, leased) => Effect::CursorSet(CursorSet {
            id: live_partition(state, *at)?,
            group: group_name(*g),
            committed: now.0 % 7 - 1,
            lease: leased.then_some(Lease {
                worker: uuid,
                batch_end: Offset(9),
                expires: now,
                acquired: now,
                conflated: false,
            }),
            retries: u32::from(*g),
            attempt_offset: leased.then_some(Offset(4)),
            attempts: 1,
            consumed: 5,
            created: now,
            metadata: String::new(),
            released: (*g == 1).then_some(Released {
                worker: uuid,
                low: Offset(1),
                high: Offset(2),
            }),
        }),
        Op::Subscribe(q, g) => {
            state.queue(T, &queue_name(*q))?;
            Effect::GroupUpsert(GroupUpsert {
                tenant: T,
                queue: queue_name(*q),
                group: group_name(*g),
                id: uuid,
                mode: SubscriptionMode::New,
                subscribe_at: now,
                conflation: false,
                registered: now,
            })
        }
        Op::DeleteGroup(q, g, metadata) => {
            state.queue(T, &queue_name(*q))?.group(&group_name(*g))?;
            Effect::GroupDelete {
                tenant: T,
                queue: queue_name(*q),
                group: group_name(*g),
                metadata: *metadata,
            }
        }
        Op::Dead(at, g) => {
            let partition = live_partition(state, *at)?;
            Effect::DlqInsert(DlqInsert {
                id: uuid,
                tenant: T,
                queue: state.queue_by_number(state.partition(partition)?.queue)?.name.to_string(),
                partition,
                group: group_name(*g),
                offset: i64::from(*g) - 1,
                message_id: None,
                transaction_id: "t".into(),
                payload: Bytes::from_static(b"{}"),
                encrypted: *g % 2 == 1,
                error: "boom".into(),
                retries: 1,
                failed: now,
            })
        }
        Op::Passed(at, g, last) => {
            let reason = if last % 2 == 0 { PassReason::Seek } else { PassReason::Dropped };
            let range = PassedRange::between((last - 2).max(-1), *last, reason)?;
            let (id, group) = (live_partition(state, *at)?, group_name(*g).into());
            ExtensionEffect::CursorPassed { id, group, range }.into()
        }
        Op::Copy(at, original) => {
            let id = live_partition(state, *at)?;
            let newest = u64::try_from(state.partition(id)?.last_offset)
                .ok()
                .filter(|newest| newest > original)?;
            let copy = SharedCopy::new(Offset(newest), uuid);
            ExtensionEffect::SharedCopy { id, original: Offset(*original), copy }.into()
        }
        Op::Marks(at, log, txns) => {
            let id = live_partition(state, *at)?;
            let next = state.partition(id)?.next_offset().0;
            Effect::Watermark(Watermark {
                id,
                log_start: Offset(next.min(*log)),
                txns_start: Offset(*txns),
                rows_start: Offset(*txns + 1),
                oldest: (*log % 2 == 0).then_some(now),
                freed: *log * 20,
            })
        }
        Op::DeletePartition(at) => Effect::PartitionDelete { id: live_partition(state, *at)? },
        Op::Put(namespace, key, value) => Effect::KvPut(KvPut {
            tenant: T,
            namespace: format!("n{namespace}"),
            key: format!("k{key}"),
            value: Bytes::from(vec![b'1'; usize::from(*value)]),
            version: state.kv_version_next(),
            expires: (*value % 2 == 0).then_some(Micros(now.0 + i64::from(*value))),
            created: now,
            updated: now,
        }),
        Op::Forget(namespace, key) => {
            let (namespace, key) = (format!("n{namespace}"), format!("k{key}"));
            state.kv(T, &namespace, &key)?;
            Effect::KvDelete { tenant: T, namespace, key }
        }
        Op::Timer(queue, key, due) => Effect::TimerSet(TimerSet {
            tenant: T,
            queue: queue_name(*queue),
            key: format!("k{key}"),
            partition: "p".into(),
            due: Micros(now.0 + i64::from(*due) / 8),
            payload: Bytes::from(vec![b'1'; usize::from(*due)]),
            encrypted: *due % 2 == 0,
            is_raw: *due % 3 == 0,
            transaction_id: format!("t{due}"),
            id: uuid,
            producer_sub: (*due % 5 == 0).then(|| "me".to_owned()),
            created: now,
            updated: now,
        }),
        Op::Cancel(queue, key) => {
            let (queue, key) = (queue_name(*queue), format!("k{key}"));
            state.timer(T, &queue, &key)?;
            Effect::TimerDelete { tenant: T, queue, key }
        }
        Op::Declare(queue, ttl) => Effect::EphemeralSet(EphemeralSet {
            tenant: T,
            queue: queue_name(*queue),
            options: EphemeralOptions {
                bytes_max: 1000,
                length_max: 10,
                policy: if *ttl % 2 == 0 { FullPolicy::Reject } else { FullPolicy::DropOldest },
                ttl_s: (*ttl > 0).then_some((*ttl).into()),
                lease_s: 30,
                retry_limit: 5,
                window: None,
            },
        }),
        Op::Undeclare(queue) => {
            state.ephemeral(T, &queue_name(*queue))?;
            Effect::EphemeralDelete { tenant: T, queue: queue_name(*queue) }
        }
        Op::Flag(flag, is_on) => Effect::FlagSet { flag: Flag::ALL[*flag], is_on: *is_on },
        Op::Sweep(limit) => Effect::DeleteChunk { limit: *limit },
        Op::BeginCut | Op::Pull(_) | Op::BeginDigest | Op::Count(_) => return None,
    })
}

type Stored = BTreeMap<(Keyspace, Vec<u8>), Vec<u8>>;

fn store(stored: &mut Stored, rows: Vec<StoredRow>) {
    for row in rows {
        match row.value {
            Some(value) => stored.insert((row.keyspace, row.key), value),
            None => stored.remove(&(row.keyspace, row.key)),
        };
    }
}

fn load(stored: &Stored) -> State {
    let mut state = State::new();
    for ((keyspace, key), value) in stored {
        state.load_row(*keyspace, key, value).unwrap();
    }
    state
}

/// Keys are found by name, by namespace and by expiry, and counted.
fn check_keys(state: &State) {
    let spaces: Vec<(String, u64)> =
        state.kv_namespaces(T).map(|(name, keys)| (name.to_owned(), keys)).collect();
    let (mut rows, mut bytes, mut expiring) = (0, 0, Vec::new());
    for (space, keys) in &spaces {
        let walked: Vec<_> = state.kv_from(T, space, Bound::Unbounded).collect();
        assert_eq!(walked.len() as u64, *keys);
        assert!(walked.is_sorted_by_key(queen_state::KvView::key) && !walked.is_empty());
        for row in walked {
            let named = state.kv(T, space, row.key()).unwrap();
            assert_eq!((named.version(), named.value()), (row.version(), row.value()));
            rows += 1;
            bytes += (row.key().len() + row.value().len()) as u64;
            expiring.extend(row.expires().map(|at| (at, row.version())));
        }
    }
    assert_eq!(state.kv_totals(T), KvTotals { rows, bytes });
    expiring.sort_unstable();
    let found = state.kv_expired(Micros(i64::MAX - 1));
    let mut found: Vec<_> =
        found.map(|(_, _, row)| (row.expires().unwrap(), row.version())).collect();
    assert!(found.is_sorted_by_key(|(at, _)| *at));
    found.sort_unstable();
    assert_eq!(found, expiring);
    assert_eq!(state.kv_first_expiry(), expiring.first().map(|(at, _)| *at));
}

/// Timers are found by queue and by when they are due.
fn check_timers(state: &State) {
    let mut all = Vec::new();
    for queue in 0..3 {
        let queue = format!("queue-{queue}");
        let walked: Vec<_> = state.timers_from(T, &queue, Bound::Unbounded).collect();
        assert!(walked.is_sorted_by_key(|timer| timer.key));
        for timer in walked {
            assert_eq!(state.timer(T, &queue, timer.key), Some(timer));
            all.push((timer.due, queue.clone(), timer.key.to_owned()));
        }
    }
    let due: Vec<_> = state
        .stored_timers_due(Micros(i64::MAX - 1))
        .map(|(tenant, queue, timer)| (tenant, queue, timer.view))
        .collect();
    assert!(due.is_sorted_by_key(|(.., timer)| timer.due));
    let mut found: Vec<_> = due
        .into_iter()
        .map(|(_, queue, timer)| (timer.due, queue.to_owned(), timer.key.to_owned()))
        .collect();
    assert_eq!(state.first_timer(), found.first().map(|(due, ..)| *due));
    assert_eq!(state.timer_totals(T).rows, found.len() as u64);
    all.sort();
    found.sort();
    assert_eq!(all, found);
}

/// What is looked up by place is what is walked.
fn check_lookups(state: &State) {
    check_keys(state);
    check_timers(state);
    for (tenant, queue, options) in state.ephemerals() {
        assert_eq!(state.ephemeral(tenant, queue), Some(options));
    }
    for queue in state.catalog().all_queues() {
        let mut walked: Vec<_> = queue.letters().all().map(|row| &row.letter).collect();
        walked.sort_by_key(|letter| (letter.partition, letter.offset, letter.failed, letter.id));
        let of = |id| queue.letters().at(id, i64::MIN..=i64::MAX).map(|row| &row.letter);
        let found: Vec<_> = queue.partitions().flat_map(of).collect();
        assert_eq!(found, walked);
        for letter in walked {
            let at = letter.offset;
            assert!(queue.letters().at(letter.partition, at..=at).any(|row| row.letter == *letter));
            let beside = queue.letters().at(letter.partition, at + 1..=at);
            assert_eq!(beside.count(), 0, "an empty range");
        }
        for (rank, id) in (0..).zip(queue.partitions()) {
            assert_eq!(queue.partition_at(rank), Some(id));
        }
        assert_eq!(queue.partition_at(queue.partition_count()), None);
        for id in queue.partitions() {
            let name = state.partition_name(state.partition(id).unwrap());
            assert_eq!(state.partition_named(queue, name), Some(id));
        }
        for absent in ["none", ""] {
            assert_eq!(state.partition_named(queue, absent), None);
        }
        let rows = || queue.partitions().map(|id| state.partition(id).unwrap());
        assert!(rows().all(|row| row.retained_bytes >= 0 && row.txns_start() <= row.log_start()));
        assert!(rows().all(|row| row.log_start() <= row.next_offset()));
        assert_eq!(queue.retained_bytes, rows().map(|row| row.retained_bytes).sum::<i64>());
    }
    let all: Vec<PartitionId> = state.partitions().map(|(id, _)| id).collect();
    for (at, id) in all.iter().enumerate() {
        let rest: Vec<PartitionId> = state.partitions_from(*id).map(|(id, _)| id).collect();
        assert_eq!(rest, all[at..]);
    }
}

/// A walk over the rows that did not change gives what is stored, and nothing else.
fn check_unchanged(state: &State, stored: &Stored) {
    for max in [1, 5, 1000] {
        let (mut place, mut found) = (RowPlace::default(), Stored::new());
        while let Some(rows) = state.unchanged_rows(&mut place, max) {
            store(&mut found, rows);
        }
        assert_eq!(place, RowPlace::default());
        let want = stored.iter().filter(|((keyspace, _), _)| *keyspace != Keyspace::Meta);
        let want: Stored = want.map(|(key, value)| (key.clone(), value.clone())).collect();
        assert_eq!(found, want);
    }
}

proptest! {
    #![proptest_config(ProptestConfig { failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn a_cut_holds_the_rows_of_its_entry(ops in proptest::collection::vec(op(), 1..160)) {
        let (mut state, mut stored, mut now) = (State::new(), Stored::new(), Micros(1000));
        let mut cut: Option<(Vec<StoredRow>, [u64; Keyspace::ALL.len()])> = None;
        let finish = |state: &mut State, stored: &mut Stored, mut rows: Vec<StoredRow>, want| {
            rows.extend(state.take_cut_rows(usize::MAX >> 8));
            state.finish_cut();
            store(stored, rows);
            prop_assert_eq!(load(stored).digest(), want);
            Ok(())
        };
        for op in &ops {
            now = Micros(now.0 + 10);
            match (op, &mut cut) {
                (Op::BeginCut, held) => {
                    if let Some((rows, want)) = held.take() {
                        finish(&mut state, &mut stored, rows, want)?;
                    }
                    *held = Some((state.begin_cut(b"logs"), state.digest()));
                }
                (Op::Pull(max), Some((rows, _))) => rows.extend(state.take_cut_rows(*max)),
                (op, _) => {
                    if let Some(effect) = effect(&state, op, now) {
                        try_apply(&mut state, effect, now).unwrap();
                    }
                }
            }
        }
        if let Some((rows, want)) = cut.take() {
            finish(&mut state, &mut stored, rows, want)?;
        }
        let (rows, want) = (state.begin_cut(b"logs"), state.digest());
        finish(&mut state, &mut stored, rows, want)?;
        check_unchanged(&state, &stored);
        let mut loaded = load(&stored);
        check_lookups(&loaded);
        // Names are found before and after, and whatever is applied in between.
        if ops.len() % 2 == 0 {
            loaded.end_load();
            check_lookups(&loaded);
        }
        check_unchanged(&loaded, &stored);
        for ((keyspace, key), value) in &stored {
            prop_assert_eq!(&stored_again(*keyspace, key, value).unwrap(), value);
        }
        // The same entries have the same effect on a loaded state.
        for op in ops.iter().rev() {
            now = Micros(now.0 + 10);
            if let Some(effect) = effect(&state, op, now) {
                try_apply(&mut state, effect.clone(), now).unwrap();
                try_apply(&mut loaded, effect, now).unwrap();
            }
        }
        prop_assert_eq!(loaded.digest(), state.digest());
        check_lookups(&state);
        check_lookups(&loaded);
    }

    #[test]
    fn a_digest_is_that_of_its_entry_while_apply_goes_on(
        ops in proptest::collection::vec(op(), 1..200)
    ) {
        let (mut state, mut now) = (State::new(), Micros(1000));
        let mut begun = None;
        for op in &ops {
            now = Micros(now.0 + 10);
            match op {
                Op::BeginDigest => {
                    begun = Some((state.applied(), state.digest()));
                    state.begin_digest();
                }
                Op::Count(max) => {
                    if let Some(found) = state.next_of_digest(*max) {
                        prop_assert_eq!(Some(found), begun.take());
                    }
                    prop_assert_eq!(state.is_digesting(), begun.is_some());
                }
                op => {
                    if let Some(effect) = effect(&state, op, now) {
                        try_apply(&mut state, effect, now).unwrap();
                    }
                }
            }
        }
        while let Some(expected) = begun.take() {
            match state.next_of_digest(3) {
                Some(found) => prop_assert_eq!(found, expected),
                None => begun = Some(expected),
            }
        }
    }
}

/// Small rows stand before large ones in the tables: what is looked at has to be of both.
#[test]
fn dirty_bytes_are_about_what_a_cut_hands_out() {
    let mut state = State::new();
    for number in 0..6000_u32 {
        let (is_large, now) = (number >= 3000, Micros(1 + i64::from(number)));
        let put = KvPut {
            tenant: T,
            namespace: if is_large { "z" } else { "a" }.to_owned(),
            key: format!("{number:05}"),
            value: Bytes::from(vec![b'1'; if is_large { 4000 } else { 4 }]),
            version: state.kv_version_next(),
            expires: None,
            created: now,
            updated: now,
        };
        try_apply(&mut state, Effect::KvPut(put), now).unwrap();
    }
    let told = state.dirty_bytes();
    state.begin_cut(&[]);
    let rows = state.take_cut_rows(usize::MAX);
    state.finish_cut();
    let bytes: u64 = rows.iter().flat_map(|row| &row.value).map(|value| value.len() as u64).sum();
    assert!((bytes * 9 / 10..bytes * 11 / 10 + 1_000_000).contains(&told), "{told} for {bytes}");
    assert_eq!(state.dirty_bytes(), 0);
}

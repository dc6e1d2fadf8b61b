//! What queries keep, against a plain map: over resets, removed partitions, sweeps and loads.

use std::collections::BTreeMap;
use std::ops::Bound;

use bytes::Bytes;
use proptest::prelude::*;
use queen_model::{Effect, QuerySet, QueryStatePut};
use queen_record::ids::{Micros, PartitionId, Uuid};
use queen_state::{Keyspace, State};

use crate::support::{T, apply, with_partitions};

#[derive(Clone, Debug)]
enum Op {
    Register(u8, bool),
    Put(u8, u8, u8, u8),
    Delete(u8, u8, u8),
    RemovePartition(u8),
    Sweep(u32),
    Reload,
}

fn op() -> impl Strategy<Value = Op> {
    prop_oneof![
        1 => (0u8..3, any::<bool>()).prop_map(|(query, reset)| Op::Register(query, reset)),
        6 => (0u8..3, 1u8..5, 0u8..6, any::<u8>()).prop_map(|(q, p, k, v)| Op::Put(q, p, k, v)),
        2 => (0u8..3, 1u8..5, 0u8..6).prop_map(|(q, p, k)| Op::Delete(q, p, k)),
        1 => (1u8..5).prop_map(Op::RemovePartition),
        2 => (1u32..9).prop_map(Op::Sweep),
        1 => Just(Op::Reload),
    ]
}

fn id(query: u8) -> Uuid {
    Uuid([query + 1; 16])
}

/// What a restart makes of it.
fn reloaded(state: &mut State) -> State {
    let mut rows: Vec<(Keyspace, Vec<u8>, Vec<u8>)> = Vec::new();
    let mut place = queen_state::RowPlace::default();
    let mut meta = state.begin_cut(&[]);
    while !state.take_cut_rows(100).is_empty() {}
    state.finish_cut();
    while let Some(found) = state.unchanged_rows(&mut place, 100) {
        meta.extend(found);
    }
    rows.extend(meta.into_iter().map(|row| (row.keyspace, row.key, row.value.unwrap())));
    rows.sort_by(|a, b| (a.0, &a.1).cmp(&(b.0, &b.1)));
    let mut loaded = State::new();
    for (keyspace, key, value) in rows {
        loaded.load_row(keyspace, &key, &value).unwrap();
    }
    assert_eq!(loaded.digest(), state.digest());
    loaded
}

type Kept = BTreeMap<(u8, u8, String), Vec<u8>>;

fn check(state: &State, kept: &Kept) {
    for query in 0..3u8 {
        for partition in 1..5u8 {
            let of = (id(query), PartitionId(partition.into()));
            let found = state.query_state_from(of, Bound::Unbounded);
            let found: Vec<_> =
                found.map(|row| (row.key().to_owned(), row.value().to_vec())).collect();
            let expected = kept.iter().filter(|((q, p, _), _)| (*q, *p) == (query, partition));
            let expected: Vec<_> =
                expected.map(|((.., key), value)| (key.clone(), value.clone())).collect();
            assert_eq!(found, expected, "query {query}, partition {partition}");
        }
    }
}

proptest! {
    #[test]
    fn a_query_has_what_it_kept_since_its_last_reset(ops in prop::collection::vec(op(), 1..120)) {
        let (mut state, mut kept) = (with_partitions(4), Kept::new());
        for op in ops {
            match op {
                Op::Register(query, reset) => {
                    let known = state.query(id(query)).is_some();
                    let set = QuerySet {
                        id: id(query),
                        tenant: T,
                        name: format!("n{query}"),
                        source: "q".to_owned(),
                        sink: None,
                        config_hash: "h".to_owned(),
                        created: Micros(1),
                        updated: Micros(2),
                        reset: reset && known,
                    };
                    apply(&mut state, Effect::QuerySet(set));
                    if reset {
                        kept.retain(|(of, ..), _| *of != query);
                    }
                    prop_assert_eq!(state.query_named(T, &format!("n{query}")).unwrap().id, id(query));
                }
                Op::Put(query, partition, key, value) => {
                    let place = PartitionId(partition.into());
                    if state.query(id(query)).is_none() || state.partition(place).is_none() {
                        continue;
                    }
                    let (key, value) = (format!("k{key}"), vec![b'1'; usize::from(value)]);
                    kept.insert((query, partition, key.clone()), value.clone());
                    apply(&mut state, Effect::QueryStatePut(QueryStatePut {
                        query: id(query),
                        partition: place,
                        key,
                        value: Bytes::from(value),
                        updated: Micros(3),
                    }));
                }
                Op::Delete(query, partition, key) => {
                    if state.query(id(query)).is_none() {
                        continue;
                    }
                    let key = format!("k{key}");
                    kept.remove(&(query, partition, key.clone()));
                    let partition = PartitionId(partition.into());
                    apply(&mut state, Effect::QueryStateDelete { query: id(query), partition, key });
                }
                Op::RemovePartition(partition) => {
                    let place = PartitionId(partition.into());
                    if state.partition(place).is_none() {
                        continue;
                    }
                    apply(&mut state, Effect::PartitionDelete { id: place });
                    kept.retain(|(_, of, _), _| *of != partition);
                }
                Op::Sweep(limit) => apply(&mut state, Effect::DeleteChunk { limit }),
                Op::Reload => state = reloaded(&mut state),
            }
            check(&state, &kept);
        }
        // What was reset is removed in the end, and not a row more.
        let mut steps = 0;
        while state.has_garbage() {
            apply(&mut state, Effect::DeleteChunk { limit: 3 });
            steps += 1;
            prop_assert!(steps < 10_000, "it never ends");
        }
        check(&state, &kept);
        prop_assert_eq!(state.query_state_totals().rows, kept.len() as u64);
    }
}

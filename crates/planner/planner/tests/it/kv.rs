//! What operations on keys come to: every row of the table of conditions, order within a call, pages over what is in flight.

use bytes::Bytes;
use queen_model::{Effect, Entry};
use queen_ops::kv::{Expiry, KvAction, KvLost, KvOp, KvRefused, KvResult, Number};
use queen_planner_ingest::draft::{Draft, Stamp};
use queen_planner_ingest::kv::{self, KvOverlay};
use queen_record::ids::{Micros, Tenant};
use queen_state::State;

use crate::support::apply;

const TENANT: Tenant = Tenant::DEFAULT;
const SECOND: i64 = 1_000_000;

/// A planner and its state; entries are applied when the test says so.
struct World {
    state: State,
    overlay: KvOverlay,
    now: i64,
    /// Planned and not applied.
    pending: Vec<Entry>,
}

impl World {
    fn new() -> Self {
        Self { state: State::new(), overlay: KvOverlay::default(), now: 1, pending: Vec::new() }
    }

    fn try_call(&mut self, ops: &[KvOp]) -> Result<Vec<KvResult>, KvRefused> {
        self.now += 1;
        let plan = self.state.applied().0 + self.pending.len() as u64 + 1;
        let written = self.pending.iter().flat_map(|entry| &entry.effects);
        let written = written.filter(|effect| matches!(effect, Effect::KvPut(_))).count() as u64;
        let stamp = Stamp { now: Micros(self.now), entropy: &mut || 0 };
        let base = self.state.kv_version_next() + written;
        let mut draft = Draft::new(stamp, self.state.next_partition(), base);
        let judged = kv::judge(&self.state, &self.overlay, &draft, TENANT, ops)?;
        let results = judged.carry_out(&mut draft, &mut self.overlay, plan, TENANT);
        if !draft.is_empty() {
            self.pending.push(draft.finish().0);
        }
        Ok(results)
    }

    fn call(&mut self, ops: &[KvOp]) -> Vec<KvResult> {
        self.try_call(ops).unwrap()
    }

    fn one(&mut self, op: KvOp) -> KvResult {
        self.call(&[op]).remove(0)
    }

    fn apply(&mut self) {
        for entry in std::mem::take(&mut self.pending) {
            self.overlay.retire(apply(&mut self.state, &entry));
        }
    }
}

fn op(action: KvAction) -> KvOp {
    KvOp { namespace: "n".to_owned(), action, is_required: false }
}

fn required(op: KvOp) -> KvOp {
    KvOp { is_required: true, ..op }
}

fn put(key: &str, value: &str, expect: Option<u64>) -> KvOp {
    put_for(key, value, expect, Expiry::Never)
}

fn put_for(key: &str, value: &str, expect: Option<u64>, expires: Expiry) -> KvOp {
    let value = Bytes::copy_from_slice(value.as_bytes());
    op(KvAction::Put { key: key.to_owned(), value, expires, expect })
}

fn get(key: &str) -> KvOp {
    op(KvAction::Get { key: key.to_owned() })
}

fn delete(key: &str, expect: Option<u64>) -> KvOp {
    op(KvAction::Delete { key: key.to_owned(), expect })
}

fn check(key: &str, expect: u64) -> KvOp {
    op(KvAction::Check { key: key.to_owned(), expect })
}

fn incr(key: &str, delta: &str, max: Option<&str>, expires: Expiry) -> KvOp {
    let number = |text: &str| Number::parse(text).unwrap();
    let (delta, max) = (number(delta), max.map(number));
    op(KvAction::Incr { key: key.to_owned(), delta, min: None, max, expires })
}

fn page(prefix: &str, after: Option<&str>, limit: usize) -> KvOp {
    let (prefix, after) = (prefix.to_owned(), after.map(str::to_owned));
    op(KvAction::GetPrefix { prefix, after, limit, keys_only: false })
}

fn done(value: Option<&str>, version: u64) -> KvResult {
    let value = value.map(|value| Bytes::copy_from_slice(value.as_bytes()));
    KvResult::Judged { done: Ok(()), value, version }
}

fn lost(why: KvLost, value: Option<&str>, version: u64) -> KvResult {
    let value = value.map(|value| Bytes::copy_from_slice(value.as_bytes()));
    KvResult::Judged { done: Err(why), value, version }
}

fn found(result: &KvResult) -> Option<(&[u8], u64)> {
    let KvResult::Got(found) = result else { panic!("{result:?}") };
    found.as_ref().map(|row| (row.value.as_deref().unwrap(), row.version))
}

fn keys(result: &KvResult) -> (Vec<&str>, bool) {
    let KvResult::Page { rows, is_cut } = result else { panic!("{result:?}") };
    (rows.iter().map(|row| &*row.key).collect(), *is_cut)
}

/// Every condition on a key that is not there, is there, and has expired; judged on the applied state and on what is in
/// flight alike.
#[test]
fn conditions() {
    for applies in [true, false] {
        let mut world = World::new();
        let next = |world: &mut World| {
            if applies {
                world.apply();
            }
        };
        assert_eq!(world.one(put("k", "1", Some(7))), lost(KvLost::Absent, None, 0));
        assert_eq!(world.one(delete("k", None)), lost(KvLost::Absent, None, 0));
        assert_eq!(world.one(delete("k", Some(7))), lost(KvLost::Absent, None, 0));
        assert_eq!(world.one(delete("k", Some(0))), done(None, 0));
        assert_eq!(world.one(check("k", 7)), lost(KvLost::Absent, None, 0));
        assert_eq!(world.one(check("k", 0)), done(None, 0));
        assert!(world.pending.is_empty(), "nothing of it changes anything");
        assert_eq!(world.one(put("k", "1", Some(0))), done(Some("1"), 1));
        next(&mut world);
        assert_eq!(world.one(put("k", "2", Some(0))), lost(KvLost::Exists, Some("1"), 1));
        assert_eq!(world.one(put("k", "2", Some(9))), lost(KvLost::Version, Some("1"), 1));
        assert_eq!(world.one(check("k", 0)), lost(KvLost::Exists, Some("1"), 1));
        assert_eq!(world.one(check("k", 9)), lost(KvLost::Version, Some("1"), 1));
        assert_eq!(world.one(check("k", 1)), done(None, 1));
        assert_eq!(world.one(delete("k", Some(0))), lost(KvLost::Exists, Some("1"), 1));
        assert_eq!(world.one(delete("k", Some(9))), lost(KvLost::Version, Some("1"), 1));
        assert_eq!(world.one(put("k", "2", Some(1))), done(Some("2"), 2));
        next(&mut world);
        assert_eq!(world.one(put("k", "3", None)), done(Some("3"), 3));
        next(&mut world);
        assert_eq!(found(&world.one(get("k"))), Some((&b"3"[..], 3)));
        assert_eq!(world.one(delete("k", Some(3))), done(Some("3"), 3));
        next(&mut world);
        assert_eq!(found(&world.one(get("k"))), None);
        // Made again, it has a version above every one that it had.
        assert_eq!(world.one(put("k", "4", Some(0))), done(Some("4"), 4));
        assert_eq!(world.one(delete("k", None)), done(Some("4"), 4));
        world.apply();
        assert_eq!(world.state.kv_totals(Tenant::DEFAULT).rows, 0);
    }
}

#[test]
fn what_has_expired_is_not_there() {
    for applies in [true, false] {
        let mut world = World::new();
        world.one(put_for("k", "1", None, Expiry::After(1)));
        world.one(put_for("m", "\"text\"", None, Expiry::After(1)));
        if applies {
            world.apply();
        }
        assert_eq!(found(&world.one(get("k"))), Some((&b"1"[..], 1)));
        world.now += SECOND;
        assert_eq!(found(&world.one(get("k"))), None);
        assert_eq!(keys(&world.one(page("k", None, 9))), (vec![], false));
        assert_eq!(world.one(check("k", 1)), lost(KvLost::Absent, None, 0));
        assert_eq!(world.one(incr("m", "1", None, Expiry::Never)), done(Some("1"), 3));
        // A delete removes it for good, and says that it was not there.
        assert_eq!(world.one(delete("k", None)), lost(KvLost::Absent, None, 0));
        world.apply();
        assert!(world.state.kv(TENANT, "n", "k").is_none());
        assert_eq!(world.one(put("k", "2", Some(0))), done(Some("2"), 4));
    }
}

#[test]
fn a_put_forgets_the_expiry_and_an_increment_keeps_it() {
    let mut world = World::new();
    let expiry = |world: &World| world.state.kv(TENANT, "n", "k").unwrap().expires();
    world.one(incr("k", "0.1", None, Expiry::After(9)));
    world.apply();
    let first = expiry(&world);
    assert!(first.is_some());
    assert_eq!(world.one(incr("k", "0.2", None, Expiry::Never)), done(Some("0.3"), 2));
    world.apply();
    assert_eq!(expiry(&world), first);
    world.one(put("k", "1", None));
    world.apply();
    assert_eq!(expiry(&world), None);
    let view = world.state.kv(TENANT, "n", "k").unwrap();
    assert!(view.created() < view.updated());
}

#[test]
fn bounds_refuse_and_create_nothing() {
    let mut world = World::new();
    let refused = lost(KvLost::Limit, Some("0"), 0);
    assert_eq!(world.one(incr("c", "10", Some("5"), Expiry::Never)), refused);
    assert!(world.pending.is_empty());
    for version in 1..=3 {
        let value = version.to_string();
        let found = world.one(incr("c", "1", Some("3"), Expiry::Never));
        assert_eq!(found, done(Some(&value), version));
    }
    let refused = lost(KvLost::Limit, Some("3"), 3);
    assert_eq!(world.one(incr("c", "1", Some("3"), Expiry::Never)), refused);
    world.one(put("t", "[1]", None));
    let refused = lost(KvLost::Type, Some("[1]"), 4);
    assert_eq!(world.one(incr("t", "1", None, Expiry::Never)), refused);
}

#[test]
fn a_lost_condition_refuses_the_call_only_when_it_is_required() {
    let mut world = World::new();
    world.one(put("b", "0", None));
    let ops = [put("a", "1", None), put("b", "1", Some(0)), put("c", "1", None)];
    let results = world.call(&ops);
    assert_eq!(results[1], lost(KvLost::Exists, Some("0"), 1));
    assert_eq!((&results[0], &results[2]), (&done(Some("1"), 2), &done(Some("1"), 3)));
    let [first, second, third] = ops;
    let ops = [put("z", "1", None), first, required(second), third];
    let refused = KvRefused {
        at: 2,
        lost: KvLost::Exists,
        version: 1,
        value: Some(Bytes::from_static(b"0")),
    };
    let before = world.pending.len();
    assert_eq!(world.try_call(&ops), Err(refused));
    assert_eq!(world.pending.len(), before);
    assert_eq!(found(&world.one(get("z"))), None);
    // The versions that it would have had are given to others.
    assert_eq!(world.one(put("z", "1", None)), done(Some("1"), 4));
}

/// Within a call the order is that of the keys, and reads of several come last.
#[test]
fn a_call_sees_its_own_writes() {
    let mut world = World::new();
    world.one(put("a", "0", None));
    let many = op(KvAction::GetMany { keys: vec!["b".into(), "a".into(), "x".into(), "a".into()] });
    let results = world.call(&[
        many,
        page("", None, 9),
        get("a"),
        put("a", "1", None),
        get("a"),
        put("b", "2", None),
    ]);
    assert_eq!(found(&results[2]), Some((&b"0"[..], 1)));
    assert_eq!(found(&results[4]), Some((&b"1"[..], 2)));
    assert_eq!(keys(&results[1]), (vec!["a", "b"], false));
    let KvResult::Many { rows, missing, is_cut } = &results[0] else { panic!() };
    let rows: Vec<(&str, u64)> = rows.iter().map(|row| (&*row.key, row.version)).collect();
    assert_eq!((rows, missing, *is_cut), (vec![("a", 2), ("b", 3)], &vec!["x".to_owned()], false));
}

/// Pages over applied keys, keys in flight and removals in flight, against a map.
#[test]
fn pages_walk_every_key_once_in_order() {
    let mut world = World::new();
    let name = |number: usize| format!("walk:{number:03}");
    for number in (0..60).step_by(2) {
        world.one(put(&name(number), "1", None));
    }
    for other in ["wal", "walk", "walk;", "walk:", "w%_k", "x"] {
        world.one(put(other, "1", None));
    }
    world.apply();
    for number in (0..60).step_by(3) {
        world.one(put(&name(number), "2", None));
    }
    for number in (0..60).step_by(4) {
        world.one(delete(&name(number), None));
    }
    let expected: Vec<String> = std::iter::once("walk:".to_owned())
        .chain((0..60).filter(|n| n % 4 != 0 && (n % 2 == 0 || n % 3 == 0)).map(name))
        .collect();
    for limit in [1, 7, 1000] {
        for applied in [false, true] {
            if applied {
                world.apply();
            }
            let (mut walked, mut after): (Vec<String>, Option<String>) = (Vec::new(), None);
            loop {
                let result = world.one(page("walk:", after.as_deref(), limit));
                let (rows, is_cut) = keys(&result);
                walked.extend(rows.iter().map(|key| (*key).to_owned()));
                after = walked.last().cloned();
                if !is_cut {
                    break;
                }
                assert_eq!(rows.len(), limit);
            }
            assert_eq!(walked, expected, "{limit}");
        }
    }
    // The text is no pattern.
    assert_eq!(keys(&world.one(page("w%_", None, 9))), (vec!["w%_k"], false));
    assert_eq!(keys(&world.one(page("walk:", Some("a"), 1))).0, ["walk:"]);
    assert_eq!(keys(&world.one(page("walk:", Some("z"), 1))), (vec![], false));
}

#[test]
fn reads_have_a_budget_and_still_get_on() {
    let mut world = World::new();
    let large = format!("\"{}\"", "v".repeat(65_000));
    for number in 0..100 {
        world.one(put(&format!("k{number:02}"), &large, None));
    }
    let fits = queen_ops::kv::READ_BYTES_MAX / (large.len() + 3);
    let results = world.call(&[page("k", None, 1000), page("k", None, 1000)]);
    let (rows, is_cut) = keys(&results[0]);
    assert_eq!((rows.len(), is_cut), (fits, true));
    assert_eq!(keys(&results[1]).0.len(), 1, "a page that is cut has one row at least");
    let all = (0..100).map(|number| format!("k{number:02}")).collect();
    let many = op(KvAction::GetMany { keys: all });
    let KvResult::Many { rows, missing, is_cut } = world.one(many) else { panic!() };
    assert_eq!((rows.len(), missing.len(), is_cut), (fits, 0, true));
}

#[test]
fn a_sweep_removes_what_has_expired_and_spares_what_is_written_anew() {
    let mut world = World::new();
    for key in ["a", "b", "c"] {
        world.one(put_for(key, "1", None, Expiry::After(1)));
    }
    world.one(put_for("later", "1", None, Expiry::After(60)));
    world.apply();
    assert_eq!(world.state.kv_first_expiry(), world.state.kv(TENANT, "n", "a").unwrap().expires());
    world.now += 2 * SECOND;
    world.one(put("b", "2", None));
    let sweep = |world: &mut World, limit| {
        world.now += 1;
        let plan = world.state.applied().0 + world.pending.len() as u64 + 1;
        let base = world.state.kv_version_next() + 1;
        let stamp = Stamp { now: Micros(world.now), entropy: &mut || 0 };
        let mut draft = Draft::new(stamp, world.state.next_partition(), base);
        let removed = kv::sweep(&world.state, &mut world.overlay, &mut draft, plan, limit);
        if !draft.is_empty() {
            world.pending.push(draft.finish().0);
        }
        removed
    };
    assert_eq!(sweep(&mut world, 1), 1);
    assert_eq!(sweep(&mut world, 9), 1, "what is in flight is not removed twice");
    assert_eq!(sweep(&mut world, 9), 0);
    world.apply();
    let left: Vec<&str> =
        world.state.kv_from(TENANT, "n", std::ops::Bound::Unbounded).map(|row| row.key()).collect();
    assert_eq!(left, ["b", "later"]);
    assert_eq!(world.state.kv_namespaces(TENANT).collect::<Vec<_>>(), [("n", 2)]);
}

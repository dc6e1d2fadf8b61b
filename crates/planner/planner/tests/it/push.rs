//! Planning a push: ids that ascend with offsets, limits, queues born from use.

use bytes::Bytes;
use queen_model::{Append, AppendPayload, Effect, Entry, Refusal};
use queen_planner_ingest::draft::{Draft, Stamp};
use queen_planner_ingest::filter::DuplicateFilter;
use queen_planner_ingest::limits::Limits;
use queen_planner_ingest::overlay::Overlay;
use queen_planner_ingest::push::{
    IdOrder, IdsOf, PushContext, PushFacts, PushPart, PushPlan, PushVerdict, tick_max, tick_of,
};
use queen_record::frame::FrameReader;
use queen_record::hash::tx_hash;
use queen_record::ids::{Micros, Tenant, Uuid};
use queen_state::State;

use crate::support::frame;

const NOW: Micros = Micros(1_800_000_000_000_000);

/// A part whose items have ids of these ticks after `NOW`; an item without text takes its id's.
fn part(items: &[(u16, Option<&str>)]) -> PushPart {
    part_at(5, items)
}

/// A part whose ids are of so many ms after `NOW`.
fn part_at(ahead_ms: u64, items: &[(u16, Option<&str>)]) -> PushPart {
    let millis = u64::try_from(NOW.0 / 1000).unwrap() + ahead_ms;
    let mut frames = Vec::new();
    let item = |&(sub, text): &(u16, Option<&str>)| {
        frame(Uuid::v7(millis, sub, 7), text, b"{}", &mut frames)
    };
    let items = items.iter().map(item).collect();
    PushPart {
        tenant: Tenant::DEFAULT,
        queue: "a.b".into(),
        partition: "p".into(),
        items,
        frames: Bytes::from(frames),
        packed: None,
        packed_runs: Vec::new(),
        ids: IdsOf::Node,
        jobs: Vec::new(),
        traits: queen_model::PartitionTraits::default(),
    }
}

struct Bench {
    state: State,
    overlay: Overlay,
    order: IdOrder,
    limits: Limits,
    facts: PushFacts,
}

impl Bench {
    fn new() -> Self {
        Self {
            state: State::new(),
            overlay: Overlay::default(),
            order: IdOrder::new(NOW),
            limits: Limits::default(),
            facts: PushFacts::default(),
        }
    }

    /// Plans the parts into one entry.
    fn plan(&mut self, parts: &[PushPart]) -> (Vec<PushPlan>, Entry) {
        let filter = DuplicateFilter::default();
        let mut random = 0;
        let mut entropy = || {
            random += 1;
            random
        };
        let stamp = Stamp { now: NOW, entropy: &mut entropy };
        let mut draft = Draft::new(stamp, self.state.next_partition(), 1);
        let mut plans = Vec::new();
        for part in parts {
            let mut context = PushContext {
                state: &self.state,
                overlay: &mut self.overlay,
                filter: &filter,
                order: &mut self.order,
                limits: &self.limits,
                plan: 1,
            };
            plans.push(context.plan(&mut draft, part, &self.facts));
        }
        (plans, draft.finish().0)
    }
}

fn appends(entry: &Entry) -> Vec<&Append> {
    let appends = entry.effects.iter().filter_map(|effect| match effect {
        Effect::Append(append) => Some(append),
        _ => None,
    });
    appends.collect()
}

#[test]
fn ids_ascend_although_pushes_are_planned_in_another_order() {
    let late = part(&[(100, Some("x")), (101, None)]);
    let early = part(&[(50, Some("y")), (51, None), (102, Some("z"))]);
    let mut bench = Bench::new();
    let (plans, entry) = bench.plan(&[late, early]);
    let appends = appends(&entry);
    assert_eq!((appends[0].base.0, appends[1].base.0), (0, 2));
    assert!(appends[1].created > appends[0].created, "two appends of a partition differ in time");
    let mut last = 0;
    for append in &appends {
        let AppendPayload::Stored { bytes, raw_len, .. } = &append.payload else { panic!() };
        assert_eq!(bytes.len(), *raw_len as usize);
        for (frame, hash) in FrameReader::new(bytes).zip(&append.hashes) {
            let frame = frame.unwrap();
            assert!(tick_of(frame.id) > last, "{} follows {last}", frame.id);
            last = tick_of(frame.id);
            assert_eq!(tx_hash(frame.transaction_id), *hash);
            if frame.transaction_id.len() == 36 {
                assert_eq!(frame.transaction_id, frame.id.to_string());
            }
        }
    }
    let PushPlan::Done(verdicts) = &plans[1] else { panic!() };
    assert!(verdicts.iter().all(|verdict| matches!(verdict, PushVerdict::Queued { .. })));
}

#[test]
fn an_entry_with_part_of_a_push_does_not_keep_its_buffer() {
    let new = part(&[(2, Some("new"))]);
    let refused = PushPart { partition: "n".repeat(500), ..part(&[(3, None)]) };
    for (other, is_shared) in
        [(part(&[(3, None)]), true), (part(&[(3, Some("new"))]), false), (refused, false)]
    {
        let mut bench = Bench { order: IdOrder::new(Micros(0)), ..Bench::new() };
        let (_, entry) = bench.plan(&[new.clone(), other]);
        let AppendPayload::Stored { bytes, .. } = &appends(&entry)[0].payload else { panic!() };
        assert_eq!((bytes, bytes.as_ptr() == new.frames.as_ptr()), (&new.frames, is_shared));
    }
}

#[test]
fn a_part_planned_after_a_log_lookup_does_not_keep_its_buffer() {
    let new = part(&[(2, Some("new"))]);
    let mut bench = Bench { order: IdOrder::new(Micros(0)), ..Bench::new() };
    bench.facts.put(queen_record::ids::PartitionId(1), tx_hash("new"), Vec::new());
    let (_, entry) = bench.plan(std::slice::from_ref(&new));
    let AppendPayload::Stored { bytes, .. } = &appends(&entry)[0].payload else { panic!() };
    assert_eq!(bytes, &new.frames);
    assert!(new.frames.is_unique());
}

/// Ids and times of what an entry appends.
fn stored(entry: &Entry) -> Vec<(Uuid, Micros)> {
    let mut stored = Vec::new();
    for append in appends(entry) {
        let AppendPayload::Stored { bytes, .. } = &append.payload else { panic!() };
        stored.extend(FrameReader::new(bytes).map(|frame| (frame.unwrap().id, append.created)));
    }
    stored
}

#[test]
fn ids_ascend_although_a_clock_was_ahead_and_another_node_leads() {
    // Its ids stay: nodes differ by that much.
    let near = part_at(900, &[(1, Some("near"))]);
    // An hour ahead: no leader after this one would get above it.
    let far = part_at(3_600_000, &[(1, None), (2, None)]);
    let mut bench = Bench::new();
    bench.order = IdOrder::new(NOW.plus_seconds(-2));
    let (_, entry) = bench.plan(&[near.clone(), far.clone()]);
    let mut all = stored(&entry);
    assert_eq!(all[0].0, near.items[0].id);
    assert!(tick_of(all[2].0) <= tick_max(NOW));
    // The same instant again and again, as if the clock had been set back before each start.
    for _ in 0..5 {
        let last = all.iter().map(|(_, created)| *created).max().unwrap();
        bench.order = IdOrder::new(last);
        let more = [part_at(0, &[(7, None), (8, None)]), far.clone()];
        all.extend(stored(&bench.plan(&more).1));
    }
    assert_eq!(all.len(), 3 + 5 * 4);
    for pair in all.windows(2) {
        let [(one, created), (next, later)] = pair else { panic!() };
        assert!(one < next && created <= later, "{one} of {created}, then {next} of {later}");
    }
}

#[test]
fn the_first_push_makes_queue_and_partition() {
    let (_, entry) = Bench::new().plan(&[part(&[(1, Some("x"))])]);
    let Effect::QueueUpsert { options, .. } = &entry.effects[0] else { panic!() };
    assert_eq!((&*options.namespace, &*options.task, options.lease_time), ("a", "b", 60));
    assert!(matches!(&entry.effects[1], Effect::PartitionCreate(create) if create.id.0 == 1));
    let mut state = State::new();
    state.apply(state.applied().next(), 1, &entry).unwrap();
    assert_eq!(state.partition_count(), 1);
}

#[test]
fn what_apply_could_not_take_is_refused_and_changes_nothing() {
    let mut bench = Bench::new();
    bench.limits.command_bytes_max = 100;
    let (plans, entry) = bench.plan(&[part(&[(1, Some("x"))])]);
    assert!(matches!(&plans[0], PushPlan::Refused(Refusal::TooLarge { .. })));
    assert!(entry.effects.is_empty());
    let mut long = part(&[(1, Some("x"))]);
    long.partition = "p".repeat(409);
    let (plans, entry) = Bench::new().plan(&[long]);
    assert!(matches!(&plans[0], PushPlan::Refused(Refusal::NameTooLong { .. })));
    assert!(entry.effects.is_empty());
}

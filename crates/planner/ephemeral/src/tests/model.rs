//! The engine against a model that walks over everything, and keeps what each group did with each message.

use std::collections::BTreeMap;

use bytes::Bytes;
use proptest::prelude::*;
use queen_model::{EphemeralOptions, FullPolicy};
use queen_record::ids::{Micros, Tenant};

use crate::{
    Engine, GivenOptions, Limits, MessageId, Outcome, Pop, Popped, Push, Refused, Verdict, Wait,
};

const T: Tenant = Tenant::DEFAULT;
const SECOND: i64 = 1_000_000;

#[derive(Clone, Debug)]
enum Op {
    Push(u8, Vec<u8>),
    Pop {
        group: u8,
        partition: Option<u8>,
        batch: usize,
        commits: bool,
    },
    /// One of the ids that were ever handed out, by this group.
    Settle(usize, u8, bool),
    /// As a pop, but it waits.
    Park {
        group: u8,
        partition: Option<u8>,
        batch: usize,
    },
    /// One of those who wait is gone.
    Leave(usize),
    Pass(i64),
    /// What the thread that tends the engine does; it changes nothing that anybody sees.
    Tick,
    Configure(GivenOptions),
    Reset,
    Remove,
}

fn op() -> impl Strategy<Value = Op> {
    let options = (1i64..9, 1i64..60, any::<bool>(), 0i64..8, 1i64..5, 1i64..4);
    let options = options.prop_map(|(length, bytes, drops, ttl, lease, retries)| GivenOptions {
        length_max: Some(length),
        bytes_max: Some(bytes),
        policy: drops.then_some(FullPolicy::DropOldest),
        ttl_s: Some(ttl),
        lease_s: Some(lease),
        retry_limit: Some(retries),
        window: None,
    });
    let pop = (0u8..3, proptest::option::of(0u8..3), 1usize..5, any::<bool>());
    prop_oneof![
        12 => (0u8..3, proptest::collection::vec(0u8..20, 1..5)).prop_map(|(p, l)| Op::Push(p, l)),
        12 => pop.prop_map(|(group, partition, batch, commits)| {
            Op::Pop { group, partition, batch, commits }
        }),
        12 => (any::<usize>(), 0u8..3, any::<bool>()).prop_map(|(at, g, d)| Op::Settle(at, g, d)),
        6 => (0u8..3, proptest::option::of(0u8..3), 1usize..3).prop_map(
            |(group, partition, batch)| Op::Park { group, partition, batch }
        ),
        2 => any::<usize>().prop_map(Op::Leave),
        6 => (0i64..3 * SECOND).prop_map(Op::Pass),
        3 => Just(Op::Tick),
        2 => options.prop_map(Op::Configure),
        1 => Just(Op::Reset),
        1 => Just(Op::Remove),
    ]
}

/// What a group did with a message; nothing, when it is not there.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Standing {
    Leased { until: Micros, attempts: u32 },
    Back { attempts: u32 },
    Done,
}

#[derive(Clone, Debug)]
struct Message {
    number: u64,
    partition: String,
    bytes: u64,
    at: Micros,
    groups: BTreeMap<String, Standing>,
}

struct Model {
    options: EphemeralOptions,
    messages: Vec<Message>,
    /// The groups, and what each has missed.
    skipped: BTreeMap<String, u64>,
    bounds: u64,
    ttl: u64,
    retry: u64,
}

impl Model {
    fn new(options: EphemeralOptions) -> Self {
        let (messages, skipped) = (Vec::new(), BTreeMap::new());
        Self { options, messages, skipped, bounds: 0, ttl: 0, retry: 0 }
    }

    fn drop_at(&mut self, at: usize) {
        let gone = self.messages.remove(at);
        for (group, skipped) in &mut self.skipped {
            *skipped += u64::from(!gone.groups.contains_key(group));
        }
    }

    fn fail(&mut self, at: usize, group: &str, attempts: u32) -> bool {
        let comes_back = attempts < self.options.retry_limit;
        self.retry += u64::from(!comes_back);
        let standing = if comes_back { Standing::Back { attempts } } else { Standing::Done };
        self.messages[at].groups.insert(group.to_owned(), standing);
        comes_back
    }

    fn forget_done(&mut self) {
        let groups = self.skipped.len();
        self.messages.retain(|message| {
            let done = message.groups.values().filter(|standing| **standing == Standing::Done);
            groups == 0 || done.count() < groups
        });
    }

    /// Whatever happens by itself until now, the earliest first; of two at once the end of a lease.
    fn advance(&mut self, now: Micros) {
        loop {
            let mut next: Option<(Micros, bool, usize, String)> = None;
            for (at, message) in self.messages.iter().enumerate() {
                for (group, standing) in &message.groups {
                    if let Standing::Leased { until, .. } = standing {
                        let event = (*until, false, at, group.clone());
                        next = Some(next.map_or(event.clone(), |next| next.min(event)));
                    }
                }
                if let Some(ttl) = self.options.ttl_s {
                    let due = Micros(message.at.0 + i64::from(ttl) * SECOND);
                    let event = (due, true, at, String::new());
                    next = Some(next.map_or(event.clone(), |next| next.min(event)));
                }
            }
            let Some((_, is_old, at, group)) = next.filter(|(due, ..)| *due <= now) else { return };
            if is_old {
                self.drop_at(at);
                self.ttl += 1;
            } else if let Standing::Leased { attempts, .. } = self.messages[at].groups[&group] {
                self.fail(at, &group, attempts);
                self.forget_done();
            }
        }
    }

    fn push(&mut self, now: Micros, partition: &str, sizes: &[u8], first: u64) -> bool {
        let before = (self.messages.clone(), self.skipped.clone(), self.bounds);
        let (length_max, bytes_max) = (self.options.length_max as usize, self.options.bytes_max);
        for (number, size) in (first..).zip(sizes) {
            let size = u64::from(*size);
            let is_full = |messages: &[Message]| {
                let bytes: u64 = messages.iter().map(|message| message.bytes).sum();
                messages.len() + 1 > length_max || bytes + size > bytes_max
            };
            while is_full(&self.messages) {
                let oldest =
                    self.messages.iter().position(|message| message.partition == partition);
                let drops = self.options.policy == FullPolicy::DropOldest;
                let Some(oldest) = oldest.filter(|_| drops) else {
                    (self.messages, self.skipped, self.bounds) = before;
                    return false;
                };
                self.drop_at(oldest);
                self.bounds += 1;
            }
            let (partition, groups) = (partition.to_owned(), BTreeMap::new());
            self.messages.push(Message { number, partition, bytes: size, at: now, groups });
        }
        true
    }

    fn pop(&mut self, now: Micros, pop: &Pop) -> Vec<(u64, u32)> {
        self.skipped.entry(pop.group.clone()).or_default();
        let standing = |message: &Message| message.groups.get(&pop.group).copied();
        let mut wanted: Vec<(String, bool, u64, usize)> = Vec::new();
        for (at, message) in self.messages.iter().enumerate() {
            let is_there = pop.partition.as_ref().is_none_or(|name| *name == message.partition);
            let is_new = standing(message).is_none();
            if is_there && (is_new || matches!(standing(message), Some(Standing::Back { .. }))) {
                wanted.push((message.partition.clone(), is_new, message.number, at));
            }
        }
        wanted.sort();
        let until = Micros(now.0 + i64::from(self.options.lease_s) * SECOND);
        let mut taken = Vec::new();
        for (.., number, at) in wanted.into_iter().take(pop.batch) {
            let attempts = match standing(&self.messages[at]) {
                Some(Standing::Back { attempts }) => attempts + 1,
                _ => 1,
            };
            let next =
                if pop.commits { Standing::Done } else { Standing::Leased { until, attempts } };
            self.messages[at].groups.insert(pop.group.clone(), next);
            taken.push((number, attempts));
        }
        self.forget_done();
        taken
    }

    fn has_something(&self, pop: &Pop) -> bool {
        self.messages.iter().any(|message| {
            let standing = message.groups.get(&pop.group);
            let is_there = pop.partition.as_ref().is_none_or(|name| *name == message.partition);
            is_there && matches!(standing, None | Some(Standing::Back { .. }))
        })
    }

    fn settle(&mut self, number: u64, group: &str, is_done: bool) -> Outcome {
        let at = self.messages.iter().position(|message| message.number == number);
        let standing = at.and_then(|at| self.messages[at].groups.get(group).copied());
        let (Some(at), Some(Standing::Leased { attempts, .. })) = (at, standing) else {
            return Outcome::Unknown;
        };
        let comes_back = if is_done {
            self.messages[at].groups.insert(group.to_owned(), Standing::Done);
            false
        } else {
            self.fail(at, group, attempts)
        };
        self.forget_done();
        if comes_back { Outcome::Redelivered } else { Outcome::Acked }
    }
}

fn pop_of(group: u8, partition: Option<u8>, batch: usize, commits: bool) -> Pop {
    let partition = partition.map(|partition| partition.to_string());
    Pop { tenant: T, queue: "q".to_owned(), partition, group: group.to_string(), batch, commits }
}

/// Asks for a pop that waits, as its caller does; whether it waits on.
fn ask(engine: &mut Engine, now: Micros, model: &mut Model, (pop, wait): &mut (Pop, Wait)) -> bool {
    let expected = model.pop(now, pop);
    match engine.pop(now, pop, Some(wait)).unwrap() {
        Popped::Messages(found) => {
            let taken: Vec<_> = found.iter().map(|m| (m.number, m.attempts)).collect();
            assert_eq!(taken, expected);
            assert!(!taken.is_empty(), "it waits for something");
            false
        }
        Popped::Parked(_) => {
            assert_eq!(expected, [], "it waits for what is there");
            true
        }
    }
}

/// Everybody who is woken asks again; then nobody waits for what he could have.
fn settle_waiting(
    engine: &mut Engine,
    now: Micros,
    model: &mut Model,
    waiting: &mut Vec<(Pop, Wait)>,
) {
    loop {
        let woken = engine.take_woken();
        if woken.is_empty() {
            break;
        }
        for ticket in woken {
            let at = waiting.iter().position(|(_, wait)| wait.ticket() == Some(ticket));
            if let Some(at) = at
                && !ask(engine, now, model, &mut waiting[at])
            {
                waiting.remove(at);
            }
        }
    }
    for (pop, _) in waiting {
        assert!(!model.has_something(pop), "nobody woke {pop:?}");
    }
}

fn check(engine: &mut Engine, now: Micros, model: &Model) {
    let shown = engine.queues(now, T, None, 1).remove(0);
    let bytes: u64 = model.messages.iter().map(|message| message.bytes).sum();
    assert_eq!((shown.length, shown.bytes), (model.messages.len() as u64, bytes));
    let drops = (shown.drops.bounds, shown.drops.ttl, shown.drops.retry);
    assert_eq!(drops, (model.bounds, model.ttl, model.retry));
    let depth = engine.depth(now, T, "q", None).unwrap();
    let groups: Vec<_> = depth.groups.iter().map(|g| (g.group.to_string(), g.skipped)).collect();
    assert_eq!(groups, model.skipped.clone().into_iter().collect::<Vec<_>>());
    for group in depth.groups {
        let is_done =
            |message: &&Message| message.groups.get(&*group.group) == Some(&Standing::Done);
        let pending = model.messages.len() - model.messages.iter().filter(is_done).count();
        assert_eq!(group.pending, pending as u64, "{}", group.group);
        let own = engine.depth(now, T, "q", Some(&group.group)).unwrap();
        assert_eq!(own.pending, group.pending);
    }
}

proptest! {
    #![proptest_config(ProptestConfig { failure_persistence: None, cases: 512, ..ProptestConfig::default() })]

    #[test]
    fn it_does_what_the_model_does(ops in proptest::collection::vec(op(), 1..120)) {
        let limits = Limits { rate: 0, idle_s: 0, ..Limits::default() };
        let mut engine = Engine::new(7, limits);
        let plain = engine.options(&GivenOptions::default());
        let (mut model, mut now) = (Model::new(plain), Micros(SECOND));
        let (mut number, mut ids, mut waiting) = (0, Vec::<String>::new(), Vec::new());
        engine.declare(now, T, "q", plain);
        for op in ops {
            if !matches!(op, Op::Pass(_)) {
                model.advance(now);
            }
            match op {
                Op::Push(partition, sizes) => {
                    let payloads: Vec<Bytes> =
                        sizes.iter().map(|size| vec![b'x'; usize::from(*size)].into()).collect();
                    let partition = partition.to_string();
                    let push =
                        Push { tenant: T, queue: "q", partition: &partition, payloads: &payloads };
                    let pushed = engine.push(now, push);
                    let expected = model.push(now, &partition, &sizes, number + 1);
                    prop_assert_eq!(pushed, if expected { Ok(()) } else { Err(Refused::QueueFull) });
                    number += if expected { sizes.len() as u64 } else { 0 };
                }
                Op::Pop { group, partition, batch, commits } => {
                    let pop = pop_of(group, partition, batch, commits);
                    let Popped::Messages(found) = engine.pop(now, &pop, None).unwrap() else {
                        panic!("it does not wait")
                    };
                    let taken: Vec<_> = found.iter().map(|m| (m.number, m.attempts)).collect();
                    prop_assert_eq!(taken, model.pop(now, &pop));
                    ids.extend(found.iter().map(|message| message.id().to_string()));
                }
                Op::Settle(at, group, is_done) => {
                    let Some(id) = ids.get(at % ids.len().max(1)) else { continue };
                    let (group, number) = (group.to_string(), MessageId::parse(id).unwrap().number);
                    let verdict = if is_done { Verdict::Completed } else { Verdict::Failed };
                    let outcome = engine.settle(now, (T, "q"), &group, id, verdict);
                    prop_assert_eq!(outcome, model.settle(number, &group, is_done));
                }
                Op::Park { group, partition, batch } => {
                    let mut asked = (pop_of(group, partition, batch, true), Wait::default());
                    if ask(&mut engine, now, &mut model, &mut asked) {
                        waiting.push(asked);
                    }
                }
                Op::Leave(at) => {
                    if !waiting.is_empty() {
                        let (pop, wait) = waiting.remove(at % waiting.len());
                        engine.leave(now, &pop, &wait);
                    }
                }
                Op::Pass(micros) => {
                    now = Micros(now.0 + micros);
                    continue;
                }
                Op::Tick => while engine.tick(now) {},
                Op::Configure(given) => {
                    model.options = engine.options(&given);
                    engine.declare(now, T, "q", model.options);
                    model.advance(now);
                }
                Op::Reset => {
                    let dropped = engine.reset(now, T, "q");
                    prop_assert_eq!(dropped, model.messages.len() as u64);
                    model.messages.clear();
                }
                Op::Remove => {
                    prop_assert!(engine.remove(T, "q"));
                    prop_assert_eq!(engine.bytes(), 0);
                    model = Model::new(plain);
                    engine.declare(now, T, "q", plain);
                }
            }
            settle_waiting(&mut engine, now, &mut model, &mut waiting);
            check(&mut engine, now, &model);
        }
        engine.remove(T, "q");
        prop_assert_eq!((engine.bytes(), engine.queue_count(), engine.next_due()), (0, 0, None));
    }
}

//! The rules of ephemeral queues, one test for each.

use bytes::Bytes;
use queen_model::FullPolicy;
use queen_record::ids::{Micros, Tenant};

use crate::{
    Depth, Drops, Engine, GivenOptions, Limits, MessageId, Outcome, Pop, Popped, Push, Refused,
    Verdict, Wait,
};

const T: Tenant = Tenant::DEFAULT;
const SECOND: i64 = 1_000_000;

/// An engine, its time, and short forms of its calls about the queue `q`.
struct Rig {
    engine: Engine,
    now: Micros,
}

impl Rig {
    fn new() -> Self {
        Self::with(Limits { rate: 0, ..Limits::default() })
    }

    fn with(limits: Limits) -> Self {
        Self { engine: Engine::new(0xab, limits), now: Micros(SECOND) }
    }

    fn configure(&mut self, given: GivenOptions) {
        let options = self.engine.options(&given);
        self.engine.declare(self.now, T, "q", options);
    }

    fn try_push(&mut self, partition: &str, texts: &[&str]) -> Result<(), Refused> {
        let payloads: Vec<Bytes> =
            texts.iter().map(|text| Bytes::copy_from_slice(text.as_bytes())).collect();
        let push = Push { tenant: T, queue: "q", partition, payloads: &payloads };
        self.engine.push(self.now, push)
    }

    fn push(&mut self, partition: &str, texts: &[&str]) {
        self.try_push(partition, texts).unwrap();
    }

    /// Payload, attempts and id of each.
    fn take(&mut self, pop: &Pop) -> Vec<(String, u32, String)> {
        match self.engine.pop(self.now, pop, None).unwrap() {
            Popped::Messages(messages) => messages
                .iter()
                .map(|message| {
                    let text = String::from_utf8(message.payload.to_vec()).unwrap();
                    (text, message.attempts, message.id().to_string())
                })
                .collect(),
            Popped::Parked(_) => panic!("it does not wait"),
        }
    }

    fn texts(&mut self, pop: &Pop) -> Vec<String> {
        self.take(pop).into_iter().map(|(text, ..)| text).collect()
    }

    fn settle(&mut self, group: &str, id: &str, verdict: Verdict) -> Outcome {
        self.engine.settle(self.now, (T, "q"), group, id, verdict)
    }

    fn depth(&mut self, group: Option<&str>) -> Depth {
        self.engine.depth(self.now, T, "q", group).unwrap()
    }

    fn drops(&mut self) -> Drops {
        self.engine.queues(self.now, T, None, 1)[0].drops
    }

    fn pass_time(&mut self, micros: i64) {
        self.now = Micros(self.now.0 + micros);
    }

    /// Waits, which must not end at once.
    fn park(&mut self, pop: &Pop, wait: &mut Wait) -> Option<Micros> {
        match self.engine.pop(self.now, pop, Some(wait)).unwrap() {
            Popped::Parked(until) => until,
            Popped::Messages(messages) => panic!("{messages:?}"),
        }
    }
}

fn pop(group: &str) -> Pop {
    Pop {
        tenant: T,
        queue: "q".to_owned(),
        partition: None,
        group: group.to_owned(),
        batch: 100,
        commits: false,
    }
}

fn committing(group: &str) -> Pop {
    Pop { commits: true, ..pop(group) }
}

#[test]
fn every_group_has_its_own_way_and_a_message_goes_when_all_have_passed_it() {
    let mut rig = Rig::new();
    rig.push("p", &["1", "2"]);
    assert_eq!(rig.texts(&committing("a")), ["1", "2"]);
    assert_eq!(rig.depth(None).pending, 0, "the only group has passed them");
    rig.push("p", &["3"]);
    assert_eq!(rig.texts(&committing("b")), ["3"], "it begins at the oldest that is still there");
    assert_eq!(rig.depth(None).pending, 1, "the first group has not passed it");
    assert_eq!((rig.depth(Some("a")).pending, rig.depth(Some("b")).pending), (1, 0));
    assert_eq!(rig.texts(&committing("a")), ["3"]);
    assert_eq!(rig.depth(None).pending, 0);
}

#[test]
fn without_a_group_nothing_goes() {
    let mut rig = Rig::new();
    rig.push("p", &["1", "2"]);
    rig.pass_time(86_400 * SECOND);
    while rig.engine.tick(rig.now) {}
    assert_eq!(rig.texts(&pop("late")), ["1", "2"]);
}

#[test]
fn partitions_come_in_the_order_of_their_names_and_what_comes_back_comes_first() {
    let mut rig = Rig::new();
    rig.push("b", &["b1", "b2"]);
    rig.push("a", &["a1"]);
    let one = Pop { batch: 2, ..pop("g") };
    let taken = rig.take(&one);
    assert_eq!(taken.iter().map(|(text, ..)| &**text).collect::<Vec<_>>(), ["a1", "b1"]);
    assert_eq!(rig.settle("g", &taken[1].2, Verdict::Failed), Outcome::Redelivered);
    rig.push("a", &["a2"]);
    let rest = rig.take(&pop("g"));
    let rest: Vec<(&str, u32)> = rest.iter().map(|(text, n, _)| (&**text, *n)).collect();
    assert_eq!(rest, [("a2", 1), ("b1", 2), ("b2", 1)]);
}

#[test]
fn a_pop_from_one_partition_takes_from_no_other() {
    let mut rig = Rig::new();
    rig.push("a", &["a"]);
    rig.push("b", &["b"]);
    assert_eq!(rig.texts(&Pop { partition: Some("b".into()), ..pop("g") }), ["b"]);
    assert!(rig.texts(&Pop { partition: Some("c".into()), ..pop("g") }).is_empty());
    assert_eq!(rig.texts(&pop("g")), ["a"]);
}

#[test]
fn a_lease_that_ends_brings_its_messages_again_until_the_limit() {
    let mut rig = Rig::new();
    rig.configure(GivenOptions { lease_s: Some(10), retry_limit: Some(3), ..Default::default() });
    rig.push("p", &["x"]);
    for attempt in 1..=3 {
        assert_eq!(rig.take(&pop("g"))[0].1, attempt);
        rig.pass_time(10 * SECOND - 1);
        assert!(rig.take(&pop("g")).is_empty(), "it is still leased");
        rig.pass_time(1);
    }
    assert!(rig.take(&pop("g")).is_empty());
    assert_eq!(rig.drops(), Drops { retry: 1, ..Drops::default() });
    assert_eq!(rig.depth(None).pending, 0);
}

#[test]
fn a_failed_message_comes_again_and_the_last_failure_is_the_end_of_it() {
    let mut rig = Rig::new();
    rig.configure(GivenOptions { retry_limit: Some(2), ..Default::default() });
    rig.push("p", &["x"]);
    let id = rig.take(&pop("g"))[0].2.clone();
    assert_eq!(rig.settle("other", &id, Verdict::Completed), Outcome::Unknown);
    assert_eq!(rig.settle("g", &id, Verdict::Failed), Outcome::Redelivered);
    assert_eq!(rig.settle("g", &id, Verdict::Failed), Outcome::Unknown, "nobody holds it");
    let again = rig.take(&pop("g")).remove(0);
    assert_eq!((again.1, &again.2), (2, &id));
    assert_eq!(rig.settle("g", &id, Verdict::Failed), Outcome::Acked);
    assert_eq!((rig.drops().retry, rig.depth(None).pending), (1, 0));
    assert_eq!(rig.settle("g", &id, Verdict::Completed), Outcome::Unknown);
}

#[test]
fn an_id_of_another_life_is_stale_and_another_text_is_unknown() {
    let mut rig = Rig::new();
    rig.push("p:1", &["x"]);
    let id = rig.take(&pop("g"))[0].2.clone();
    let parsed = MessageId::parse(&id).unwrap();
    assert_eq!((parsed.epoch, parsed.partition), (0xab, "p:1"));
    let stale = MessageId { epoch: 0xac, ..parsed }.to_string();
    assert_eq!(rig.settle("g", &stale, Verdict::Completed), Outcome::Stale);
    assert_eq!(rig.settle("g", "x", Verdict::Completed), Outcome::Unknown);
    assert_eq!(rig.settle("g", &id, Verdict::Completed), Outcome::Acked);
}

#[test]
fn numbers_never_come_again_in_one_epoch() {
    let mut rig = Rig::new();
    let mut last = 0;
    for turn in 0..6 {
        rig.push("p", &["x", "y"]);
        for (.., id) in rig.take(&pop("g")) {
            let number = MessageId::parse(&id).unwrap().number;
            assert!(number > last, "{number} after {last}");
            last = number;
            rig.settle("g", &id, Verdict::Completed);
        }
        match turn % 3 {
            0 => assert!(rig.engine.remove(T, "q")),
            1 => assert_eq!(rig.engine.reset(rig.now, T, "q"), 0),
            _ => {
                rig.pass_time(301 * SECOND);
                while rig.engine.tick(rig.now) {}
                assert_eq!(rig.engine.queue_count(), 0);
            }
        }
    }
}

#[test]
fn a_full_queue_refuses_a_push_as_a_whole() {
    let mut rig = Rig::new();
    rig.configure(GivenOptions { length_max: Some(3), bytes_max: Some(10), ..Default::default() });
    rig.push("p", &["1", "2"]);
    assert_eq!(rig.try_push("p", &["3", "4"]), Err(Refused::QueueFull));
    assert_eq!(rig.try_push("r", &["123456789"]), Err(Refused::QueueFull));
    rig.push("r", &["12345678"]);
    assert_eq!(rig.try_push("p", &[""]), Err(Refused::QueueFull));
    assert_eq!((rig.depth(None).pending, rig.depth(None).bytes), (3, 10));
}

#[test]
fn the_oldest_of_a_partition_make_room_and_those_of_others_do_not() {
    let mut rig = Rig::new();
    let policy = Some(FullPolicy::DropOldest);
    let given =
        GivenOptions { policy, length_max: Some(4), bytes_max: Some(8), ..Default::default() };
    rig.configure(given);
    rig.push("a", &["1", "2", "3"]);
    rig.push("b", &["4"]);
    rig.push("a", &["5", "6"]);
    assert_eq!(rig.drops().bounds, 2);
    assert_eq!(rig.texts(&pop("g")), ["3", "5", "6", "4"]);
    // Its own bytes alone would not be enough.
    assert_eq!(rig.try_push("b", &["123456"]), Err(Refused::QueueFull));
    assert_eq!(rig.try_push("a", &["7", "12345678"]), Err(Refused::QueueFull));
    assert_eq!(rig.drops().bounds, 2, "nothing goes for what is refused");
    rig.push("a", &["x", "1234567", "y"]);
    assert_eq!(rig.depth(None).pending, 2, "only the newest of the push itself");
}

#[test]
fn what_is_dropped_before_a_group_reached_it_is_counted_for_it() {
    let mut rig = Rig::new();
    let policy = Some(FullPolicy::DropOldest);
    rig.configure(GivenOptions { policy, length_max: Some(2), ..Default::default() });
    rig.push("p", &["1", "2"]);
    let first = rig.take(&Pop { batch: 1, ..pop("slow") });
    rig.push("p", &["3", "4"]);
    let depth = rig.depth(Some("slow"));
    let slow = &depth.groups[0];
    assert_eq!((&*slow.group, slow.pending, slow.skipped), ("slow", 2, 1));
    assert_eq!(rig.settle("slow", &first[0].2, Verdict::Completed), Outcome::Unknown);
    assert_eq!(rig.texts(&pop("late")), ["3", "4"]);
    rig.push("p", &["5"]);
    let skipped: Vec<u64> = rig.depth(None).groups.iter().map(|group| group.skipped).collect();
    assert_eq!(skipped, [0, 2], "of late and of slow");
}

#[test]
fn messages_leave_when_they_are_too_old_consumed_or_not() {
    let mut rig = Rig::new();
    rig.configure(GivenOptions { ttl_s: Some(10), ..Default::default() });
    rig.push("p", &["1"]);
    rig.pass_time(6 * SECOND);
    rig.push("p", &["2"]);
    rig.push("r", &["3"]);
    let leased = rig.take(&Pop { batch: 1, ..pop("g") });
    assert_eq!(rig.engine.next_due(), Some(Micros(11 * SECOND)));
    rig.pass_time(4 * SECOND);
    assert!(rig.engine.tick(rig.now) && !rig.engine.tick(rig.now));
    assert_eq!((rig.drops().ttl, rig.depth(None).pending), (1, 2));
    assert_eq!(rig.settle("g", &leased[0].2, Verdict::Completed), Outcome::Unknown);
    rig.pass_time(6 * SECOND);
    assert!(rig.texts(&pop("g")).is_empty());
    assert_eq!(rig.drops().ttl, 3);
}

#[test]
fn an_implicit_queue_goes_when_it_is_empty_and_unused_and_a_declared_one_stays() {
    let mut rig = Rig::new();
    rig.push("p", &["1"]);
    rig.pass_time(1000 * SECOND);
    while rig.engine.tick(rig.now) {}
    assert_eq!(rig.texts(&committing("g")), ["1"], "it holds a message");
    let mut wait = Wait::default();
    rig.park(&pop("g"), &mut wait);
    rig.pass_time(1000 * SECOND);
    while rig.engine.tick(rig.now) {}
    assert_eq!(rig.engine.queue_count(), 1, "somebody waits");
    rig.engine.leave(rig.now, &pop("g"), &wait);
    rig.pass_time(300 * SECOND - 1);
    while rig.engine.tick(rig.now) {}
    assert_eq!(rig.engine.queue_count(), 1);
    rig.pass_time(1);
    while rig.engine.tick(rig.now) {}
    assert_eq!((rig.engine.queue_count(), rig.engine.bytes()), (0, 0));
    assert_eq!(rig.engine.next_due(), None);

    rig.configure(GivenOptions::default());
    rig.pass_time(1000 * SECOND);
    while rig.engine.tick(rig.now) {}
    assert!(rig.depth(None).is_declared);
}

#[test]
fn a_reset_drops_all_and_voids_leases_and_keeps_the_declaration() {
    let mut rig = Rig::new();
    rig.configure(GivenOptions { length_max: Some(5), ..Default::default() });
    rig.push("a", &["1", "2"]);
    rig.push("b", &["3"]);
    let leased = rig.take(&pop("g"));
    assert_eq!(rig.engine.reset(rig.now, T, "q"), 3);
    assert_eq!(rig.settle("g", &leased[0].2, Verdict::Completed), Outcome::Unknown);
    rig.pass_time(100 * SECOND);
    assert!(rig.texts(&pop("g")).is_empty(), "no lease ends");
    rig.push("a", &["4"]);
    assert_eq!(rig.texts(&pop("g")), ["4"]);
    let shown = rig.engine.queues(rig.now, T, None, 1).remove(0);
    assert_eq!((shown.is_declared, shown.options.length_max, shown.groups), (true, 5, 1));
    assert_eq!(rig.engine.reset(rig.now, T, "other"), 0);
}

#[test]
fn a_push_wakes_one_who_waits_of_each_group_and_he_the_next() {
    let mut rig = Rig::new();
    let one = Pop { batch: 1, ..pop("g") };
    let mut waits: Vec<Wait> = (0..3).map(|_| Wait::default()).collect();
    for wait in &mut waits {
        rig.park(&one, wait);
    }
    let (mut other, mut pinned) = (Wait::default(), Wait::default());
    rig.park(&pop("h"), &mut other);
    let elsewhere = Pop { partition: Some("elsewhere".into()), ..pop("h") };
    rig.park(&elsewhere, &mut pinned);
    assert!(rig.engine.take_woken().is_empty());
    rig.push("p", &["1", "2"]);
    let mut woken = rig.engine.take_woken();
    woken.sort_unstable();
    assert_eq!(woken, [waits[0].ticket().unwrap(), other.ticket().unwrap()]);
    assert_eq!(rig.texts(&one), ["1"]);
    assert_eq!(rig.engine.take_woken(), [waits[1].ticket().unwrap()], "he left one");
    // The second is gone before he has taken it.
    rig.engine.leave(rig.now, &one, &waits[1]);
    assert_eq!(rig.engine.take_woken(), [waits[2].ticket().unwrap()]);
    rig.push("elsewhere", &["3"]);
    assert_eq!(rig.engine.take_woken(), [pinned.ticket().unwrap()]);
}

#[test]
fn a_lease_that_ends_and_a_failure_wake_who_waits() {
    let mut rig = Rig::new();
    rig.push("p", &["1", "2"]);
    let taken = rig.take(&pop("g"));
    let mut wait = Wait::default();
    rig.park(&pop("g"), &mut wait);
    assert_eq!(rig.settle("g", &taken[1].2, Verdict::Failed), Outcome::Redelivered);
    assert_eq!(rig.engine.take_woken(), [wait.ticket().unwrap()]);
    assert_eq!(rig.texts(&committing("g")), ["2"]);
    rig.park(&pop("g"), &mut wait);
    rig.pass_time(30 * SECOND);
    assert_eq!(rig.engine.next_due(), Some(rig.now));
    assert!(rig.engine.tick(rig.now));
    assert_eq!(rig.engine.take_woken(), [wait.ticket().unwrap()]);
}

#[test]
fn a_waiting_pop_waits_for_a_fuller_batch_within_its_window() {
    let mut rig = Rig::new();
    rig.configure(GivenOptions { window: Some((100, Some(3))), ..Default::default() });
    let mut wait = Wait::default();
    assert_eq!(rig.park(&pop("g"), &mut wait), None);
    rig.push("p", &["1"]);
    let until = Micros(rig.now.0 + 100_000);
    assert_eq!(rig.park(&pop("g"), &mut wait), Some(until));
    rig.pass_time(50_000);
    rig.push("p", &["2"]);
    assert_eq!(rig.engine.take_woken(), [wait.ticket().unwrap(); 2]);
    assert_eq!(rig.park(&pop("g"), &mut wait), Some(until), "the window does not begin again");
    rig.push("r", &["3"]);
    let Popped::Messages(full) = rig.engine.pop(rig.now, &pop("g"), Some(&mut wait)).unwrap()
    else {
        panic!("three are enough")
    };
    assert_eq!(full.len(), 3);

    let mut wait = Wait::default();
    rig.push("p", &["4"]);
    let until = rig.park(&pop("g"), &mut wait).unwrap();
    rig.now = until;
    let late = rig.engine.pop(rig.now, &pop("g"), Some(&mut wait)).unwrap();
    assert!(matches!(late, Popped::Messages(messages) if messages.len() == 1));
    rig.push("p", &["5"]);
    assert_eq!(rig.texts(&pop("g")), ["5"], "who does not wait takes what is there");
}

#[test]
fn a_node_has_a_bound_over_all_queues_and_can_be_emptied() {
    let limits = Limits { bytes_max: 100_000, rate: 0, ..Limits::default() };
    let mut rig = Rig::with(limits);
    let text = "x".repeat(1000);
    let mut pushed = 0;
    while rig.try_push("p", &[&text]).is_ok() {
        pushed += 1;
        assert!(rig.engine.bytes() <= limits.bytes_max);
    }
    assert!((50..100).contains(&pushed), "{pushed}");
    assert_eq!(rig.try_push("p", &[&text]), Err(Refused::NodeFull));
    let other = Bytes::from(text.clone());
    let push = Push { tenant: T, queue: "new", partition: "p", payloads: &[other] };
    assert_eq!(rig.engine.push(rig.now, push), Err(Refused::NodeFull));
    assert_eq!(rig.engine.queue_count(), 1, "nothing is kept of what is refused");
    let taken = rig.take(&pop("g"));
    assert_eq!(taken.len(), pushed);
    for (.., id) in taken {
        assert_eq!(rig.settle("g", &id, Verdict::Completed), Outcome::Acked);
    }
    rig.push("p", &[&text]);
    // Names alone fill it too.
    let mut groups = 0;
    let refused = loop {
        groups += 1;
        if let Err(refused) = rig.engine.pop(rig.now, &pop(&groups.to_string()), None) {
            break refused;
        }
    };
    assert_eq!(refused, Refused::NodeFull);
    assert!(rig.engine.bytes() < 2 * limits.bytes_max);
}

#[test]
fn queues_are_listed_page_by_page() {
    let mut rig = Rig::new();
    let options = rig.engine.options(&GivenOptions::default());
    for name in ["c", "a", "b"] {
        rig.engine.declare(rig.now, T, name, options);
    }
    let mut page = |last: Option<&str>| -> Vec<String> {
        let page = rig.engine.queues(rig.now, T, last, 2);
        page.iter().map(|row| row.queue.to_string()).collect()
    };
    assert_eq!((page(None), page(Some("b"))), (vec!["a".into(), "b".into()], vec!["c".into()]));
}

#[test]
fn a_tenant_pushes_no_more_than_its_rate() {
    let mut rig = Rig::with(Limits { rate: 10, burst: 20, ..Limits::default() });
    rig.push("p", &["x"; 20]);
    assert_eq!(rig.try_push("p", &["y"]), Err(Refused::RateLimited { retry_after_s: 1 }));
    rig.pass_time(SECOND / 10);
    rig.push("p", &["y"]);
}

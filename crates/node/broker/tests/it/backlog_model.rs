//! After a seeded sequence of operations, every reported backlog equals what a drain delivers.
#![expect(clippy::print_stdout, reason = "a failure shows its seed and operations")]

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use queen_broker::RetentionOptions;
use queen_broker::api::prelude::*;
use queen_broker::api::{
    AckStatus, DeadLetterQuery, DeliveryStatus, LAGGING_DEFAULT, Label, LetterRef, MessageQuery,
    PopAnswer, PopRequest, PopTarget, QUEUE_MODE, ReplayRequest, ReplayTo, Seek, SeekTo, Subscribe,
};
use queen_model::OptionChanges;
use queen_record::ids::Micros;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

use crate::support::{DEADLINE, Rig, T, pop, seek};

const QUEUE: &str = "q";
const CONFLATING: &str = "conflating";
/// Pops only this one partition by name, and so never subscribes.
const PINNED: &str = "p0";
const GROUPS: [&str; 5] = ["g", "h", CONFLATING, PINNED, QUEUE_MODE];
const LEASE_S: i32 = 5;

/// Messages by partition name, without zeros.
type Backlog = BTreeMap<String, u64>;

fn backlog(rows: impl IntoIterator<Item = (String, u64)>) -> Backlog {
    let mut sums = Backlog::new();
    for (partition, count) in rows.into_iter().filter(|(_, count)| *count > 0) {
        *sums.entry(partition).or_default() += count;
    }
    sums
}

fn request(group: &str, batch: u32) -> PopRequest {
    let mut request = pop(QUEUE, group, batch);
    request.lease_seconds = Some(LEASE_S);
    request.conflation = Some(group == CONFLATING);
    if group == PINNED {
        request.target = PopTarget::Partition { queue: QUEUE.into(), partition: PINNED.into() };
    }
    request
}

struct Run {
    rig: Rig,
    random: StdRng,
    pushed: u32,
    leases: Vec<(&'static str, PopAnswer)>,
}

impl Run {
    fn new(seed: u64) -> Self {
        Self { rig: Rig::new(), random: StdRng::seed_from_u64(seed), pushed: 0, leases: Vec::new() }
    }

    fn pick<V: Clone>(&mut self, values: &[V]) -> V {
        values[self.random.random_range(0..values.len())].clone()
    }

    async fn step(&mut self) {
        self.rig.clock.advance_us(500_000);
        let group = self.pick(&GROUPS);
        let partition = self.pick(&[PINNED, "p1", "p2", "p3"]);
        let time = self.rig.clock_now().plus_seconds(self.random.random_range(-15..=0));
        let kind = self.random.random_range(0..40);
        println!("operation {kind}: {group}, {partition}, {time}");
        match kind {
            0..14 => self.push(QUEUE, partition).await,
            14..23 => self.pop(group, partition, time).await,
            23..30 => self.ack().await,
            30 => self.rig.advance_seconds(LEASE_S.into()),
            31 => {
                // A group that only a seek has created would subscribe during the drain.
                self.pop(group, partition, time).await;
                let to = self.pick(&[SeekTo::End, SeekTo::Time(time)]);
                let partition = if group == PINNED {
                    Some(PINNED)
                } else {
                    self.pick(&[None, Some(partition)])
                };
                let request = Seek { group: group.into(), ..seek(partition, to) };
                self.rig.api().seek(request, DEADLINE).await.unwrap();
            }
            32 => drop(self.rig.api().resubscribe(T, group.into(), time, DEADLINE).await.unwrap()),
            33 => {
                self.leases.retain(|(holder, _)| *holder != group);
                let (api, metadata) = (self.rig.api(), self.random.random());
                api.delete_group(T, group.into(), None, metadata, DEADLINE).await.unwrap();
            }
            34 => self.retention().await,
            35 => self.rig.restart(),
            // Fills the cache of start offsets, which later operations must not make wrong.
            36 => drop(self.rig.api().groups(T).await.unwrap()),
            _ => self.replay().await,
        }
    }

    async fn push(&mut self, queue: &str, partition: &str) {
        let first = self.pushed;
        self.pushed += self.random.random_range(1..5);
        let items: Vec<_> = (first..self.pushed).map(|id| (id.to_string(), "1")).collect();
        self.rig.push_payloads(queue, partition, &items).await;
    }

    async fn pop(&mut self, group: &'static str, partition: &str, time: Micros) {
        let mut request = request(group, self.random.random_range(1..5));
        request.subscribe = self.pick(&[Subscribe::All, Subscribe::New, Subscribe::At(time)]);
        request.commit_on_delivery = self.random.random_bool(0.2);
        request.partitions = Some(self.random.random_range(1..3));
        match self.random.random_range(0..4) {
            _ if group == PINNED => {}
            0 => request.target = PopTarget::Labels { namespace: Some("ns".into()), task: None },
            1 if self.rig.api().groups(T).await.unwrap().iter().any(|row| *row.group == *group) => {
                request.target =
                    PopTarget::Partition { queue: QUEUE.into(), partition: partition.into() };
            }
            _ => {}
        }
        let popped = self.rig.consume(request).await;
        if popped.lease.is_some() {
            self.leases.push((group, popped));
        }
    }

    async fn ack(&mut self) {
        use AckStatus::{Completed, DeadLetter, Failed, Retry};
        let Some((group, popped)) = self.leases.pop() else { return };
        for claim in &popped.claims {
            let id = self.pick(&claim.messages).transaction_id;
            let item =
                (str::from_utf8(&id).unwrap(), self.pick(&[Completed, Failed, Retry, DeadLetter]));
            self.rig.ack_in(group, popped.lease, claim.partition_id, &[item]).await;
        }
    }

    async fn replay(&mut self) {
        let query = DeadLetterQuery { tenant: T, limit: 1, ..DeadLetterQuery::default() };
        let api = self.rig.api();
        for letter in api.list_dead_letters(query.into()).await.unwrap().rows {
            let (id, to) = (LetterRef::Id(letter.id), ReplayTo::default());
            let mut request = ReplayRequest::new(T, id, to);
            request.is_group_only = letter.offset % 2 != 0;
            api.replay_letter(request, DEADLINE).await.unwrap();
        }
    }

    /// Runs retention until it has emptied a probe queue, whose partition it visits last. It is off otherwise, so that nothing is
    /// removed between a report and its drain.
    async fn retention(&mut self) {
        let options = OptionChanges::default().max_wait_time_seconds(1);
        self.rig.configure("probe", options).await;
        self.push("probe", "p").await;
        self.rig.advance_seconds(2);
        let interval = Duration::from_millis(1);
        self.rig.retention =
            Some(RetentionOptions { interval, partitions_per_s: 1_000_000, appends_max: 1000 });
        self.rig.restart();
        let (until, end) = (Instant::now() + DEADLINE, self.rig.clock_now().plus_seconds(1));
        while self.rig.api().depth(T, "probe".into(), None, 1).await.unwrap().unwrap().total.pending
            > 0
        {
            assert!(Instant::now() < until, "retention did not run");
            self.rig.clock.advance_us(100);
            tokio::time::sleep(interval).await;
        }
        self.rig.delete_queue("probe").await.unwrap();
        self.rig.retention = None;
        self.rig.restart();
        self.rig.clock.advance_us((end.0 - self.rig.clock_now().0).max(0));
    }

    /// The queue's backlog, after checking that all reads agree on it.
    async fn reported_for_queue(&self) -> Backlog {
        let api = self.rig.api();
        let depth = api.depth(T, QUEUE.into(), None, 100).await.unwrap().unwrap();
        let ready =
            backlog(depth.partitions.iter().map(|(name, left)| (name.clone(), left.ready())));
        let reported =
            backlog(depth.partitions.into_iter().map(|(name, left)| (name, left.pending)));
        let detail = self.rig.detail(QUEUE).await;
        assert_eq!(
            backlog(detail.partitions.into_iter().map(|row| (row.name, row.counts.pending))),
            reported
        );
        let busy = api.busy_partitions(T, None, 100).await.unwrap().rows;
        assert_eq!(
            backlog(busy.into_iter().map(|row| (row.partition, row.backlog.ready()))),
            ready
        );
        let totals = [
            depth.total.pending,
            detail.summary.counts.unwrap().pending,
            api.queues(T, true).await.unwrap()[0].counts.unwrap().pending,
            api.overview(T).await.unwrap().counts.pending,
            api.labels(T, Label::Namespace).await.unwrap()[0].counts.pending,
            api.liveness(T).await.unwrap()[0].pending,
            api.lag_report().await.unwrap().queues[0].pending,
        ];
        assert_eq!(totals, [reported.values().sum::<u64>(); 7]);
        reported
    }

    /// The same for one group.
    async fn reported_for(&self, group: &str) -> Backlog {
        let api = self.rig.api();
        let detail = api.group(T, group.into(), 100).await.unwrap().remove(0).value.partitions;
        let reported = backlog(detail.into_iter().map(|row| (row.partition, row.lag)));
        let mut lagging = api.lagging(T, 0, LAGGING_DEFAULT).await.unwrap().value;
        lagging.retain(|row| *row.group == *group);
        assert_eq!(backlog(lagging.into_iter().map(|row| (row.partition, row.lag))), reported);
        let depth =
            api.depth(T, QUEUE.into(), Some(group.into()), 100).await.unwrap().unwrap().partitions;
        assert_eq!(backlog(depth.into_iter().map(|(name, left)| (name, left.pending))), reported);
        reported
    }

    async fn drain(&self, group: &str) -> Backlog {
        let mut claims = Vec::new();
        loop {
            let request = PopRequest { commit_on_delivery: true, ..request(group, 1000) };
            let popped = self.rig.consume(request).await;
            if popped.claims.is_empty() {
                return backlog(claims);
            }
            claims.extend(
                popped
                    .claims
                    .iter()
                    .map(|claim| (claim.partition.to_string(), claim.messages.len() as u64)),
            );
        }
    }

    async fn check(&mut self) {
        // Read while leases are live: their messages are pending too.
        let listed = self.rig.api().groups(T).await.unwrap();
        let of_queue = self.reported_for_queue().await;
        self.rig.advance_seconds(i64::from(LEASE_S) + 1);
        self.leases.clear();
        let mut slowest = Backlog::new();
        for row in &listed {
            let group = &*row.group;
            let mut reported = self.reported_for(group).await;
            assert_eq!(
                (row.lag, row.with_lag),
                (reported.values().sum(), reported.len() as u64),
                "{group}"
            );
            for (partition, count) in &mut reported {
                let most = slowest.entry(partition.clone()).or_default();
                *most = (*count).max(*most);
                if group == CONFLATING {
                    *count = 1;
                }
            }
            assert_eq!(reported, self.drain(group).await, "{group}");
            assert_eq!(self.reported_for(group).await, Backlog::new(), "{group} after the drain");
        }
        if listed.iter().any(|row| row.subscription.is_some()) {
            assert_eq!(of_queue, slowest);
            let status = Some(DeliveryStatus::Pending);
            let query = MessageQuery { tenant: T, status, limit: 1, ..MessageQuery::default() };
            assert_eq!(self.rig.api().list_messages(query.into()).await.unwrap().value.rows, []);
        } else if listed.is_empty() {
            assert_eq!(of_queue, self.drain(QUEUE_MODE).await);
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn every_reported_backlog_equals_what_a_drain_delivers() {
    let seeds = if std::env::var_os("QUEEN_TEST_SLOW").is_some() { 500 } else { 30 };
    for seed in 0..seeds {
        println!("seed {seed}");
        let mut run = Run::new(seed);
        let options = OptionChanges::default()
            .namespace("ns".into())
            .retry_limit(1)
            .retention_enabled(true)
            .retention_seconds(20)
            .completed_retention_seconds(1);
        run.rig.configure(QUEUE, options).await;
        for _ in 0..2 {
            for _ in 0..run.random.random_range(5..70) {
                run.step().await;
            }
            run.check().await;
        }
    }
}

/// Pushes to `p1`, and then subscribes a group that starts after these messages and has no cursor.
async fn subscribe_after(rig: &mut Rig, ids: &[&str], group: &str) {
    let items: Vec<_> = ids.iter().map(|id| ((*id).to_owned(), "1")).collect();
    rig.push_payloads(QUEUE, "p1", &items).await;
    rig.advance_seconds(1);
    let request = PopRequest { subscribe: Subscribe::New, ..request(group, 1) };
    assert!(rig.consume(request).await.claims.is_empty());
    rig.advance_seconds(1);
}

/// The seeded runs reach these cases only by chance: no group has a cursor, and each in turn is the slowest.
#[tokio::test(flavor = "multi_thread")]
async fn the_slowest_of_several_groups_without_a_cursor_counts() {
    let mut run = Run::new(0);
    let options = OptionChanges::default().namespace("ns".into());
    run.rig.configure(QUEUE, options).await;
    let beginning = run.rig.clock_now();
    run.rig.advance_seconds(1);
    let pending = |count| backlog([("p1".to_owned(), count)]);

    // The group leaves two dead letters behind, and subscribes again below.
    for id in ["a", "b"] {
        run.rig.push_payloads(QUEUE, "p1", &[(id.to_owned(), "1")]).await;
        let popped = run.rig.pop(QUEUE, "late", 1).await;
        run.rig.ack("late", &popped, &[(id, AckStatus::DeadLetter)]).await;
    }
    run.rig.api().delete_group(T, "late".into(), None, true, DEADLINE).await.unwrap();
    subscribe_after(&mut run.rig, &["0", "1"], "early").await;
    subscribe_after(&mut run.rig, &["2", "3", "4"], "middle").await;
    subscribe_after(&mut run.rig, &["5"], "late").await;
    assert_eq!(run.reported_for_queue().await, pending(4));

    run.rig.api().delete_group(T, "early".into(), None, true, DEADLINE).await.unwrap();
    run.rig.advance_seconds(1);
    assert_eq!(run.reported_for_queue().await, pending(1));

    let query = DeadLetterQuery { tenant: T, limit: 2, ..DeadLetterQuery::default() };
    let letters = run.rig.api().list_dead_letters(query.into()).await.unwrap().rows;
    assert_eq!(letters.len(), 2);
    for letter in letters {
        let (id, to) = (LetterRef::Id(letter.id), ReplayTo::default());
        let mut request = ReplayRequest::new(T, id, to);
        request.is_group_only = true;
        run.rig.api().replay_letter(request, DEADLINE).await.unwrap();
    }
    run.rig.advance_seconds(1);
    assert_eq!(run.reported_for_queue().await, pending(2));

    run.rig.api().resubscribe(T, "middle".into(), beginning, DEADLINE).await.unwrap();
    run.rig.advance_seconds(1);
    assert_eq!(run.reported_for_queue().await, pending(8));
    run.check().await;
}

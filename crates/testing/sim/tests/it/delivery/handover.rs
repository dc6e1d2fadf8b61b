//! Messages that go to a waiting pop in the entry that stores them.

use queen_broker::api::LimitScope;
use queen_broker::cycle::{ClaimData, Command};
use queen_broker::lookup::frames_of;
use queen_model::DeliveryLimits;
use queen_record::frame::FrameReader;
use queen_record::headers::Headers;

use super::cases::{Case, Cases};
use super::check;
use super::model::{GROUPS, Key, Presence};
use super::script::{Pop, Script, Source, Start, Step};
use super::world::{QUEUE, World};

impl World {
    /// Checks that a claim's messages are decrypted, and notes the case if it was handed over.
    pub(super) fn check_handover(
        &mut self,
        key: Key,
        claim: &ClaimData,
        was_encrypted: bool,
    ) -> Result<(), String> {
        let delivered = claim.first.0..claim.first.0 + claim.count as u64;
        for record in &claim.records {
            let frames = frames_of(record).unwrap();
            for (offset, frame) in (record.base.0..).zip(FrameReader::new(&frames)) {
                let is_unreadable = frame.unwrap().encrypted && delivered.contains(&offset);
                check!(!is_unreadable, "{key:?} got {offset} encrypted");
            }
        }
        let state = self.node.state();
        let group = state.queue(self.tenant, QUEUE).and_then(|it| it.group(GROUPS[key.0].name));
        let lease = group.and_then(|it| state.cursor(claim.partition, it.number)?.lease());
        // The time of an entry is above that of all earlier appends.
        if lease.is_some_and(|lease| lease.acquired <= claim.records[0].created) {
            let is_first = !self.model.reader(key).has_cursor;
            self.cases.note_if(is_first && claim.first.0 == 0, Case::HandoverInNewPartition);
            self.cases.note_if(is_first && claim.first.0 > 0, Case::HandoverWithoutCursor);
            self.cases.note_if(was_encrypted, Case::HandoverEncrypted);
            self.cases.note_if(self.node.has_key() && !was_encrypted, Case::HandoverPlainWithKey);
        }
        Ok(())
    }

    /// An encrypted queue with two waiting pops.
    fn with_polls() -> Self {
        let mut world = Self::new(&Script { has_key: true, steps: vec![] });
        let pop = Step::Pop(Pop {
            group: 1,
            source: Source::Queue,
            start: Start::All,
            batch: 1,
            partitions: 1,
            per_partition: None,
            lease_seconds: None,
            commits: false,
            waits: true,
        });
        for step in [&Step::Configure(vec![("encryptionEnabled", "true")]), &pop, &pop] {
            world.step(step).unwrap();
        }
        world
    }

    /// Pushes one message without telling the model. Returns the number of applied entries.
    fn push_bytes(&mut self, partition: usize, bytes: usize) -> u64 {
        let before = self.node.state().applied().0;
        let messages = self.new_messages(partition, (1, 1), Presence::Stored);
        let content = (format!("\"{}\"", "x".repeat(bytes)), Headers::default());
        let parts = self.prepare_contents(partition, &messages, &[content]).parts;
        self.node.start(|reply| Command::Push(parts, reply)).unwrap();
        self.node.state().applied().0 - before
    }

    fn lease_count(&self) -> usize {
        self.node.state().leased_cursors().len()
    }
}

#[test]
fn a_message_beyond_the_allowance_is_decrypted_by_a_lookup() {
    let mut world = World::with_polls();
    assert_eq!(world.push_bytes(0, 100_000), 1);
    assert_eq!(world.push_bytes(1, 300_000), 2);
    assert_eq!(world.lease_count(), 2);
}

#[test]
fn a_new_limit_counts_a_lease_whose_partition_is_not_applied() {
    let mut world = World::with_polls();
    let mut limits = Box::<DeliveryLimits>::default();
    limits.total.max_in_flight = Some(1);
    let scope = LimitScope::new(world.tenant, QUEUE.into(), None);
    world.node.hold_commits(true);
    world.node.start(|reply| Command::SetLimits(scope, Some(limits), reply)).unwrap();
    world.push_bytes(0, 1);
    let before = world.node.state().applied().0;
    world.node.hold_commits(false);
    world.node.settle().unwrap();
    assert_eq!((world.node.state().applied().0 - before, world.lease_count()), (2, 1));
    world.push_bytes(2, 1);
    assert_eq!(world.lease_count(), 1);
}

/// In ordinary scripts, few pushes meet a waiting pop.
#[test]
fn the_model_agrees_when_a_pop_waits_before_each_push() {
    let mut cases = Cases::default();
    for seed in 0..150 {
        let mut script = Script::new(seed);
        let steps = std::mem::take(&mut script.steps);
        let pops =
            steps.iter().filter_map(|it| if let Step::Pop(pop) = it { Some(*pop) } else { None });
        let mut pops = pops.map(|pop| Step::Pop(Pop { waits: true, start: Start::New, ..pop }));
        if script.has_key {
            script.steps.push(Step::Configure(vec![("encryptionEnabled", "true")]));
        }
        for step in &steps {
            if matches!(step, Step::Push { .. } | Step::Race(..)) {
                script.steps.extend(pops.next());
            }
            script.steps.push(step.clone());
        }
        script.steps.truncate(steps.len());
        match super::check_script(&script) {
            Ok(reached) => cases.add(reached),
            Err(failure) => panic!("seed {seed}, {failure}"),
        }
    }
    println!("{cases:?}");
    for case in [Case::HandoverInNewPartition, Case::HandoverWithoutCursor, Case::HandoverEncrypted]
    {
        assert!(!cases.missing().contains(&case), "no script has reached {case:?}");
    }
}

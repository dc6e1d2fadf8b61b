//! Delivery limits with many keys: how they are stored, how a scheduler fills, and its memory.

use std::time::Duration;

use queen_broker::api::prelude::*;
use queen_broker::api::usage::HeldBy;
use queen_broker::api::{CallError, LimitScope, MemoryPressure, Pushes, QueueChange};
use queen_broker::cycle::{Command, DeleteQueueCommand};
use queen_model::{
    DeliveryLimits, Effect, KeyLimits, Limit, LimitField, LimitsPatch, OptionChanges, Patch,
    QueueOption,
};
use queen_state::internal::{LimitChunkTable, Prefix};
use tokio::sync::oneshot::channel;

use crate::member::{Member, push_command};
use crate::support::{Rig, T, ids, item, pinned, pop};

const DEADLINE: Duration = Duration::from_mins(1);

fn scope(group: Option<&str>) -> LimitScope {
    LimitScope::new(T, "q".to_owned(), group.map(str::to_owned))
}

/// Limits for the keys from "0" on.
fn named(keys: usize) -> DeliveryLimits {
    let mut limits = DeliveryLimits::default();
    let own = KeyLimits::new(Limit::default(), Some(2), None);
    limits.keys = (0..keys).map(|key| (key.to_string(), own)).collect();
    limits
}

/// Without a field, it removes the key.
fn patch(key: &str, field: Option<LimitField>) -> LimitsPatch {
    let mut patch = LimitsPatch { inherits: true, ..LimitsPatch::default() };
    patch.keys.insert(key.to_owned(), field.map(|field| vec![field]));
    patch
}

fn urgent(key: &str, priority: i32) -> LimitsPatch {
    patch(key, Some(LimitField::Priority(Some(priority))))
}

impl Member {
    fn next_second(&self) -> i64 {
        self.cycle.last_time(&self.state).0 / 1_000_000 + 1
    }

    /// Plans and applies a command. Returns the bytes of the values that it has stored.
    fn run(&mut self, command: Command) -> usize {
        let Some(entry) = self.plan(self.next_second(), command).0 else {
            self.cycle.release();
            return 0;
        };
        self.apply(&entry, true);
        let bytes =
            |effect: &Effect| if let Effect::KvPut(put) = effect { put.value.len() } else { 0 };
        entry.effects.iter().map(bytes).sum()
    }

    fn set_limits(&mut self, limits: Option<&DeliveryLimits>) -> usize {
        self.run(Command::SetLimits(scope(None), limits.cloned().map(Box::new), channel().0))
    }

    fn limits(&self) -> Option<DeliveryLimits> {
        self.state.own_limits(self.state.queue(T, "q")?, "")
    }

    /// Also checks the response and the stored limits.
    fn patch_limits(&mut self, patch: LimitsPatch) -> Result<usize, CallError> {
        let expected = patch.apply(self.limits().unwrap_or_default());
        let (reply, mut response) = channel();
        let bytes = self.run(Command::PatchLimits(scope(None), patch.into(), reply));
        let results =
            [response.try_recv().unwrap()?.decode(None).limits, self.limits().unwrap_or_default()];
        assert!(results.iter().all(|limits| *limits == expected));
        Ok(bytes)
    }

    fn has_chunks(&self) -> bool {
        self.state.has_rows(Prefix::<LimitChunkTable>::all())
    }
}

#[test]
fn a_change_of_one_of_10000_keys_writes_one_chunk_also_if_they_were_stored_in_one_row() {
    let mut member = Member::new();
    // Cluster version 11 stores any number of keys in one row.
    let set = Command::SetLimits(scope(None), Some(Box::new(named(1))), channel().0);
    let mut entry = member.plan(member.next_second(), set).0.unwrap();
    for effect in &mut entry.effects {
        if let Effect::KvPut(put) = effect {
            put.value = named(10_000).to_bytes("").into();
        }
    }
    member.apply(&entry, true);
    assert!(member.limits() == Some(named(10_000)) && !member.has_chunks());
    member.patch_limits(urgent("2", 1)).unwrap();
    assert!(member.patch_limits(urgent("one too many", 1)).is_err());
    assert!(member.patch_limits(patch("3", Some(LimitField::Weight(Some(0))))).is_err());
    let mut of_all = LimitsPatch::default();
    of_all.per_key.push(LimitField::Rate(Some(5.0)));
    for patch in [urgent("3", 1), patch("4", None), of_all, urgent("new", 1), patch("5", None)] {
        assert!((1..2000).contains(&member.patch_limits(patch).unwrap()));
    }
    assert!(member.patch_limits(urgent(&"x".repeat(900_000), 1)).is_err());
    let replaced = urgent("6", 1).apply(member.limits().unwrap());
    assert!((1..2000).contains(&member.set_limits(Some(&replaced))));
    member.set_limits(None);
    assert!(member.limits().is_none() && !member.has_chunks());
}

#[test]
fn patches_in_flight_add_up_while_the_layout_changes() {
    let mut member = Member::new();
    let mut expected = named(250);
    member.set_limits(Some(&expected));
    let added: Vec<_> = (250..270).map(|key| urgent(&key.to_string(), 1)).collect();
    let removed = (0..20).map(|key| patch(&key.to_string(), None)).collect();
    for (patches, has_chunks) in [(added, true), (removed, false)] {
        let mut entries = Vec::new();
        for patch in patches {
            expected = patch.apply(expected);
            let command = Command::PatchLimits(scope(None), patch.into(), channel().0);
            entries.extend(member.plan(member.next_second(), command).0);
        }
        for entry in &entries {
            member.apply(entry, true);
        }
        assert_eq!((member.limits(), member.has_chunks()), (Some(expected.clone()), has_chunks));
    }
    member.set_limits(Some(&named(300)));
    let delete = DeleteQueueCommand((T, "q".to_owned()), channel().0);
    member.run(Command::DeleteQueue(delete));
    assert!(!member.has_chunks());
}

#[test]
fn a_fill_takes_bounded_steps_and_holds_up_only_the_pops_of_its_group() {
    let mut member = Member::new();
    member.set_limits(Some(&named(1)));
    let names: Vec<_> = (0..8000).map(|key| key.to_string()).collect();
    let mut items: Vec<_> = names.iter().map(|name| item("q", name, None)).collect();
    items.push(item("other", "p", None));
    member.run(push_command(&items).0);
    let (reply, mut filling) = channel();
    member.run(Command::Pop(1, pop("q", "g", 1), reply));
    let mut elsewhere = pop("other", "g", 1);
    elsewhere.subscribe = queen_broker::api::Subscribe::New;
    let (reply, mut other) = channel();
    member.run(Command::Pop(2, elsewhere, reply));
    assert!(other.try_recv().unwrap().is_ok());
    while let before @ ..8000 = member.cycle.limit_keys() {
        assert!(filling.try_recv().is_err());
        member.run(Command::Progress);
        assert!((1..3000).contains(&(member.cycle.limit_keys() - before)));
    }
}

impl Rig {
    /// One message for each key, with the key as its ID.
    async fn push_to_keys(&self, keys: usize) {
        let names: Vec<_> = (0..keys).map(|key| key.to_string()).collect();
        for names in names.chunks(2000) {
            let items: Vec<_> = names.iter().map(|name| item("q", name, Some(name))).collect();
            self.try_push(Pushes::Items(&items)).await.unwrap();
        }
    }

    async fn patch_limits(&self, group: Option<&str>, patch: LimitsPatch) {
        self.api()
            .patch_limits(scope(group), patch, queen_api::ReturnedKeys::All, DEADLINE)
            .await
            .unwrap();
    }

    async fn scheduler_bytes(&self, group: &str) -> u64 {
        let parts = self.api().usage().await.unwrap().queues.into_iter().flat_map(|it| it.parts);
        let holder = HeldBy::Scheduler(group.to_owned());
        parts.filter(|part| part.held_by == holder).map(|part| part.memory_bytes).sum()
    }
}

#[tokio::test]
async fn a_changed_key_reaches_the_caps_and_the_groups_that_its_limits_apply_to() {
    let mut rig = Rig::new();
    rig.api().set_limits(scope(None), Some(named(400)), DEADLINE).await.unwrap();
    rig.push_to_keys(10).await;
    rig.patch_limits(Some("own"), urgent("5", 1)).await;
    assert_eq!(ids(&rig.pop("q", "own", 1).await), ["5"]);
    assert_eq!(ids(&rig.pop("q", "heir", 1).await), ["0"]);
    rig.patch_limits(Some("own"), urgent("6", 2)).await;
    rig.patch_limits(None, urgent("7", 3)).await;
    assert_eq!(ids(&rig.pop("q", "own", 1).await), ["6"]);
    assert_eq!(ids(&rig.pop("q", "heir", 1).await), ["7"]);
    assert_eq!(ids(&rig.pop("q", "heir", 1).await), ["1"]);

    let takes = async |rig: &Rig, key| {
        drop(rig.try_push(Pushes::Items(&[item("q", key, None)])).await);
        !rig.consume(pinned("q", key, "heir", 1)).await.claims.is_empty()
    };
    for key in ["20", "21"] {
        rig.patch_limits(None, patch(key, Some(LimitField::MaxBacklog(Some(0))))).await;
        assert!(!takes(&rig, key).await);
    }
    rig.restart();
    for key in ["20", "21"] {
        assert!(!takes(&rig, key).await);
        rig.patch_limits(None, patch(key, None)).await;
        assert!(takes(&rig, key).await);
    }
}

#[tokio::test]
async fn a_first_pop_finds_the_best_of_many_keys_and_short_memory_keeps_the_scheduler_small() {
    // More than one plan visits.
    const KEYS: usize = 36_000;
    let bytes_per_key = async |rig: &Rig| rig.scheduler_bytes("g").await / KEYS as u64;
    let mut rig = Rig::new();
    rig.push_to_keys(KEYS).await;
    rig.patch_limits(None, urgent("35999", 2)).await;
    rig.patch_limits(None, urgent("35998", 1)).await;
    assert_eq!(ids(&rig.pop("q", "g", 1).await), ["35999"]);
    assert!((100..=160).contains(&bytes_per_key(&rig).await));

    rig.restart();
    rig.set_pressure(MemoryPressure::Hard);
    let mut after_ack = pop("q", "g", 1);
    after_ack.follows_write = true;
    assert_eq!(ids(&rig.api().pop(after_ack).await.unwrap()), ["35998"]);
    rig.patch_limits(None, urgent("30000", 1)).await;
    for expected in ["30000", "0", "1"] {
        assert_eq!(ids(&rig.pop("q", "g", 1).await), [expected]);
    }
    assert!((1..=35).contains(&bytes_per_key(&rig).await));

    rig.set_pressure(MemoryPressure::None);
    assert_eq!(ids(&rig.pop("q", "g", 1).await), ["2"]);
    assert!((100..=160).contains(&bytes_per_key(&rig).await));
}

#[tokio::test]
async fn a_group_with_many_keys_drains_while_memory_is_short() {
    let rig = Rig::new();
    rig.push_to_keys(4500).await;
    rig.patch_limits(None, urgent("0", -1)).await;
    rig.set_pressure(MemoryPressure::Soft);
    let mut delivered = Vec::new();
    while delivered.len() < 4500 {
        let mut request = pop("q", "g", 64);
        request.partitions = Some(64);
        let batch = ids(&rig.consume(request).await);
        assert!(!batch.is_empty(), "a pop is empty after {} jobs", delivered.len());
        delivered.extend(batch);
    }
    assert_eq!(delivered[4499..], ["0"]);
}

#[tokio::test]
async fn a_filled_scheduler_keeps_its_shares_while_memory_is_short() {
    const KEYS: usize = 4200;
    let rig = Rig::new();
    for partition in 0..3 {
        let names: Vec<_> = (0..KEYS).map(|key| format!("{key}/{partition}")).collect();
        let items: Vec<_> = names.iter().map(|name| item("q", name, Some(name))).collect();
        rig.try_push(Pushes::Items(&items)).await.unwrap();
    }
    let mut limits = urgent("absent", 1);
    limits.separator = Some(Some("/".to_owned()));
    rig.patch_limits(None, limits).await;
    let mut delivered = ids(&rig.pop("q", "g", 1).await);
    rig.set_pressure(MemoryPressure::Soft);
    rig.push("q", "new", &["new"]).await;
    for _ in 0..=KEYS / 64 {
        let mut request = pop("q", "g", 64);
        request.partitions = Some(64);
        delivered.extend(ids(&rig.consume(request).await));
    }
    assert!(delivered.contains(&"new".to_owned()), "a new key waits for more than one round");
}

fn jobs_preset() -> QueueChange {
    let mut changes = OptionChanges::default();
    let preset = QueueOption::named("preset").unwrap();
    changes.set(preset, Patch::Set("jobs".to_owned().into())).unwrap();
    QueueChange::new(T, "q".to_owned(), changes)
}

#[test]
fn the_preset_jobs_stores_its_options_and_limits_in_one_entry() {
    let mut member = Member::new();
    member.run(Command::ConfigureQueue(jobs_preset(), channel().0));
    assert!(member.state.queue(T, "q").unwrap().options.unordered_spread);
    assert_eq!(member.limits().unwrap(), jobs_preset().changes.preset_limits().unwrap());
}

#[test]
fn the_preset_jobs_keeps_limits_that_are_in_flight() {
    let mut member = Member::new();
    let set = Command::SetLimits(scope(None), Some(Box::new(named(1))), channel().0);
    let entries = [set, Command::ConfigureQueue(jobs_preset(), channel().0)]
        .map(|command| member.plan(member.next_second(), command).0.unwrap());
    for entry in &entries {
        member.apply(entry, true);
    }
    assert!(member.state.queue(T, "q").unwrap().options.unordered_spread);
    assert_eq!(member.limits(), Some(named(1)));
}

#[test]
fn the_preset_jobs_changes_nothing_if_the_queue_has_no_room_for_its_limits() {
    let mut member = Member::new();
    for group in 0..256 {
        let scope = scope(Some(&group.to_string()));
        member.run(Command::SetLimits(scope, Some(Box::new(named(1))), channel().0));
    }
    let (reply, mut response) = channel();
    member.run(Command::ConfigureQueue(jobs_preset(), reply));
    let error = response.try_recv().unwrap().unwrap_err();
    assert!(error.to_string().contains("256 sets of limits"), "{error}");
    assert!(!member.state.queue(T, "q").unwrap().options.unordered_spread);
    assert_eq!(member.limits(), None);
}

//! Plans the entries of a leader that accepts no writes, and the entries that change its role. It runs on the core thread.

use std::sync::Arc;

use queen_model::{
    CommandSpan, Effect, Entry, ExtensionEffect, Feature, LINK_VERSION, LinkEffect, LinkRole,
    LogPosition,
};
use queen_record::ids::{Micros, PartitionId, Uuid};
use queen_state::{LINK_NOTE_VERSION, LinkNote, State};

use crate::Standby;
use crate::linked::{self, Update};
use crate::order::{self, Order, accepts_writes};
use crate::protocol::{Fetched, Problem};
use crate::queue::{Reply, Wanted};

/// What a plan depends on, besides the state.
#[derive(Clone, Copy, Debug)]
pub struct Conditions {
    /// This node's clock.
    pub now: Micros,
    /// Whether entries are proposed and not yet applied.
    pub has_in_flight: bool,
    /// The newest cluster version that every member supports. It is at least the floor.
    pub version: u32,
    /// Whether the disk is too full for more data.
    pub is_full: bool,
    /// A random number.
    pub random: u64,
}

/// The state's counters as the last proposed entry leaves them.
#[derive(Clone, Copy, Debug)]
struct Frontier {
    position: LogPosition,
    next_partition: PartitionId,
    next_key_version: u64,
    version: u32,
}

/// The core thread's side of the link.
pub struct Mirror {
    standby: Arc<Standby>,
    /// Set while this node leads a standby.
    frontier: Option<Frontier>,
    /// Set while an entry that changes the role is in flight, with whoever waits for it.
    changing: Option<Vec<Reply>>,
    /// Whether that entry leaves the role as it is.
    keeps_role: bool,
    /// Sent in the next round, when the node has taken up its new role.
    done: Vec<Reply>,
    /// Whether the next entry must make this cluster a standby.
    must_follow: bool,
}

impl Mirror {
    /// A mirror on a node that does not lead yet.
    pub fn new(standby: Arc<Standby>) -> Self {
        Self {
            standby,
            frontier: None,
            changing: None,
            keeps_role: false,
            done: Vec::new(),
            must_follow: false,
        }
    }

    /// Starts over on the applied state. Call it when leadership or the role changes. Returns whether this node plans writes.
    pub fn begin(&mut self, state: &State, is_leading: bool) -> bool {
        let Standby { options, queue, .. } = &*self.standby;
        let accepts = accepts_writes(options.role(state));
        if is_leading && !accepts {
            // A promotion must not wait for a source that is gone.
            self.standby.peer.lock().fence.stop_asking();
        }
        let is_asking = is_leading && accepts && self.standby.must_wait(state);
        queue.set_role(is_leading, !accepts || is_asking, is_asking);
        self.standby.changes.announce();
        let link = options.link(state).filter(|_| is_leading);
        self.frontier = link.filter(|link| link.role == LinkRole::Standby).map(|link| Frontier {
            position: link.position,
            next_partition: state.next_partition(),
            next_key_version: state.kv_version_next(),
            version: state.catalogue(),
        });
        let wanted = link.map_or(Wanted::Nothing, |link| match link.role {
            LinkRole::Standby => Wanted::After(link.position),
            LinkRole::Demoted => Wanted::Resume(link.demotion),
            LinkRole::Promoted => Wanted::Nothing,
        });
        queue.restart(wanted, None);
        self.must_follow = is_leading && options.is_pending(state);
        (self.changing, self.keeps_role) = (None, false);
        while !is_leading && queue.take_order().is_some() {}
        is_leading && accepts && !is_asking
    }

    /// Whether this leader waits for the other cluster before it plans writes.
    pub fn is_asking(&self) -> bool {
        self.standby.queue.is_asking()
    }

    /// Whether that wait is over. Then call [`Mirror::begin`], once no entry is in flight.
    pub fn has_answer(&self, state: &State) -> bool {
        self.is_asking() && !self.standby.must_wait(state)
    }

    /// Call it on every node for each applied entry.
    pub fn observe(&self, state: &State, entry: &Entry) {
        let standby = &*self.standby;
        match entry.effects.iter().rev().find(|effect| **effect != Effect::Noop) {
            Some(Effect::Link(LinkEffect::SkipKeyVersions { .. })) => {}
            Some(Effect::Link(LinkEffect::Mirrored { .. })) => self.forget(entry, false),
            Some(Effect::Link(effect)) => {
                standby.peer.lock().pause.applied(effect, state.fence().is_some());
                standby.forget_other();
                standby.changes.announce();
            }
            _ => self.forget(entry, true),
        }
    }

    /// Drops this node's record of the standbys that an entry forgets. A name counts only in the
    /// cluster where it was given.
    fn forget(&self, entry: &Entry, is_own_cluster: bool) {
        let (Some(LinkNote::Forget(name)), Some(remote)) =
            (LinkNote::of(entry), self.standby.remote.get())
        else {
            return;
        };
        let holds = remote.holds();
        let listed = linked::removed_by(entry).filter_map(|id| Some(holds.get(id)?.name));
        for name in listed.chain(is_own_cluster.then_some(name)) {
            holds.forget(&name);
        }
    }

    /// How many entries a standby has in flight.
    pub fn pipeline(&self) -> usize {
        self.standby.options.pipeline
    }

    /// Whether an order waits. A leader that accepts writes calls [`Mirror::plan`] only then.
    pub fn has_orders(&self) -> bool {
        self.standby.queue.has_orders()
    }

    /// Whether a round should run although no request has arrived.
    pub fn has_work(&self) -> bool {
        !self.done.is_empty() || self.has_orders() || self.has_entries()
    }

    fn has_entries(&self) -> bool {
        self.frontier.is_some() && self.standby.queue.has_entries()
    }

    /// When a round is due.
    pub fn next_due(&self) -> Option<Micros> {
        self.must_follow.then_some(Micros(0))
    }

    /// Whether the entries in flight must be applied before anything else is planned.
    pub fn must_drain(&self) -> bool {
        self.changing.is_some() || self.has_orders() && !self.has_entries()
    }

    /// Confirms the role changes of earlier rounds.
    pub fn confirm(&mut self) {
        for reply in self.done.drain(..) {
            drop(reply.send(Ok(())));
        }
    }

    /// The next entry to propose. Fetched entries come before an order, so that a promotion keeps them.
    pub fn plan(&mut self, state: &State, conditions: Conditions) -> Option<Entry> {
        if let Some(frontier) = self.frontier
            && let Some(mut fetched) = self.standby.queue.take_entry()
        {
            let queue = &self.standby.queue;
            if let Err(problem) = check(&fetched, frontier, conditions) {
                queue.restart(Wanted::After(frontier.position), Some(problem));
                return None;
            }
            queue.accepted();
            // The source left out the entry that raised its version if this cluster was not upgraded yet.
            if frontier.version < conditions.version {
                // Not earlier than the source, because the version decides how an entry is applied.
                let reported = self.standby.probes.lock().cluster_version_after(fetched.index);
                let version = conditions.version.min(reported);
                if version > frontier.version {
                    append(&mut fetched.entry, Effect::CatalogueSet { version });
                }
            }
            self.frontier = Some(frontier.after(&fetched));
            return Some(mirrored(fetched));
        }
        if conditions.has_in_flight {
            return None;
        }
        let id = u32::try_from(conditions.random >> 32).unwrap_or_default();
        if std::mem::take(&mut self.must_follow) {
            self.changing = Some(Vec::new());
            return Some(own(state, conditions.now, vec![self.follow(state, conditions.now, id)]));
        }
        let (order, reply) = self.standby.queue.take_order()?;
        let effects = order::effects(&order, (state, &self.standby.options), (conditions.now, id));
        let note = order.note();
        let options = &self.standby.options;
        let listed = effects.as_ref().map_or_else(
            |_| Update::default(),
            |effects| linked::changes(&order, effects, state, options),
        );
        let keeps_role = matches!(order, Order::Forget(..) | Order::List(_))
            && (note.is_some() || !listed.is_empty())
            && accepts_writes(options.role(state));
        let result = match effects {
            Ok(effects) if effects.is_empty() && !keeps_role => Ok(()),
            Ok(effects) => {
                (self.changing, self.keeps_role) = (Some(vec![reply]), keeps_role);
                let truncates = order.truncates(state);
                return Some(own_with(
                    state,
                    conditions.now,
                    effects,
                    Extras { truncates, listed, note },
                ));
            }
            Err(error) => Err(error),
        };
        drop(reply.send(result));
        None
    }

    fn follow(&self, state: &State, since: Micros, id: u32) -> LinkEffect {
        let options = &self.standby.options;
        let Some(seed) = &options.seed else {
            let source = options.sources.first().cloned().unwrap_or_default();
            return LinkEffect::Follow { id, source, since, position: LogPosition::default() };
        };
        let position = LogPosition { index: seed.index, term: seed.term, now: state.last_now() };
        LinkEffect::Follow { id: seed.id, source: seed.source.clone(), since, position }
    }

    /// An entry of [`Mirror::plan`] is applied. Returns whether it changed the role; then call [`Mirror::begin`].
    pub fn applied(&mut self, state: &State, wants_digest: bool) -> bool {
        if let Some(link) = state.link().filter(|_| wants_digest) {
            self.standby.queue.set_digest(link.copy.index, link.position.index);
        }
        let Some(replies) = self.changing.take() else { return false };
        self.done.extend(replies);
        if std::mem::take(&mut self.keeps_role) {
            return false;
        }
        let (role, index) = (self.standby.options.role(state).name(), state.applied().0);
        tracing::warn!(role, index, "the cluster's link role changed");
        if let Some(cause) = state.fence() {
            tracing::error!(
                ?cause,
                index,
                "this cluster is fenced and accepts no writes: run `queen standby status`"
            );
        }
        true
    }
}

impl Frontier {
    fn after(mut self, Fetched { index, term, entry, .. }: &Fetched) -> Self {
        self.position = LogPosition { index: *index, term: *term, now: entry.now };
        for effect in &entry.effects {
            match effect {
                Effect::PartitionCreate(create) => {
                    self.next_partition = PartitionId(create.id.0 + 1);
                }
                Effect::CatalogueSet { version } => self.version = self.version.max(*version),
                Effect::KvPut(put) => self.next_key_version = put.version + 1,
                Effect::Link(LinkEffect::SkipKeyVersions { count }) => {
                    self.next_key_version = self.next_key_version.saturating_add(*count);
                }
                _ => {}
            }
        }
        self
    }
}

/// L2.
fn check(fetched: &Fetched, frontier: Frontier, conditions: Conditions) -> Result<(), Problem> {
    let Fetched { index, entry, .. } = fetched;
    let follows = *index > frontier.position.index
        && entry.now > frontier.position.now
        && entry.pid_base == frontier.next_partition
        && entry.kv_version_base == frontier.next_key_version;
    if !follows {
        return Err(Problem::Halted(format!(
            "the source's entry {index} does not continue this cluster's history"
        )));
    }
    for effect in &entry.effects {
        match effect {
            Effect::CatalogueSet { version } if *version > conditions.version => {
                return Err(Problem::Waiting(format!(
                    "the source uses cluster version {version}: upgrade and start every member of the standby"
                )));
            }
            Effect::Append(_) if conditions.is_full => {
                return Err(Problem::Waiting(
                    "the standby's disk is full: free space or grow the volume".to_owned(),
                ));
            }
            _ => {}
        }
    }
    Ok(())
}

/// The source's entry with its position. The source's own link effects mean nothing here.
fn mirrored(Fetched { index, term, mut entry, .. }: Fetched) -> Entry {
    for effect in &mut entry.effects {
        if matches!(effect, Effect::Link(link) if !matches!(link, LinkEffect::SkipKeyVersions { .. }))
        {
            *effect = Effect::Noop;
        }
    }
    // The source's marker of a pipelined entry could have the same ID as this cluster's.
    for (position, command) in entry.commands.iter_mut().enumerate() {
        if command.outcome.is_none() {
            command.request = command_id(position);
        }
    }
    append(&mut entry, Effect::Link(LinkEffect::Mirrored { index, term }));
    entry
}

/// An entry that changes the role.
pub(crate) fn own(state: &State, now: Micros, effects: Vec<LinkEffect>) -> Entry {
    own_with(state, now, effects, Extras::default())
}

/// What an entry records besides its link effects.
#[derive(Default)]
struct Extras {
    truncates: bool,
    listed: Update,
    note: Option<LinkNote>,
}

/// An entry that changes the role, or has only extras.
fn own_with(state: &State, now: Micros, effects: Vec<LinkEffect>, extras: Extras) -> Entry {
    let Extras { truncates, listed, note } = extras;
    let now = match effects.last() {
        Some(LinkEffect::Follow { .. }) => state.last_now(),
        _ => now.max(Micros(state.last_time().0 + 1)),
    };
    let (pid_base, kv_version_base) = (state.next_partition(), state.kv_version_next());
    let mut entry =
        Entry { now, pid_base, kv_version_base, commands: Vec::new(), effects: Vec::new() };
    let version = if note.is_some() { LINK_NOTE_VERSION } else { LINK_VERSION };
    let version = if truncates { Feature::Truncations.version() } else { version };
    let version = if listed.is_empty() { version } else { Feature::LinkedClusters.version() };
    if state.catalogue() < version {
        append(&mut entry, Effect::CatalogueSet { version });
    }
    if effects.iter().any(|it| matches!(it, LinkEffect::Promote { .. }))
        && let Some(step) = doubted_step(state, now)
    {
        append(&mut entry, step);
    }
    if truncates {
        state.truncation_effects(now).into_iter().for_each(|effect| append(&mut entry, effect));
    }
    // A truncation writes one key.
    for effect in listed.effects(state, now, kv_version_base + u64::from(truncates)) {
        append(&mut entry, effect);
    }
    for effect in effects {
        append(&mut entry, Effect::Link(effect));
    }
    if let Some(note) = note {
        append(&mut entry, Effect::Noop);
        if let Some(command) = entry.commands.last_mut() {
            command.outcome = Some(note.outcome());
        }
    }
    entry
}

/// A promotion continues with this cluster's time, which may be the one that the source doubted.
fn doubted_step(state: &State, now: Micros) -> Option<Effect> {
    let lead_us = state.doubted_lead_us();
    let step_us = lead_us.min(now.0 - state.last_time().0 - 1);
    (step_us > 0)
        .then(|| ExtensionEffect::ClockDoubt { now, step_us, lead_us: lead_us - step_us }.into())
}

fn append(entry: &mut Entry, effect: Effect) {
    let first_effect =
        entry.commands.last().map_or(0, |last| last.first_effect + last.effect_count);
    let request = command_id(entry.commands.len());
    entry.commands.push(CommandSpan { request, first_effect, effect_count: 1, outcome: None });
    entry.effects.push(effect);
}

/// The request ID of a command that no client sent. The IDs of an entry must differ, and no minted ID looks like this one.
fn command_id(position: usize) -> Uuid {
    Uuid((u128::from(u64::from_le_bytes(*b"STANDBY ")) | (position as u128) << 64).to_le_bytes())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn own_entries_and_copies_of_copies_can_be_decoded() {
        let effects = vec![
            LinkEffect::SkipKeyVersions { count: 1 },
            LinkEffect::Promote { former_source: None },
        ];
        let mut entry = own(&State::new(), Micros(11), effects);
        for index in 1..4 {
            let mut bytes = Vec::new();
            entry.encode(&mut bytes);
            assert_eq!(Entry::decode(&bytes).unwrap(), entry);
            entry = mirrored(Fetched { index, term: 1, entry, bytes: 0 });
        }
    }

    #[test]
    fn an_entry_that_does_not_fit_is_never_proposed() {
        let state = State::new();
        let position = LogPosition { index: 5, term: 1, now: Micros(10) };
        let frontier =
            Frontier { position, next_partition: PartitionId(1), next_key_version: 1, version: 7 };
        let conditions = Conditions {
            now: Micros(0),
            has_in_flight: false,
            version: 7,
            is_full: false,
            random: 0,
        };
        let verdict = |index, change: fn(&mut Entry)| {
            let mut entry = own(&state, Micros(11), vec![LinkEffect::Demote { id: 1 }]);
            change(&mut entry);
            check(&Fetched { index, term: 1, entry, bytes: 0 }, frontier, conditions)
        };
        assert_eq!(verdict(6, |_| ()), Ok(()));
        for halted in [
            verdict(5, |_| ()),
            verdict(6, |entry| entry.now = Micros(10)),
            verdict(6, |entry| entry.pid_base = PartitionId(2)),
            verdict(6, |entry| entry.kv_version_base = 2),
        ] {
            assert!(matches!(halted, Err(Problem::Halted(_))), "{halted:?}");
        }
        let newer = verdict(6, |entry| append(entry, Effect::CatalogueSet { version: 8 }));
        assert!(matches!(newer, Err(Problem::Waiting(_))), "{newer:?}");
    }
}

//! The link to another cluster. It is stored at the end of the scalars row, which is unchanged on a cluster without one.

mod note;
mod versions;

use queen_model::{Effect, Entry, Link, LinkEffect, LinkRole, LogPosition};
use queen_record::ids::Micros;

use crate::rows::{PutRow, RowError, TakeRow};
use crate::tables::State;
pub use note::{Fence, LINK_NOTE_VERSION, LinkNote};

const ROLES: [LinkRole; 3] = [LinkRole::Standby, LinkRole::Demoted, LinkRole::Promoted];

impl State {
    /// `None` on a cluster that was never a standby and never demoted.
    pub fn link(&self) -> Option<&Link> {
        self.scalars.link.as_ref()
    }

    /// Set on a demoted cluster that another one has replaced.
    pub fn fence(&self) -> Option<Fence> {
        self.scalars.fence
    }

    /// Applies the link effects of the entry at `at`.
    pub(crate) fn apply_link(&mut self, entry: &Entry, at: LogPosition) -> Result<(), String> {
        // A link effect is the last of its entry, apart from the no-op that marks a pipelined entry.
        let last = entry.effects.iter().rev().find(|effect| **effect != Effect::Noop);
        let effect = match last {
            Some(Effect::Link(effect)) => Some(effect),
            _ => None,
        };
        match (effect, &mut self.scalars.link) {
            (Some(LinkEffect::Follow { id, source, since, position }), link) => {
                let (source, since, position) = (source.clone(), *since, *position);
                *link = Some(Link { source, since, position, ..new(LinkRole::Standby, *id, at) });
            }
            (Some(LinkEffect::Mirrored { index, term }), Some(link))
                if link.role == LinkRole::Standby && *index > link.position.index =>
            {
                link.position = LogPosition { index: *index, term: *term, now: at.now };
                link.copy = at;
            }
            (Some(LinkEffect::Demote { id }), link) => {
                let link = link.get_or_insert_with(|| new(LinkRole::Demoted, *id, at));
                (link.role, link.since, link.demotion) = (LinkRole::Demoted, at.now, at);
                if let Some(LinkNote::Fence(fence)) = LinkNote::of(entry) {
                    self.scalars.fence = Some(fence);
                }
            }
            (Some(LinkEffect::Promote { former_source }), Some(link)) => {
                (link.role, link.since) = (LinkRole::Promoted, at.now);
                link.former_source = *former_source;
            }
            (Some(LinkEffect::Mirrored { .. } | LinkEffect::Promote { .. }), _) => {
                return Err("the link is not in the state that the entry needs".to_owned());
            }
            // A standby's backup was restored as a single node, which has now written its own history.
            (_, Some(link)) if link.refuses_writes() => {
                (link.role, link.since, link.former_source) = (LinkRole::Promoted, at.now, None);
            }
            _ => {}
        }
        if self.link().is_none_or(|link| link.role != LinkRole::Demoted) {
            self.scalars.fence = None;
        }
        Ok(())
    }
}

fn new(role: LinkRole, id: u32, at: LogPosition) -> Link {
    let (none, source) = (LogPosition::default(), String::new());
    Link {
        role,
        id,
        source,
        since: at.now,
        position: none,
        copy: at,
        demotion: none,
        former_source: None,
    }
}

/// Whether the entry makes its cluster a standby. Only such an entry has the time of the previous one.
pub fn begins_following(entry: &Entry) -> bool {
    matches!(entry.effects.last(), Some(Effect::Link(LinkEffect::Follow { .. })))
}

pub(crate) fn put(row: &mut Vec<u8>, link: &Link) {
    row.put_number(ROLES.iter().position(|role| *role == link.role).unwrap_or_default() as u64);
    row.put_number(link.id.into());
    row.put_text(&link.source);
    row.put_signed(link.since.0);
    for position in [link.position, link.copy, link.demotion] {
        row.put_number(position.index);
        row.put_number(position.term);
        row.put_signed(position.now.0);
    }
    row.put_number(link.former_source.map_or(0, |id| u64::from(id) + 1));
}

pub(crate) fn take(take: &mut TakeRow<'_>) -> Result<Link, RowError> {
    let position = |take: &mut TakeRow<'_>| -> Result<LogPosition, RowError> {
        Ok(LogPosition { index: take.number()?, term: take.number()?, now: Micros(take.signed()?) })
    };
    let invalid = |what: &str| RowError(format!("the link has an invalid {what}"));
    Ok(Link {
        role: *ROLES.get(take.narrow::<usize>("link role")?).ok_or_else(|| invalid("role"))?,
        id: take.narrow("link id")?,
        source: take.text()?.to_owned(),
        since: Micros(take.signed()?),
        position: position(take)?,
        copy: position(take)?,
        demotion: position(take)?,
        former_source: (take.number()?.checked_sub(1).map(u32::try_from).transpose())
            .map_err(|_| invalid("former source"))?,
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixtures::first_entry;
    use crate::rows::{scalars_from_row, scalars_row};

    fn apply(state: &mut State, now: i64, effect: Effect) -> Result<(), String> {
        apply_noted(state, now, effect, None)
    }

    fn apply_noted(
        state: &mut State,
        now: i64,
        effect: Effect,
        note: Option<&LinkNote>,
    ) -> Result<(), String> {
        let mut bytes = Vec::new();
        let span = queen_model::CommandSpan {
            request: queen_model::NIL,
            first_effect: 0,
            effect_count: 1,
            outcome: note.map(LinkNote::outcome),
        };
        let (kv_version_base, commands) = (state.kv_version_next(), vec![span]);
        Entry { kv_version_base, commands, ..first_entry(Micros(now), vec![effect]) }
            .encode(&mut bytes);
        let applied = state.apply(state.applied().next(), 3, &Entry::decode(&bytes).unwrap());
        assert_eq!(scalars_from_row(&scalars_row(&state.scalars)).unwrap(), state.scalars);
        applied.map_err(|error| error.detail)
    }

    fn follow(state: &mut State) {
        let (source, position) = ("a:1".to_owned(), LogPosition::default());
        let follow = LinkEffect::Follow { id: 7, source, since: Micros(99), position };
        apply(state, state.last_now().0, Effect::Link(follow)).unwrap();
    }

    #[test]
    fn a_link_goes_through_its_roles_and_survives_a_checkpoint() {
        let mut state = State::new();
        follow(&mut state);
        let mirrored = Effect::Link(LinkEffect::Mirrored { index: 9, term: 2 });
        apply(&mut state, 1, mirrored.clone()).unwrap();
        apply(&mut state, 2, Effect::Link(LinkEffect::Promote { former_source: Some(0) })).unwrap();
        apply(&mut state, 3, Effect::Link(LinkEffect::SkipKeyVersions { count: 10 })).unwrap();
        apply(&mut state, 4, Effect::Link(LinkEffect::Demote { id: 7 })).unwrap();
        let link = state.link().unwrap();
        assert_eq!((link.role, link.former_source), (LinkRole::Demoted, Some(0)));
        assert_eq!([link.position, link.copy, link.demotion].map(|at| at.index), [9, 2, 5]);
        assert_eq!(state.kv_version_next(), 11);
        assert!(apply(&mut state, 5, mirrored).is_err());
    }

    #[test]
    fn a_fence_survives_a_checkpoint_and_ends_with_the_demotion() {
        for fence in
            [Fence::Manual, Fence::Superseded { copied: 0 }, Fence::Superseded { copied: 300 }]
        {
            let (mut state, note) = (State::new(), LinkNote::Fence(fence));
            // A standby's copy of the entry has a no-op in place of the demotion.
            apply_noted(&mut state, 1, Effect::Noop, Some(&note)).unwrap();
            assert_eq!(state.fence(), None);
            apply_noted(&mut state, 2, Effect::Link(LinkEffect::Demote { id: 7 }), Some(&note))
                .unwrap();
            assert_eq!(state.fence(), Some(fence));
            follow(&mut state);
            assert_eq!(state.fence(), None);
        }
    }

    #[test]
    fn an_entry_of_its_own_ends_a_standby() {
        let mut state = State::new();
        follow(&mut state);
        assert!(apply(&mut state, 0, Effect::Noop).is_err());
        apply(&mut state, 1, Effect::Noop).unwrap();
        assert_eq!(state.link().unwrap().role, LinkRole::Promoted);
    }
}

//! Changes of the role, and whether the state allows them.

use queen_cluster_types::{ClusterRole, DemotionToken, LinkError};
use queen_model::{LinkEffect, LinkRole, LogPosition};
use queen_record::ids::Micros;
use queen_state::{Fence, LinkNote, State};

use crate::linked::Update;
use crate::protocol::NodeStatus;
use crate::{LinkOptions, fence};

#[derive(Clone, Debug)]
pub(crate) enum Order {
    Promote(Option<DemotionToken>),
    Demote,
    /// Follow the cluster at `source`, which has the entry `demotion` at `position`.
    Resume {
        demotion: LogPosition,
        source: String,
        position: LogPosition,
    },
    /// By an operator, or because of this report of a promotion.
    Fence(Option<NodeStatus>),
    Unfence,
    /// The name of a standby, and the listed clusters that it stands for.
    Forget(String, Update),
    List(Update),
}

impl Order {
    /// Whether clients may have seen writes that the cluster lacks afterwards. An aborted switchover loses nothing.
    pub(crate) fn truncates(&self, state: &State) -> bool {
        let role = state.link().map(|link| link.role);
        matches!(
            (self, role),
            (Self::Promote(None), Some(LinkRole::Standby))
                | (Self::Unfence, Some(LinkRole::Demoted))
        )
    }

    /// What its entry records besides the effects.
    pub(crate) fn note(&self) -> Option<LinkNote> {
        match self {
            Self::Fence(None) => Some(LinkNote::Fence(Fence::Manual)),
            Self::Fence(Some(theirs)) => {
                let copied = theirs.promotion.map_or(0, |promotion| promotion.copied);
                Some(LinkNote::Fence(Fence::Superseded { copied }))
            }
            Self::Forget(name, _) => Some(LinkNote::Forget(name.clone())),
            _ => None,
        }
    }
}

/// The effects that carry out an order; none if it is already done. `id` is used if the cluster has none yet.
pub(crate) fn effects(
    order: &Order,
    (state, options): (&State, &LinkOptions),
    (now, id): (Micros, u32),
) -> Result<Vec<LinkEffect>, LinkError> {
    let refuse = |code, text: &str| Err(LinkError::new(code, text));
    if let Order::Fence(theirs) = order {
        let link = options.link(state);
        let is_due = accepts_writes(options.role(state))
            && theirs.is_none_or(|theirs| fence::supersedes(&theirs, link));
        let id = link.map_or(id, |link| link.id);
        return Ok(is_due.then_some(LinkEffect::Demote { id }).into_iter().collect());
    }
    let promote = |count| {
        Ok(vec![LinkEffect::SkipKeyVersions { count }, LinkEffect::Promote { former_source: None }])
    };
    let Some(link) = options.link(state) else {
        return match order {
            _ if options.is_pending(state) => {
                refuse("upgrading", "this standby is still starting: retry")
            }
            Order::Demote => Ok(vec![LinkEffect::Demote { id }]),
            Order::Unfence | Order::Forget(..) | Order::List(_) => Ok(Vec::new()),
            _ => refuse("not_standby", "this cluster is a primary, not a standby"),
        };
    };
    match (order, link.role) {
        (Order::Demote | Order::Unfence, LinkRole::Standby) => {
            refuse("already_standby", "this cluster is already a standby")
        }
        (Order::Demote, LinkRole::Promoted) => Ok(vec![LinkEffect::Demote { id: link.id }]),
        (Order::Demote, LinkRole::Demoted)
        | (Order::Promote(None) | Order::Unfence, LinkRole::Promoted)
        | (Order::Fence(_) | Order::Forget(..) | Order::List(_), _) => Ok(Vec::new()),
        // The other cluster has already made the step of a failover, from about the same version.
        (Order::Unfence, LinkRole::Demoted) => promote(state.versions_lost_in_restore(now)),
        (Order::Promote(None), _) if state.fence().is_some() => refuse(
            "fenced",
            "this cluster is fenced: seed it from the other one, or run `queen standby unfence` to make it the one that accepts writes",
        ),
        (Order::Promote(None), _) => promote(state.versions_lost_in_failover(now)),
        (Order::Promote(Some(token)), _) if token.id == link.id => refuse(
            "bad_token",
            "this is the cluster that issued the token: promote the other one with it",
        ),
        (Order::Promote(Some(token)), role) => match role {
            LinkRole::Standby if link.position == token.position => {
                Ok(vec![LinkEffect::Promote { former_source: Some(token.id) }])
            }
            LinkRole::Promoted if link.position == token.position => Ok(Vec::new()),
            LinkRole::Standby if link.position.index < token.position.index => Err(LinkError::new(
                "behind",
                format!(
                    "the standby is at entry {}, and the source was demoted at {}: retry when it has caught up",
                    link.position.index, token.position.index
                ),
            )),
            LinkRole::Demoted => refuse(
                "behind",
                "this cluster is demoted and does not follow the other one yet: retry, or check QUEEN_LINK_SOURCE",
            ),
            _ => refuse("bad_token", "the token is from another cluster or an earlier demotion"),
        },
        (Order::Resume { demotion, source, position }, role) => {
            if role != LinkRole::Demoted || link.demotion != *demotion {
                return refuse("not_standby", "this cluster is no longer demoted");
            }
            let (id, source, position) = (link.id, source.clone(), *position);
            Ok(vec![LinkEffect::Follow { id, source, since: now, position }])
        }
    }
}

/// Whether a cluster in this role plans its own entries.
pub(crate) fn accepts_writes(role: ClusterRole) -> bool {
    matches!(role, ClusterRole::Primary | ClusterRole::Promoted)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn apply(state: &mut State, effects: Vec<LinkEffect>) {
        let entry = crate::mirror::own(state, Micros(1), effects);
        state.apply(state.applied().next(), 1, &entry).unwrap();
    }

    #[test]
    fn a_promotion_with_a_token_needs_exactly_the_demotion() {
        let at = |index| LogPosition { index, term: 1, now: Micros(0) };
        let code = |state: &State, id, index| {
            let order = Order::Promote(Some(DemotionToken { id, position: at(index) }));
            effects(&order, (state, &LinkOptions::default()), (Micros(1), 1))
                .err()
                .map(|error| error.code)
        };
        let mut state = State::new();
        assert_eq!(code(&state, 2, 5).unwrap(), "not_standby");
        apply(&mut state, vec![LinkEffect::Demote { id: 1 }]);
        assert_eq!(code(&state, 1, 5).unwrap(), "bad_token");
        // A failback can begin before the former source has started to follow.
        assert_eq!(code(&state, 2, 5).unwrap(), "behind");
        apply(
            &mut state,
            vec![LinkEffect::Follow {
                id: 1,
                source: String::new(),
                since: Micros(1),
                position: at(5),
            }],
        );
        assert_eq!(code(&state, 2, 6).unwrap(), "behind");
        assert_eq!(code(&state, 2, 4).unwrap(), "bad_token");
        assert_eq!(code(&state, 2, 5), None);
    }
}

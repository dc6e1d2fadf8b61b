//! Changes of the role, and whether the state allows them.

use queen_cluster_types::{ClusterRole, DemotionToken, LinkError};
use queen_model::{LinkEffect, LinkRole, LogPosition};
use queen_record::ids::Micros;
use queen_state::State;

use crate::LinkOptions;

/// More key versions than a source can have issued in the entries that its standby missed.
const KEY_VERSIONS_SKIPPED: u64 = 1 << 32;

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
}

/// The effects that carry out an order; none if it is already done. `id` is used if the cluster has none yet.
pub(crate) fn effects(
    order: &Order,
    (state, options): (&State, &LinkOptions),
    (now, id): (Micros, u32),
) -> Result<Vec<LinkEffect>, LinkError> {
    let refuse = |code, text: &str| Err(LinkError::new(code, text));
    let Some(link) = options.link(state) else {
        return match order {
            _ if options.is_pending(state) => {
                refuse("upgrading", "this standby is still starting: retry")
            }
            Order::Demote => Ok(vec![LinkEffect::Demote { id }]),
            _ => refuse("not_standby", "this cluster is a primary, not a standby"),
        };
    };
    match (order, link.role) {
        (Order::Demote, LinkRole::Standby) => {
            refuse("already_standby", "this cluster is already a standby")
        }
        (Order::Demote, LinkRole::Promoted) => Ok(vec![LinkEffect::Demote { id: link.id }]),
        (Order::Demote, LinkRole::Demoted) | (Order::Promote(None), LinkRole::Promoted) => {
            Ok(Vec::new())
        }
        (Order::Promote(None), _) => Ok(vec![
            LinkEffect::SkipKeyVersions { count: KEY_VERSIONS_SKIPPED },
            LinkEffect::Promote { former_source: None },
        ]),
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

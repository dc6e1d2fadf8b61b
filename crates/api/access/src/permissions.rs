//! What a connection may do, asked one item at a time. Each need has the level and the grant of its HTTP counterpart.

use queen_api::kafka::NAMESPACE;
use queen_auth::{Level, Principal};

use crate::Action::{Consume, Manage, Produce, Read, Write};
use crate::grants::{Keys, Names, Resource};
use crate::{AccessOptions, Action, Grants, NotAllowed};

const LEVELS: [Level; 4] = [Level::ReadOnly, Level::WriteOnly, Level::ReadWrite, Level::Admin];

/// One thing that a request does. The fields are in the order queue, numbered partition, group.
#[derive(Clone, Copy, Debug)]
pub enum Need<'a> {
    /// Learn that a queue exists. Any role or grant for it is enough.
    SeeQueue(&'a str),
    /// Read a queue's options.
    DescribeQueue(&'a str),
    /// Create a queue or change its options.
    ConfigureQueue(&'a str),
    /// Delete a queue.
    DeleteQueue(&'a str),
    /// Produce anywhere at all.
    ProduceToAny,
    /// Produce to some partition of a queue.
    ProduceToQueue(&'a str),
    /// Produce to a partition.
    Produce(&'a str, i32),
    /// Read a partition by offset. A consumer may, because it can move its cursor anywhere.
    Fetch(&'a str, i32),
    /// See a group on some queue. Seeing its members also needs [`Need::SeeGroupOn`] for their topics.
    SeeGroup(&'a str),
    /// Use a group on some queue. Being a member also needs [`Need::ConsumeAll`] for its topics.
    JoinGroup(&'a str),
    /// Delete a group on all queues.
    DeleteGroup(&'a str),
    /// See a group's cursor.
    SeeOffset(&'a str, i32, &'a str),
    /// Move a group's cursor.
    Commit(&'a str, i32, &'a str),
    /// Change the Kafka listener's row with this key, which is what using a transactional ID does.
    WriteKafkaRow(&'a str),
    /// Produce to every partition of a queue.
    ProduceToAll(&'a str),
    /// See a group in every partition of a queue, or with `None` of all queues.
    SeeGroupOn(Option<&'a str>, &'a str),
    /// Consume as a group in every partition of a queue, or with `None` of all queues.
    ConsumeAll(Option<&'a str>, &'a str),
    /// Consume as a group in every partition of some queue.
    ConsumeAllOfAny(&'a str),
    /// Consume as a group in some partition of a queue.
    ConsumeSome(&'a str, &'a str),
    /// Consume as a group by a grant that is restricted to certain groups.
    OwnGroup(&'a str),
}

impl Need<'_> {
    fn has_level(self, level: Level) -> bool {
        level
            == match self {
                Self::SeeQueue(_) => return true,
                Self::DescribeQueue(_)
                | Self::Fetch(..)
                | Self::SeeGroup(_)
                | Self::SeeGroupOn(..)
                | Self::SeeOffset(..) => Level::ReadOnly,
                Self::ProduceToAny
                | Self::ProduceToQueue(_)
                | Self::ProduceToAll(_)
                | Self::Produce(..) => Level::WriteOnly,
                Self::ConfigureQueue(_)
                | Self::JoinGroup(_)
                | Self::Commit(..)
                | Self::ConsumeAll(..)
                | Self::ConsumeAllOfAny(_)
                | Self::ConsumeSome(..)
                | Self::OwnGroup(_)
                | Self::WriteKafkaRow(_) => Level::ReadWrite,
                Self::DeleteQueue(_) | Self::DeleteGroup(_) => Level::Admin,
            }
    }

    fn is_granted(self, grants: &Grants) -> bool {
        let any = |actions: &[Action], resource| {
            actions.iter().any(|action| grants.allows(*action, resource))
        };
        let some = Resource {
            queue: Names::Irrelevant,
            partition: Names::Irrelevant,
            group: Names::Irrelevant,
        };
        let part_of = |queue| Resource { queue: Names::One(queue), ..some };
        let number = match self {
            Self::Produce(_, index)
            | Self::Fetch(_, index)
            | Self::SeeOffset(_, index, _)
            | Self::Commit(_, index, _) => index.to_string(),
            _ => String::new(),
        };
        let partition = |queue| Resource::partition(queue, &number);
        match self {
            Self::SeeQueue(queue) => any(&[Produce, Consume, Read], part_of(queue)),
            Self::DescribeQueue(queue) => any(&[Read], part_of(queue)),
            Self::ConfigureQueue(queue) | Self::DeleteQueue(queue) => {
                any(&[Manage], Resource::queue(queue).groups(None))
            }
            Self::ProduceToAny => any(&[Produce], some),
            Self::ProduceToQueue(queue) => any(&[Produce], part_of(queue)),
            Self::Produce(queue, _) => any(&[Produce], partition(queue)),
            Self::Fetch(queue, _) => any(&[Read, Consume], partition(queue)),
            Self::SeeGroup(group) => any(&[Read, Consume], some.group(group)),
            Self::JoinGroup(group) => any(&[Consume], some.group(group)),
            Self::DeleteGroup(group) => any(&[Manage], Resource::filtered(None, None).group(group)),
            Self::SeeOffset(queue, _, group) => {
                any(&[Read, Consume], partition(queue).group(group))
            }
            Self::Commit(queue, _, group) => any(&[Consume], partition(queue).group(group)),
            Self::WriteKafkaRow(key) => grants.allows_keys(Write, NAMESPACE, Keys::One(key)),
            Self::ProduceToAll(queue) => any(&[Produce], Resource::queue(queue)),
            Self::SeeGroupOn(queue, group) => {
                any(&[Read, Consume], Resource::filtered(queue, None).group(group))
            }
            Self::ConsumeAll(queue, group) => {
                any(&[Consume], Resource::filtered(queue, None).group(group))
            }
            Self::ConsumeAllOfAny(group) => {
                any(&[Consume], Resource { partition: Names::All, ..some }.group(group))
            }
            Self::ConsumeSome(queue, group) => any(&[Consume], part_of(queue).group(group)),
            Self::OwnGroup(group) => grants.names_group(group),
        }
    }
}

/// The levels that a token reaches, each with the grants that limit it there.
#[derive(Clone, Debug)]
pub struct Permissions(Vec<(Level, Option<Grants>)>);

impl Permissions {
    /// Allows everything, for a node without authentication.
    pub fn unlimited() -> Self {
        Self(LEVELS.map(|level| (level, None)).into())
    }

    /// Whether the caller may do this.
    pub fn allows(&self, need: Need<'_>) -> bool {
        let mut reached = self.0.iter().filter(|(level, _)| need.has_level(*level));
        reached.any(|(_, grants)| grants.as_ref().is_none_or(|grants| need.is_granted(grants)))
    }
}

impl AccessOptions {
    /// Everything that a token's holder may do.
    ///
    /// # Errors
    /// The token allows nothing, or has an invalid grant.
    pub fn permissions(&self, principal: &Principal) -> Result<Permissions, NotAllowed> {
        let mut reached = Vec::new();
        for level in LEVELS {
            match self.grants(principal, level) {
                Ok(grants) => reached.push((level, grants)),
                Err(NotAllowed::Level) => {}
                Err(error) => return Err(error),
            }
        }
        if reached.is_empty() { Err(NotAllowed::Level) } else { Ok(Permissions(reached)) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_consumer_grant_covers_its_queue_and_group_only() {
        let mut principal = Principal::default();
        assert_eq!(
            AccessOptions::default().permissions(&principal).unwrap_err(),
            NotAllowed::Level
        );
        principal.grants = Some("consume queue=a group=g; produce queue=b partition=1".into());
        let permissions = AccessOptions::default().permissions(&principal).unwrap();
        for need in [
            Need::SeeQueue("b"),
            Need::Fetch("a", 7),
            Need::Commit("a", 7, "g"),
            Need::JoinGroup("g"),
            Need::Produce("b", 1),
        ] {
            assert!(permissions.allows(need), "{need:?}");
        }
        for need in [
            Need::SeeQueue("c"),
            Need::Fetch("b", 1),
            Need::Produce("b", 2),
            Need::Produce("a", 1),
            Need::Commit("a", 7, "h"),
            Need::SeeGroup("h"),
            Need::ConfigureQueue("a"),
            Need::DeleteGroup("g"),
            Need::WriteKafkaRow("qk:txn:x"),
        ] {
            assert!(!permissions.allows(need), "{need:?}");
        }
    }
}

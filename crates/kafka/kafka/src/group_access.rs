//! Which consumer groups a token may use.
//!
//! A grant names a queue, but a Kafka group spans topics, and any member can rebalance it, assign its partitions and evict the
//! others. So a group belongs to the topics of its members, or without members to the topics that it has subscribed to.

use bytes::Bytes;
use queen_access::Need;
use queen_api::kafka::topic_key;
use queen_kafka_coordinator::Group;
use queen_kafka_wire::request::{Join, subscribed_topics};

use crate::call::Call;
use crate::error::{Code, Failure};
use crate::lead::Lead;

/// What a request does with a group.
#[derive(Clone, Copy)]
pub(crate) enum Access {
    See,
    Consume,
}

impl Access {
    /// The need for a whole topic, or with `None` for all topics.
    pub(crate) fn need<'a>(self, topic: Option<&'a str>, group: &'a str) -> Need<'a> {
        match self {
            Self::See => Need::SeeGroupOn(topic, group),
            Self::Consume => Need::ConsumeAll(topic, group),
        }
    }
}

impl Call<'_> {
    /// Whether the caller has access to every topic of one member.
    fn covers(
        &self,
        (access, name): (Access, &str),
        protocol_type: &str,
        protocols: &[(String, Bytes)],
    ) -> bool {
        self.may(access.need(None, name))
            || protocols.iter().all(|(_, metadata)| {
                match subscribed_topics(metadata).filter(|_| protocol_type == "consumer") {
                    Some(topics) => topics.iter().all(|it| self.may(access.need(Some(it), name))),
                    // Other protocols name no topics.
                    None => self.may(Need::OwnGroup(name)),
                }
            })
    }

    /// Whether the caller has access to the topics of the member with this ID. If there is none, all members count.
    pub(crate) fn covers_members(
        &self,
        (access, name): (Access, &str),
        group: &Group,
        member_id: &str,
    ) -> bool {
        let covers = |member: &queen_kafka_coordinator::Member| {
            self.covers((access, name), group.protocol_type(), member.protocols())
        };
        match group.members().get(member_id) {
            Some(member) => covers(member),
            None => self.may(access.need(None, name)) || group.members().values().all(covers),
        }
    }

    /// Refuses a caller that fails [`Call::covers_members`].
    pub(crate) fn check_members(
        &self,
        (access, name): (Access, &str),
        group: Option<&Group>,
        member_id: &str,
    ) -> Result<(), Code> {
        if group.is_none_or(|group| self.covers_members((access, name), group, member_id)) {
            return Ok(());
        }
        Err(self.deny_group(name))
    }

    /// Refuses a member that could be assigned a partition outside its grants.
    pub(crate) fn check_subscription(&self, join: &Join) -> Result<(), Code> {
        let name = &*join.group;
        self.require(Need::ConsumeAllOfAny(name), Code::GroupAuthorizationFailed)?;
        if self.covers((Access::Consume, name), &join.protocol_type, &join.protocols) {
            return Ok(());
        }
        Err(self.deny_group(name))
    }

    /// Refuses a group without members that belongs only to other topics, unless a grant names it. `topics` are those of the request.
    pub(crate) async fn check_idle_group(
        &self,
        lead: &Lead,
        name: &str,
        topics: &[&str],
    ) -> Result<(), Code> {
        let is_own = |queue: &str| self.may(Need::ConsumeSome(queue, name));
        let has_members =
            || lead.groups.lock().get(&self.key(name)).is_some_and(|it| !it.members().is_empty());
        if self.may(Need::ConsumeAll(None, name))
            || self.may(Need::OwnGroup(name))
            || has_members()
            || topics
                .iter()
                .any(|it| is_own(it) && self.api.groups.is_consumer(self.tenant, it, name))
        {
            return Ok(());
        }
        let rows = self.api.groups.groups(self.tenant).await;
        let mut rows = rows.map_err(|error| Failure::from(error).of_coordinator())?;
        rows.retain(|row| &*row.group == name);
        // Neither a cursor in a single partition nor a group of HTTP consumers claims the name.
        let is_claimed = rows.iter().any(|row| {
            row.subscription.is_some()
                && self.api.topics.kafka_row(self.tenant, &topic_key(&row.queue)).is_some()
        });
        if is_claimed && !rows.iter().any(|row| is_own(&row.queue)) {
            return Err(self.deny_group(name));
        }
        Ok(())
    }

    /// The coordinator of a group whose offsets in `topics` the caller wants to change.
    pub(crate) async fn offset_coordinator(
        &self,
        (name, member_id): (&str, &str),
        topics: Vec<&str>,
    ) -> Result<std::sync::Arc<Lead>, Code> {
        let lead = self.coordinator(name, Need::JoinGroup(name)).await?;
        self.check_idle_group(&lead, name, &topics).await?;
        let key = self.key(name);
        self.check_members((Access::Consume, name), lead.groups.lock().get(&key), member_id)?;
        Ok(lead)
    }

    pub(crate) fn deny_group(&self, name: &str) -> Code {
        let code = Code::GroupAuthorizationFailed;
        self.deny(format_args!("all partitions of the topics of the group {name:?}"), code)
    }
}

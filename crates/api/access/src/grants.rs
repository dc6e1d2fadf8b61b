//! The grants of one caller, and the decision whether they cover a resource.

use std::fmt;

use queen_api::{PartitionFilter, QUEUE_MODE, ReadFilter};

use crate::pattern::Pattern;
use crate::{Action, Forbidden, GrantSpec, InvalidGrant};

/// The names that a request touches in one position: queue, partition or group.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Names<'a> {
    /// The request does not depend on this position. For example, a push has no group.
    Irrelevant,
    /// Any name.
    All,
    One(&'a str),
    /// Any name with this prefix.
    From(&'a str),
    /// Every name with this prefix, or only such names.
    AnyFrom(&'a str),
}

impl<'a> Names<'a> {
    /// The name in an optional filter.
    pub(crate) fn of(filter: Option<&'a str>) -> Self {
        filter.map_or(Self::All, Self::One)
    }

    fn within(self, pattern: &Pattern) -> bool {
        match self {
            Self::Irrelevant => true,
            Self::All => pattern.matches_all_from(""),
            Self::One(name) => pattern.matches(name),
            Self::From(prefix) => pattern.matches_all_from(prefix),
            Self::AnyFrom(prefix) => {
                pattern.is_confined_to(prefix) || pattern.matches_all_from(prefix)
            }
        }
    }
}

/// What a request touches.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Resource<'a> {
    pub(crate) queue: Names<'a>,
    pub(crate) partition: Names<'a>,
    pub(crate) group: Names<'a>,
}

impl<'a> Resource<'a> {
    /// Every partition of a queue.
    pub(crate) fn queue(queue: &'a str) -> Self {
        Self::filtered(Some(queue), None)
    }

    pub(crate) fn partition(queue: &'a str, partition: &'a str) -> Self {
        Self::filtered(Some(queue), Some(partition))
    }

    /// A key of the form `<partition>/<name>` belongs to that partition, and any other to all.
    pub(crate) fn timer_key(queue: &'a str, key: &'a str) -> Self {
        Self::filtered(Some(queue), key.rsplit_once('/').map(|(partition, _)| partition))
    }

    pub(crate) fn filtered(queue: Option<&'a str>, partition: Option<&'a str>) -> Self {
        Self { queue: Names::of(queue), partition: Names::of(partition), group: Names::Irrelevant }
    }

    pub(crate) fn group(self, group: &'a str) -> Self {
        self.groups(Some(group))
    }

    /// One group, or all of them.
    pub(crate) fn groups(self, group: Option<&'a str>) -> Self {
        Self { group: Names::of(group), ..self }
    }
}

impl fmt::Display for Resource<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut separator = "";
        for (kind, names) in
            [("queue", self.queue), ("partition", self.partition), ("group", self.group)]
        {
            match names {
                Names::Irrelevant => continue,
                Names::All => write!(f, "{separator}all {kind}s")?,
                Names::From(prefix) | Names::AnyFrom(prefix) => {
                    write!(f, "{separator}{kind}s from {}", Quoted(prefix))?;
                }
                Names::One(QUEUE_MODE) if kind == "group" => write!(f, "{separator}no group")?,
                Names::One(name) => write!(f, "{separator}{kind} {}", Quoted(name))?,
            }
            separator = ", ";
        }
        Ok(())
    }
}

/// A name from a request, shortened for an error message.
pub(crate) struct Quoted<'a>(pub(crate) &'a str);

impl fmt::Display for Quoted<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let shown = self.0.get(..self.0.floor_char_boundary(256)).unwrap_or_default();
        write!(f, "{shown:?}{}", if shown.len() < self.0.len() { "..." } else { "" })
    }
}

#[derive(Clone, Debug, serde::Serialize)]
struct QueueGrant {
    allow: Vec<Action>,
    queue: Pattern,
    partition: Pattern,
    group: Pattern,
}

#[derive(Clone, Debug, serde::Serialize)]
struct KeyGrant {
    may_write: bool,
    namespace: Pattern,
    key: Pattern,
}

/// The keys that a request touches.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Keys<'a> {
    One(&'a str),
    Prefix(&'a str),
}

/// Everything that one caller may do. A resource is covered if a single grant covers all of it.
#[derive(Clone, Debug, Default)]
pub struct Grants {
    queues: Vec<QueueGrant>,
    keys: Vec<KeyGrant>,
    pub(crate) has_metrics: bool,
}

impl Grants {
    /// A text that only equal grants share. Stored idempotency keys depend on it, so it must not change between releases.
    pub fn identity(&self) -> String {
        serde_json::json!([self.queues, self.keys]).to_string()
    }

    /// Binds grants to the caller's subject.
    ///
    /// # Errors
    /// A pattern is invalid, or uses `{sub}` without a subject.
    pub fn new<'a>(
        specs: impl IntoIterator<Item = &'a GrantSpec>,
        subject: Option<&str>,
    ) -> Result<Self, InvalidGrant> {
        let pattern = |text: &Option<String>| {
            text.as_ref().map_or_else(|| Ok(Pattern::any()), |text| Pattern::parse(text, subject))
        };
        let mut grants = Self::default();
        for spec in specs {
            if spec.allow.contains(&Action::Metrics) {
                grants.has_metrics = true;
            } else if spec.kv.is_some() {
                grants.keys.push(KeyGrant {
                    may_write: spec.allow.contains(&Action::Write),
                    namespace: pattern(&spec.kv)?,
                    key: pattern(&spec.key)?,
                });
            } else {
                let mut allow = spec.allow.clone();
                allow.extend(allow.contains(&Action::Manage).then_some(Action::Read));
                grants.queues.push(QueueGrant {
                    allow,
                    queue: pattern(&spec.queue)?,
                    partition: pattern(&spec.partition)?,
                    group: pattern(&spec.group)?,
                });
            }
        }
        Ok(grants)
    }

    pub(crate) fn allows(&self, action: Action, resource: Resource<'_>) -> bool {
        self.queues.iter().any(|grant| {
            grant.allow.contains(&action)
                && resource.queue.within(&grant.queue)
                && resource.partition.within(&grant.partition)
                && resource.group.within(&grant.group)
        })
    }

    /// Whether a consume grant has a `group` restriction that this group satisfies.
    pub(crate) fn names_group(&self, group: &str) -> bool {
        self.queues.iter().any(|grant| {
            grant.allow.contains(&Action::Consume)
                && grant.group.matches(group)
                && !grant.group.matches_all_from("")
        })
    }

    pub(crate) fn require(&self, action: Action, resource: Resource<'_>) -> Result<(), Forbidden> {
        if self.allows(action, resource) {
            return Ok(());
        }
        Err(Forbidden(format!("the token has no {action} grant for {resource}")))
    }

    pub(crate) fn allows_keys(&self, action: Action, namespace: &str, keys: Keys<'_>) -> bool {
        self.keys.iter().any(|grant| {
            (grant.may_write || action == Action::Read)
                && grant.namespace.matches(namespace)
                && match keys {
                    Keys::One(key) => grant.key.matches(key),
                    Keys::Prefix(prefix) => grant.key.matches_all_from(prefix),
                }
        })
    }

    pub(crate) fn require_keys(
        &self,
        action: Action,
        namespace: &str,
        keys: Keys<'_>,
    ) -> Result<(), Forbidden> {
        if self.allows_keys(action, namespace, keys) {
            return Ok(());
        }
        let keys = match keys {
            Keys::One(key) => format!("key {}", Quoted(key)),
            Keys::Prefix("") => "all keys".to_owned(),
            Keys::Prefix(prefix) => format!("all keys with the prefix {}", Quoted(prefix)),
        };
        let namespace = Quoted(namespace);
        Err(Forbidden(format!("the token has no {action} grant for kv {namespace}, {keys}")))
    }
}

impl PartitionFilter for Grants {
    fn may_consume(&self, queue: &str, partition: Option<&str>, group: &str) -> bool {
        self.allows(Action::Consume, Resource::filtered(Some(queue), partition).group(group))
    }
}

impl ReadFilter for Grants {
    fn may_read(&self, queue: &str, partition: &str, group: Option<&str>) -> bool {
        let resource = Resource::partition(queue, partition);
        self.allows(Action::Read, group.map_or(resource, |group| resource.group(group)))
    }

    fn may_read_timer_key(&self, queue: &str, key: &str) -> bool {
        self.allows(Action::Read, Resource::timer_key(queue, key))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn grants(text: &str) -> Grants {
        Grants::new(&GrantSpec::list(&text.into()).unwrap(), Some("d1")).unwrap()
    }

    #[test]
    fn positions_of_different_grants_do_not_combine() {
        let grants = grants("consume queue=a partition={sub}; consume queue=b group=g");
        assert!(grants.may_consume("a", Some("d1"), "any") && grants.may_consume("b", None, "g"));
        assert!(!grants.may_consume("a", None, "g") && !grants.may_consume("b", Some("d1"), "h"));
        assert!(!grants.allows(Action::Read, Resource::partition("a", "d1")));
    }

    #[test]
    fn a_refusal_says_what_is_missing() {
        let refused = |resource| grants("").require(Action::Consume, resource).unwrap_err().0;
        assert_eq!(
            refused(Resource::queue("a\n").group(QUEUE_MODE)),
            r#"the token has no consume grant for queue "a\n", all partitions, no group"#
        );
        assert!(refused(Resource::queue(&"é".repeat(1 << 16))).len() < 400);
    }

    #[test]
    fn writing_keys_includes_reading_them() {
        let grants = grants("write kv=n key={sub}/*; read kv=shared");
        assert!(grants.allows_keys(Action::Read, "n", Keys::Prefix("d1/")));
        assert!(!grants.allows_keys(Action::Read, "n", Keys::Prefix("d1")));
        assert!(!grants.allows_keys(Action::Write, "shared", Keys::One("k")));
    }
}

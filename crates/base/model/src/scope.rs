//! The partitions that a request covers, such as a pause, a purge or a listing.

/// Some partitions of one queue.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum Partitions {
    /// The one with this name.
    One(String),
    /// Those whose name starts with this.
    Prefix(String),
    /// All of them.
    #[default]
    All,
    /// Those of one key; see [`Partitions::of_key`].
    Key {
        /// The key, which can also be the whole name of a partition.
        name: String,
        /// The key followed by the separator.
        prefix: String,
    },
}

impl Partitions {
    /// Takes the fields `partition`, `partitionPrefix` and `all` of a request.
    ///
    /// # Errors
    /// Not exactly one is given, or it is empty or false. A template that failed to fill in a name must not widen the scope.
    pub fn from_fields(
        partition: Option<String>,
        prefix: Option<String>,
        all: Option<bool>,
    ) -> Result<Self, &'static str> {
        match (partition, prefix, all) {
            (Some(name), None, None) | (None, Some(name), None) if name.is_empty() => {
                Err("partition and partitionPrefix must not be empty")
            }
            (Some(name), None, None) => Ok(Self::One(name)),
            (None, Some(prefix), None) => Ok(Self::Prefix(prefix)),
            (None, None, Some(true)) => Ok(Self::All),
            _ => Err("give exactly one of key, partition, partitionPrefix and all: true"),
        }
    }

    /// Resolves a key with the separator of its queue's own limits.
    ///
    /// # Errors
    /// There is no separator, or no partition can have this key.
    pub fn of_key(key: &str, separator: Option<&str>) -> Result<Self, &'static str> {
        let separator = separator.ok_or(
            "the queue has no keys, because its limits have no perKey.separator: set one \
             (queen limits set QUEUE --separator /), or select partitions with partition or \
             partitionPrefix",
        )?;
        if key.is_empty() {
            return Err("key must not be empty");
        }
        if key.contains(separator) {
            return Err("key contains the queue's separator: give only the text before it, or \
                        select partitions with partition or partitionPrefix");
        }
        let (name, prefix) = (key.to_owned(), format!("{key}{separator}"));
        // With the separator "::", names that start with "a:::" have the key "a", and not "a:".
        let has_prefix = prefix.find(separator) == Some(key.len());
        Ok(if has_prefix { Self::Key { name, prefix } } else { Self::One(name) })
    }

    /// The reverse of [`Partitions::fields`].
    pub fn of_stored(partition: Option<String>, prefix: Option<String>) -> Self {
        match (partition, prefix) {
            (Some(name), Some(prefix)) => Self::Key { name, prefix },
            (Some(name), None) => Self::One(name),
            (None, Some(prefix)) => Self::Prefix(prefix),
            (None, None) => Self::All,
        }
    }

    /// Whether it includes the partition with this name.
    pub fn covers(&self, partition: &str) -> bool {
        match self {
            Self::One(name) => name == partition,
            Self::Prefix(prefix) => partition.starts_with(prefix),
            Self::All => true,
            Self::Key { name, prefix } => partition.starts_with(prefix) || name == partition,
        }
    }

    /// Whether it covers every name that `inner` covers.
    pub fn contains(&self, inner: &Self) -> bool {
        let (name, prefix) = inner.fields();
        *self == Self::All
            || *inner != Self::All
                && name.is_none_or(|name| self.covers(name))
                && prefix.is_none_or(|prefix| self.covers_all_from(prefix))
    }

    /// Whether some name is in both.
    pub fn overlaps(&self, other: &Self) -> bool {
        let reaches = |outer: &Self, inner: &Self| {
            let (name, prefix) = inner.fields();
            *outer == Self::All
                || name.is_some_and(|name| outer.covers(name))
                || prefix.is_some_and(|prefix| outer.covers_all_from(prefix))
        };
        reaches(self, other) || reaches(other, self)
    }

    /// The name of its partition, if it covers only one.
    pub fn only(&self) -> Option<&str> {
        if let Self::One(name) = self { Some(name) } else { None }
    }

    /// The fields `partition` and `partitionPrefix`. A key has both. Without either, it covers all.
    pub fn fields(&self) -> (Option<&str>, Option<&str>) {
        match self {
            Self::One(name) => (Some(name), None),
            Self::Prefix(prefix) => (None, Some(prefix)),
            Self::All => (None, None),
            Self::Key { name, prefix } => (Some(name), Some(prefix)),
        }
    }

    fn covers_all_from(&self, prefix: &str) -> bool {
        self.fields().1.is_some_and(|own| prefix.starts_with(own))
    }
}

/// The part of a queue that a pause covers. The default is all of it.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct PauseScope {
    /// One group, or all. Never empty.
    pub group: Option<String>,
    /// One partition. Without this and `prefix`, the pause covers all. Never empty.
    pub partition: Option<String>,
    /// The partitions that start with this. Never empty. Needs cluster version 10.
    pub prefix: Option<String>,
}

impl PauseScope {
    /// The arguments are the fields of the same names.
    pub fn new(group: Option<String>, partition: Option<String>) -> Self {
        Self { group, partition, prefix: None }
    }

    /// These partitions, for one group or for all.
    pub fn of(group: Option<String>, partitions: &Partitions) -> Self {
        let (partition, prefix) = partitions.fields();
        Self { group, partition: partition.map(Into::into), prefix: prefix.map(Into::into) }
    }

    /// The partitions that it covers.
    pub fn partitions(&self) -> Partitions {
        Partitions::of_stored(self.partition.clone(), self.prefix.clone())
    }

    /// Whether some group and partition are in both scopes.
    pub fn overlaps(&self, other: &Self) -> bool {
        (self.group.is_none() || other.group.is_none() || self.group == other.group)
            && self.partitions().overlaps(&other.partitions())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::DeliveryLimits;

    /// Every text of one to `length` of the characters `a` and `:`.
    fn names(length: u32) -> Vec<String> {
        let name = |bits: u32| format!("{bits:b}").split_off(1).replace('0', "a").replace('1', ":");
        (2..2 << length).map(name).collect()
    }

    #[test]
    fn a_key_covers_exactly_the_partitions_that_limits_give_it() {
        for separator in [":", "::", "a:"] {
            let limits = DeliveryLimits { separator: Some(separator.into()), ..Default::default() };
            for key in names(3) {
                let scope = Partitions::of_key(&key, Some(separator));
                for name in names(6) {
                    let covers = scope.as_ref().is_ok_and(|scope| scope.covers(&name));
                    assert_eq!(covers, limits.key_of(&name) == key, "{key} {separator} {name}");
                }
            }
        }
        assert!(Partitions::of_key("a", None).is_err());
        assert!(Partitions::of_key("", Some("/")).is_err());
    }

    #[test]
    fn containing_and_overlapping_agree_with_the_names() {
        let kinds = |name: String| {
            let key = Partitions::of_key(&name, Some(":")).ok();
            key.into_iter().chain([Partitions::One(name.clone()), Partitions::Prefix(name)])
        };
        let scopes: Vec<_> =
            names(2).into_iter().flat_map(kinds).chain([Partitions::All]).collect();
        for (a, b) in scopes.iter().flat_map(|a| scopes.iter().map(move |b| (a, b))) {
            let of_b = || names(4).into_iter().filter(|name| b.covers(name));
            assert_eq!(a.contains(b), of_b().all(|name| a.covers(&name)), "{a:?} {b:?}");
            assert_eq!(a.overlaps(b), of_b().any(|name| a.covers(&name)), "{a:?} {b:?}");
        }
    }
}

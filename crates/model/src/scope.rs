//! The partitions that a purge, an export or an erasure covers.

/// Some partitions of one queue.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Partitions {
    /// The one with this name.
    One(String),
    /// Those whose name starts with this.
    Prefix(String),
    /// All of them.
    All,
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
            _ => Err("give exactly one of partition, partitionPrefix and all: true"),
        }
    }

    /// Whether it includes the partition with this name.
    pub fn covers(&self, partition: &str) -> bool {
        match self {
            Self::One(name) => name == partition,
            Self::Prefix(prefix) => partition.starts_with(prefix),
            Self::All => true,
        }
    }

    /// The fields `partition` and `partitionPrefix`. Without either, it covers all.
    pub fn fields(&self) -> (Option<&str>, Option<&str>) {
        match self {
            Self::One(name) => (Some(name), None),
            Self::Prefix(prefix) => (None, Some(prefix)),
            Self::All => (None, None),
        }
    }
}

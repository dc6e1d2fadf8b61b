//! The filter that listing, replaying and deleting dead letters share.

use std::fmt::{self, Display};

use clap::builder::NonEmptyStringValueParser;

use crate::failure::Failure;
use crate::names;
use crate::node::{Call, ENQUEUE_VERSION, Node};
use crate::scope::ScopeArgs;
use crate::time::{Range, RangeArgs};

#[derive(Debug, clap::Args)]
pub(super) struct FilterArgs {
    /// Only dead letters of this consumer group.
    #[arg(long, visible_alias = "cg", value_parser = NonEmptyStringValueParser::new())]
    group: Option<String>,
    /// Only dead letters whose error contains this text, in the same case. Its stack is not searched.
    #[arg(long, value_name = "TEXT", value_parser = NonEmptyStringValueParser::new())]
    error: Option<String>,
    /// Only dead letters whose message meets this filter, as for `queen pop`.
    #[arg(long = "where", value_name = "FILTER", value_parser = NonEmptyStringValueParser::new())]
    condition: Option<String>,
    /// Only dead letters of the parts of this batch; `queen job` shows its ID if parts have failed.
    #[arg(long, value_name = "ID", value_parser = NonEmptyStringValueParser::new())]
    batch: Option<String>,
    #[command(flatten)]
    partitions: ScopeArgs,
    #[command(flatten)]
    range: RangeArgs,
}

impl FilterArgs {
    pub(super) fn is_set(&self) -> bool {
        [&self.group, &self.error, &self.condition, &self.batch].iter().any(|it| it.is_some())
            || self.partitions.field().is_some()
            || self.range.is_set()
    }

    pub(super) fn resolve<'a>(
        &'a self,
        node: &Node,
        queue: Option<&'a str>,
    ) -> Result<Filter<'a>, Failure> {
        self.partitions.require_support(node)?;
        if self.error.is_some() || self.condition.is_some() {
            node.require_version(if self.error.is_some() { "--error" } else { "--where" })?;
        }
        if self.batch.is_some() {
            node.require_cluster(ENQUEUE_VERSION, "--batch")?;
        }
        Ok(Filter {
            queue,
            group: self.group.as_deref(),
            error: self.error.as_deref(),
            condition: self.condition.as_deref(),
            batch: self.batch.as_deref(),
            partitions: &self.partitions,
            range: self.range.resolve()?,
        })
    }
}

/// Displays as a phrase that follows "dead letters".
#[derive(Debug)]
pub(super) struct Filter<'a> {
    queue: Option<&'a str>,
    group: Option<&'a str>,
    error: Option<&'a str>,
    condition: Option<&'a str>,
    batch: Option<&'a str>,
    partitions: &'a ScopeArgs,
    /// Of the time of the failure.
    pub(super) range: Range,
}

impl Filter<'_> {
    pub(super) fn apply(&self, call: Call) -> Call {
        self.partitions
            .in_query(call)
            .query_some("queue", self.queue)
            .query_some("consumerGroup", self.group)
            .query_some("error", self.error)
            .query_some("where", self.condition)
            .query_some("batch", self.batch)
            .query_some("from", self.range.since.as_ref())
            .query_some("to", self.range.until.as_ref())
    }

    /// Called only if nothing matched, because dead letters outlive their group.
    pub(super) fn warn_if_missing(&self, node: &Node) {
        if let Err(Failure::Said(text)) = self.require_names(node) {
            crate::note(&format!("warning: {text}"));
        }
    }

    /// Like [`Filter::warn_if_missing`], but a missing queue or group is an error.
    pub(super) fn require_names(&self, node: &Node) -> Result<(), Failure> {
        names::require(node, self.queue, self.group)?;
        names::warn_if_no_partition(node, self.queue, self.partitions.partition.as_deref());
        Ok(())
    }
}

impl Display for Filter<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (label, name) in
            [("of queue", self.queue), ("for group", self.group), ("in batch", self.batch)]
        {
            if let Some(name) = name {
                write!(f, " {label} {name}")?;
            }
        }
        if self.partitions.field().is_some() {
            write!(f, " in {}", self.partitions)?;
        }
        if let Some(text) = self.error {
            write!(f, " with the error {text:?}")?;
        }
        if let Some(condition) = self.condition {
            write!(f, " where {condition}")?;
        }
        self.range.fmt(f)
    }
}

//! The filter that listing, replaying and deleting dead letters share.

use std::fmt::{self, Display};

use clap::builder::NonEmptyStringValueParser;

use crate::failure::Failure;
use crate::names;
use crate::node::{Call, Node};
use crate::time::{Range, RangeArgs};

#[derive(Debug, clap::Args)]
pub(super) struct FilterArgs {
    /// Only dead letters of this consumer group.
    #[arg(long, visible_alias = "cg", value_parser = NonEmptyStringValueParser::new())]
    group: Option<String>,
    /// Only dead letters of this partition.
    #[arg(long, value_parser = NonEmptyStringValueParser::new())]
    partition: Option<String>,
    #[command(flatten)]
    range: RangeArgs,
}

impl FilterArgs {
    pub(super) fn is_set(&self) -> bool {
        self.group.is_some() || self.partition.is_some() || self.range.is_set()
    }

    pub(super) fn resolve<'a>(&'a self, queue: Option<&'a str>) -> Result<Filter<'a>, Failure> {
        Ok(Filter {
            queue,
            group: self.group.as_deref(),
            partition: self.partition.as_deref(),
            range: self.range.resolve()?,
        })
    }
}

/// Displays as a phrase that follows "dead letters".
#[derive(Debug)]
pub(super) struct Filter<'a> {
    queue: Option<&'a str>,
    group: Option<&'a str>,
    partition: Option<&'a str>,
    /// Of the time of the failure.
    pub(super) range: Range,
}

impl Filter<'_> {
    pub(super) fn apply(&self, call: Call) -> Call {
        call.query_some("queue", self.queue)
            .query_some("consumerGroup", self.group)
            .query_some("partition", self.partition)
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
        names::warn_if_no_partition(node, self.queue, self.partition);
        Ok(())
    }
}

impl Display for Filter<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let parts =
            [("of queue", self.queue), ("for group", self.group), ("in partition", self.partition)];
        for (label, name) in parts {
            if let Some(name) = name {
                write!(f, " {label} {name}")?;
            }
        }
        self.range.fmt(f)
    }
}

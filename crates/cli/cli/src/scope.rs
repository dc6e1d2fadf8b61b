//! The flags that select some partitions of a queue.

use std::fmt::{self, Display};

use clap::builder::NonEmptyStringValueParser;
use serde::Deserialize;
use serde_json::Value;

use crate::failure::Failure;
use crate::node::{Call, Node};
use crate::{names, note};

/// At most one is given. They form the argument group `partitions`.
#[derive(Debug, Default, clap::Args, Deserialize)]
pub(crate) struct ScopeArgs {
    /// The partitions of this customer key: KEY, and those that start with KEY and the queue's separator.
    #[arg(long, group = "partitions", value_parser = NonEmptyStringValueParser::new())]
    pub(crate) key: Option<String>,
    /// The partition with exactly this name.
    #[arg(long, group = "partitions", value_parser = NonEmptyStringValueParser::new())]
    pub(crate) partition: Option<String>,
    /// Every partition whose name starts with this text.
    #[arg(long, group = "partitions", value_parser = NonEmptyStringValueParser::new())]
    #[serde(rename = "partitionPrefix")]
    pub(crate) prefix: Option<String>,
}

impl ScopeArgs {
    pub(crate) fn of_partition(name: &str) -> Self {
        Self { partition: Some(name.to_owned()), ..Self::default() }
    }

    /// The field of a request, and its value. `None` selects all partitions.
    pub(crate) fn field(&self) -> Option<(&'static str, &str)> {
        [("key", &self.key), ("partition", &self.partition), ("partitionPrefix", &self.prefix)]
            .into_iter()
            .find_map(|(name, value)| Some((name, value.as_deref()?)))
    }

    /// An old node ignores a key or a prefix, and would act on the whole queue.
    pub(crate) fn require_support(&self, node: &Node) -> Result<(), Failure> {
        match self.prefix {
            Some(_) => node.require_version("--prefix"),
            None => self.require_key_support(node),
        }
    }

    /// For the routes that have always taken a prefix.
    pub(crate) fn require_key_support(&self, node: &Node) -> Result<(), Failure> {
        self.key.as_ref().map_or(Ok(()), |_| node.require_version("--key"))
    }

    /// Points out a key that may be misspelled. The command still succeeds.
    pub(crate) fn warn_if_unknown_key(&self, node: &Node, queue: &str) {
        let Some(key) = &self.key else { return };
        let call =
            self.in_query(Call::get(&["api", "v1", "resources", "keys"]).query("queue", queue));
        let is_unknown = || -> Result<bool, Failure> {
            let Some(reply) = names::if_permitted(node.call(&call))? else { return Ok(false) };
            Ok(reply.read::<Value>()?.get("total").is_some_and(|total| total == 0))
        };
        match is_unknown() {
            Ok(true) => note(&format!("warning: queue {queue} has no partition of key {key} yet")),
            Err(Failure::Said(reason)) => note(&format!("warning: cannot check the key: {reason}")),
            _ => {}
        }
    }

    pub(crate) fn in_query(&self, call: Call) -> Call {
        self.field().into_iter().fold(call, |call, (name, value)| call.query(name, value))
    }

    pub(crate) fn in_body(&self, mut body: Value) -> Value {
        if let Some((fields, (name, value))) = body.as_object_mut().zip(self.field()) {
            fields.insert(name.to_owned(), value.into());
        }
        body
    }

    /// For example `key acme of queue orders for group billing`.
    pub(crate) fn describe(&self, queue: &str, group: Option<&str>) -> String {
        let partitions = self.field().map(|_| format!("{self} of ")).unwrap_or_default();
        let group = group.map(|name| format!(" for group {name}")).unwrap_or_default();
        format!("{partitions}queue {queue}{group}")
    }
}

impl Display for ScopeArgs {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.field() {
            Some(("partitionPrefix", prefix)) => write!(f, "prefix {prefix}"),
            Some((kind, name)) => write!(f, "{kind} {name}"),
            None => f.write_str("all partitions"),
        }
    }
}

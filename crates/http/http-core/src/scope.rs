//! The partitions that a request selects with `key`, `partition` or `partitionPrefix`.
//!
//! Every route resolves its scope here. `Scoped` then checks the grants for the result.

use std::borrow::Cow;

use queen_access::Action;
use queen_api::{CursorName, Limited, Selection};
use queen_model::Partitions;
use serde::Serialize;
use utoipa::ToSchema;

use crate::call::Call;
use crate::error::ApiError;
use crate::warning::{quoted, warn};

crate::parameters!(pub ScopeParameters {
    "key": String = "Only the partitions of this [customer key](keys.md#scopes). Needs a queue with a separator",
    "partition": String = "Only the partition with this name",
    "partitionPrefix": String = "Only the partitions whose name starts with this",
});

/// The fields of a request.
#[derive(Debug, Default)]
pub struct ScopeFields {
    pub key: Option<String>,
    pub partition: Option<String>,
    pub prefix: Option<String>,
}

/// What a request does with its scope.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Purpose {
    /// It reads backlogs, which a consumer may.
    Watch,
    Read,
    /// It takes a key whole, whatever the grants.
    Pause,
    Change,
    /// Like `Change`, but the queue may have been deleted.
    Erase,
}

impl ScopeFields {
    /// An empty `partition` counts as absent, as in every release.
    pub fn of_query(call: &Call<'_>) -> Result<Self, ApiError> {
        Ok(Self {
            key: call.query.text("key")?.map(Cow::into_owned),
            partition: call.query.filled("partition")?.map(Cow::into_owned),
            prefix: call.query.text("partitionPrefix")?.map(Cow::into_owned),
        })
    }

    pub fn is_empty(&self) -> bool {
        self.key.is_none() && self.partition.is_none() && self.prefix.is_none()
    }

    /// The selected partitions; all of them without a field.
    pub fn resolve(
        self,
        call: &Call<'_>,
        (queue, group): (Option<&str>, Option<&str>),
        purpose: Purpose,
    ) -> Result<Partitions, ApiError> {
        let scope = match self {
            Self { key: None, partition: None, prefix: None } => return Ok(Partitions::All),
            Self { key: Some(key), partition: None, prefix: None } => {
                let queue = queue.ok_or_else(|| ApiError::bad_request("key needs queue"))?;
                return of_key(call, (queue, group), &key, purpose);
            }
            Self { key: None, partition, prefix } if partition.is_none() || prefix.is_none() => {
                Partitions::from_fields(partition, prefix, None).map_err(ApiError::bad_request)?
            }
            _ => return Err(ApiError::bad_request(ONLY_ONE)),
        };
        warn_of_mistakes(call, queue, &scope, purpose)?;
        Ok(scope)
    }
}

const ONLY_ONE: &str = "give only one of key, partition and partitionPrefix";

/// The separator of a queue that must exist.
pub fn separator(call: &Call<'_>, queue: &str) -> Result<Option<String>, ApiError> {
    call.api()?.separator(call.tenant, queue)?.ok_or_else(|| ApiError::not_found("Queue not found"))
}

fn of_key(
    call: &Call<'_>,
    (queue, group): (&str, Option<&str>),
    key: &str,
    purpose: Purpose,
) -> Result<Partitions, ApiError> {
    let api = call.api()?;
    let of_deleted =
        || api.separator_of_deleted(call.tenant, queue).filter(|_| purpose == Purpose::Erase);
    let separator =
        api.separator(call.tenant, queue)?.or_else(|| Some(Some(of_deleted()?.to_owned())));
    let separator = separator.ok_or_else(|| ApiError::not_found("Queue not found"))?;
    let scope = Partitions::of_key(key, separator.as_deref()).map_err(ApiError::bad_request)?;
    let actions: &[Action] = match purpose {
        Purpose::Watch => &[Action::Read, Action::Consume],
        Purpose::Read => &[Action::Read],
        Purpose::Pause => &[],
        Purpose::Change | Purpose::Erase => &[Action::Manage],
    };
    let prefix = api.granted_prefix(actions, (queue, group), &scope);
    if prefix.is_some() {
        warn(format!(
            "skipped any partition named just {}: the token does not cover it",
            quoted(key)
        ));
    }
    Ok(prefix.unwrap_or(scope))
}

/// Warns about a name or a prefix that was probably meant as a key, or as a pattern.
fn warn_of_mistakes(
    call: &Call<'_>,
    queue: Option<&str>,
    scope: &Partitions,
    purpose: Purpose,
) -> Result<(), ApiError> {
    if matches!(scope, Partitions::Prefix(prefix) if prefix.ends_with('*')) {
        warn("a prefix is not a pattern, so its * matches only a *: leave it out");
    }
    let (api, Some(queue)) = (call.api()?, queue) else { return Ok(()) };
    // The request itself is refused if the queue is missing or hidden.
    let Ok(Some(Some(separator))) = api.separator(call.tenant, queue) else { return Ok(()) };
    let exists = |name| {
        api.cursor_status(&CursorName::new(call.tenant, queue, name, queen_api::QUEUE_MODE))
            .is_some()
    };
    match scope {
        Partitions::Prefix(prefix) if !prefix.contains(&separator) => warn(format!(
            "this covers every key that starts with {}: for one key, use key (--key)",
            quoted(prefix)
        )),
        Partitions::One(name)
            if !name.contains(&separator)
                && (matches!(purpose, Purpose::Pause | Purpose::Change | Purpose::Erase)
                    || !exists(name)) =>
        {
            warn(format!(
                "this covers only the partition named {}: for all partitions of that key, use key (--key)",
                quoted(name)
            ));
        }
        _ => {}
    }
    Ok(())
}

/// The customer keys that a dry run covers. Other responses do not have these fields.
#[derive(Default, Serialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub struct CoveredKeys {
    /// In a dry run, the first 100 keys that have a partition in the scope. Without a separator, each partition is a key.
    #[serde(skip_serializing_if = "Option::is_none")]
    keys: Option<Vec<String>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    keys_truncated: Option<bool>,
}

impl CoveredKeys {
    /// `dry_run` is the selection of a request that is one.
    pub async fn of(call: &Call<'_>, dry_run: Option<Selection>) -> Result<Self, ApiError> {
        let Some(selection) = dry_run else { return Ok(Self::default()) };
        let Limited { value, truncated } = call.api()?.keys_in(selection).await?;
        Ok(Self { keys: Some(value), keys_truncated: Some(truncated) })
    }
}

//! Items of earlier releases that have been superseded. They still work, and nothing else in the workspace uses them.
#![expect(deprecated, reason = "this module implements the deprecated items")]

use std::sync::Arc;

use queen_api::{
    CallError, CursorName, DeadLetterPage, DeadLetterQuery, Fetched, GroupDemand, KeyPage,
    KeyQuery, Limited, MessageDetail, MessagePage, MessageQuery, PartitionRef, SearchPage,
    SearchQuery,
};
use queen_api::{TimerPage, TimerQuery, TimerRow};
use queen_model::OptionsPatch;
use queen_record::ids::{Micros, Tenant};

use crate::Views;

/// A timer with its payload.
///
/// # Errors
/// As [`crate::describe_timer`].
#[deprecated(note = "use `describe_timer`")]
pub fn timer(
    views: &Views,
    tenant: Tenant,
    queue: &str,
    key: &str,
) -> Result<Option<TimerRow>, CallError> {
    Ok(crate::describe_timer(views, tenant, queue, key)?.map(|timer| timer.row))
}

/// A page of a queue's timers.
#[deprecated(note = "use `list_timers`")]
pub fn timers(views: &Views, query: &TimerQuery) -> TimerPage {
    crate::list_timers(views, query).into()
}

/// The options of the queue of traces.
#[deprecated(note = "use `trace_queue::changes`")]
pub fn options(kept_s: i32, is_encrypted: bool) -> OptionsPatch {
    let changes = crate::trace_queue::changes(kept_s, is_encrypted);
    queen_model::compat::patches(&changes).unwrap_or_default().0
}

/// A page of messages.
///
/// # Errors
/// As [`crate::list_messages`].
#[deprecated(note = "use `list_messages`")]
pub fn messages(views: &Views, query: &MessageQuery) -> Result<Limited<MessagePage>, CallError> {
    let Limited { value, truncated } =
        crate::list_messages(views, query, query.status.map(Into::into))?;
    Ok(Limited { value: value.page.into(), truncated })
}

/// One message by its partition and transactionId.
///
/// # Errors
/// As [`crate::message_report`].
#[deprecated(note = "use `message_report`")]
pub fn message(
    views: &Views,
    tenant: Tenant,
    partition: PartitionRef,
    transaction_id: &str,
) -> Result<Option<MessageDetail>, CallError> {
    Ok(crate::message_report(views, tenant, partition, transaction_id)?.map(|it| it.detail.into()))
}

/// A page of dead letters.
///
/// # Errors
/// As [`crate::list_dead_letters`].
#[deprecated(note = "use `list_dead_letters`")]
pub fn dead_letters(views: &Views, query: &DeadLetterQuery) -> Result<DeadLetterPage, CallError> {
    crate::list_dead_letters(views, query).map(Into::into)
}

/// One step of a search.
///
/// # Errors
/// As [`crate::search_messages`].
#[deprecated(note = "use `search_messages`")]
pub fn search(views: &Views, query: &SearchQuery) -> Result<Option<SearchPage>, CallError> {
    Ok(crate::search_messages(views, query)?.map(Into::into))
}

impl crate::Fetch {
    /// The result of each entry, in the order of the request.
    #[deprecated(note = "use `into_messages`")]
    pub fn into_answer(self) -> Vec<Fetched> {
        queen_api::compat::each(self.into_messages())
    }
}

/// A page of keys. `refused` has the queue, the partition and the time of recent refusals.
#[deprecated(note = "use `key_page`")]
pub fn keys(
    views: &Arc<Views>,
    query: &KeyQuery,
    refused: &[(Arc<str>, String, Micros)],
) -> Result<KeyPage, CallError> {
    let refused = crate::RefusedPushes { partitions: refused.to_vec(), queues: Vec::new() };
    list_keys(views, query, &refused)
}

/// A page of keys, without their use of the workers.
#[deprecated(note = "use `key_page`")]
pub fn list_keys(
    views: &Arc<Views>,
    query: &KeyQuery,
    refused: &crate::RefusedPushes,
) -> Result<KeyPage, CallError> {
    crate::key_page(views, query, refused, &[])
}

/// A wait that `unexplained_seconds` does not include. There is none any more.
#[derive(Debug, Default)]
#[non_exhaustive]
#[deprecated(note = "use `GroupDemand::unexplained_seconds`")]
pub struct LimitedWait {
    /// Always 0.
    pub seconds: u64,
    /// Always empty.
    pub samples: Vec<CursorName>,
}

/// The demand of every group.
#[deprecated(note = "use `demands`, after `Views::set_reached_limits`")]
pub fn demands_with_waits(
    views: &Arc<Views>,
) -> Result<Vec<(GroupDemand, LimitedWait)>, CallError> {
    Ok(crate::demands(views)?.into_iter().map(|it| (it, LimitedWait::default())).collect())
}

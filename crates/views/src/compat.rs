//! Items of earlier releases that have been superseded. They still work, and nothing else in the workspace uses them.
#![expect(deprecated, reason = "this module implements the deprecated items")]

use queen_api::{CallError, Limited, MessageDetail, MessagePage, MessageQuery, PartitionRef};
use queen_model::OptionsPatch;
use queen_record::ids::Tenant;

use crate::Views;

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
    Ok(Limited { value: value.page, truncated })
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
    Ok(crate::message_report(views, tenant, partition, transaction_id)?.map(|it| it.detail))
}

//! Released items that cannot grow. Nothing in the workspace uses them.
#![expect(deprecated, reason = "they refer to each other")]

use queen_api::DeliveryStatus;
use serde::Serialize;
use utoipa::ToSchema;

#[deprecated = "use `MessageStatus`"]
#[derive(Clone, Copy, Serialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum MessageState {
    Pending,
    Processing,
    Completed,
    DeadLetter,
    Replayed,
    Purged,
    Dropped,
    Skipped,
    Unknown,
}

/// A cancelled message is `Skipped`.
#[deprecated = "use `shown_status`"]
pub fn status(status: DeliveryStatus) -> MessageState {
    match status {
        DeliveryStatus::Pending => MessageState::Pending,
        DeliveryStatus::Processing => MessageState::Processing,
        DeliveryStatus::Completed => MessageState::Completed,
        DeliveryStatus::DeadLetter => MessageState::DeadLetter,
        DeliveryStatus::Replayed => MessageState::Replayed,
        DeliveryStatus::Purged => MessageState::Purged,
        DeliveryStatus::Dropped => MessageState::Dropped,
        DeliveryStatus::Skipped | DeliveryStatus::Cancelled => MessageState::Skipped,
        _ => MessageState::Unknown,
    }
}

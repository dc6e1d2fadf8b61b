//! A backup of the whole node, streamed as it is made.

mod merged;

use std::time::Duration;

use hyper::header::{CONTENT_DISPOSITION, HeaderValue};
use queen_api::{Backup, CallError, ForeignBackups};
use queen_http_core::answer::AnswerBody;
use queen_http_core::call::Call;
use queen_http_core::error::{self, ApiError, Handled};
use queen_http_core::routes;
use queen_http_core::warning::warn;
use queen_http_core::wire::{self, ErrorResponse};
use serde::Serialize;
use utoipa::ToSchema;

/// How long a member waits to apply what was committed before the request.
const CATCH_UP_MAX: Duration = Duration::from_secs(5);
/// Of `name` and `replaces` together.
const NAMES_BYTES_MAX: usize = 256;

routes! {
    take().await {
        access: Admin, scope: Operator, effect: Configures, retry: Never, locality: ThisNode, load: Light,
    }
    history().await, verified().await {
        access: Admin, scope: Operator, effect: Configures, retry: Safe, locality: Leader, load: Light,
    }
}

/// Download a backup.
///
/// Streams a tar archive that includes every write acknowledged before the request. A member that cannot catch up with a leader
/// sends what it has, with a warning. The last file in the archive contains the checksums. `queen backup` uses this route.
#[utoipa::path(
    post, path = "/api/v1/backup", tag = "administration", operation_id = "Backup",
    params(("current" = Option<bool>, Query, description = "Refuse with 503 instead of sending a backup that may lack acknowledged writes")),
    responses(
        (status = 200, content_type = "application/x-tar", description = "The archive. A truncated download is not a valid backup"),
        (status = 409, body = ErrorResponse, description = "`backup_running`: another backup is in progress"),
    ),
)]
async fn take(call: &Call<'_>) -> Handled {
    let (groups, must_be_current) = (call.groups()?, call.query.boolean("current")? == Some(true));
    for api in groups {
        if api.cluster.may_read(CATCH_UP_MAX).await {
            continue;
        }
        if must_be_current {
            return Err(ApiError::from(CallError::NoLeader));
        }
        warn(
            "this node has not caught up with a leader, so the backup may lack acknowledged writes",
        );
        break;
    }
    let Backup { index, bytes, pieces } = match groups {
        [api] => api.backups.backup().await?,
        groups => merged::take(groups).await?,
    };
    let mut answer = error::streamed("application/x-tar", AnswerBody::pieces(bytes, pieces));
    let name = format!("attachment; filename=\"queen-{index}.tar\"");
    if let Ok(name) = HeaderValue::from_str(&name) {
        answer.headers_mut().insert(CONTENT_DISPOSITION, name);
    }
    Ok(answer)
}

/// Get or assign the history ID.
///
/// Restores and standbys keep the ID, and a node that starts empty gets another one. The first
/// request assigns it. `queen backup --keep` sends one before each backup.
#[utoipa::path(
    post, path = "/api/v1/backup/history", tag = "administration", operation_id = "AssignHistoryId",
    responses(
        (status = 200, body = BackupHistory, description = "The history ID"),
    ),
)]
async fn history(call: &Call<'_>) -> Handled {
    let id = call.node()?.backups.assign_history_id(call.deadline()).await?;
    wire::ok(&BackupHistory { history_id: id.to_string() })
}

#[derive(Serialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub(crate) struct BackupHistory {
    history_id: String,
}

/// Record a verified backup.
///
/// Sets `queen_backup_last_success_timestamp_seconds` to the current time on every node. `queen backup --keep` does this after it
/// has checked a backup.
#[utoipa::path(
    post, path = "/api/v1/backup/verified", tag = "administration", operation_id = "RecordBackup",
    params(
        ("unrelated" = Option<i64>, Query, description = "The backups of other histories in its directory. The node's metrics count them for eight days"),
        ("name" = Option<String>, Query, description = "The name of the backup. Required with `unrelated`"),
        ("replaces" = Option<String>, Query, description = "The names of earlier backups, separated by commas, whose `unrelated` no longer counts"),
    ),
    responses(
        (status = 200, body = BackupRecorded, description = "The time is recorded"),
        (status = 400, body = ErrorResponse, description = "A parameter is missing or invalid"),
    ),
)]
async fn verified(call: &Call<'_>) -> Handled {
    if let Some(count) = call.query.integer("unrelated")? {
        let name = call.query.filled("name")?.unwrap_or_default().into_owned();
        let replaces = call.query.filled("replaces")?.unwrap_or_default();
        let has_names = !name.is_empty() && name.len() + replaces.len() <= NAMES_BYTES_MAX;
        let Some(count) = u32::try_from(count).ok().filter(|_| has_names) else {
            return Err(ApiError::bad_request(format!(
                "unrelated must be a count, and needs a name; name and replaces may have {NAMES_BYTES_MAX} bytes together"
            )));
        };
        let replaces = replaces.split(',').filter(|it| !it.is_empty()).map(str::to_owned).collect();
        let found = ForeignBackups { count, name, replaces };
        call.node()?.backups.record_foreign_backups(found, call.deadline()).await?;
    }
    call.node()?.backups.record_backup(call.deadline()).await?;
    wire::ok(&BackupRecorded { success: true })
}

#[derive(Serialize, ToSchema)]
pub(crate) struct BackupRecorded {
    success: bool,
}

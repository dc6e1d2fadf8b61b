//! A backup of the whole node, streamed as it is made.

mod merged;

use hyper::header::{CONTENT_DISPOSITION, HeaderValue};
use queen_api::{Api, Backup};

use crate::answer::AnswerBody;
use crate::call::Call;
use crate::error::{self, Answer, ApiError};
use crate::routes::schemas::ErrorResponse;

/// Download a backup.
///
/// Streams a tar archive that includes every write acknowledged before the request. The last file in the archive contains the
/// checksums. `queen backup` uses this route.
#[utoipa::path(
    post, path = "/api/v1/backup", tag = "administration",
    responses(
        (status = 200, content_type = "application/x-tar", description = "The archive. A truncated download is not a valid backup"),
        (status = 409, body = ErrorResponse, description = "`backup_running`: another backup is in progress"),
    ),
)]
pub(crate) async fn take<A: Api>(call: &Call<'_, A>) -> Result<Answer, ApiError> {
    let Backup { index, bytes, pieces } = match call.groups()? {
        [api] => api.backup().await?,
        groups => merged::take(groups).await?,
    };
    let mut answer = error::streamed("application/x-tar", AnswerBody::pieces(bytes, pieces));
    let name = format!("attachment; filename=\"queen-{index}.tar\"");
    if let Ok(name) = HeaderValue::from_str(&name) {
        answer.headers_mut().insert(CONTENT_DISPOSITION, name);
    }
    Ok(answer)
}

//! The refusals of a new cluster that has not set its version yet.

use queen_model::RefusalKind;

use super::{ApiError, StatusCode};

impl ApiError {
    /// Replaces a refusal for the cluster version with a 503, if `is_temporary` says so.
    #[must_use]
    pub fn or_version_pending(self, is_temporary: impl FnOnce() -> bool) -> Self {
        let is_refusal = self.status == StatusCode::BAD_REQUEST;
        is_refusal
            .then(|| Self::version_pending(&self.text, is_temporary))
            .flatten()
            .unwrap_or(self)
    }

    /// That 503 for the text of a refusal or a rollback. `None` if the text stands.
    pub fn version_pending(text: &str, is_temporary: impl FnOnce() -> bool) -> Option<Self> {
        (RefusalKind::asks_for_upgrade(text) && is_temporary()).then(|| {
            let text =
                "the cluster has not set its version yet: retry once every member has started";
            Self::unavailable("retry", text.to_owned())
        })
    }
}

//! Payloads and error texts as they were sent, whether they are stored sealed or not.

use std::borrow::Cow;

use bytes::Bytes;
use queen_api::CallError;
use queen_model::Failure;

use crate::Views;

/// A stored payload as it was pushed; `place` names it for a person.
///
/// # Errors
/// It does not open.
pub fn opened(
    views: &Views,
    (data, encrypted): (&Bytes, bool),
    place: impl FnOnce() -> String,
) -> Result<Bytes, CallError> {
    let _fatal = queen_api::panic::fatal();
    match views.reader.vault().opened(data, encrypted) {
        Ok(Cow::Borrowed(_)) => Ok(data.clone()),
        Ok(Cow::Owned(payload)) => Ok(payload.into()),
        Err(error) => {
            let what = format!("a message cannot be read: {}: {error}", place());
            Err(views.damaged_read(what))
        }
    }
}

impl Views {
    /// A failure with its error text as the consumer sent it.
    pub(crate) fn shown_failure(&self, failure: &Failure) -> Failure {
        match self.reader.vault().shown_error(&failure.error) {
            Cow::Borrowed(_) => failure.clone(),
            Cow::Owned(error) => Failure { error: error.into(), ..*failure },
        }
    }
}

/// A message's place as it is told to a person.
pub fn place(queue: &str, partition: &str, offset: i64) -> String {
    format!("queue {queue}, partition {partition}, offset {offset}")
}

//! Superseded methods, kept for programs that were written against a release.

use anyhow::Result;

use crate::Site;

impl Site {
    /// Writes a new `raft.token` into every folder. After an interruption, call it again.
    ///
    /// # Errors
    /// A file cannot be written.
    #[deprecated(note = "use `new_raft_token` and `put_raft_token`")]
    pub fn issue_raft_token(&self) -> Result<()> {
        self.put_raft_token(&Self::new_raft_token())
    }
}

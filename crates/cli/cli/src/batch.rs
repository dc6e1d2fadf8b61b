//! A batch of jobs, as `queen job` shows it and `queen cancel --batch` cancels it.

use serde::Deserialize;

use crate::counted;
use crate::node::Connection;

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Batch {
    /// The broker's ID, which selects its dead letters.
    id: String,
    /// The queue, kind, ID and customer key are those of its finishing job.
    queue: String,
    kind: String,
    transaction_id: String,
    key: Option<String>,
    state: String,
    reason: Option<String>,
    total: u64,
    pending: u64,
    completed: u64,
    failed: u64,
    cancelled: u64,
    deadline: String,
    /// The queues of its parts.
    queues: Vec<String>,
}

impl Batch {
    /// Its state, its counts, and the commands that list its dead letters.
    pub(crate) fn lines(&self, connection: &Connection) -> Vec<String> {
        let Self { transaction_id, kind, queue, pending, completed, failed, cancelled, .. } = self;
        let key = self.key.as_ref().map(|key| format!(", key {key}")).unwrap_or_default();
        let (state, total) = (self.state(), counted(self.total, "part"));
        let mut lines = vec![
            format!("Batch {transaction_id} (kind {kind}, queue {queue}{key}): {state}"),
            format!(
                "  {total}: {pending} pending, {completed} completed, {failed} failed, {cancelled} cancelled"
            ),
        ];
        if *failed > 0 {
            lines.extend(self.queues.iter().map(|queue| {
                let command = queen_shell::command_line("dlq", &[("batch", Some(&self.id))], queue);
                format!("  Dead letters: {}", connection.in_command(&command))
            }));
        }
        lines
    }

    /// What a cancel has done, given the batch after it.
    pub(crate) fn after_cancel(&self) -> String {
        let id = &self.transaction_id;
        if self.reason.as_deref() != Some("cancelled") {
            return format!("batch {id} has already {}", self.state());
        }
        match self.pending {
            0 => format!("cancelled batch {id}"),
            pending => {
                format!(
                    "cancelled batch {id}; the broker is cancelling {}",
                    counted(pending, "pending part")
                )
            }
        }
    }

    fn state(&self) -> String {
        match (&*self.state, self.reason.as_deref()) {
            ("finished", Some("cancelled")) => "cancelled".to_owned(),
            ("finished", Some("deadline")) => {
                format!("finished at its deadline, {}", self.deadline)
            }
            ("finished", _) => "finished".to_owned(),
            (_, Some("cancelled")) => "being cancelled".to_owned(),
            (state, _) => format!("{state}, deadline {}", self.deadline),
        }
    }
}

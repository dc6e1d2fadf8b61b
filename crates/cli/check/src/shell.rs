//! Commands that a user can paste into a shell.

use queen_shell::quoted;

use crate::Observed;

impl Observed {
    /// A command about the whole broker that was checked.
    pub(crate) fn command(&self, words: &str) -> String {
        with_flags(words, self.flags.iter().filter(|(flag, _)| *flag != "--tenant"))
    }

    /// The command that changes options of a queue that was checked.
    pub(crate) fn configure(&self, queue: &str, options: &str) -> String {
        self.on_queue(&format!("queue configure {options}"), queue)
    }

    /// The command that changes the limits of a queue, or of one of its groups.
    pub(crate) fn set_limits(&self, queue: &str, group: Option<&str>, options: &str) -> String {
        let group = group.map(|name| format!(" --group={}", quoted(name))).unwrap_or_default();
        self.on_queue(&format!("limits set {options}{group}"), queue)
    }

    fn on_queue(&self, words: &str, queue: &str) -> String {
        let command = with_flags(words, self.flags.iter());
        let end = if queue.starts_with('-') { " --" } else { "" };
        format!("{command}{end} {}", quoted(queue))
    }
}

fn with_flags<'a>(words: &str, flags: impl Iterator<Item = &'a (&'static str, String)>) -> String {
    flags.fold(format!("queen {words}"), |all, (flag, value)| {
        format!("{all} {flag}={}", quoted(value))
    })
}

//! Commands that a user can paste into a shell.

use queen_shell::quoted;

/// A command line in which no name can be read as an option or as shell syntax.
pub(crate) fn command_line(verb: &str, options: &[(&str, Option<&str>)], operand: &str) -> String {
    let options: String = options
        .iter()
        .filter_map(|(name, value)| Some(format!(" --{name}={}", quoted((*value)?))))
        .collect();
    let end = if operand.starts_with('-') { " --" } else { "" };
    format!("queen {verb}{options}{end} {}", quoted(operand))
}

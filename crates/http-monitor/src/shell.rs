//! Commands that a user can paste into a shell.

use std::fmt::Write;

/// A command line in which no name can be read as an option or as shell syntax.
pub(crate) fn command_line(verb: &str, options: &[(&str, Option<&str>)], operand: &str) -> String {
    let options: String = options
        .iter()
        .filter_map(|(name, value)| Some(format!(" --{name}={}", quoted((*value)?))))
        .collect();
    let end = if operand.starts_with('-') { " --" } else { "" };
    format!("queen {verb}{options}{end} {}", quoted(operand))
}

fn quoted(text: &str) -> String {
    if text.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_.:/@".contains(&byte)) {
        return text.to_owned();
    }
    // A terminal would act on other characters, or not show them.
    if text.chars().all(|it| it == '\'' || it == '"' || it == '\\' || it.escape_debug().len() == 1)
    {
        return format!("'{}'", text.replace('\'', r"'\''"));
    }
    let escaped = text.bytes().fold(String::new(), |mut all, byte| {
        if byte.is_ascii_alphanumeric() {
            all.push(byte.into());
        } else {
            write!(all, r"\{byte:03o}").unwrap_or_default();
        }
        all
    });
    format!("$'{escaped}'")
}

//! Finds the class and the message in the text of an error.
//!
//! `errorSummary` in the dashboard's `format.js` has the same rule. A browser test compares them.

const TRACEBACK: &str = "Traceback (most recent call last):";
const PYTHON_FRAME: &str = "  File \"";
const JAVASCRIPT_FRAME: &str = "    at ";
/// The lines with which Python, Go and Rust begin a stack that follows the message.
const STACK_STARTS: [&str; 6] = [
    TRACEBACK,
    PYTHON_FRAME,
    "goroutine ",
    "[signal ",
    "stack backtrace:",
    "note: run with `RUST_BACKTRACE",
];
/// `queen work` writes how the command ended, a colon, and the end of its standard error.
const COMMAND: &str = "the command ";

/// The error without its stack.
pub fn error_summary(error: &str) -> String {
    if let Some((end, output)) = error.split_once(": ").filter(|_| error.starts_with(COMMAND)) {
        let cause = python_exception(output).or_else(|| last_message(output).map(str::to_owned));
        return format!("{end}: {}", cause.as_deref().unwrap_or(output));
    }
    if error.trim_start().starts_with(TRACEBACK) {
        return python_exception(error).unwrap_or_else(|| error.to_owned());
    }
    // JavaScript has causes between its frames.
    let lines = before_stack(error).filter(|line| !line.starts_with(JAVASCRIPT_FRAME));
    lines.collect::<Vec<_>>().join("\n")
}

/// The text after the last frame. Of chained exceptions, the last was raised.
fn python_exception(text: &str) -> Option<String> {
    let lines: Vec<&str> = text.split('\n').collect();
    let last_frame = lines.iter().rposition(|line| line.starts_with(PYTHON_FRAME))?;
    let rest = lines.get(last_frame..)?;
    let start = rest.iter().position(|line| is_message(line))?;
    Some(rest.get(start..)?.join("\n").trim().to_owned())
}

/// The last line before any stack. The lines before it are usually the program's log.
fn last_message(output: &str) -> Option<&str> {
    let lines = before_stack(output).take_while(|line| !line.starts_with(JAVASCRIPT_FRAME));
    lines.filter(|line| is_message(line)).last()
}

/// The first line is always kept.
fn before_stack(text: &str) -> impl Iterator<Item = &str> {
    let starts_stack = |line: &str| STACK_STARTS.iter().any(|start| line.starts_with(start));
    let lines = text.split('\n').enumerate();
    lines.take_while(move |(at, line)| *at == 0 || !starts_stack(line)).map(|(_, line)| line)
}

fn is_message(line: &str) -> bool {
    !line.starts_with(char::is_whitespace) && line.contains(char::is_alphabetic)
}

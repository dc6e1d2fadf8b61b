//! Quotes a text for a message, or as one word of a shell.
//!
//! Quotes do not keep a command from reading a word as an
//! option, so the caller must deal with a leading dash.
#![forbid(unsafe_code)]

use std::borrow::Cow;

/// For a script that any POSIX shell may run. Control characters stay as they are.
pub fn for_script(text: &str) -> Cow<'_, str> {
    // It refuses only a NUL, which no argument can have.
    shlex::try_quote(text).unwrap_or_else(|_| escaped(text))
}

/// For a command that a user pastes. It has no character that a terminal would act on or hide.
pub fn quoted(text: &str) -> Cow<'_, str> {
    let is_visible = |letter: char| "'\"\\".contains(letter) || letter.escape_debug().len() == 1;
    if text.chars().all(is_visible) { for_script(text) } else { escaped(text) }
}

/// A command line in which no name can be read as an option or as shell syntax.
pub fn command_line(verb: &str, options: &[(&str, Option<&str>)], operand: &str) -> String {
    let options: String = options
        .iter()
        .filter_map(|(name, value)| Some(format!(" --{name}={}", quoted((*value)?))))
        .collect();
    let end = if operand.starts_with('-') { " --" } else { "" };
    format!("queen {verb}{options}{end} {}", quoted(operand))
}

/// The characters that [`abridged`] keeps.
pub const QUOTED_CHARS_MAX: usize = 64;

/// The start of a user's text, in double quotes, for a message.
pub fn abridged(text: &str) -> String {
    let shown: String = text.chars().take(QUOTED_CHARS_MAX).collect();
    format!("{shown:?}{}", if shown.len() < text.len() { "..." } else { "" })
}

/// The form `$'...'`. With bytes as its input, the library escapes everything outside ASCII too.
fn escaped(text: &str) -> Cow<'static, str> {
    String::from_utf8_lossy(&shell_quote::Bash::quote_vec(text.as_bytes())).into_owned().into()
}

#[cfg(test)]
mod tests {
    use std::process::Command;

    use super::*;

    const TEXTS: [&str; 9] = [
        "",
        "a b",
        "it's \"x\" \\ !1 ^",
        "$HOME `id` ; * ~ #",
        "a=b,{c,d}",
        "müller",
        "a\nb\r\t",
        "\u{1b}[2J\u{7f}\u{1}f",
        "\u{9b}2J\u{202e}e\u{301}",
    ];

    fn read_by(shell: &str, word: &str) -> String {
        let output = Command::new(shell).args(["-c", &format!("printf '<%s>' {word}")]).output();
        String::from_utf8(output.unwrap().stdout).unwrap()
    }

    #[test]
    fn a_shell_reads_the_same_text() {
        for text in TEXTS {
            assert_eq!(read_by("sh", &for_script(text)), format!("<{text}>"));
            assert_eq!(read_by("bash", &quoted(text)), format!("<{text}>"));
        }
    }

    #[test]
    fn a_printed_word_is_plain_if_it_can_be_and_always_visible() {
        for (text, word) in [
            ("https://a.example:6632/x_y-z", "https://a.example:6632/x_y-z"),
            ("müller", "'müller'"),
            ("a\nb", r"$'a\nb'"),
            ("\u{9b}\u{202e}", r"$'\xC2\x9B\xE2\x80\xAE'"),
        ] {
            assert_eq!(quoted(text), word);
        }
    }
}

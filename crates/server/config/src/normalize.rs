//! Handles what environment files leave in a value: carriage returns, spaces and quotes.

use std::path::Path;

/// A value without surrounding whitespace, a byte-order mark or one pair of quotes.
pub(crate) fn bare(text: &str) -> &str {
    let text = text.trim_start_matches('\u{feff}').trim();
    let unquoted =
        ['"', '\''].into_iter().find_map(|quote| text.strip_prefix(quote)?.strip_suffix(quote));
    unquoted.map_or(text, str::trim)
}

/// The value to use for a setting.
pub(crate) fn value<'a>(name: &str, raw: &'a str, warnings: &mut Vec<String>) -> &'a str {
    let bare = bare(raw);
    if name == "QUEEN_RAFT_DIR" {
        return directory(raw, bare, warnings);
    }
    if !is_compared(name) {
        // A blank key is an error, not a wish to store plain text.
        return if name == "QUEEN_ENCRYPTION_KEY" && bare.is_empty() { raw } else { bare };
    }
    if bare != raw {
        warnings.push(format!("{name} has quotes, whitespace or a carriage return around it; they are used as part of the value"));
    } else if raw.contains(" #") {
        warnings.push(format!("{name} seems to end in a comment; it is used as part of the value"));
    }
    raw
}

/// Whether other nodes or a token issuer must have the same bytes. They may have read them from the same file.
fn is_compared(name: &str) -> bool {
    name.starts_with("JWT_ROLE")
        || name.starts_with("QUEEN_RAFT_TOKEN")
        || ["JWT_SECRET", "JWT_SECRET_ACCEPT", "JWT_ISSUER", "JWT_AUDIENCE"].contains(&name)
}

fn directory<'a>(raw: &'a str, bare: &'a str, warnings: &mut Vec<String>) -> &'a str {
    let has_data =
        |dir: &str| ["qlog", "store"].iter().any(|name| Path::new(dir).join(name).exists());
    let used = if has_data(raw) { raw } else { bare };
    if raw != bare {
        let outcome = if used == bare {
            format!("using {bare:?}")
        } else if has_data(bare) {
            format!("using the data under that exact name, but {bare:?} holds data too")
        } else {
            "using the data under that exact name".to_owned()
        };
        warnings.push(format!("QUEEN_RAFT_DIR={raw:?} has quotes, whitespace or a carriage return around it: {outcome}"));
    }
    if bare.starts_with(['~', '"', '\''])
        || bare.contains(['$', '\\', '\r', '\n'])
        || bare.contains(" #")
    {
        warnings.push(format!("QUEEN_RAFT_DIR={used:?} is used literally: `~`, variables, escapes and comments are not interpreted"));
    }
    used
}

//! Finds misspelt names of settings.

use crate::TABLE;

/// Variables of the same form that the command line or a library reads, and a node does not.
const OF_CLIENT: [&str; 6] =
    ["QUEEN_URL", "QUEEN_TOKEN", "QUEEN_CA_FILE", "QUEEN_CERT_FILE", "QUEEN_KEY_FILE", "QUEEN_BIN"];

/// Letters of a name without our prefix that may be a misspelt setting: short ones are like many.
const MEANT_LEN_MIN: usize = 8;
/// Of 1: about one letter in five may differ.
pub(crate) const LIKENESS_MIN: f64 = 0.8;
/// The same of a name without our prefix, which may be somebody else's.
const LIKENESS_OF_OTHERS_MIN: f64 = 0.9;

/// Whether a name is a setting, or names the file of a secret.
pub(crate) fn is_setting(name: &str) -> bool {
    TABLE.iter().any(|row| row.is_named(name))
}

/// The secret whose file a variable names.
pub fn secret_of_file(name: &str) -> Option<&str> {
    name.strip_suffix("_FILE")
        .filter(|secret| TABLE.iter().any(|it| it.is_secret && it.name() == *secret))
}

/// Whether an environment variable looks like a setting but is none.
pub(crate) fn is_misspelt(name: &str) -> bool {
    let bare = bare(name);
    let is_like = || bare.len() >= MEANT_LEN_MIN && nearest(bare, LIKENESS_OF_OTHERS_MIN).is_some();
    !is_setting(name)
        && !OF_CLIENT.contains(&name)
        && (bare.starts_with("QUEEN_")
            || is_setting(bare)
            || respelled(bare).is_some()
            || bare.starts_with("JWT_") && meant(bare).is_some()
            || is_like())
}

/// Some readers of environment files leave these in the name.
fn bare(name: &str) -> &str {
    name.trim_start_matches('\u{feff}').trim_start_matches("export ").trim()
}

/// The setting that a misspelt variable may stand for.
pub(crate) fn meant(name: &str) -> Option<String> {
    let name = bare(name);
    let of_secret = || {
        let files =
            TABLE.iter().filter(|row| row.is_secret).map(|row| row.name().to_owned() + "_FILE");
        files.into_iter().find(|file| strsim::damerau_levenshtein(name, file) <= 2)
    };
    let with_file = || Some(format!("{name}_FILE")).filter(|name| is_setting(name));
    let found = respelled(name).or_else(with_file).or_else(of_secret);
    found.or_else(|| nearest(name, LIKENESS_MIN).map(str::to_owned))
}

/// The variables that a key of the settings file may stand for.
pub(crate) fn spellings(key: &str) -> [String; 2] {
    let name = key.to_ascii_uppercase().replace(['.', '-'], "_");
    let name = if name == "DATA_DIR" { "RAFT_DIR".to_owned() } else { name };
    [format!("QUEEN_{name}"), name]
}

/// The setting that a variable would name as a key of the file, where the `QUEEN_` prefix is optional.
fn respelled(variable: &str) -> Option<String> {
    spellings(variable.trim_start_matches("QUEEN_")).into_iter().find(|name| is_setting(name))
}

/// The setting whose name is so like this one that it may be meant.
pub(crate) fn nearest(name: &str, likeness_min: f64) -> Option<&'static str> {
    // No caller accepts a name whose length alone differs by a quarter, and that is far cheaper to see.
    let length = name.chars().count();
    let known = TABLE.iter().flat_map(|row| row.names).copied();
    let known = known.filter(|known| 4 * known.len().abs_diff(length) <= known.len().max(length));
    let ranked = known.map(|known| (strsim::normalized_damerau_levenshtein(name, known), known));
    let best = ranked.max_by(|(a, _), (b, _)| a.total_cmp(b));
    best.filter(|(likeness, _)| *likeness >= likeness_min).map(|(_, known)| known)
}

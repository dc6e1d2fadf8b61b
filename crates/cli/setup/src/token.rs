//! Finds tokens in text, and reads them.

use std::path::Path;

use anyhow::{Context, Result, ensure};
use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use jsonwebtoken::{Algorithm, DecodingKey};
use serde_json::{Map, Value};

pub(crate) type Claims = Map<String, Value>;

/// `{"` in Base64.
const HEADER_START: &str = "eyJ";
const HEADER_TRIES_MAX: usize = 16;

/// The tokens in a text, whatever names, quotes or spaces surround them.
pub(crate) fn find(text: &str) -> impl Iterator<Item = &str> {
    text.split(|c: char| !c.is_ascii_alphanumeric() && !"._-".contains(c)).flat_map(in_word)
}

/// A word can have more than a token, such as the end of `Bearer%20` or `\n`, or a file's extension.
fn in_word(word: &str) -> Vec<&str> {
    let dots = word.match_indices('.').map(|(position, _)| position);
    let ends: Vec<usize> = dots.chain([word.len()]).collect();
    let starts = [0].into_iter().chain(ends.iter().map(|end| end + 1));
    let token = |(start, ends): (usize, &[usize])| {
        let (header, text) = (word.get(start..*ends.first()?)?, word.get(start..*ends.last()?)?);
        let offsets = [0].into_iter().chain(header.rmatch_indices(HEADER_START).map(|(at, _)| at));
        let mut candidates = offsets.take(HEADER_TRIES_MAX).filter_map(|offset| text.get(offset..));
        candidates.find(|candidate| queen_auth::token_revocation(candidate).is_some())
    };
    starts.zip(ends.windows(3)).filter_map(token).collect()
}

/// The tokens in the file of `--revoke`.
pub(crate) fn read_all(path: &Path) -> Result<Vec<String>> {
    ensure!(
        find(&path.to_string_lossy()).next().is_none(),
        "--revoke takes a file, or - for standard input, because others can see a command line"
    );
    let text = if path == Path::new("-") {
        std::io::read_to_string(std::io::stdin()).context("cannot read standard input")?
    } else {
        queen_config::read_text(path).with_context(|| format!("cannot read {}", path.display()))?
    };
    // Some programs also encode the dots of a URL.
    let text = text.replace("%2E", ".").replace("%2e", ".");
    let tokens: Vec<_> = find(&text).map(str::to_owned).collect();
    ensure!(
        !tokens.is_empty(),
        "--revoke found no token: it must be whole, and on one line. For a leaked secret, use \
         --rotate-secret"
    );
    Ok(tokens)
}

/// The claims, whoever has signed them.
pub(crate) fn claims(token: &str) -> Option<Claims> {
    serde_json::from_slice(&URL_SAFE_NO_PAD.decode(token.split('.').nth(1)?).ok()?).ok()
}

pub(crate) fn is_signed(token: &str, secret: &str) -> bool {
    let Some((signed, signature)) = token.rsplit_once('.') else { return false };
    let Ok(key) = DecodingKey::from_secret(secret.as_bytes()) else { return false };
    [Algorithm::HS256, Algorithm::HS384, Algorithm::HS512].into_iter().any(|algorithm| {
        jsonwebtoken::crypto::verify(signature, signed.as_bytes(), &key, algorithm).unwrap_or(false)
    })
}

//! From the `Authorization` header to the parts of a token, before anything in it is believed.

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD as BASE64;
use hyper::header::{AUTHORIZATION, HeaderMap};
use jsonwebtoken::{DecodingKey, crypto, dangerous};

use crate::Denied;
use crate::object::Object;
use crate::signing::SigningAlgorithm;

/// Bytes of a token at most. Directories that list a person's groups make tokens of several KiB.
pub(super) const TOKEN_BYTES_MAX: usize = 16 * 1024;

/// A token whose header was read.
pub(super) struct Token<'a> {
    pub(super) algorithm: SigningAlgorithm,
    pub(super) key_id: Option<String>,
    pub(super) text: &'a str,
}

/// The token of a request: with or without the scheme in front of it.
pub(super) fn of_request(headers: &HeaderMap) -> Result<&str, Denied> {
    let mut values = headers.get_all(AUTHORIZATION).iter();
    let value = values.next().ok_or(Denied::NoToken)?;
    if values.next().is_some() {
        // Whoever is in front of this node may have looked at the other one.
        return Err(Denied::Header);
    }
    let value = value.to_str().map_err(|_| Denied::Header)?.trim();
    let token = match value.split_once([' ', '\t']) {
        Some((scheme, token)) if scheme.eq_ignore_ascii_case("bearer") => token.trim(),
        Some(_) => return Err(Denied::NoToken),
        None if value.eq_ignore_ascii_case("bearer") => "",
        None => value,
    };
    if token.is_empty() { Err(Denied::NoToken) } else { Ok(token) }
}

impl<'a> Token<'a> {
    pub(super) fn split(text: &'a str) -> Result<Self, Denied> {
        if text.len() > TOKEN_BYTES_MAX {
            return Err(Denied::Header);
        }
        let mut parts = text.split('.');
        let (Some(header), 2) = (parts.next(), parts.count()) else { return Err(Denied::Header) };
        let header = BASE64.decode(header).map_err(|_| Denied::Header)?;
        let header = Object::read(&header).map_err(|_| Denied::Header)?;
        // No `crit` extension is supported. `jwk`, `jku`, `x5c` and `x5u` are not read: a key from the token itself
        // would prove nothing.
        let (Ok(Some(name)), Ok(key_id), None) =
            (header.text("alg"), header.text("kid"), header.value("crit"))
        else {
            return Err(Denied::Header);
        };
        let algorithm = SigningAlgorithm::named(name).ok_or(Denied::Algorithm)?;
        Ok(Self { algorithm, key_id: key_id.map(str::to_owned), text })
    }

    pub(super) fn verify(&self, key: &DecodingKey) -> Result<(), Denied> {
        let (signed, signature) = self.text.rsplit_once('.').ok_or(Denied::Header)?;
        match crypto::verify(signature, signed.as_bytes(), key, self.algorithm.in_library()) {
            Ok(true) => Ok(()),
            Ok(false) | Err(_) => Err(Denied::Signature),
        }
    }

    /// The `iat` claim, which is not verified.
    pub(super) fn issued_at_s(&self) -> Option<f64> {
        self.claims().ok()?.number("iat").ok().flatten()
    }

    /// Call only after [`Token::verify`]. The library's own validation is not used, because it reads the system clock.
    pub(super) fn claims(&self) -> Result<Object, Denied> {
        dangerous::insecure_decode_claims(self.text).map_err(|_| Denied::Claims)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn request(values: &[&str]) -> Result<String, Denied> {
        let mut headers = HeaderMap::new();
        for value in values {
            headers.append(AUTHORIZATION, value.parse().unwrap());
        }
        of_request(&headers).map(str::to_owned)
    }

    #[test]
    fn a_token_with_or_without_its_scheme() {
        for value in ["Bearer a.b.c", "bearer a.b.c", "BEARER   a.b.c ", "a.b.c", "Bearer\ta.b.c"] {
            assert_eq!(request(&[value]).as_deref(), Ok("a.b.c"), "{value}");
        }
        for value in ["", " ", "Bearer", "bearer ", "Basic dXNlcjpw", "Digest a.b.c"] {
            assert_eq!(request(&[value]), Err(Denied::NoToken), "{value}");
        }
        assert_eq!(request(&[]), Err(Denied::NoToken));
        assert_eq!(request(&["Bearer a.b.c", "Bearer a.b.c"]), Err(Denied::Header));
    }

    fn header(json: &str) -> Result<(String, Option<String>), Denied> {
        let text = format!("{}.e30.c2ln", BASE64.encode(json));
        Token::split(&text).map(|token| (token.algorithm.to_string(), token.key_id))
    }

    #[test]
    fn headers() {
        let read = |json| header(json).map(|(algorithm, key)| (algorithm, key.unwrap_or_default()));
        assert_eq!(read(r#"{"alg":"HS256"}"#), Ok(("HS256".into(), String::new())));
        let known = r#"{"typ":"JWT","alg":"RS256","kid":"../../a'; --","x5t":"x"}"#;
        assert_eq!(read(known), Ok(("RS256".into(), "../../a'; --".into())));
        for json in [
            "",
            "[]",
            "{}",
            r#"{"alg":null}"#,
            r#"{"alg":["HS256"]}"#,
            r#"{"alg":"HS256","kid":5}"#,
            r#"{"alg":"HS256","alg":"none"}"#,
            r#"{"alg":"HS256","crit":["exp"],"exp":1}"#,
        ] {
            assert_eq!(header(json), Err(Denied::Header), "{json}");
        }
    }

    #[test]
    fn what_has_no_three_parts_or_is_too_long() {
        let header = BASE64.encode(r#"{"alg":"HS256"}"#);
        for text in ["", ".", "..", "a", "a.b", "e30=.e30.", "{}.e30."] {
            assert_eq!(Token::split(text).err(), Some(Denied::Header), "{text}");
        }
        let five = format!("{header}.a.b.c.d");
        assert_eq!(Token::split(&five).err(), Some(Denied::Header));
        let long = format!("{header}.{}.c", "e".repeat(1 << 20));
        assert_eq!(Token::split(&long).err(), Some(Denied::Header));
    }
}

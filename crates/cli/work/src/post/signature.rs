//! The symmetric signature of Standard Webhooks, and its secrets.

use std::path::Path;

use base64::Engine;
use base64::engine::general_purpose::{STANDARD, STANDARD_NO_PAD};
use hmac::{Hmac, KeyInit, Mac};
use sha2::Sha256;

const VARIABLE: &str = "QUEEN_WEBHOOK_SECRET";
const ADVICE: &str = r#"create one with `echo "whsec_$(head -c 32 /dev/urandom | base64)"`"#;
/// The scheme's minimum.
const KEY_BYTES_MIN: usize = 24;

/// One key, or several during a rotation.
pub(super) struct Signer(Vec<Hmac<Sha256>>);

impl Signer {
    /// Reads the secrets from `file`, or else from the environment. No error shows them.
    pub(super) fn load(file: Option<&Path>) -> Result<Self, String> {
        let (source, text) = match file {
            Some(path) => {
                let text = std::fs::read_to_string(path).map_err(|error| {
                    format!("cannot read --secret-file {}: {error}", path.display())
                })?;
                ("--secret-file", text)
            }
            None => (VARIABLE, std::env::var(VARIABLE).unwrap_or_default()),
        };
        if text.trim().is_empty() {
            return Err(format!(
                "--post needs a signing secret in --secret-file or {VARIABLE}: {ADVICE}"
            ));
        }
        Self::parse(&text).ok_or_else(|| {
            format!(
                "a secret in {source} is not whsec_ followed by at least {KEY_BYTES_MIN} bytes in base64: {ADVICE}"
            )
        })
    }

    fn parse(text: &str) -> Option<Self> {
        let keys = text.split_whitespace().map(|secret| {
            let key = STANDARD_NO_PAD
                .decode(secret.strip_prefix("whsec_")?.trim_end_matches('='))
                .ok()?;
            Hmac::new_from_slice(&key).ok().filter(|_| key.len() >= KEY_BYTES_MIN)
        });
        keys.collect::<Option<_>>().map(Self)
    }

    /// The value of `webhook-signature`.
    pub(super) fn sign(&self, id: &str, timestamp: u64, body: &[u8]) -> String {
        let signatures = self.0.iter().map(|key| {
            let mac = key.clone().chain_update(format!("{id}.{timestamp}.")).chain_update(body);
            format!("v1,{}", STANDARD.encode(mac.finalize().into_bytes()))
        });
        signatures.collect::<Vec<_>>().join(" ")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The vector is that of the scheme's reference libraries.
    #[test]
    fn the_published_test_vector_is_reproduced() {
        let signer =
            Signer::parse(concat!("whsec", "_MfKQ9r8GKYqrTwjUPD8ILPZIo2LaLaSw\n")).unwrap();
        assert_eq!(
            signer.sign("msg_p5jXN8AQM9LWM0D4loKWxJek", 1_614_265_330, br#"{"test": 2432232314}"#),
            "v1,g0hM9SsE+OTPJTGt/tmIKtSyZlE3uFJELVlNIOLJ1OE="
        );
    }
}

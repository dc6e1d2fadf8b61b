//! Reads a public key in PEM form, also one whose line breaks an environment file has changed.

use jsonwebtoken::DecodingKey;

/// The reason why the text is no usable key ends the sentence "is no public key: ".
pub(super) fn read(text: &str) -> Result<DecodingKey, &'static str> {
    let text = text.replace("\\n", "\n");
    let parts: Vec<&str> = text.trim().split("-----").collect();
    let ["", begin, body, end, ""] = *parts else {
        return Err("it is not in PEM format (-----BEGIN PUBLIC KEY----- …)");
    };
    match begin {
        "BEGIN PUBLIC KEY" | "BEGIN RSA PUBLIC KEY" => {}
        "BEGIN CERTIFICATE" => return Err("it is a certificate: extract the public key from it"),
        _ if begin.ends_with("PRIVATE KEY") => {
            return Err("it is a private key: use the public key instead");
        }
        _ => return Err("it has an unsupported PEM type"),
    }
    let body: String = body.split_whitespace().collect();
    let pem = format!("-----{begin}-----\n{body}\n-----{end}-----\n").into_bytes();
    let key = DecodingKey::from_rsa_pem(&pem)
        .or_else(|_| DecodingKey::from_ed_pem(&pem))
        .or_else(|_| DecodingKey::from_ec_pem(&pem));
    key.map_err(|_| "it is damaged, or not an RSA, P-256, P-384 or Ed25519 key")
}

#[cfg(test)]
mod tests {
    use base64::Engine;
    use base64::engine::general_purpose::STANDARD;

    use crate::keys::PublicKey;
    use crate::tests::{ED_PUBLIC, RSA_PKCS1_PUBLIC, RSA_PUBLIC};

    fn is_refused(der: &[u8]) -> bool {
        PublicKey::pem(&format!(
            "-----BEGIN PUBLIC KEY-----{}-----END PUBLIC KEY-----",
            STANDARD.encode(der)
        ))
        .is_err()
    }

    #[test]
    fn both_forms_of_an_rsa_key_are_the_same_key() {
        assert_eq!(PublicKey::pem(RSA_PKCS1_PUBLIC).unwrap(), PublicKey::pem(RSA_PUBLIC).unwrap());
    }

    #[test]
    fn line_breaks_may_be_lost() {
        for line_break in ["\\n", " ", "\r\n", ""] {
            assert_eq!(
                PublicKey::pem(&ED_PUBLIC.replace('\n', line_break)).unwrap(),
                PublicKey::pem(ED_PUBLIC).unwrap()
            );
        }
    }

    #[test]
    fn no_byte_of_a_key_is_read_past_its_end() {
        let body: String = RSA_PUBLIC.lines().filter(|line| !line.starts_with('-')).collect();
        let der = STANDARD.decode(body).unwrap();
        for len in 0..=der.len() {
            assert_eq!(is_refused(&der[..len]), len < der.len(), "{len}");
        }
    }

    proptest::proptest! {
        #[test]
        fn any_bytes_are_read_without_a_panic(bytes in proptest::collection::vec(0_u8.., 0..64)) {
            proptest::prop_assert!(is_refused(&bytes));
        }
    }
}

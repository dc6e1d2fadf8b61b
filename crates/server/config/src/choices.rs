//! Settings that take one of a few words.

use std::fmt;

use crate::values::Parse;

macro_rules! choice {
    ($(#[$doc:meta])* $name:ident, $accepts:literal { $($(#[$of:meta])* $variant:ident = $word:literal,)* }) => {
        $(#[$doc])*
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        pub enum $name { $($(#[$of])* $variant,)* }

        impl Parse for $name {
            const ACCEPTS: &'static str = $accepts;

            fn parse(text: &str, _: (u64, u64)) -> Result<Self, String> {
                match text.trim().to_ascii_lowercase().as_str() {
                    $($word => Ok(Self::$variant),)*
                    _ => Err(format!("is not one of {}", [$($word),*].join(", "))),
                }
            }
        }

        impl fmt::Display for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str(match self { $(Self::$variant => $word,)* })
            }
        }
    };
}

choice! {
    /// Whether a client must present a certificate.
    ClientAuth, "`required`, `optional`" {
        /// A connection without a valid certificate is closed.
        Required = "required",
        /// A certificate is verified if the client presents one.
        Optional = "optional",
    }
}

choice! {
    /// How nodes use TLS between each other. Nodes whose modes are neighbours can share a cluster.
    RaftTls, "`auto`, `off`, `accept`, `prefer`, `require`" {
        /// `Require` if a CA is configured, and otherwise `Off`.
        Auto = "auto",
        /// No TLS.
        Off = "off",
        /// Accepts TLS and plaintext, and connects without TLS.
        Accept = "accept",
        /// Accepts TLS and plaintext, and connects with TLS.
        Prefer = "prefer",
        /// TLS only.
        Require = "require",
    }
}

choice! {
    /// Whether Kafka clients must log in. `JWT_ENABLED` requires that in any case.
    KafkaSasl, "`off`, `plain`, `required`" {
        /// As `JWT_ENABLED` says.
        Off = "off",
        /// SASL/PLAIN with a token.
        Plain = "plain",
        /// The same as `Plain`.
        Required = "required",
    }
}

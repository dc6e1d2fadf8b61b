//! Authentication against a local identity provider.
#![cfg(test)]

mod jwks;
mod providers;

//! Permits of locks, whose tokens guard writes: once a permit has moved, nothing is written under its old token.
//!
//! A token is the version of the permit's key, and versions are the order of everything that is written to keys: so whether a
//! write came before or after somebody else's permit is a comparison of numbers.

use std::collections::BTreeMap;

use super::rising::{Span, falls};

/// What became of the locks.
#[derive(Debug, Default)]
pub struct Permits {
    locks: BTreeMap<String, Lock>,
}

#[derive(Debug, Default)]
struct Lock {
    /// Tokens that were given, also by renewing.
    given: Vec<Span>,
    /// When it was known that a token was given back.
    released: BTreeMap<u64, u64>,
    writes: Vec<Write>,
}

#[derive(Clone, Copy, Debug)]
struct Write {
    began_us: u64,
    version: u64,
    token: u64,
}

impl Permits {
    /// A permit was given or renewed, with this token.
    pub fn given(&mut self, lock: &str, (began_us, ended_us): (u64, u64), token: u64) {
        let span = Span { began_us, ended_us, value: token };
        self.locks.entry(lock.to_owned()).or_default().given.push(span);
    }

    /// It was given back.
    pub fn released(&mut self, lock: &str, token: u64, now_us: u64) {
        self.locks.entry(lock.to_owned()).or_default().released.insert(token, now_us);
    }

    /// A write under this token was committed.
    pub fn written(&mut self, lock: &str, began_us: u64, version: u64, token: u64) {
        let write = Write { began_us, version, token };
        self.locks.entry(lock.to_owned()).or_default().writes.push(write);
    }

    /// What is wrong.
    pub fn check(&self) -> Vec<String> {
        self.locks.iter().flat_map(|(name, lock)| lock.check(name)).collect()
    }
}

impl Lock {
    fn check(&self, name: &str) -> Vec<String> {
        let mut wrong: Vec<String> = falls(self.given.iter().copied())
            .map(|(before, after)| format!("lock {name} gave {after} after {before}"))
            .collect();
        for Write { began_us, version, token } in &self.writes {
            let moved = |span: &&Span| span.value > *token && span.value < *version;
            if let Some(span) = self.given.iter().find(moved) {
                wrong.push(format!(
                    "{version} was written under token {token} of lock {name}, which had moved to {}",
                    span.value
                ));
            }
            if self.released.get(token).is_some_and(|at| at < began_us) {
                wrong.push(format!(
                    "{version} was written under token {token} of lock {name}, which was given back"
                ));
            }
        }
        wrong
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_token_guards_until_the_permit_moves() {
        let check = |version, token, began_us| {
            let mut permits = Permits::default();
            permits.given("l", (1, 2), 10);
            permits.given("l", (3, 4), 20);
            permits.released("l", 20, 9);
            permits.written("l", began_us, version, token);
            permits.check().join("; ")
        };
        assert_eq!(check(15, 10, 8), "");
        assert_eq!(check(25, 20, 8), "");
        assert!(check(25, 10, 8).contains("had moved to 20"));
        assert!(check(25, 20, 10).contains("was given back"));
    }

    #[test]
    fn tokens_rise() {
        let mut permits = Permits::default();
        permits.given("l", (1, 2), 10);
        permits.given("l", (3, 4), 10);
        assert_eq!(permits.check(), ["lock l gave 10 after 10"]);
    }
}

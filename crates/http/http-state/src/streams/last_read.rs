//! A cookie that tells a flush when its runner read the state.
//!
//! Clients before Queen MQ 2.7 flush without a lease, and nothing in the body says which state the
//! flush was computed from. Each runner of the Python client has its own cookie jar, and does not
//! read a partition again between a flush's read and its cycle. The cookie needs no memory on a
//! node, so any node can set it and any leader can check it.
//!
//! ```text
//! queen-read-{query}-{partition} = {sequence number}.{time of the last entry before the read}
//! ```

use hyper::HeaderMap;
use hyper::header::{COOKIE, HeaderValue, SET_COOKIE};
use queen_record::ids::{Micros, PartitionId, Uuid};

const PREFIX: &str = "queen-read-";
/// The cookies that a client keeps. A runner needs two at a time: one for its flush, and one for
/// its leased cycle.
const COOKIES_MAX: usize = 8;

struct Cookie<'a> {
    name: &'a str,
    sequence: u64,
    read_at: Micros,
}

/// The cookies of a request about one query and partition.
pub(super) struct LastRead<'a> {
    name: String,
    /// The newest first.
    cookies: Vec<Cookie<'a>>,
}

impl<'a> LastRead<'a> {
    pub(super) fn of(headers: &'a HeaderMap, query: Uuid, partition: PartitionId) -> Self {
        let parse = |pair: &'a str| {
            let (name, value) = pair.trim().split_once('=')?;
            let (sequence, time) = value.split_once('.').filter(|_| name.starts_with(PREFIX))?;
            Some(Cookie {
                name,
                sequence: sequence.parse().ok()?,
                read_at: Micros(time.parse().ok()?),
            })
        };
        let lines = headers.get_all(COOKIE).iter().filter_map(|line| line.to_str().ok());
        let mut cookies: Vec<_> =
            lines.flat_map(|line| line.split(';')).filter_map(parse).collect();
        cookies.sort_by_key(|cookie| std::cmp::Reverse(cookie.sequence));
        Self { name: format!("{PREFIX}{query}-{partition}"), cookies }
    }

    /// The state that the caller last read was at least this new.
    pub(super) fn time(&self) -> Option<Micros> {
        self.cookies.iter().find(|cookie| cookie.name == self.name).map(|cookie| cookie.read_at)
    }

    /// Records a read, and removes the oldest cookies. Most reads of a flush are followed by no
    /// cycle that would remove theirs.
    pub(super) fn set(&self, response: &mut HeaderMap, read_at: Micros) {
        let sequence = self.cookies.first().map_or(0, |newest| newest.sequence.saturating_add(1));
        append(response, &format!("{}={sequence}.{}", self.name, read_at.0));
        let others = self.cookies.iter().filter(|cookie| cookie.name != self.name);
        for cookie in others.skip(COOKIES_MAX - 1).take(COOKIES_MAX) {
            remove(response, cookie.name);
        }
    }

    /// Removes the cookie, if the caller has it.
    pub(super) fn clear(&self, response: &mut HeaderMap) {
        if self.time().is_some() {
            remove(response, &self.name);
        }
    }
}

fn remove(response: &mut HeaderMap, name: &str) {
    append(response, &format!("{name}=; Max-Age=0"));
}

/// The path is `/` because a proxy may serve the routes below a prefix.
fn append(response: &mut HeaderMap, cookie: &str) {
    // The text is ours or from a valid header, so it always converts.
    if let Ok(value) = HeaderValue::try_from(format!("{cookie}; Path=/; HttpOnly; SameSite=Strict"))
    {
        response.append(SET_COOKIE, value);
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;

    #[derive(Default)]
    struct Jar(BTreeMap<String, String>);

    impl Jar {
        /// Sends a request about a partition, and stores the cookies that `respond` sets. Returns
        /// the time that it sent.
        fn send(
            &mut self,
            partition: u64,
            respond: impl Fn(&LastRead<'_>, &mut HeaderMap),
        ) -> Option<Micros> {
            let pairs: Vec<_> =
                self.0.iter().map(|(name, value)| format!("{name}={value}")).collect();
            let line = format!("session=1.2; {PREFIX}x=invalid; {}", pairs.join("; "));
            let request = HeaderMap::from_iter([(COOKIE, line.try_into().unwrap())]);
            let last_read = LastRead::of(&request, queen_model::NIL, PartitionId(partition));
            let mut response = HeaderMap::new();
            respond(&last_read, &mut response);
            for line in response.get_all(SET_COOKIE) {
                let pair = line.to_str().unwrap().split(';').next().unwrap();
                match pair.split_once('=').unwrap() {
                    (name, "") => self.0.remove(name),
                    (name, value) => self.0.insert(name.to_owned(), value.to_owned()),
                };
            }
            last_read.time()
        }
    }

    fn clear(read: &LastRead<'_>, response: &mut HeaderMap) {
        read.clear(response);
    }

    #[test]
    fn the_cookie_of_a_flush_outlasts_other_cycles_and_the_jar_stays_small() {
        let mut jar = Jar::default();
        for partition in (1..100).rev() {
            jar.send(partition, |read, response| read.set(response, Micros(5)));
        }
        assert_eq!(jar.0.len(), COOKIES_MAX);
        for partition in 100..200 {
            jar.send(partition, |read, response| read.set(response, Micros(6)));
            assert_eq!(jar.send(partition, clear), Some(Micros(6)));
        }
        assert_eq!(jar.send(1, clear), Some(Micros(5)));
        assert_eq!(jar.send(1, |_, _| ()), None);
    }
}

//! Keeps the calls for each KV key and each timer in order, and chooses those that may share a
//! request (rule T1).
//!
//! A call follows the previous call for each of its keys. It is sent after those have ended, or
//! behind them in their request. The broker keeps that order only among transactions without
//! pushes, so one with pushes shares no key with another in a request.

use std::collections::{BTreeSet, HashMap};

use serde::Deserialize;

pub(super) const REQUEST_BYTES_MAX: usize = (1 << 20) - r#"{"transactions":[]}"#.len();

/// A key of a namespace, or a timer of a queue.
#[derive(Clone, PartialEq, Eq, Hash, Deserialize)]
pub(super) struct Name {
    ns: Option<String>,
    queue: Option<String>,
    #[serde(alias = "timerKey")]
    key: String,
}

impl Name {
    pub(super) fn timer(queue: &str, key: &str) -> Self {
        Self { ns: None, queue: Some(queue.to_owned()), key: key.to_owned() }
    }

    /// Reads the JSON of an operation.
    pub(super) fn of(operation: &str) -> Option<Self> {
        serde_json::from_str(operation).ok()
    }
}

/// A call that is ready to be sent.
pub(super) struct Encoded<T> {
    pub(super) call: T,
    pub(super) bytes: usize,
    pub(super) has_pushes: bool,
}

enum State<T> {
    Preparing,
    Waiting(Encoded<T>),
    Taken,
    Ended,
}

struct Place<T> {
    state: State<T>,
    names: Vec<Name>,
    /// How many calls it follows.
    waits_for: usize,
    followers: Vec<u64>,
}

impl<T> Place<T> {
    fn has_pushes(&self) -> bool {
        matches!(&self.state, State::Waiting(encoded) if encoded.has_pushes)
    }
}

/// Calls are known by their numbers, which rise with each call.
pub(super) struct KeyOrder<T> {
    places: HashMap<u64, Place<T>>,
    latest: HashMap<Name, u64>,
    ready: BTreeSet<u64>,
    number: u64,
}

impl<T> Default for KeyOrder<T> {
    fn default() -> Self {
        Self { places: HashMap::new(), latest: HashMap::new(), ready: BTreeSet::new(), number: 0 }
    }
}

impl<T> KeyOrder<T> {
    /// Gives a call its place, and returns its number.
    pub(super) fn add(&mut self, names: Vec<Name>) -> u64 {
        self.number += 1;
        let place =
            Place { state: State::Preparing, names: vec![], waits_for: 0, followers: vec![] };
        self.places.insert(self.number, place);
        self.join(self.number, names);
        self.number
    }

    pub(super) fn admit(&mut self, number: u64, encoded: Encoded<T>) {
        self.set(number, State::Waiting(encoded));
    }

    /// Ends a call, unless it has been taken.
    pub(super) fn withdraw(&mut self, number: u64) {
        if self.places.get(&number).is_some_and(|it| !matches!(it.state, State::Taken)) {
            self.end(number);
        }
    }

    /// Its followers still wait for the calls that it follows.
    pub(super) fn end(&mut self, number: u64) {
        self.ready.remove(&number);
        self.set(number, State::Ended);
    }

    /// The calls of the next request, in order.
    pub(super) fn take(&mut self, count_max: usize) -> Vec<T> {
        let (mut batch, mut next, mut bytes) = (Vec::new(), Vec::new(), 0);
        // For each follower, how many of the calls that it follows are in the batch.
        let mut met = HashMap::<u64, usize>::new();
        while batch.len() < count_max
            && let Some(number) = next.pop().or_else(|| self.ready.first().copied())
            && let Some(place) = self.places.get_mut(&number)
        {
            let lets_follow = match &place.state {
                State::Waiting(encoded) => {
                    bytes += encoded.bytes + 1;
                    if !batch.is_empty() && bytes > REQUEST_BYTES_MAX {
                        break;
                    }
                    let lets_follow = !encoded.has_pushes;
                    if let State::Waiting(it) = std::mem::replace(&mut place.state, State::Taken) {
                        batch.push((number, it.call));
                    }
                    lets_follow
                }
                State::Ended => true,
                State::Preparing | State::Taken => false,
            };
            self.ready.remove(&number);
            for follower in if lets_follow { place.followers.clone() } else { Vec::new() } {
                let count = met.entry(follower).or_default();
                *count += 1;
                let may_follow = |it: &Place<T>| it.waits_for == *count && !it.has_pushes();
                if self.places.get(&follower).is_some_and(may_follow) {
                    next.push(follower);
                }
            }
        }
        batch.sort_unstable_by_key(|(number, _)| *number);
        batch.into_iter().map(|(_, call)| call).collect()
    }

    /// These calls, and all that follow them directly or through others.
    pub(super) fn with_followers(&self, mut next: Vec<u64>) -> BTreeSet<u64> {
        let mut found = BTreeSet::new();
        while let Some(number) = next.pop() {
            if found.insert(number) {
                next.extend(self.places.get(&number).into_iter().flat_map(|it| &it.followers));
            }
        }
        found
    }

    pub(super) fn has_ready(&self) -> bool {
        !self.ready.is_empty()
    }

    /// A call never follows a later one, which may be waiting for it.
    fn join(&mut self, number: u64, mut names: Vec<Name>) {
        let mut followed = 0;
        names.retain(|name| {
            let latest = self.latest.get(name).copied();
            if latest >= Some(number) {
                return false;
            }
            if let Some(earlier) = latest.and_then(|it| self.places.get_mut(&it)) {
                earlier.followers.push(number);
                followed += 1;
            }
            self.latest.insert(name.clone(), number);
            true
        });
        if let Some(place) = self.places.get_mut(&number) {
            place.waits_for += followed;
            place.names.append(&mut names);
        }
    }

    /// Changes a call's state, and advances the calls that then wait for nothing more.
    fn set(&mut self, number: u64, state: State<T>) {
        let Some(place) = self.places.get_mut(&number) else { return };
        place.state = state;
        let mut free = if place.waits_for == 0 { vec![number] } else { Vec::new() };
        while let Some(number) = free.pop() {
            let ended = match self.places.get(&number).map(|place| &place.state) {
                Some(State::Waiting(_)) => {
                    self.ready.insert(number);
                    None
                }
                Some(State::Ended) => self.places.remove(&number),
                _ => None,
            };
            let Some(Place { names, followers, .. }) = ended else { continue };
            for name in names {
                if self.latest.get(&name) == Some(&number) {
                    self.latest.remove(&name);
                }
            }
            for follower in followers {
                let Some(place) = self.places.get_mut(&follower) else { continue };
                place.waits_for -= 1;
                free.extend((place.waits_for == 0).then_some(follower));
            }
        }
    }
}

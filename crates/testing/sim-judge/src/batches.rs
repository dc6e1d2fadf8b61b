//! Batches that write and read several keys: whether one order of them explains everything that was seen.
//!
//! A store gives each row that it writes the next version, so versions are that order: a batch is at the version of its first
//! write, and its other writes follow in the order of their keys. So one row of a batch tells where all of it has to be.

use std::collections::BTreeMap;

use super::rising::{Span, falls};

/// A key as somebody read it: its name, what was written there, and its version; `None` when it was not there.
pub type Seen = (String, Option<(String, u64)>);

/// What clients have sent and seen.
#[derive(Debug, Default)]
pub struct Batches {
    sent: BTreeMap<String, Batch>,
}

#[derive(Debug)]
struct Batch {
    began_us: u64,
    /// Keys that it writes its name to, in order.
    writes: Vec<String>,
    answer: Option<Answer>,
}

#[derive(Debug)]
struct Answer {
    at_us: u64,
    first: u64,
    reads: Vec<Seen>,
}

/// Where batches are, and what stands in each key from which version on.
#[derive(Default)]
struct Order<'a> {
    places: BTreeMap<&'a str, u64>,
    written: BTreeMap<(&'a str, u64), &'a str>,
    wrong: Vec<String>,
}

impl Batches {
    /// A batch is sent that writes `name` to these keys.
    pub fn begins(&mut self, name: &str, mut writes: Vec<String>, now_us: u64) {
        writes.sort();
        self.sent.insert(name.to_owned(), Batch { began_us: now_us, writes, answer: None });
    }

    /// It was answered: the version of its first write, and what it has read of other keys.
    pub fn answered(&mut self, name: &str, first: u64, reads: Vec<Seen>, now_us: u64) {
        if let Some(batch) = self.sent.get_mut(name) {
            batch.answer = Some(Answer { at_us: now_us, first, reads });
        }
    }

    /// What is wrong when these keys are there at the end.
    pub fn check(&self, last: &[Seen]) -> Vec<String> {
        let answers: Vec<(&str, &Batch, &Answer)> = self
            .sent
            .iter()
            .filter_map(|(name, batch)| Some((&**name, batch, batch.answer.as_ref()?)))
            .collect();
        let mut order = Order::default();
        for (name, batch, answer) in &answers {
            order.put(name, batch, answer.first);
        }
        let reads = answers.iter().flat_map(|(_, _, answer)| &answer.reads);
        for (key, found) in reads.chain(last) {
            if let Some((name, version)) = found {
                self.place(&mut order, key, name, *version);
            }
        }
        for (name, _, answer) in &answers {
            answer.reads.iter().for_each(|seen| order.compare(name, seen, answer.first));
        }
        for seen in last {
            order.compare("the end", seen, u64::MAX);
        }
        let spans = answers.iter().map(|(_, batch, answer)| Span {
            began_us: batch.began_us,
            ended_us: answer.at_us,
            value: answer.first,
        });
        order.wrong.extend(falls(spans).map(|(before, after)| {
            format!("a batch is at {after} that began after the one at {before} was answered")
        }));
        order.wrong
    }

    /// Somebody has seen a row of a batch.
    fn place<'a>(&'a self, order: &mut Order<'a>, key: &str, name: &str, version: u64) {
        let Some((name, batch)) = self.sent.get_key_value(name) else {
            return order.wrong.push(format!("{key} holds {name}, which nobody wrote"));
        };
        let at = batch.writes.iter().position(|written| written == key);
        match at.and_then(|at| version.checked_sub(at as u64)) {
            Some(first) => order.put(name, batch, first),
            None => order.wrong.push(format!("{name} was not written to {key} at {version}")),
        }
    }
}

impl<'a> Order<'a> {
    fn put(&mut self, name: &'a str, batch: &'a Batch, first: u64) {
        let known = *self.places.entry(name).or_insert(first);
        if known != first {
            return self.wrong.push(format!("batch {name} is at {known}, and at {first}"));
        }
        for (key, version) in batch.writes.iter().zip(first..) {
            self.written.insert((key, version), name);
        }
    }

    /// Whoever is at `place` has read what was written there last.
    fn compare(&mut self, who: &str, (key, found): &Seen, place: u64) {
        let mut before = self.written.range((&**key, 0)..(&**key, place));
        let due = before.next_back().map(|((_, version), name)| (*name, *version));
        let found = found.as_ref().map(|(name, version)| (&**name, *version));
        if due != found {
            self.wrong.push(format!("{who} has read {found:?} of {key}, where {due:?} stood"));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn seen(key: &str, name: &str, version: u64) -> Seen {
        (key.to_owned(), Some((name.to_owned(), version)))
    }

    /// Batch `one` writes a and b at 5 and 6; `two` writes c at 7 and reads a; nobody answered `three`, which writes b and c.
    fn check(read: Seen, last: &[Seen]) -> String {
        let mut batches = Batches::default();
        let keys = |keys: &[&str]| keys.iter().map(|key| (*key).to_owned()).collect();
        batches.begins("one", keys(&["b", "a"]), 1);
        batches.answered("one", 5, Vec::new(), 2);
        batches.begins("three", keys(&["c", "b"]), 2);
        batches.begins("two", keys(&["c"]), 3);
        batches.answered("two", 7, vec![read], 4);
        batches.check(last).join("; ")
    }

    #[test]
    fn one_order_explains_it() {
        let last = [seen("a", "one", 5), seen("b", "one", 6), seen("c", "two", 7)];
        assert_eq!(check(seen("a", "one", 5), &last), "");
        let last = [seen("a", "one", 5), seen("b", "three", 8), seen("c", "three", 9)];
        assert_eq!(check(seen("a", "one", 5), &last), "");
    }

    #[test]
    fn what_no_order_explains_is_told() {
        let last = [seen("a", "one", 5), seen("b", "one", 6), seen("c", "two", 7)];
        let told = |read, last: &[Seen], word: &str| {
            let said = check(read, last);
            assert!(said.contains(word), "{word}: {said}");
        };
        told(("a".to_owned(), None), &last, "two has read None of a");
        told(seen("a", "zero", 5), &last, "nobody wrote");
        told(seen("a", "one", 9), &last, "is at 5, and at 9");
        told(seen("a", "three", 4), &last, "was not written to a");
        let half = [seen("a", "one", 5), seen("b", "three", 8), seen("c", "two", 7)];
        told(seen("a", "one", 5), &half, "the end has read Some((\"two\", 7)) of c");
    }
}

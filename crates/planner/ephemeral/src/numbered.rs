//! Values under rising numbers: added behind the last, taken out anywhere.
//!
//! A deque in the order of numbers. What is taken out of its middle leaves a gap; gaps at the ends go at once, the others when
//! they are more than the values. So there are at most about twice as many places as values, and each value pays for its own.

use std::collections::VecDeque;

/// Places that are no waste however few the values are.
const SPARE: usize = 16;

#[derive(Debug)]
pub(crate) struct Numbered<T> {
    places: VecDeque<(u64, Option<T>)>,
    len: usize,
}

impl<T> Default for Numbered<T> {
    fn default() -> Self {
        Self { places: VecDeque::new(), len: 0 }
    }
}

impl<T> Numbered<T> {
    /// Adds a value. Its number is above all that were added before.
    pub(crate) fn push(&mut self, number: u64, value: T) {
        let last = self.places.back().map(|(last, _)| *last);
        assert!(last < Some(number), "{number} is added behind {last:?}");
        self.places.push_back((number, Some(value)));
        self.len += 1;
    }

    pub(crate) fn take(&mut self, number: u64) -> Option<T> {
        let at = self.place(number)?;
        let value = self.places.get_mut(at)?.1.take()?;
        self.len -= 1;
        self.close_gaps();
        Some(value)
    }

    pub(crate) fn take_first(&mut self) -> Option<(u64, T)> {
        let first = self.first()?.0;
        self.take(first).map(|value| (first, value))
    }

    pub(crate) fn get_mut(&mut self, number: u64) -> Option<&mut T> {
        let at = self.place(number)?;
        self.places.get_mut(at)?.1.as_mut()
    }

    pub(crate) fn get(&self, number: u64) -> Option<&T> {
        self.places.get(self.place(number)?)?.1.as_ref()
    }

    pub(crate) fn first(&self) -> Option<(u64, &T)> {
        let (number, value) = self.places.front()?;
        value.as_ref().map(|value| (*number, value))
    }

    /// The values from a number on, in order.
    pub(crate) fn from(&self, number: u64) -> impl Iterator<Item = (u64, &T)> {
        let at = self.places.partition_point(|(other, _)| *other < number);
        let places = self.places.range(at..);
        places.filter_map(|(number, value)| value.as_ref().map(|value| (*number, value)))
    }

    pub(crate) fn len(&self) -> usize {
        self.len
    }

    fn place(&self, number: u64) -> Option<usize> {
        // Most are taken in order.
        if self.places.front().is_some_and(|(first, _)| *first == number) {
            return Some(0);
        }
        self.places.binary_search_by_key(&number, |(other, _)| *other).ok()
    }

    fn close_gaps(&mut self) {
        while self.places.front().is_some_and(|(_, value)| value.is_none()) {
            self.places.pop_front();
        }
        while self.places.back().is_some_and(|(_, value)| value.is_none()) {
            self.places.pop_back();
        }
        if self.places.len() > 2 * self.len + SPARE {
            self.places.retain(|(_, value)| value.is_some());
        }
        if self.places.capacity() > 4 * (self.places.len() + SPARE) {
            self.places.shrink_to(2 * self.places.len());
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn it_is_a_map_in_little_room(steps in proptest::collection::vec((0u8..4, 0u64..200), 0..600)) {
            let (mut found, mut model, mut last) = (Numbered::default(), BTreeMap::new(), 0);
            for (step, number) in steps {
                match step {
                    0 | 1 => {
                        last += 1 + number % 3;
                        found.push(last, number);
                        model.insert(last, number);
                    }
                    2 => prop_assert_eq!(found.take(number), model.remove(&number)),
                    _ => prop_assert_eq!(found.take_first(), model.pop_first()),
                }
                prop_assert_eq!(found.len(), model.len());
                prop_assert_eq!(found.first(), model.first_key_value().map(|(at, value)| (*at, value)));
                prop_assert_eq!(found.get(number), model.get(&number));
                prop_assert_eq!(found.get_mut(number).copied(), model.get(&number).copied());
                let rest: Vec<_> = found.from(number).map(|(at, value)| (at, *value)).collect();
                let expected: Vec<_> = model.range(number..).map(|(at, value)| (*at, *value)).collect();
                prop_assert_eq!(rest, expected);
                prop_assert!(found.places.len() <= 2 * found.len() + SPARE);
            }
        }
    }
}

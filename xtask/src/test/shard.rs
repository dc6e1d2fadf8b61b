//! Divides the checks of a run among several machines.

use std::str::FromStr;

/// Part `number` of `count`, from 1.
#[derive(Clone, Copy)]
pub(super) struct Shard {
    number: usize,
    count: usize,
}

impl Shard {
    /// The shards take turns, because the long checks are neighbours in the table.
    pub(super) fn take<T>(self, items: impl Iterator<Item = T>) -> impl Iterator<Item = T> {
        items.skip(self.number - 1).step_by(self.count)
    }
}

impl Default for Shard {
    fn default() -> Self {
        Self { number: 1, count: 1 }
    }
}

impl FromStr for Shard {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        match text.split_once('/').map(|(number, count)| (number.parse(), count.parse())) {
            Some((Ok(number), Ok(count))) if (1..=count).contains(&number) => {
                Ok(Self { number, count })
            }
            _ => Err("use K/N with K from 1 to N, for example 2/4"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_item_is_in_exactly_one_shard() {
        let items = |text: &str| text.parse::<Shard>().unwrap().take(0..5).collect::<Vec<_>>();
        assert_eq!(["1/3", "2/3", "3/3"].map(items), [vec![0, 3], vec![1, 4], vec![2]]);
        for invalid in ["0/3", "4/3", "0/0", "1", "a/b"] {
            assert!(invalid.parse::<Shard>().is_err(), "{invalid}");
        }
    }
}

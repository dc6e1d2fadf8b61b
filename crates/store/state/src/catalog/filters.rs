//! The filters of groups. A filter is stored in its group's row.
//!
//! A change applies to the messages that are appended after it. The group therefore keeps its earlier filters, and a message
//! gets the same result whenever it is evaluated. A seek replaces them all with the current one.

use std::sync::Arc;

use queen_filter::{Filter, Limits};
use queen_record::ids::Micros;

use super::Group;
use crate::rows::{PutRow, RowError, TakeRow};

/// The earlier filters that a group keeps. The oldest of them also applies to all messages before it.
const EARLIER_MAX: usize = 7;

/// The filter of a group, with the ones that it has replaced.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct GroupFilter {
    created: Micros,
    /// Oldest first, each with the time at which it was replaced.
    earlier: Vec<(Arc<Filter>, Micros)>,
    current: Arc<Filter>,
}

impl GroupFilter {
    /// The filter of a new group.
    pub fn new(current: Arc<Filter>, created: Micros) -> Self {
        Self { created, earlier: Vec::new(), current }
    }

    /// With another filter for the messages that are appended from `now` on.
    #[must_use]
    pub fn changed(&self, filter: Arc<Filter>, now: Micros) -> Self {
        let kept = self.earlier.iter().skip((self.earlier.len() + 1).saturating_sub(EARLIER_MAX));
        let earlier = kept.cloned().chain([(self.current.clone(), now)]).collect();
        Self { created: self.created, earlier, current: filter }
    }

    /// With the current filter for messages of any time. It still counts as changed, because results of the others may be stored.
    #[must_use]
    pub fn for_all_times(&self) -> Self {
        let earlier = self.earlier.last().map(|(_, replaced)| (self.current.clone(), *replaced));
        Self {
            created: self.created,
            earlier: Vec::from_iter(earlier),
            current: self.current.clone(),
        }
    }

    /// When the group got its first filter. This tells it from a later group of the same name.
    pub fn created(&self) -> Micros {
        self.created
    }

    /// Whether the group has had another filter.
    pub fn has_changed(&self) -> bool {
        !self.earlier.is_empty()
    }

    /// The filter for new messages.
    pub fn current(&self) -> &Arc<Filter> {
        &self.current
    }

    /// The filter for a message that was appended at this time.
    pub fn at(&self, appended: Micros) -> &Filter {
        let earlier = self.earlier.iter().find(|(_, replaced)| appended < *replaced);
        earlier.map_or(&self.current, |(filter, _)| filter)
    }

    /// The stored form, as in [`queen_model::FilterSet::versions`].
    pub fn versions(&self) -> Vec<(Micros, String)> {
        let times = [self.created].into_iter().chain(self.earlier.iter().map(|(_, time)| *time));
        let filters = self.earlier.iter().map(|(filter, _)| filter).chain([&self.current]);
        times.zip(filters.map(|filter| filter.to_stored())).collect()
    }

    pub(super) fn of_versions(versions: &[(Micros, String)]) -> Result<Self, String> {
        let parse = |json: &str| {
            Filter::parse_stored(json, Limits::NONE)
                .map(Arc::new)
                .map_err(|error| error.to_string())
        };
        let ((created, first), later) = versions.split_first().ok_or("the filter is missing")?;
        let mut all = Self::new(parse(first)?, *created);
        for (since, json) in later {
            all.earlier.push((std::mem::replace(&mut all.current, parse(json)?), *since));
        }
        Ok(all)
    }

    pub(crate) fn put(&self, row: &mut Vec<u8>) {
        let versions = self.versions();
        row.put_number(versions.len() as u64);
        for (since, json) in versions {
            row.put_signed(since.0);
            row.put_text(&json);
        }
    }

    pub(crate) fn take(take: &mut TakeRow<'_>) -> Result<Self, RowError> {
        let mut versions = Vec::new();
        for _ in 0..take.number()? {
            versions.push((Micros(take.signed()?), take.text()?.to_owned()));
        }
        Self::of_versions(&versions).map_err(RowError)
    }
}

impl Group {
    /// Its filter, if it receives only some messages.
    pub fn filter(&self) -> Option<&Arc<GroupFilter>> {
        self.filter.as_ref()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_message_gets_the_filter_of_its_time() {
        let filter = |n: i64| Filter::parse(&format!("data = {n}"), Limits::NONE).unwrap();
        let mut all = GroupFilter::new(filter(0).into(), Micros(0));
        for n in 1..10 {
            all = all.changed(filter(n).into(), Micros(10 * n));
        }
        for (appended, expected) in [(-5, 2), (29, 2), (30, 3), (89, 8), (90, 9), (500, 9)] {
            assert_eq!(all.at(Micros(appended)), &filter(expected), "{appended}");
        }
        assert_eq!(GroupFilter::of_versions(&all.versions()), Ok(all));
    }
}

//! The partitions in which one job can be.
//!
//! An unordered job is in its line, or in a spread partition if it was enqueued below cluster
//! version 16. Each level has one of both. A schedule from that time has a partition for each level.
//!
//! The *former* partition of a job is the one that version 15 chooses. Digests, timer keys and stored
//! results refer to it in every version, so that a request can be repeated across an upgrade.

use std::borrow::Cow;

use queen_model::{KeyPrefix, Line, NAMES_BYTES_MAX, PartitionName, PartitionTraits, Priority};
use queen_record::ids::UUID_TEXT_LEN;

/// One of the partitions in which a job can be.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Home {
    /// Its former partition.
    Former,
    /// The former partition of the same job at this level.
    FormerAt(Priority),
    /// Its line at this level.
    Line(Priority),
}

/// The names of the partitions in which an unordered job or a schedule can be.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Homes {
    own: Home,
    former: String,
    others: Others,
}

#[derive(Clone, Debug, PartialEq, Eq)]
enum Others {
    /// The line of an unordered job, and its level.
    Line(String, Priority),
    /// The partitions of a schedule, in the order of [`Priority::ALL`].
    Schedule(Box<[String; 3]>),
}

impl Homes {
    /// For an unordered job, which goes into `line` if `uses_line`.
    pub(super) fn of_unordered(
        former: String,
        line: String,
        level: Priority,
        uses_line: bool,
    ) -> Self {
        let own = if uses_line { Home::Line(level) } else { Home::Former };
        Self { own, former, others: Others::Line(line, level) }
    }

    /// For a schedule with these partitions. A new one goes into that of the normal level.
    pub(super) fn of_schedule(former: String, partitions: [String; 3], level: Priority) -> Self {
        let own =
            if level == Priority::Normal { Home::Former } else { Home::FormerAt(Priority::Normal) };
        Self { own, former, others: Others::Schedule(Box::new(partitions)) }
    }

    /// The partition in which the job was placed.
    pub fn own(&self) -> Home {
        self.own
    }

    /// The name of the job's former partition.
    pub fn former(&self) -> &str {
        &self.former
    }

    /// The name of one of them.
    pub fn name(&self, home: Home) -> Cow<'_, str> {
        let at_level = |name, level| PartitionName::new(name).at_level(level).map(Cow::Owned);
        let name = match (home, &self.others) {
            (Home::Line(level), Others::Line(line, own)) if level == *own => Some(line.into()),
            (Home::Line(level), Others::Line(line, _)) => at_level(line, level),
            (Home::FormerAt(level), Others::Line(..)) => at_level(&self.former, level),
            (Home::FormerAt(level), Others::Schedule(all)) => {
                all.get(level as usize).map(Cow::from)
            }
            (Home::Former, _) | (Home::Line(_), Others::Schedule(_)) => None,
        };
        name.unwrap_or(Cow::Borrowed(&self.former))
    }

    /// Those besides the job's own, each with its name. Without `at_all_levels`, that is only the
    /// one at the job's level, which takes no allocation.
    pub fn others(&self, at_all_levels: bool) -> impl Iterator<Item = (Home, Cow<'_, str>)> {
        let line = if let Others::Line(_, level) = self.others { Some(level) } else { None };
        let levels = Priority::ALL.into_iter().filter(move |_| at_all_levels);
        let lines = levels.clone().filter(move |level| line.is_some_and(|own| own != *level));
        let all = [Home::Former].into_iter().chain(line.map(Home::Line));
        all.chain(lines.map(Home::Line))
            .chain(levels.map(Home::FormerAt))
            .filter(|home| *home != self.own)
            .map(|home| (home, self.name(home)))
            .filter(|(home, name)| *home == Home::Former || *name != self.former)
    }
}

/// The traits of a line whose name has this text before the part that the broker has chosen.
pub(super) fn traits_of_line(prefix: KeyPrefix<'_>, priority: Priority) -> PartitionTraits {
    let line = if prefix == KeyPrefix::default() { Line::Keyless } else { Line::OfCustomer };
    PartitionTraits { priority, line: Some(line), ..PartitionTraits::default() }
}

/// Whether a queue can have a partition with this name.
pub(super) fn fits(queue: &str, partition: &str) -> bool {
    UUID_TEXT_LEN + queue.len() + partition.len() <= NAMES_BYTES_MAX
}

fn prefix_of(line: &str) -> Option<KeyPrefix<'_>> {
    Some(KeyPrefix { key: PartitionName::new(line).prefix_of_line()?, separator: "" })
}

/// The traits of a line, if `partition` is the name of a line of this kind.
pub fn line_of_kind(partition: &str, kind: &str) -> Option<PartitionTraits> {
    let prefix = prefix_of(partition)?;
    let is_its_level = |level: &Priority| PartitionName::line(prefix, kind, *level) == partition;
    Some(traits_of_line(prefix, Priority::ALL.into_iter().find(is_its_level)?))
}

/// The former partition of a job of this line's customer. `None` unless `line` is the name of one.
pub fn former_beside(line: &str, id: &str, level: Priority) -> Option<String> {
    Some(PartitionName::spread(prefix_of(line)?, id, level))
}

/// The partition of an unordered job of this line's customer, and its traits. `None` unless `line`
/// is the name of one.
pub fn place_beside(line: &str, job: &super::NewJob<'_>) -> Option<(String, PartitionTraits)> {
    let (prefix, priority) = (prefix_of(line)?, job.priority);
    let own = PartitionName::line(prefix, job.kind, priority);
    Some(if fits(job.queue, &own) {
        (own, traits_of_line(prefix, priority))
    } else {
        let traits = PartitionTraits { priority, ..PartitionTraits::default() };
        (PartitionName::spread(prefix, job.id, priority), traits)
    })
}

//! Groups that are declared ahead of their first pop.

use queen_broker::api::{GroupDeclaration, Subscribe};
use queen_broker::cycle::Command;
use queen_record::ids::Micros;

use super::check;
use super::model::GROUPS;
use super::pops::wanted;
use super::script::Start;
use super::world::{QUEUE, World};

impl World {
    /// A group without a subscription gets one, as with a pop. Its cursors do not move.
    pub(super) fn declare(&mut self, group: usize, start: Start) -> Result<(), String> {
        let kind = &GROUPS[group];
        let now = self.model.now;
        let (subscribe, start) = match start {
            Start::New if group > 0 => (Subscribe::New, now),
            Start::Ago(it) if group > 0 => (Subscribe::At(Micros(self.ago(it))), self.ago(it)),
            _ => (Subscribe::All, i64::MIN),
        };
        let is_new = self.model.groups[group].start.is_none() && !self.model.is_consumer(group);
        let color = self.model.groups[group].filters.last().map_or(0, |filter| filter.1);
        let mut request =
            GroupDeclaration::new(self.tenant, QUEUE.into(), kind.name.into(), subscribe);
        request.conflation = kind.conflates;
        request.filter = kind.is_filtered.then(|| wanted(color));
        let created = self.node.ask(|reply| Command::DeclareGroup(request.into(), reply))?;
        check!(created == Some(is_new), "the declaration of {} gave {created:?}", kind.name);
        if self.model.groups[group].start.is_none() {
            let group = &mut self.model.groups[group];
            group.start = Some(start);
            group.filters.extend(kind.is_filtered.then_some((now, color)));
        }
        Ok(())
    }
}

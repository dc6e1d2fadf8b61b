//! The numbers by which the planner's engine and the limits know consumer groups.

/// A consumer group on one queue, by its number in the engine.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct EngineGroup(u32);

impl EngineGroup {
    /// Only the engine gives out numbers. It keeps them small, because they index tables.
    #[inline]
    pub fn new(number: u32) -> Self {
        Self(number)
    }

    /// The group's position in a table of all groups.
    #[inline]
    pub fn index(self) -> usize {
        self.0 as usize
    }
}

/// A value for each group.
#[derive(Default)]
pub struct PerGroup<T>(Vec<T>);

impl<T: Default> PerGroup<T> {
    /// `None` stands for the default value.
    pub fn get(&self, group: EngineGroup) -> Option<&T> {
        self.0.get(group.index())
    }

    /// The stored values, in the order of the groups' numbers.
    pub fn iter(&self) -> impl Iterator<Item = (EngineGroup, &T)> {
        (0..).map(EngineGroup).zip(&self.0)
    }

    /// Adds the default value if the group has none.
    #[expect(clippy::indexing_slicing, reason = "the element has just been added")]
    pub fn get_mut(&mut self, group: EngineGroup) -> &mut T {
        let at = group.index();
        if at >= self.0.len() {
            self.0.resize_with(at + 1, T::default);
        }
        &mut self.0[at]
    }
}

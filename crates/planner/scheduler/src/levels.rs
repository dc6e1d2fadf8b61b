//! Chooses among the levels of urgency: in the ratio 16:4:1 while all three have work.

use queen_model::Priority::{self, High, Low, Normal};

/// The place in a round of 21 turns.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Rotation(u8);

impl Rotation {
    /// The levels in the order in which the next turn tries them.
    pub(super) fn order(self) -> [Priority; 3] {
        match self.0 {
            20 => [Low, High, Normal],
            4 | 9 | 14 | 19 => [Normal, High, Low],
            _ => [High, Normal, Low],
        }
    }

    pub(super) fn advance(&mut self) {
        self.0 = (self.0 + 1) % 21;
    }

    /// Gives back the turn that was taken last.
    pub(super) fn step_back(&mut self) {
        self.0 = (self.0 + 20) % 21;
    }
}

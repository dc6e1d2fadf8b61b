//! Where the results of log lookups go while a transaction waits for them.

use queen_planner::consume::AckFacts;
use queen_planner::push::PushFacts;

/// The facts of a transaction's acknowledgments and pushes, by position.
pub(super) trait TransactionFacts {
    fn of_ack(&mut self, at: usize) -> Option<&mut AckFacts>;
    fn of_push(&mut self, at: usize) -> Option<&mut PushFacts>;
}

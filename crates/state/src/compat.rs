//! Superseded items of released commits.

use crate::{State, StoredRow};

impl State {
    /// The earlier form of [`State::take_cut_rows`].
    #[deprecated(note = "use `take_cut_rows`")]
    pub fn next_of_cut(&mut self, max: usize) -> Vec<StoredRow> {
        self.take_cut_rows(max)
    }
}

/// Programs may rely on the auto traits that `State` had when it was released.
const _: () = {
    const fn has_auto_traits<
        T: Send + Sync + std::panic::UnwindSafe + std::panic::RefUnwindSafe,
    >() {
    }
    has_auto_traits::<State>();
};

//! Counts of passed and failed tests.

/// What a part counted.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Tally {
    pub passed: u64,
    /// Failed, or skipped: nothing here may be skipped.
    pub failed: u64,
}

impl Tally {
    /// One thing that was tried as a whole.
    pub fn one(is_passed: bool) -> Self {
        Self { passed: u64::from(is_passed), failed: u64::from(!is_passed) }
    }

    /// Adds another part's.
    pub fn add(&mut self, other: Self) {
        self.passed += other.passed;
        self.failed += other.failed;
    }
}

/// A check that counts nothing is one test.
impl From<()> for Tally {
    fn from((): ()) -> Self {
        Self::one(true)
    }
}

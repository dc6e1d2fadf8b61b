//! The tables of the cluster's clock.

use std::borrow::Cow;

use queen_record::ids::Micros;

use super::InternalTable;
use crate::clock::Step;

const CLOCK_NAMESPACE: &str = "clock";
/// Bounds the work of converting a timestamp. Older steps are forgotten.
const STEPS_MAX: usize = 64;

/// A clock that is doubted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Doubt {
    /// The time after which the doubt began.
    pub(crate) after: Micros,
    /// How far that clock is ahead of entry time.
    pub(crate) lead_us: i64,
}

/// One row, `doubt`, with the fields of the current [`Doubt`] as `i64`. It uses no key version.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ClockDoubtTable;

impl InternalTable for ClockDoubtTable {
    const NAMESPACE: &'static str = CLOCK_NAMESPACE;
    type Key<'a> = ();
    type Value<'a> = Doubt;

    fn encode_key((): ()) -> Cow<'static, str> {
        Cow::Borrowed("doubt")
    }

    fn encode(doubt: &Doubt) -> Vec<u8> {
        [doubt.after.0, doubt.lead_us].map(i64::to_le_bytes).concat()
    }

    fn decode(bytes: &[u8]) -> Option<Doubt> {
        let [after, lead_us] = *bytes.as_chunks().0 else { return None };
        Some(Doubt {
            after: Micros(i64::from_le_bytes(after)),
            lead_us: i64::from_le_bytes(lead_us),
        })
    }
}

/// The steps of adopted clocks, oldest first. They stay encoded, because every conversion of a
/// timestamp reads them.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Steps<'a>(Cow<'a, [[[u8; 8]; 3]]>);

impl Steps<'_> {
    pub(crate) fn iter(&self) -> impl DoubleEndedIterator<Item = Step> {
        self.0.iter().map(|fields| {
            let [after, until, by_us] = fields.map(i64::from_le_bytes);
            Step { after: Micros(after), until: Micros(until), by_us }
        })
    }

    /// These steps, and a newer one.
    pub(crate) fn with(self, step: Step) -> Steps<'static> {
        let mut steps = self.0.into_owned();
        steps.push([step.after.0, step.until.0, step.by_us].map(i64::to_le_bytes));
        steps.drain(..steps.len().saturating_sub(STEPS_MAX));
        Steps(steps.into())
    }
}

/// One row, `steps`, with the fields of each [`Step`] as `i64`. It uses no key version.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ClockStepTable;

impl InternalTable for ClockStepTable {
    const NAMESPACE: &'static str = CLOCK_NAMESPACE;
    type Key<'a> = ();
    type Value<'a> = Steps<'a>;

    fn encode_key((): ()) -> Cow<'static, str> {
        Cow::Borrowed("steps")
    }

    fn encode(steps: &Steps<'_>) -> Vec<u8> {
        steps.0.as_flattened().as_flattened().to_vec()
    }

    fn decode(bytes: &[u8]) -> Option<Steps<'_>> {
        Some(Steps(bytes.as_chunks().0.as_chunks().0.into()))
    }
}

//! Methods of `Machine` in earlier releases that have been superseded. They still work, and nothing else in the workspace uses them.
#![expect(deprecated, reason = "this module implements the deprecated items")]

use queen_cycle::Input;
use queen_record::ids::Micros;

use super::{Begun, Machine, MachineError, Round};

/// [`Machine::round`], [`Machine::try_begin`] and [`Machine::try_end`] return the message, as released.
impl From<MachineError> for String {
    fn from(error: MachineError) -> Self {
        error.to_string()
    }
}

impl Machine {
    /// One round over everything in `inputs`.
    ///
    /// # Errors
    /// As [`Machine::round_of`].
    #[deprecated(note = "use `round_of`")]
    pub fn round(
        &mut self,
        now: Micros,
        entropy: &mut dyn FnMut() -> u64,
        inputs: &mut Vec<Input>,
    ) -> Result<Round, String> {
        Ok(self.round_of(now, entropy, inputs)?)
    }

    /// A round that never blocks.
    ///
    /// # Errors
    /// As [`Machine::round_of`].
    #[deprecated(note = "use `try_round_of`")]
    pub fn try_round(
        &mut self,
        now: Micros,
        entropy: &mut dyn FnMut() -> u64,
        inputs: &mut Vec<Input>,
    ) -> Result<Round, MachineError> {
        self.try_round_of(now, entropy, inputs)
    }

    /// Begins a round, for whoever must not block; [`Machine::try_end`] ends it. When somebody else must end first it plans
    /// nothing and leaves `inputs` as they are: then it is to be begun again.
    ///
    /// # Errors
    /// As [`Machine::round`].
    #[deprecated(note = "use `try_round_of`")]
    pub fn try_begin(
        &mut self,
        now: Micros,
        entropy: &mut dyn FnMut() -> u64,
        inputs: &mut Vec<Input>,
    ) -> Result<Begun, String> {
        Ok(self.try_begin_of(now, entropy, inputs)?)
    }

    /// Ends a round, or hands it back while the fate of what it proposed is open: then it is to be called again, once the
    /// replicator has woken the core.
    ///
    /// # Errors
    /// As [`Machine::round`].
    #[deprecated(note = "use `try_round_of`")]
    pub fn try_end(&mut self, mut begun: Begun) -> Result<Result<Round, Begun>, String> {
        if begun.has_proposed {
            let mut steps = std::mem::take(&mut self.steps);
            let is_over = self.replicator.try_commit(&mut steps).map_err(MachineError::Log)?;
            self.take_steps(&mut steps, &mut begun.round)?;
            self.steps = steps;
            if !is_over {
                return Ok(Err(begun));
            }
        }
        Ok(Ok(self.end(begun)))
    }
}

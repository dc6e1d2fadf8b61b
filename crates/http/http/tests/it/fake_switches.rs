//! The scripted broker's switches: they stand as they were turned last.

use std::sync::Mutex;
use std::time::Duration;

use queen_api::CallError;
use queen_api::subjects::Switches;
use queen_model::{Flag, Flags};

use crate::fake::Fake;

/// How they stand, and each call that turned some.
#[derive(Default)]
pub(crate) struct FakeSwitches {
    pub(crate) flags: Mutex<Flags>,
    pub(crate) calls: Mutex<Vec<Vec<(Flag, bool)>>>,
}

#[queen_api::async_trait]
impl Switches for Fake {
    async fn set_flags(&self, set: Vec<(Flag, bool)>, _: Duration) -> Result<Flags, CallError> {
        let mut flags = self.switches.flags.lock().unwrap();
        for (flag, is_on) in &set {
            flags.set(*flag, *is_on);
        }
        self.switches.calls.lock().unwrap().push(set);
        Ok(*flags)
    }

    fn flags(&self) -> Flags {
        *self.switches.flags.lock().unwrap()
    }
}

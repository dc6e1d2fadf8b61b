//! The switches of the front door.

use std::time::Duration;

use queen_api::CallError;
use queen_api::subjects::Switches;
use queen_cycle::{Command, FlagsCommand};
use queen_model::{Flag, Flags};

use crate::service::Broker;

#[queen_api::async_trait]
impl Switches for Broker {
    async fn set_flags(
        &self,
        set: Vec<(Flag, bool)>,
        deadline: Duration,
    ) -> Result<Flags, CallError> {
        self.shared
            .service
            .call(deadline, |reply| Command::Flags(FlagsCommand { set, reply }))
            .await
    }

    fn flags(&self) -> Flags {
        self.shared.data.state.read().flags()
    }
}

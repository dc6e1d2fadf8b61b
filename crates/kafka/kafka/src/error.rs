//! Kafka's error codes for the broker's errors, and the reasons to close a connection.

pub(crate) use kafka_protocol::ResponseError as Code;
use queen_api::CallError;
use queen_model::Refusal;

/// Why a connection ends.
#[derive(Debug)]
pub(crate) enum Closed {
    /// The client left, or is expected to reconnect.
    Normally,
    /// Logged and counted.
    Rejected(String),
}

impl Closed {
    pub(crate) fn because(reason: impl std::fmt::Display) -> Self {
        Self::Rejected(reason.to_string())
    }
}

/// What a cap or a quota has to do with a failure.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Cause {
    /// Nothing.
    Other,
    /// It has refused the write.
    Cap,
    /// It has refused this batch or an earlier one, and a hold keeps them in order (K2).
    Hold,
}

/// An error code, as a partition's leader returns it, and its message.
#[derive(Clone, Debug)]
pub(crate) struct Failure {
    pub(crate) code: Code,
    pub(crate) message: Option<String>,
    pub(crate) cause: Cause,
}

impl Failure {
    pub(crate) fn new(code: Code, message: impl std::fmt::Display) -> Self {
        Self { code, message: Some(message.to_string()), cause: Cause::Other }
    }

    /// The refusal by a cap or a quota. Clients retry it, like a full disk.
    pub(crate) fn of_cap(message: impl std::fmt::Display) -> Self {
        Self { cause: Cause::Cap, ..Self::new(Code::KafkaStorageError, message) }
    }

    /// The code from a group or transaction coordinator.
    pub(crate) fn of_coordinator(&self) -> Code {
        match self.code {
            Code::NotLeaderOrFollower => Code::NotCoordinator,
            Code::RequestTimedOut | Code::KafkaStorageError => Code::CoordinatorNotAvailable,
            code => code,
        }
    }

    /// The code from the controller.
    pub(crate) fn of_controller(&self) -> Code {
        if self.code == Code::NotLeaderOrFollower { Code::NotController } else { self.code }
    }
}

impl From<Code> for Failure {
    fn from(code: Code) -> Self {
        Self { code, message: None, cause: Cause::Other }
    }
}

impl From<CallError> for Failure {
    fn from(error: CallError) -> Self {
        let code = match &error {
            _ if error.is_memory_pressure() => Code::RequestTimedOut,
            // Like a cap, it concerns only some topics of a request.
            CallError::NotServing(reason) if error.cannot_encrypt() => {
                return Self::of_cap(reason);
            }
            CallError::NoLeader | CallError::LeadLost | CallError::NotServing(_) => {
                Code::NotLeaderOrFollower
            }
            CallError::Timeout(_)
            | CallError::Overloaded { .. }
            | CallError::Forgotten
            | CallError::UnderWay
            | CallError::BackupRunning => Code::RequestTimedOut,
            CallError::StorageFull | CallError::NoRoom(_) | CallError::Internal(_) => {
                Code::KafkaStorageError
            }
            CallError::Refused(refusal) if refusal.kind().is_cap() => return Self::of_cap(refusal),
            CallError::Refused(Refusal::TooLarge { .. }) => Code::MessageTooLarge,
            CallError::Refused(_) | CallError::Disabled(_) => Code::InvalidRequest,
        };
        Self::new(code, error)
    }
}

/// The `error_code` field for a result.
pub(crate) fn number<T>(result: &Result<T, Code>) -> i16 {
    result.as_ref().err().map_or(0, Code::code)
}

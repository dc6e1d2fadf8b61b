//! Several operations that reach the core thread in one step, and so share an entry and a sync.
//!
//! See [`crate::subjects::Messages::submit`].

use std::pin::Pin;

use crate::{AckAnswer, Acks, CallError, PopAnswer, PopRequest, Transaction, TransactionAnswer};

/// A write, a pop, or a write with the pop that follows it.
pub struct Operation<'a> {
    /// The write.
    pub write: Option<Write<'a>>,
    /// The pop. It is left out if the write is refused before it reaches the core thread.
    pub pop: Option<PopRequest>,
}

/// A write that can be submitted with others.
pub enum Write<'a> {
    /// As [`crate::subjects::Messages::ack`].
    Ack(Acks),
    /// As [`crate::subjects::Messages::transaction`].
    Transaction(Box<Transaction<'a>>),
}

/// The result of a [`Write`] of the same name.
#[derive(Debug)]
pub enum Written {
    /// One result for each item.
    Ack(Vec<AckAnswer>),
    /// How the transaction has ended.
    Transaction(TransactionAnswer),
}

/// An outcome that is still to come. The work goes on whether or not this is awaited.
pub type Pending<'a, T, E = CallError> = Pin<Box<dyn Future<Output = Result<T, E>> + Send + 'a>>;

/// The outcomes of one [`Operation`].
pub struct Submitted<'a, E = CallError> {
    /// `None` if the operation has no write.
    pub write: Option<Pending<'a, Written, E>>,
    /// `None` if the operation has no pop, or if that was left out. Dropping it gives back
    /// whatever the pop has leased.
    pub pop: Option<Pending<'a, PopAnswer, E>>,
}

impl<'a, E: Send + 'a> Submitted<'a, E> {
    /// The outcomes of an operation whose write is refused.
    pub fn refused(error: E) -> Self {
        Self { write: Some(Box::pin(std::future::ready(Err(error)))), pop: None }
    }
}

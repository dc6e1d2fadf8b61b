//! A lease that is given back unless the server confirms that its response was sent.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use crate::error::Answer;

/// Gives a lease back when it is dropped, unless it was confirmed.
pub struct Receipt {
    undo: Arc<Undo<dyn Fn() + Send + Sync>>,
    is_armed: bool,
}

struct Undo<F: ?Sized> {
    is_done: AtomicBool,
    /// The number of records that `run` holds.
    weight: usize,
    run: F,
}

impl Receipt {
    /// `give_back` runs at most once, and must not block. `weight` is the number of records that it holds.
    pub fn new(weight: usize, give_back: impl Fn() + Send + Sync + 'static) -> Self {
        let undo = Arc::new(Undo { is_done: AtomicBool::new(false), weight, run: give_back });
        Self { undo, is_armed: true }
    }

    /// One receipt in place of several; `None` without any.
    pub fn of_all(receipts: impl Iterator<Item = Self>) -> Option<Self> {
        let disarm = |mut receipt: Self| {
            receipt.is_armed = false;
            receipt
        };
        let all: Vec<Self> = receipts.map(disarm).collect();
        let weight = all.iter().map(Self::weight).sum();
        (!all.is_empty()).then(|| Self::new(weight, move || all.iter().for_each(Self::give_back)))
    }

    /// The client keeps the lease.
    pub fn confirm(mut self) {
        self.is_armed = false;
    }

    /// The number of records that it holds.
    pub fn weight(&self) -> usize {
        self.undo.weight
    }

    /// Gives the lease back now.
    pub fn give_back(&self) {
        if !self.undo.is_done.swap(true, Ordering::Relaxed) {
            (self.undo.run)();
        }
    }
}

impl Clone for Receipt {
    /// The copy does nothing when it is dropped.
    fn clone(&self) -> Self {
        Self { undo: Arc::clone(&self.undo), is_armed: false }
    }
}

impl Drop for Receipt {
    fn drop(&mut self) {
        if self.is_armed {
            self.give_back();
        }
    }
}

/// Ties a receipt to the response that tells the client of its lease.
pub fn attach(mut response: Answer, receipt: Option<Receipt>) -> Answer {
    if let Some(receipt) = receipt {
        response.extensions_mut().insert(receipt);
    }
    response
}

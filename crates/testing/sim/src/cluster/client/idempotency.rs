//! Transactions with an idempotency key, sent twice at once, again until there is a response, and again much later.
//!
//! - K1: a keyed transaction commits once. Each adds 1 to a counter of its own, so every outcome must show 1.
//! - K2: every response equals the first, whichever node leads.
//!
//! The rules hold for as long as a key is kept, which is measured in the time of the entries.

use std::time::Duration;

use queen_broker::api::prelude::*;
use queen_broker::api::{IdempotencyKey, KvResult, Pushes, Transaction, TransactionAnswer};
use queen_record::ids::{Micros, Tenant};
use tokio::time::sleep;

use super::calls::new_request;
use super::{CALL_MAX, Client};
use crate::calls::message;
use crate::client::keys;

const QUEUE: &str = "keyed";
const LANE: &str = "lane";
/// Transactions of one client. After that it only repeats them.
const TRANSACTIONS: usize = 40;

struct Keyed {
    key: IdempotencyKey,
    /// The transactionId of its message, and the name of its counter.
    name: String,
    /// It cannot have committed before this time.
    began: Micros,
    first: Option<TransactionAnswer>,
}

impl Client {
    /// Sends new and old transactions until the run ends.
    pub(crate) async fn resend(mut self) {
        let mut all: Vec<Keyed> = Vec::new();
        while !self.world.is_over() {
            sleep(Duration::from_millis(50 + self.rng.below(400))).await;
            let is_answered = all.last().is_none_or(|last| last.first.is_some());
            if is_answered && all.len() < TRANSACTIONS && self.rng.below(2) == 0 {
                all.extend(self.new_keyed());
            }
            let at = match all.last() {
                Some(last) if last.first.is_none() => all.len() - 1,
                Some(_) => usize::try_from(self.rng.below(all.len() as u64)).unwrap_or(0),
                None => continue,
            };
            let Some(keyed) = all.get_mut(at) else { continue };
            let (one, other) = tokio::join!(self.send_keyed(keyed), self.send_keyed(keyed));
            for outcome in one.into_iter().chain(other) {
                self.check_keyed(keyed, outcome);
            }
        }
    }

    /// `None` until there is a leader and the cluster version allows keys.
    fn new_keyed(&mut self) -> Option<Keyed> {
        let leader = self.world.leader()?;
        let state = leader.state.read();
        self.made += 1;
        let id = self.repeated().id.0;
        Some(Keyed {
            key: IdempotencyKey::new([7; 16], id, id),
            name: format!("keyed {} of {}", self.made, self.number),
            began: state.last_now(),
            first: None,
        })
    }

    /// The outcome, unless there is no response or the key may have expired.
    async fn send_keyed(&self, keyed: &Keyed) -> Option<TransactionAnswer> {
        let name = &keyed.name;
        self.judge().push_begins(&(QUEUE.to_owned(), LANE.to_owned()), name, &[1]);
        let node = self.leader().await?;
        let messages = [message(QUEUE, LANE, name, &[1])];
        let mut request =
            Transaction::new(Tenant::DEFAULT, Pushes::Items(&messages), new_request(&node));
        request.kv.push(keys::incr(name));
        request.idempotency_key = Some(keyed.key);
        let outcome = self
            .wait(&node, "a keyed transaction", node.api.transaction(request, CALL_MAX))
            .await?;
        let now = node.state.read().last_now();
        (now < keyed.began.plus_seconds(IdempotencyKey::WINDOW_SECONDS)).then_some(outcome)
    }

    fn check_keyed(&self, keyed: &mut Keyed, outcome: TransactionAnswer) {
        let name = &keyed.name;
        match (&keyed.first, &outcome) {
            (Some(first), _) if *first == outcome => {
                self.judge().count("keyed transactions repeated");
            }
            (Some(first), _) => {
                self.judge().violated(format!("K2 {name} gave {first:?}, and then {outcome:?}"));
            }
            (None, TransactionAnswer::Committed { pushes, kv, .. }) if matches!(kv.first(), Some(KvResult::Judged { value: Some(value), .. }) if **value == *b"1") =>
            {
                for answer in pushes {
                    self.note_push(&(QUEUE.to_owned(), LANE.to_owned()), name, answer);
                }
                keyed.first = Some(outcome);
            }
            (None, _) => self.judge().violated(format!("K1 {name} gave {outcome:?}")),
        }
    }
}

//! Keys: written, added to and removed, one at a time, so that every value and version is known.

use bytes::Bytes;
use queen_broker::api::{Expiry, KvAction, KvOp, KvOutcome, KvResult, Number};
use queen_broker::cycle::{Command, KvCommand};
use queen_record::ids::Tenant;
use tokio::sync::oneshot::channel;

use super::{Client, Waiting};
use crate::history::{NAMESPACE, What};
use crate::node::SimNode;

/// The key that expires while the run goes on: the digests alone tell of it.
const BRIEF: &str = "brief";

/// The write of a key that expires in a second.
pub fn brief() -> KvOp {
    let (key, expires, expect) = (BRIEF.to_owned(), Expiry::After(1), None);
    op(KvAction::Put { key, value: Bytes::from_static(b"0"), expires, expect })
}

/// The write of a key.
pub fn put(key: &str, value: &str) -> KvOp {
    let value = Bytes::copy_from_slice(value.as_bytes());
    let (key, expires, expect) = (key.to_owned(), Expiry::Never, None);
    op(KvAction::Put { key, value, expires, expect })
}

/// One more on a key.
pub fn incr(key: &str) -> KvOp {
    let (key, expires) = (key.to_owned(), Expiry::After(86_400));
    let delta = Number::parse("1").unwrap_or_default();
    op(KvAction::Incr { key, delta, min: None, max: None, expires })
}

/// The end of a key.
pub fn remove(key: &str) -> KvOp {
    op(KvAction::Delete { key: key.to_owned(), expect: None })
}

/// A look at a key.
pub fn get(key: &str) -> KvOp {
    op(KvAction::Get { key: key.to_owned() })
}

/// The permit of a lock for so many seconds, where the key has this version, or does not exist when that is 0.
pub fn hold(key: &str, seconds: i64, expect: u64) -> KvOp {
    let (value, expires) = (Bytes::from_static(b"{}"), Expiry::After(seconds));
    op(KvAction::Put { key: key.to_owned(), value, expires, expect: Some(expect) })
}

/// The condition that a permit is still held.
pub fn guard(key: &str, token: u64) -> KvOp {
    op(KvAction::Check { key: key.to_owned(), expect: token })
}

/// The end of a permit.
pub fn release(key: &str, token: u64) -> KvOp {
    op(KvAction::Delete { key: key.to_owned(), expect: Some(token) })
}

fn op(action: KvAction) -> KvOp {
    KvOp { namespace: NAMESPACE.to_owned(), action, is_required: true }
}

impl Client {
    /// Sends operations on keys; each must be done.
    pub fn keys(&mut self, node: &mut SimNode, ops: Vec<KvOp>) {
        end_keys(node, &ops);
        let (reply, answer) = channel();
        let names = ops.iter().map(|op| op.key().to_owned()).collect();
        node.send(Command::Kv(KvCommand { tenant: Tenant::DEFAULT, ops, request: None, reply }));
        self.waiting.push(Waiting::Keys(names, answer));
    }
}

/// What was known of these keys holds no longer.
pub(super) fn end_keys(node: &mut SimNode, ops: &[KvOp]) {
    let applied = node.applied();
    let is_one =
        |what: &What| matches!(what, What::Key(key, _) if ops.iter().any(|op| op.key() == key));
    node.history.end(applied, is_one);
}

/// Notes what became of the keys of a call.
pub(super) fn kept(node: &mut SimNode, names: &[String], outcome: KvOutcome) -> Result<(), String> {
    match outcome {
        KvOutcome::Done(results) => done(node, names, &results),
        KvOutcome::Refused(refused) => {
            Err(format!("an operation on a key is refused: {refused:?}"))
        }
    }
}

/// Notes what became of keys.
pub(super) fn done(
    node: &mut SimNode,
    names: &[String],
    results: &[KvResult],
) -> Result<(), String> {
    if names.len() != results.len() {
        return Err(format!("{} results of {} operations", results.len(), names.len()));
    }
    for (name, result) in names.iter().zip(results).filter(|(name, _)| *name != BRIEF) {
        let KvResult::Judged { done: Ok(()), value, version } = result else {
            return Err(format!("the operation on key {name} came to {result:?}"));
        };
        // A removal answers what it removed.
        let stands = node.with_state(|state| {
            let row = state.kv(Tenant::DEFAULT, NAMESPACE, name);
            row.is_some_and(|row| row.version() == *version)
        });
        let stands = value.clone().filter(|_| stands);
        let applied = node.applied();
        node.history.add(applied, What::Key(name.clone(), stands.map(|value| (value, *version))));
    }
    Ok(())
}

//! Compares the members' encryption keys. Absent members have findings of their own.

use crate::members::{Member, Members};
use crate::report::Severity::{Critical, Warning};
use crate::{Observed, Report, queues};

pub(crate) fn check(observed: &Observed, members: &Members, report: &mut Report) {
    if let Some(nodes) = members.that(|it| !it.has("QUEEN_ENCRYPTION_KEY"))
        && let Some(queue) = queues::first_encrypted(observed)
    {
        let problem = format!("queue {queue} is encrypted, so its writes get 503 on {nodes}");
        report
            .add(Critical, "encryption-key", problem)
            .fix("give every member the same QUEEN_ENCRYPTION_KEY (docs/encryption.md)");
    }
    if let Some(values) = members.differences(|it| it.encryption_key_fingerprint.as_ref()) {
        let problem = format!(
            "the encryption keys differ, so writes to encrypted queues get 503; their \
             fingerprints are {values}"
        );
        report
            .add(Critical, "encryption-key", problem)
            .fix("keep a copy of every key, and follow docs/encryption.md#keys-in-a-cluster");
    }
    let is_older =
        |it: &Member| it.has("QUEEN_ENCRYPTION_KEY") && it.encryption_key_fingerprint.is_none();
    if let Some(nodes) = members.that(is_older).filter(|_| members.reporting().count() > 1) {
        report
            .add(Warning, "encryption-key", format!("cannot compare the encryption key of {nodes}"))
            .fix("upgrade to 0.6.0 or later, or compare the members' ENCRYPTION files");
    }
}

//! Compares the members' encryption keys. Absent and keyless members have findings of their own.

use crate::Report;
use crate::members::{Member, Members};
use crate::report::Severity::{Critical, Warning};

pub(crate) fn check(members: &Members, report: &mut Report) {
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

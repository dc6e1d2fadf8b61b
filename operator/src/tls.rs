//! TLS of a cluster: the stages between plaintext and TLS, and the pod settings of each.
//!
//! Nodes of neighboring stages can talk to each other, so the template is never more than one stage from any pod. The stage is
//! read from the pods and the stateful set, and the operator keeps no other record of it.

use std::collections::BTreeMap;

use k8s_openapi::api::core::v1::PodSpec;
use serde_json::{Value, json};

use crate::crd::TlsSpec;

/// The pod annotation with the stage.
pub(crate) const STAGE: &str = "queenmq.com/tls";
pub(crate) const CA: &str = "ca.crt";
/// The keys of the Secret, as cert-manager writes them.
pub(crate) const KEYS: [&str; 3] = ["tls.crt", "tls.key", CA];

const VOLUME: &str = "tls";
const MOUNT_PATH: &str = "/etc/queen/tls";
/// The values of `QUEEN_RAFT_TLS`, by stage.
const MODES: [&str; 4] = ["off", "accept", "prefer", "require"];
const PREFER: usize = 2;
const REQUIRE: usize = 3;

/// The TLS of one pod or template. The default is none.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Tls {
    /// An index into [`MODES`].
    stage: usize,
    /// Empty at stage 0.
    pub(crate) secret: String,
}

/// Whether a variable in `spec.env` would contradict the operator's, or lock out the probes.
pub(crate) fn is_reserved(name: &str) -> bool {
    name.starts_with("QUEEN_RAFT_TLS")
        || name.starts_with("QUEEN_TLS_") && name != "QUEEN_TLS_RELOAD_INTERVAL_MS"
}

impl Tls {
    pub(crate) fn of(
        annotations: Option<&BTreeMap<String, String>>,
        pod: Option<&PodSpec>,
    ) -> Self {
        let found = || {
            let stage = MODES.iter().position(|mode| {
                Some(*mode) == annotations.and_then(|all| all.get(STAGE)).map(|it| &**it)
            })?;
            let volume = pod?.volumes.as_ref()?.iter().find(|volume| volume.name == VOLUME)?;
            Some(Self { stage, secret: volume.secret.as_ref()?.secret_name.clone()? })
        };
        found().unwrap_or_default()
    }

    /// The TLS of the next template: as close to `wanted` as the `existing` pods and template allow.
    pub(crate) fn next(wanted: Option<&TlsSpec>, existing: &[Self]) -> Self {
        let target = if wanted.is_some() { REQUIRE } else { 0 };
        let stages = || existing.iter().map(|tls| tls.stage);
        let lowest = stages().max().map_or(0, |stage| stage.saturating_sub(1));
        let highest = stages().min().map_or(REQUIRE, |stage| stage + 1);
        let stage = target.max(lowest).min(highest);
        // On the way back to plaintext, the spec no longer names the Secret.
        let in_use = || existing.iter().find(|tls| tls.is_on()).map(|tls| &tls.secret);
        match wanted.map(|spec| &spec.secret_name).or_else(in_use) {
            Some(secret) if stage > 0 => Self { stage, secret: secret.clone() },
            _ => Self::default(),
        }
    }

    pub(crate) fn is_on(&self) -> bool {
        self.stage > 0
    }

    /// Whether the kubelet, Prometheus and the operator use HTTPS.
    pub(crate) fn is_https(&self) -> bool {
        self.stage >= PREFER
    }

    pub(crate) fn mode(&self) -> &'static str {
        MODES.get(self.stage).unwrap_or(&"off")
    }

    pub(crate) fn env(&self, allows_plaintext: bool) -> Vec<Value> {
        if !self.is_on() {
            return Vec::new();
        }
        let [certificate, key, ca] = KEYS.map(|key| format!("{MOUNT_PATH}/{key}"));
        let variables = [
            ("QUEEN_TLS_CERT_FILE", certificate),
            ("QUEEN_TLS_KEY_FILE", key),
            ("QUEEN_TLS_ALLOW_PLAINTEXT", (allows_plaintext || self.stage < REQUIRE).to_string()),
            ("QUEEN_RAFT_TLS_CA_FILE", ca),
            ("QUEEN_RAFT_TLS", self.mode().to_owned()),
        ];
        variables.map(|(name, value)| json!({"name": name, "value": value})).into()
    }

    /// The key is readable by the pod's `fsGroup`.
    pub(crate) fn volume(&self) -> Option<Value> {
        let secret = json!({"secretName": self.secret, "defaultMode": 0o440});
        self.is_on().then(|| json!({"name": VOLUME, "secret": secret}))
    }

    /// The whole Secret is mounted, because the kubelet does not update a `subPath`.
    pub(crate) fn mount(&self) -> Option<Value> {
        self.is_on().then(|| json!({"name": VOLUME, "mountPath": MOUNT_PATH, "readOnly": true}))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_template_is_at_most_one_stage_from_every_pod() {
        let spec = TlsSpec { secret_name: "new".into(), allow_plaintext: false };
        let tls = |stage: usize, secret: &str| Tls { stage, secret: secret.repeat(stage.min(1)) };
        for (stages, enabling, disabling) in [
            (&[][..], 3, 0),
            (&[0, 0], 1, 0),
            (&[0, 1], 1, 0),
            (&[1, 1], 2, 0),
            (&[1, 2], 2, 1),
            (&[2, 2], 3, 1),
            (&[2, 3], 3, 2),
            (&[3, 3], 3, 2),
        ] {
            let existing: Vec<Tls> = stages.iter().map(|stage| tls(*stage, "old")).collect();
            assert_eq!(Tls::next(Some(&spec), &existing), tls(enabling, "new"), "{stages:?}");
            assert_eq!(Tls::next(None, &existing), tls(disabling, "old"), "{stages:?}");
        }
    }
}

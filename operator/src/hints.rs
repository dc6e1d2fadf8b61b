//! Says why a pod does not start or stop, where waiting alone may never help.

use k8s_openapi::api::core::v1::Pod;
use k8s_openapi::jiff::Timestamp;
use kube::ResourceExt;

/// Seconds after the grace period within which a working kubelet has killed a pod.
const KILL_SECONDS: i64 = 10;
/// Reasons for which a container waits in every normal start.
const STARTING: [&str; 2] = ["ContainerCreating", "PodInitializing"];

pub(crate) fn of(pod: &Pod, now: Timestamp) -> Option<String> {
    let name = pod.name_any();
    // The deletion timestamp is the end of the grace period.
    if let Some(deadline) = &pod.metadata.deletion_timestamp {
        let host = pod.spec.as_ref()?.node_name.as_ref()?;
        let namespace = pod.namespace().unwrap_or_default();
        return (now.duration_since(deadline.0).as_secs() >= KILL_SECONDS).then(|| {
            format!(
                "{name} has not stopped after its grace period. If its host {host} is powered off or gone, run: kubectl -n \
                 {namespace} delete pod {name} --force"
            )
        });
    }
    let status = pod.status.as_ref()?;
    let mut conditions = status.conditions.iter().flatten();
    if let Some(failed) = conditions.find(|it| it.type_ == "PodScheduled" && it.status == "False") {
        let reason = failed.message.as_ref().or(failed.reason.as_ref())?;
        return Some(format!("{name} cannot be scheduled: {reason}"));
    }
    let containers = status.container_statuses.iter().flatten();
    let mut reasons =
        containers.filter_map(|it| it.state.as_ref()?.waiting.as_ref()?.reason.as_deref());
    let reason = reasons.find(|reason| !STARTING.contains(reason))?;
    Some(format!("{name} cannot start: {reason}"))
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, from_value, json};

    use super::*;

    fn hint(deleted: Option<&str>, status: &Value) -> Option<String> {
        let metadata = json!({"name": "p", "namespace": "n", "deletionTimestamp": deleted});
        let pod = json!({"metadata": metadata, "spec": {"nodeName": "h", "containers": []}, "status": status});
        of(&from_value(pod).unwrap(), "2026-01-01T00:01:00Z".parse().unwrap())
    }

    #[test]
    fn a_pod_that_outlasts_its_grace_period_names_its_host() {
        assert_eq!(hint(Some("2026-01-01T00:00:55Z"), &json!({})), None);
        let text = hint(Some("2026-01-01T00:00:00Z"), &json!({})).unwrap();
        assert!(
            text.ends_with("host h is powered off or gone, run: kubectl -n n delete pod p --force")
        );
    }

    #[test]
    fn a_pod_that_cannot_start_gives_the_reason() {
        let pending = json!({"conditions": [{"type": "PodScheduled", "status": "False", "message": "no room"}]});
        assert_eq!(hint(None, &pending).unwrap(), "p cannot be scheduled: no room");
        let waiting =
            |reason| json!({"containerStatuses": [{"state": {"waiting": {"reason": reason}}}]});
        assert_eq!(hint(None, &waiting("ContainerCreating")), None);
        assert_eq!(hint(None, &waiting("ErrImagePull")).unwrap(), "p cannot start: ErrImagePull");
    }
}

//! Finds what the nodes would refuse, before any pod gets the settings or the release.

use std::collections::BTreeMap;

use k8s_openapi::api::core::v1::Secret;
use kube::Client;
use queen_config::{Environment, Settings, access, start};
use serde_json::{Value, json};

use crate::crd::{QueenCluster, Variable};

/// Stands for a value that only the pod can read.
const UNKNOWN: &str = "a value that the operator cannot read";

/// Why the nodes would not start with `spec.env`.
pub(crate) async fn of_settings(
    client: &Client,
    cluster: &QueenCluster,
) -> kube::Result<Option<String>> {
    let mut variables = BTreeMap::new();
    for variable in &cluster.spec.env {
        variables.insert(variable.name.clone(), value_of(client, cluster, variable).await?);
    }
    Ok(check(variables).err().map(|error| format!("spec.env: {error:#}")))
}

/// `None` if only the pod can read it.
async fn value_of(
    client: &Client,
    cluster: &QueenCluster,
    variable: &Variable,
) -> kube::Result<Option<String>> {
    let variable = json!(variable);
    let text = |pointer| variable.pointer(pointer).and_then(Value::as_str);
    let reference = text("/valueFrom/secretKeyRef/name").zip(text("/valueFrom/secretKeyRef/key"));
    if let Some((name, key)) = reference {
        let data = cluster.api::<Secret>(client).get_opt(name).await?.and_then(|it| it.data);
        let value = data.and_then(|mut data| data.remove(key)).unwrap_or_default();
        return Ok(Some(String::from_utf8_lossy(&value.0).into_owned()));
    }
    let is_literal = variable.get("valueFrom").is_none_or(Value::is_null);
    let literal = text("/value").unwrap_or_default();
    Ok((is_literal && !literal.contains("$(")).then(|| literal.to_owned()))
}

/// A value that cannot be read is taken for one that the nodes accept.
fn check(variables: BTreeMap<String, Option<String>>) -> anyhow::Result<()> {
    let known = variables.into_iter().filter_map(|(name, value)| {
        // The files of secrets exist only in the pod.
        if let Some(secret) = queen_config::secret_of_file(&name) {
            return Some((secret.to_owned(), UNKNOWN.to_owned()));
        }
        let accepted = match &*name {
            "JWT_ENABLED" => Some("false"),
            "JWT_AUDIENCE" => Some("*"),
            "QUEEN_BIND_ADDR" => Some("0.0.0.0"),
            _ => None,
        };
        Some((name, value.or(accepted.map(str::to_owned))?))
    });
    let environment = Environment::new(known)?;
    let settings = Settings::parse(&environment)?;
    start::check_values(&settings, &environment)?;
    anyhow::ensure!(
        !access::is_closed(&settings, &environment),
        "nothing says whom the cluster serves: {}",
        access::REMEDY
    );
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn refusal(variables: &[(&str, Option<&str>)]) -> Option<String> {
        let owned = variables.iter().map(|(name, it)| ((*name).into(), it.map(str::to_owned)));
        check(owned.collect()).err().map(|error| error.to_string())
    }

    #[test]
    fn what_a_node_would_refuse_is_found_in_the_spec() {
        let (on, off) = (("JWT_ENABLED", Some("true")), ("JWT_ENABLED", Some("false")));
        let provider = ("JWT_ISSUER", Some("https://a.test"));
        for (variables, cause) in [
            (&[][..], "whom the cluster serves"),
            (&[("JWT_SECRET_FILE", Some("/secret"))], "JWT_ENABLED is not set"),
            (&[on, ("JWT_SECRET", Some("secret"))], "32 bytes"),
            (&[on, provider], "JWT_AUDIENCE"),
            (&[off, ("QUEEN_RAFT_TRACE_RETENTION_S", Some("0"))], "would delete data"),
        ] {
            assert!(refusal(variables).unwrap().contains(cause), "{cause}");
        }
        for variables in
            [&[off][..], &[("JWT_ENABLED", None)], &[on, provider, ("JWT_AUDIENCE", None)]]
        {
            assert_eq!(refusal(variables), None);
        }
    }
}

//! Evaluates the network policies of the manifest and of the operator for every pod that we ship.

use std::fs;
use std::path::Path;

use serde_json::{Value, json};

use super::tests::of;
use crate::crd::example;

const NAMESPACE: &str = "queen";
const OPERATOR_NAMESPACE: &str = "queen-system";

/// A namespace, and the labels of a pod in it.
type Pod = (&'static str, Value);

fn read(path: &str) -> String {
    fs::read_to_string(Path::new(env!("CARGO_MANIFEST_DIR")).join("..").join(path)).unwrap()
}

fn objects(path: &str) -> Vec<Value> {
    read(path).split("\n---\n").map(|text| serde_saphyr::from_str(text).unwrap()).collect()
}

fn labels_of_pods(object: &Value) -> Option<Value> {
    let template = object.pointer("/spec/template");
    let template = template.or_else(|| object.pointer("/spec/jobTemplate/spec/template"))?;
    Some(template["metadata"]["labels"].clone())
}

/// The pods of all manifests, apart from the nodes and the operator.
fn clients() -> Vec<Pod> {
    let deploy = Path::new(env!("CARGO_MANIFEST_DIR")).join("../deploy");
    let files =
        ["kubernetes", "keda"].into_iter().flat_map(|dir| fs::read_dir(deploy.join(dir)).unwrap());
    let files = files
        .map(|entry| entry.unwrap().path())
        .filter(|path| path.extension().is_some_and(|it| it == "yaml"));
    let all = files.flat_map(|path| objects(path.to_str().unwrap()));
    let others = all.filter(|object| object["kind"] != "StatefulSet");
    others.filter_map(|object| Some((NAMESPACE, labels_of_pods(&object)?))).collect()
}

fn selects(selector: &Value, labels: &Value) -> bool {
    selector["matchLabels"].as_object().unwrap().iter().all(|(name, value)| labels[name] == *value)
}

/// Whether a pod can reach the HTTP port.
fn admits(policy: &Value, (namespace, labels): &Pod) -> bool {
    let is_source = |peer: &Value| {
        let named = json!({"kubernetes.io/metadata.name": namespace});
        peer.get("namespaceSelector").map_or(*namespace == NAMESPACE, |it| selects(it, &named))
            && peer.get("podSelector").is_none_or(|it| selects(it, labels))
    };
    policy["spec"]["ingress"].as_array().unwrap().iter().any(|rule| {
        rule["ports"].as_array().unwrap().iter().any(|it| it["port"] == 6632)
            && rule["from"].as_array().unwrap().iter().any(is_source)
    })
}

/// The policy of the manifest and that of the operator, with a list of clients if one is given.
fn policies(clients: Option<&Value>) -> [Value; 2] {
    let mut all = objects("deploy/kubernetes/queen.yaml").into_iter();
    let (mut shipped, mut cluster) =
        (all.find(|it| it["kind"] == "NetworkPolicy").unwrap(), example());
    if let Some(clients) = clients {
        shipped["spec"]["ingress"].as_array_mut().unwrap().last_mut().unwrap()["from"] =
            clients.clone();
        cluster.spec.network_policy = serde_json::from_value(json!({"clients": clients})).unwrap();
    }
    [shipped, of(&cluster).network_policy(OPERATOR_NAMESPACE, false).unwrap()]
}

/// The first YAML block below a heading.
fn example_in(page: &str, heading: &str) -> Value {
    let text = read(page);
    let block = text.split_once(heading).unwrap().1.split("```").nth(1).unwrap();
    serde_saphyr::from_str(block.strip_prefix("yaml").unwrap()).unwrap()
}

#[test]
fn every_shipped_pod_is_admitted_by_default_and_with_the_lists_of_the_manual() {
    let for_keda = example_in("docs/autoscaling.md", "### Network policy");
    let for_shop = example_in("docs/operator.md", "## The network policy");
    let lists = [None, Some(&for_keda), Some(&for_shop["spec"]["networkPolicy"]["clients"])];
    let operator = objects("deploy/operator/install.yaml").iter().find_map(labels_of_pods).unwrap();
    let (clients, keda) = (clients(), ("keda", json!({"app": "keda-operator"})));
    assert!(clients.len() >= 2);
    for list in lists {
        let policies = policies(list);
        assert!(admits(&policies[1], &(OPERATOR_NAMESPACE, operator.clone())));
        for policy in &policies {
            for pod in &clients {
                assert!(admits(policy, pod), "{pod:?} is not admitted by {policy}");
                assert!(!admits(policy, &("other", pod.1.clone())));
            }
            assert_eq!(admits(policy, &keda), list == Some(&for_keda));
        }
    }
}

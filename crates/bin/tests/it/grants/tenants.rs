//! Sends the request of every route in `routes.txt` for one tenant, beside others that use the same
//! names. No response and no effect may cross over.

use serde_json::{Value, json};

use super::routes::{Seeded, rules};
use super::{AUTH, Caller, push};
use crate::program::Program;

const OWN: &str = "7f1c0f6e-2d1b-4c7e-9a53-0b6f3e5d8c21";
const OTHER: &str = "3f1db0e7-4b0a-5e86-af83-de7a7343d452";
const PROXY: [(&str, &str); 2] =
    [("QUEEN_TENANCY_HEADER", "true"), ("QUEEN_KV_TRUSTED_PROXY", "true")];
const CLAIM: (&str, &str) = ("JWT_TENANT_CLAIM", "org");

/// What a tenant has, as far as the time does not change it.
const STATE: [&str; 9] = [
    r#"POST /api/v1/export {"queue":"$","all":true}"#,
    r#"POST /api/v1/resources/kv/list {"namespace":"$"}"#,
    r#"POST /streams/v1/state/get {"query_id":"<query>","partition_id":"<id>"}"#,
    "GET /api/v1/timers/$",
    "GET /api/v1/traces/<id>/t1",
    "GET /api/v1/limits",
    "GET /api/v1/resources/pauses",
    "GET /api/v1/ephemeral/queues/$/depth",
    "GET /api/v1/resources/queues/$/depth?group=$",
];

impl Caller {
    pub(super) fn naming(mut self, tenant: &str) -> Self {
        self.header = format!("{}x-queen-tenant: {tenant}\r\n", self.header);
        self
    }
}

fn of_claim(node: &Program, org: &str) -> Caller {
    Caller::new(node.address(), &json!({"sub": "s", "role": "admin", "org": org}))
}

fn state(caller: &Caller, seeded: &Seeded) -> Vec<Value> {
    let mut lines = Vec::new();
    for request in STATE {
        let (status, body) = caller.send(&seeded.fill(request));
        assert_eq!(status, 200, "{request}: {body}");
        lines.extend(body.lines().map(crate::client::parse));
    }
    let header = lines[0].as_object_mut().unwrap();
    header.retain(|name, _| !matches!(&**name, "id" | "exportedAt"));
    lines
}

/// `own` sends every request. `others` are the tenants that must not notice.
fn check(own: &Caller, others: &[Caller], is_refused: bool) {
    let seeded: Vec<_> = others.iter().map(|it| Seeded::new(it, "mine")).collect();
    for other in others {
        Seeded::new(other, "foreign");
        other.ok(&push(&[("mine", "foreign")]));
    }
    let states = || others.iter().zip(&seeded).map(|(a, b)| state(a, b)).collect::<Vec<_>>();
    let (before, mine) = (states(), (!is_refused).then(|| Seeded::new(own, "mine")));
    // The IDs of the others' partitions, dead letters and queries come first.
    for names in seeded.iter().chain(&mine) {
        for (rule, request) in rules() {
            let request = names.fill(request);
            let (status, body) = own.send(&request);
            assert!(!body.contains("foreign") && !body.contains(OTHER), "{request}: {body:.300}");
            let is_expected = rule == "open" || !is_refused || matches!(status, 400 | 403);
            assert!(is_expected, "{request}: {status} {body:.300}");
        }
    }
    assert_eq!(states(), before);
    if !is_refused {
        assert_eq!(own.send("GET /api/v1/resources/queues/mine").0, 404);
    }
}

#[test]
fn a_proxy_names_the_tenant() {
    let node = Program::fresh(&[&AUTH[..], &PROXY].concat());
    let admin = || Caller::admin(node.address());
    check(&admin().naming(OWN), &[admin(), admin().naming(OTHER)], false);
}

#[test]
fn a_token_names_the_tenant() {
    let node = Program::fresh(&[&AUTH[..], &[CLAIM, ("JWT_SKIP_PATHS", "/health")]].concat());
    check(&of_claim(&node, OWN), &[of_claim(&node, "*"), of_claim(&node, OTHER)], false);
}

#[test]
fn an_operator_names_the_tenant() {
    let node = Program::fresh(&[&AUTH[..], &[CLAIM]].concat());
    let others = [of_claim(&node, "*"), of_claim(&node, OTHER)];
    check(&of_claim(&node, "*").naming(OWN), &others, false);
}

#[test]
fn a_tenant_cannot_name_another() {
    let node = Program::fresh(&[&AUTH[..], &[CLAIM]].concat());
    let others = [of_claim(&node, OWN), of_claim(&node, OTHER)];
    check(&of_claim(&node, OWN).naming(OTHER), &others, true);
}

#[test]
fn a_node_without_tenants_refuses_a_request_that_names_one() {
    let node = Program::fresh(&AUTH);
    check(&Caller::admin(node.address()).naming(OWN), &[Caller::admin(node.address())], true);
}

//! `queen token create`.

use super::{AUTH, Caller, push, start};
use crate::program::Program;
use crate::{queen, text};

fn create(arguments: &[&str], settings: &[(&str, &str)]) -> Result<String, String> {
    let output = queen(&[&["token", "create", "--subject", "d1"], arguments].concat(), settings);
    if output.status.success() {
        return Ok(text(&output.stdout).trim().to_owned());
    }
    assert!(output.stdout.is_empty(), "{output:?}");
    Err(text(&output.stderr))
}

#[test]
fn a_created_token_follows_the_settings_of_the_node() {
    let own = [
        ("JWT_ALGORITHM", "HS512"),
        ("JWT_ISSUER", "us"),
        ("JWT_AUDIENCE", "queen"),
        ("JWT_ROLES_ARRAY_CLAIM", "realm_access.roles"),
        ("JWT_ROLE_ADMIN", "owner"),
        ("JWT_TENANT_CLAIM", "org"),
        ("JWT_REQUIRE_EXP", "true"),
    ];
    let (node, settings) = (start(&own), [&AUTH[..], &own].concat());
    let caller =
        |arguments| Caller::with_token(node.address(), &create(arguments, &settings).unwrap());
    caller(&["--role", "admin"]).ok("GET /api/v1/system/kv-timers");
    let device = caller(&["--grant", "produce queue=q partition={sub}", "--tenant", "acme"]);
    device.ok(&push(&[("q", "d1")]));
    device.refused(&push(&[("q", "d2")]));
    let worker = caller(&["--role", "read-write", "--tenant", "acme"]);
    assert_eq!(worker.pop("q", "d1")["producerSub"], "d1");
}

#[test]
fn a_private_key_signs_for_a_node_that_has_only_the_public_key() {
    let key = |name| format!("{}/../api/auth/tests/keys/{name}", env!("CARGO_MANIFEST_DIR"));
    let (dir, public) = (tempfile::tempdir().unwrap(), key("ed.pub.pem"));
    let settings = [AUTH[0], ("JWT_ALGORITHM", "auto"), ("JWT_PUBLIC_KEY_FILE", &public)];
    let node = Program::start(dir.path(), &settings).unwrap();
    let with = |name| create(&["--role", "write-only", "--private-key", &key(name)], &settings);
    Caller::with_token(node.address(), &with("ed.pem").unwrap()).ok(&push(&[("q", "p")]));
    assert!(with("ed.pub.pem").unwrap_err().contains("ed.pub.pem"));
}

#[test]
fn a_token_that_would_not_work_as_meant_is_not_created() {
    for (arguments, setting, part) in [
        (&[][..], AUTH[0], "--role"),
        (&["--role", "read-only", "--grant", "produce queue=q"], AUTH[0], "cannot be used with"),
        (&["--role", "readonly"], AUTH[0], "unknown role"),
        (&["--role", "admin", "--expires-in", "30"], AUTH[0], "unit"),
        (&["--role", "admin", "--tenant", "acme"], AUTH[0], "JWT_TENANT_CLAIM is empty"),
        (&["--role", "read-only"], ("JWT_TENANT_CLAIM", "org"), "--tenant"),
        (&["--grant", "produce queue={user}"], AUTH[0], "{sub}"),
        (&["--grant", "push queue=q"], AUTH[0], "produce"),
        (&["--grant", "read queue=q"], ("JWT_GRANTS_CLAIM", ""), "JWT_GRANTS_CLAIM is empty"),
        (&["--role", "admin"], ("JWT_ALGORITHM", "RS256"), "--private-key"),
    ] {
        let error = create(arguments, &[AUTH[1], setting]).unwrap_err();
        assert!(error.contains(part), "{arguments:?}: {error}");
    }
    assert!(create(&["--role", "admin"], &[]).unwrap_err().contains("JWT_SECRET"));
}

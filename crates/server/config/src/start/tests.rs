//! Each refusal, with the setting that ends it.

use super::*;
use crate::tests::environment;

const TOKENS: &str = "JWT_ENABLED=true JWT_SECRET=0123456789abcdef0123456789abcdef";
/// 192.0.2.0/24 is reserved for documentation, so no machine has these addresses.
const MEMBER: &str = "QUEEN_RAFT_REPLICATOR=openraft \
                      QUEEN_RAFT_PEERS=1=192.0.2.1:7400/192.0.2.1:6632,2=192.0.2.2:1/192.0.2.2:2";

fn check_in(dir: &Path, parts: &[&str]) -> Result<(), String> {
    let words = parts.iter().flat_map(|part| part.split_whitespace());
    let mut pairs: Vec<_> = words.map(|pair| pair.split_once('=').unwrap()).collect();
    pairs.push(("QUEEN_RAFT_DIR", dir.to_str().unwrap()));
    let environment = environment(&pairs);
    let checked = Settings::read(&environment).and_then(|it| check(&it, &environment));
    checked.map_err(|error| format!("{error:#}"))
}

#[track_caller]
fn assert_refused(parts: &[&str], cause: &str, remedies: &[&str]) {
    let dir = tempfile::tempdir().unwrap();
    let error = check_in(dir.path(), parts).unwrap_err();
    assert!(error.contains(cause), "{error}");
    for remedy in remedies {
        assert_eq!(check_in(dir.path(), &[parts, &[remedy]].concat()), Ok(()), "{remedy}");
    }
}

#[test]
fn a_token_setting_needs_a_choice_of_jwt_enabled() {
    let secret = "JWT_SECRET=0123456789abcdef0123456789abcdef";
    let choices = ["JWT_ENABLED=true", "JWT_ENABLED=false"];
    assert_refused(&[secret], "JWT_SECRET would protect nothing", &choices);
    assert_refused(&[secret, "JWT_ENABLED= QUEEN_BIND_ADDR=0.0.0.0"], "JWT_SECRET", &choices);
    assert_refused(&["JWT_TENANT_CLAIM=org"], "JWT_TENANT_CLAIM", &[TOKENS]);
}

#[test]
fn the_image_needs_a_choice() {
    let certificates = "QUEEN_TLS_CERT_FILE=c QUEEN_TLS_KEY_FILE=k QUEEN_TLS_CLIENT_CA_FILE=ca";
    let image = "QUEEN_REQUIRE_ACCESS_CHOICE=true";
    let choices = [TOKENS, "JWT_ENABLED=false", "QUEEN_BIND_ADDR=0.0.0.0", certificates];
    assert_refused(&[image], "whom this node serves", &choices);
    for loophole in ["QUEEN_TLS_CLIENT_AUTH=optional", "QUEEN_TLS_ALLOW_PLAINTEXT=true"] {
        assert_refused(&[image, certificates, loophole], "whom this node serves", &[]);
    }
}

#[test]
fn only_the_misspelt_name_of_a_protection_is_refused() {
    for (name, meant) in [
        ("JWT_ENABELD", "JWT_ENABLED"),
        ("jwt_enabled", "JWT_ENABLED"),
        ("QUEEN_JWT_ENABLED", "JWT_ENABLED"),
        ("JWT_TENNANT_CLAIM", "JWT_TENANT_CLAIM"),
        ("JWT_SECRET_FLIE", "JWT_SECRET_FILE"),
        ("QUEEN_TENANCY_HEADERS", "QUEEN_TENANCY_HEADER"),
        ("QUEEN_ENCRIPTION_KEY", "QUEEN_ENCRYPTION_KEY"),
        ("QUEEN_TLS_CLIENT_CA", "QUEEN_TLS_CLIENT_CA_FILE"),
        ("QUEEN_RAFT_TOKN", "QUEEN_RAFT_TOKEN"),
    ] {
        let (given, empty) = (format!("{name}=1"), format!("{name}="));
        assert_refused(&[&given], &format!("protection of {meant}:"), &[&empty]);
    }
    let dir = tempfile::tempdir().unwrap();
    for name in [
        "QUEEN_PORT",
        "QUEEN_RAFT_PORT",
        "QUEEN_KAFKA_PORT",
        "QUEEN_SERVICE_HOST",
        "QUEEN_RAFT_GRUOPS",
        "QUEEN_TOKEN_FILE",
        "JWT_SECRET_KEY",
    ] {
        assert_eq!(check_in(dir.path(), &[&format!("{name}=1")]), Ok(()), "{name}");
    }
}

#[test]
fn a_providers_keys_need_an_audience() {
    let audiences = ["JWT_AUDIENCE=queen", "JWT_AUDIENCE=*"];
    for keys in ["JWT_JWKS_URL=https://a.test/keys", "JWT_ISSUER=https://a.test"] {
        assert_refused(&["JWT_ENABLED=true JWT_ALGORITHM=auto", keys], "JWT_AUDIENCE", &audiences);
    }
}

#[test]
fn a_short_secret_is_only_accepted_as_the_second() {
    let rotation = format!("{TOKENS} JWT_SECRET_ACCEPT=secret");
    assert_refused(&["JWT_ENABLED=true JWT_SECRET=secret"], "32 bytes", &[&rotation]);
}

#[test]
fn a_closed_member_has_no_peers_on_other_machines() {
    let choices = ["JWT_ENABLED=false", "QUEEN_BIND_ADDR=0.0.0.0"];
    assert_refused(&[MEMBER], "192.0.2.1:6632 is on another", &choices);
    let joins = "QUEEN_RAFT_REPLICATOR=openraft QUEEN_RAFT_JOIN=true";
    assert_refused(&[joins], "waits for a cluster", &choices);
}

#[test]
fn a_reachable_raft_port_needs_a_secret_unless_the_node_is_open_anyway() {
    let tls = "QUEEN_TLS_CERT_FILE=c QUEEN_TLS_KEY_FILE=k QUEEN_RAFT_TLS_CA_FILE=ca";
    let secrets = ["QUEEN_RAFT_TOKEN=t", "QUEEN_RAFT_TOKEN=t QUEEN_RAFT_TOKEN_OPTIONAL=true", tls];
    assert_refused(&[MEMBER, TOKENS], "QUEEN_RAFT_TOKEN", &secrets);
    assert_refused(&[MEMBER, "QUEEN_BIND_ADDR=127.0.0.1"], "QUEEN_RAFT_TOKEN", &secrets);
    assert_refused(&[MEMBER, TOKENS, tls, "QUEEN_RAFT_TLS=prefer"], "QUEEN_RAFT_TOKEN", &[]);
}

#[test]
fn a_new_node_that_was_meant_to_join_does_not_start_alone() {
    for sign in ["QUEEN_RAFT_JOIN=true", "QUEEN_RAFT_NODE_ID=4", "QUEEN_RAFT_TOKEN=t"] {
        assert_refused(&[sign], "QUEEN_RAFT_REPLICATOR", &["QUEEN_RAFT_REPLICATOR=local"]);
        let used = tempfile::tempdir().unwrap();
        std::fs::create_dir(used.path().join("qlog")).unwrap();
        assert_eq!(check_in(used.path(), &[sign]), Ok(()));
    }
    let member = "QUEEN_RAFT_REPLICATOR=openraft JWT_ENABLED=false";
    for sign in [
        "QUEEN_RAFT_NODE_ID=4",
        "QUEEN_RAFT_NODE_ID=4 QUEEN_RAFT_PEERS=4=127.0.0.1:1/127.0.0.1:2",
        "QUEEN_RAFT_TOKEN=t",
    ] {
        let choices = ["QUEEN_RAFT_JOIN=true", "QUEEN_RAFT_JOIN=false"];
        assert_refused(&[member, sign], "would found its own", &choices);
    }
}

#[test]
fn a_number_below_its_range_deletes_nothing() {
    for name in ["QUEEN_RAFT_TRACE_RETENTION_S", "PARTITION_CLEANUP_SECONDS", DELETING[0]] {
        let remedies = [format!("{name}=100"), format!("{name}=99999999999")];
        assert_refused(&[&format!("{name}=0")], name, &[&remedies[0], &remedies[1]]);
    }
}

#[test]
fn the_lists_name_settings() {
    for name in PROTECTING.iter().chain(&DELETING) {
        assert!(TABLE.iter().any(|row| row.name() == *name), "{name}");
    }
}

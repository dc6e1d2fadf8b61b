//! What renewals and upgrades keep, and what they name.

use serde_json::{Value, json};

use super::*;
use crate::certificates::certificates;

fn signed(out: &TempDir, claims: &Value) -> String {
    let secret = read(out, "authority/jwt.secret");
    queen_auth::sign(authority::ALGORITHM, secret.trim().as_bytes(), None, claims).unwrap()
}

fn kept(report: &str) -> Vec<&str> {
    report.lines().filter_map(|line| line.strip_prefix("Kept ")?.split(',').next()).collect()
}

#[test]
fn a_narrowed_token_keeps_its_claims() {
    let out = installation("a");
    edit(&out, "hosts/a/queen.toml", "port = 6632", "jwt_tenant_claim = 'org'");
    let grants = json!([{"allow": ["produce"], "queue": "orders"}]);
    let claims = json!({"sub": "shop", "org": "acme", "queen_grants": grants});
    let line = |token| format!(" export QUEEN_TOKEN=\"{token}\" # Narrowed.\n");
    write(&out, "app.env", &(read(&out, "app.env") + &line(signed(&out, &claims))));
    for step in ["--renew", "--rotate-secret", &revoke(&out, "app.env"), "--add-host b"] {
        let before = token_in(&out, "app.env");
        run(&out, step, 1).unwrap();
        assert_eq!(token_in(&out, "app.env") == before, step == "--add-host b");
        assert_eq!(rights(&out, "app.env"), claims);
        assert!(read(&out, "app.env").ends_with(&line(token_in(&out, "app.env"))));
    }
}

#[test]
fn other_tokens_and_certificates_are_kept_and_named() {
    let (out, other) = (installation("a"), installation("a"));
    let names = ["hosts/a/node.pem", "app.env", "prometheus/token"];
    for name in names {
        write(&out, name, &read(&other, name));
    }
    write(&out, "operator.env", "QUEEN_TOKEN_FILE=/run/token\n");
    let report = run(&out, "--renew", 1).unwrap();
    assert_eq!(kept(&report).len(), 4, "{report}");
    assert_eq!(names.map(|it| read(&out, it)), names.map(|it| read(&other, it)));
    assert_eq!(read(&out, "operator.env"), "QUEEN_TOKEN_FILE=/run/token\n");

    fs::remove_file(out.path().join(names[0])).unwrap();
    edit(&out, names[1], &token_in(&out, names[1]), "");
    write(&out, names[2], "");
    write(&out, "operator.env", "QUEEN_TOKEN=");
    assert!(kept(&run(&out, "--renew", 1).unwrap()).is_empty());
    assert_eq!(rights(&out, "app.env"), rights(&other, "app.env"));
}

#[test]
fn an_added_ca_outlasts_renewals_and_the_extension_of_ours() {
    let standby = read(&installation("s"), "ca.crt");
    for name in ["ca.crt", "hosts/a/ca.crt"] {
        let out = installation("a");
        let first = read(&out, "ca.crt");
        edit(&out, name, &first, &format!("{standby}{first}"));
        for day in [1, 3000] {
            run(&out, "--renew", day).unwrap();
            let trusted = read(&out, "hosts/a/ca.crt");
            assert!(trusted.contains(&standby) && trusted.contains(&read(&out, "ca.crt")));
            assert_eq!((certificates(&trusted).count(), trusted.contains(&first)), (2, day == 1));
        }
        edit(&out, name, &standby, "");
        run(&out, "--renew", 3000).unwrap();
        assert!(!read(&out, "hosts/a/ca.crt").contains(&standby));
    }
}

#[test]
fn edits_of_monitoring_and_of_the_service_stay() {
    let out = installation("a,b,c");
    edit(&out, "prometheus/expiry.rules.yml", "critical", "page");
    edit(&out, "prometheus/targets.yml", "]\n", "]\n  labels: { site: x }\n");
    edit(&out, "hosts/a/compose.yaml", "100m", "5m");
    run(&out, "--renew", 1).unwrap();
    run(&out, "--add-host d", 1).unwrap();
    let rules = read(&out, "prometheus/expiry.rules.yml");
    assert!(rules.contains("page") && rules.contains("2028-01-16"), "{rules}");
    assert!(read(&out, "prometheus/targets.yml").contains("\"d:6632\"]\n  labels"));
    let report = run(&out, "--upgrade --image next", 1).unwrap();
    assert_eq!(kept(&report), ["hosts/a/compose.yaml", "hosts/d/compose.yaml"]);
    let unedited = read(&out, "new/hosts/d/compose.yaml");
    assert_eq!(read(&out, "hosts/d/compose.yaml"), unedited.replace("100m", "5m"));
    assert!(read(&out, "hosts/d/install.sh").contains("image='next'"));
}

#[test]
fn an_upgrade_refreshes_the_unedited_files_of_0_5_0() {
    let out = TempDir::new().unwrap();
    let archive = "../../../tests/fixtures/cf84d292/installation.tar.gz";
    let mut tar = std::process::Command::new("tar");
    tar.args(["-xzf", archive, "--strip-components=2", "-C"]).arg(out.path()).arg("./prod");
    assert!(tar.status().unwrap().success());
    let edited = "hosts/127.53.0.2/queen.service";
    edit(&out, edited, "[Service]", "[Service]\nNice=-5");
    // Saving on Windows is no edit.
    edit(&out, "hosts/127.53.0.3/install.sh", "\n", "\n");
    run(&out, "--renew", 0).unwrap();
    assert_eq!(rights(&out, "prometheus/token")["roles"], json!(["read-only"]));
    assert!(run(&out, "--rotate-secret", 0).unwrap_err().contains("--upgrade"));

    assert_eq!(kept(&run(&out, "--upgrade", 0).unwrap()), [edited]);
    assert!(read(&out, edited).contains("Nice"));
    assert_eq!(read(&out, "hosts/127.53.0.1/queen.service"), read(&out, &format!("new/{edited}")));
    assert!(read(&out, "prometheus/queen.rules.yml").contains("QueenTokenExpiring"));
    let size = |path: PathBuf| fs::metadata(path).unwrap().len();
    let program = out.path().join("hosts/127.53.0.2/queen");
    assert_eq!(size(program), size(std::env::current_exe().unwrap()));
    run(&out, "--rotate-secret", 0).unwrap();
}

#[test]
fn further_names_and_the_raft_port_reach_later_hosts() {
    let out = installation("a,b,c --name mq.example.com --raft-port 7500");
    run(&out, "--renew --name lb.example.com", 1).unwrap();
    assert!(run(&out, "--add-host d", 1).unwrap().contains("--raft d:7500"));
    for host in ["a", "d"] {
        let (_, der) = certificates(&read(&out, &format!("hosts/{host}/node.pem"))).next().unwrap();
        assert_eq!(String::from_utf8_lossy(&der).matches(".example.com").count(), 2);
        assert!(read(&out, &format!("hosts/{host}/queen.toml")).contains("2=b:7500/b:6632"));
    }
    edit(&out, "hosts/a/queen.toml", ":7500", ":7600");
    let (site, token) = (Site::open(out.path()).unwrap(), read(&out, "hosts/a/raft.token"));
    assert_eq!(site.hosts[3].raft_address, "d:7600");
    site.put_raft_token(&Site::new_raft_token()).unwrap();
    assert_ne!(read(&out, "hosts/a/raft.token"), token);
    assert_eq!(read(&out, "hosts/a/raft.token"), read(&out, "hosts/d/raft.token"));
}

//! Revocation, rotation and Prometheus's grant.

use queen_auth::{secret_revocation, token_revocation};
use serde_json::json;

use super::*;

const HOLDERS: [&str; 4] = ["app.env", "operator.env", "prometheus/token", "hosts/b/backup.env"];

/// How many of the three hosts would accept the token.
fn accepting(out: &TempDir, token: &str) -> usize {
    let accepts = |host: &&str| {
        let file = |suffix| read(out, &format!("hosts/{host}/jwt.secret{suffix}"));
        let list = file(".revoked");
        let verifies =
            |it: &str| token::is_signed(token, it) && !list.contains(&secret_revocation(it));
        !list.contains(&token_revocation(token).unwrap())
            && (verifies(file("").trim()) || verifies(file(".accept").trim()))
    };
    ["a", "b", "c"].into_iter().filter(accepts).count()
}

fn assert_holders_are_accepted(out: &TempDir) {
    assert_eq!(HOLDERS.map(|name| accepting(out, &token_in(out, name))), [3; 4]);
}

#[test]
fn only_the_revoked_token_is_replaced_even_in_the_second_of_its_issue() {
    let out = installation("a,b,c");
    for name in HOLDERS {
        let (before, claims) = (HOLDERS.map(|it| token_in(&out, it)), rights(&out, name));
        let report = run(&out, &revoke(&out, name), 0).unwrap();
        assert!(report.contains(&format!("new token in {name}. ")), "{report}");
        assert_eq!(token::find(&report).count(), 0);
        assert_eq!(before.map(|it| accepting(&out, &it) == 0), HOLDERS.map(|it| it == name));
        assert_eq!(rights(&out, name), claims);
        assert_holders_are_accepted(&out);
    }
}

#[test]
fn a_rotation_has_two_steps_and_each_can_be_repeated() {
    let out = installation("a,b,c");
    for _ in 0..2 {
        let old = token_in(&out, "app.env");
        for (step, hosts) in [("--rotate-secret", 3), ("--retire-secret", 0)] {
            assert!(run(&out, step, 1).unwrap().contains("queen deploy "));
            let once = files(&out);
            assert!(run(&out, step, 2).unwrap().contains("already"));
            assert!(files(&out) == once);
            assert_eq!(accepting(&out, &old), hosts);
            assert_holders_are_accepted(&out);
        }
    }
    run(&out, "--rotate-secret", 3).unwrap();
    run(&out, "--add-host d", 3).unwrap();
    for file in ["jwt.secret", "jwt.secret.accept", "jwt.secret.revoked"] {
        let [first, added] = ["a", "d"].map(|host| read(&out, &format!("hosts/{host}/{file}")));
        assert!(first.len() == added.len() && first.lines().all(|line| added.contains(line)));
    }
}

#[test]
fn an_interrupted_run_cannot_be_deployed_and_can_be_repeated() {
    for folder in [".", "prometheus", "hosts/a", "hosts/c"] {
        let out = installation("a,b,c");
        let old = ["app.env", "operator.env"].map(|name| token_in(&out, name));
        write(&out, "leaked", &format!("Authorization: Bearer {}.", old[0]));
        let revoke = revoke(&out, "leaked");
        for (step, hosts) in [(&*revoke, 3), ("--rotate-secret", 3), ("--retire-secret", 0)] {
            let obstacle = out.path().join(folder).join(".partial");
            fs::create_dir(&obstacle).unwrap();
            assert!(run(&out, step, 1).unwrap_err().contains("cannot write"));
            assert!(Site::open(out.path()).unwrap_err().to_string().contains("interrupted"));
            fs::remove_dir(obstacle).unwrap();
            run(&out, step, 1).unwrap();
            Site::open(out.path()).unwrap();
            assert_eq!(old.each_ref().map(|it| accepting(&out, it)), [0, hosts], "{step}");
            assert_holders_are_accepted(&out);
        }
    }
}

#[test]
fn an_older_copy_revives_nothing() {
    let out = installation("a,b,c");
    let (copy, leaked) = (files(&out), token_in(&out, "app.env"));
    let put_back = |folder: &str| {
        fs::remove_dir_all(out.path().join(folder)).unwrap();
        for (name, text) in copy.iter().filter(|(name, _)| name.starts_with(folder)) {
            write(&out, name, text);
        }
    };
    run(&out, &revoke(&out, "app.env"), 0).unwrap();
    put_back("authority");
    put_back("hosts/a");
    run(&out, "--renew", 0).unwrap();
    assert_eq!(accepting(&out, &leaked), 0);

    let old = token_in(&out, "app.env");
    run(&out, "--rotate-secret", 0).unwrap();
    run(&out, "--retire-secret", 0).unwrap();
    put_back("hosts/a");
    assert!(Site::open(out.path()).unwrap_err().to_string().contains("older copy"));
    assert!(run(&out, "--renew", 0).unwrap().contains("Kept the token in hosts/a/backup.env"));
    assert_eq!(accepting(&out, &old), 0);
    put_back("authority");
    assert!(run(&out, "--renew", 0).unwrap_err().contains("is retired"));
}

#[test]
fn the_operators_own_second_secret_and_list_are_not_lost() {
    let out = installation("a,b,c");
    let old = token_in(&out, "app.env");
    let line = token_revocation(&old).unwrap().to_uppercase() + " # The laptop.";
    write(&out, "hosts/b/jwt.secret.revoked", &line);
    write(&out, "hosts/b/jwt.secret.accept", "mine");
    run(&out, "--renew", 0).unwrap();
    assert_eq!(read(&out, "hosts/b/jwt.secret.revoked"), line);
    assert_eq!(read(&out, "hosts/c/jwt.secret.revoked").trim(), token_revocation(&old).unwrap());
    assert!(run(&out, "--rotate-secret", 0).unwrap_err().contains("a secret of yours"));
    write(&out, "hosts/b/jwt.secret.revoked", &old);
    assert!(run(&out, "--renew", 0).unwrap_err().contains("hosts/b/jwt.secret.revoked: line 1"));
}

#[test]
fn prometheus_may_read_only_the_metrics() {
    let out = installation("a");
    let grant = json!([{"allow": ["metrics"]}]);
    assert_eq!(rights(&out, HOLDERS[2]), json!({"sub": "prometheus", "queen_grants": grant}));
    let claims = "jwt_tenant_claim = 'org'\njwt_grants_claim = 'may'";
    edit(&out, "hosts/a/queen.toml", "port = 6632", claims);
    run(&out, "--renew", 0).unwrap();
    assert_eq!(rights(&out, HOLDERS[2]), json!({"sub": "prometheus", "may": grant, "org": "*"}));
}

#[test]
fn every_token_in_a_log_is_revoked_whatever_is_beside_it() {
    for form in
        ["?auth=Bearer%20T&x", r"\nT\n", "token_T.json", "\u{1b}[0mT", "a.b.T", "eyJT", "%2E"]
    {
        let out = installation("a,b,c");
        let tokens = ["app.env", "operator.env"].map(|name| token_in(&out, name));
        let second = match form {
            "%2E" => tokens[1].replace('.', form),
            _ => form.replace('T', &tokens[1]),
        };
        fs::write(out.path().join("log"), format!("Bearer {}\n{second}\n", tokens[0])).unwrap();
        run(&out, &revoke(&out, "log"), 0).unwrap();
        assert_eq!(tokens.map(|token| accepting(&out, &token)), [0; 2], "{form}");
    }
}

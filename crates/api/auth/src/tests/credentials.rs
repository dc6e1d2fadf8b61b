//! Revocation, rotation, and tokens that are about to expire.

use super::*;

fn credentials(secret: &str, accept: Option<&str>, revoked: &str) -> Credentials {
    let (secret, accept) = (Some(secret.to_owned()), accept.map(str::to_owned));
    Credentials { secret, accept, revoked: revoked.to_owned() }
}

#[test]
fn a_revocation_ends_a_cached_token_of_any_key_and_is_never_dropped() {
    let node = with("auto", Some(SECRET), Some(ED_PUBLIC));
    for leaked in [token("HS256", &secret(SECRET)), token("EdDSA", &ed())] {
        check(&node, &leaked, Ok(()));
        let resigned = format!("{}.AAAA", leaked.rsplit_once('.').unwrap().0);
        let line = token_revocation(&resigned).unwrap().to_uppercase();
        for list in [&format!("# leaked\r {line}\t# app\r\n"), ""] {
            node.reload(&credentials(SECRET, None, list)).unwrap();
            assert_eq!(judge(&node, &leaked), Err(Rejected::Revoked));
        }
    }
    check(&node, &token("HS512", &secret(SECRET)), Ok(()));
    assert_eq!((node.revocations(), token_revocation("a.b.c")), (2, None));
}

#[test]
fn a_retired_secret_stays_retired_and_a_bad_reload_changes_nothing() {
    const OLD: &str = "the old secret, which has more than 32 bytes";
    const NEW: &str = "the new secret, which has more than 32 bytes";
    const NEXT: &str = "the next secret, which has more than 32 bytes";
    let node = with("HS256", Some(OLD), None);
    let tokens = [OLD, NEW, NEXT].map(|it| token("HS256", &secret(it)));
    let accepted = || tokens.each_ref().map(|token| judge(&node, token).is_ok());
    node.reload(&credentials(NEW, Some(OLD), "")).unwrap();
    assert_eq!(accepted(), [true, true, false]);
    node.reload(&credentials(NEW, Some(OLD), &secret_revocation(OLD))).unwrap();
    for bad in [
        credentials(OLD, None, ""),
        credentials(" ", None, ""),
        credentials("short", None, ""),
        credentials(NEXT, Some(RSA_PUBLIC), ""),
        credentials(NEXT, None, &tokens[1]),
        credentials(NEXT, None, "token 12ab"),
    ] {
        assert!(!node.reload(&bad).unwrap_err().to_string().contains(&tokens[1]));
        assert_eq!(accepted(), [false, true, false]);
    }
}

#[test]
fn only_a_long_lived_token_of_the_own_secret_is_reported_in_its_last_week() {
    const DAY_S: u64 = 86_400;
    let node = with("auto", Some(SECRET), Some(ED_PUBLIC));
    for (subject, age, left, algorithm) in [
        ("old", 359, 6, "HS256"),
        ("old", 358, 7, "HS256"),
        ("early", 357, 8, "HS256"),
        ("short", 6, 1, "HS256"),
        ("foreign", 359, 6, "EdDSA"),
    ] {
        let claims =
            json!({"sub": subject, "iat": NOW_S - age * DAY_S, "exp": NOW_S + left * DAY_S});
        let key = if algorithm == "HS256" { secret(SECRET) } else { ed() };
        check(
            &node,
            &sign(&json!({"alg": algorithm}), &claims.to_string(), &key, algorithm),
            Ok(()),
        );
    }
    let after = |seconds| node.expiring_tokens(UNIX_EPOCH + Duration::from_secs(NOW_S + seconds));
    assert_eq!(after(DAY_S), BTreeMap::from([("old".to_owned(), NOW_S + 6 * DAY_S)]));
    assert!(after(DAY_S + 1).is_empty());
}

#[test]
fn a_token_without_iat_is_long_lived_if_it_has_more_than_a_day_left() {
    let node = with("HS256", Some(SECRET), None);
    for (subject, hours) in [("app", 25), ("session", 24)] {
        let claims = json!({"sub": subject, "exp": NOW_S + hours * 3600}).to_string();
        check(&node, &sign(&json!({"alg": "HS256"}), &claims, &secret(SECRET), "HS256"), Ok(()));
    }
    let expiring = node.expiring_tokens(UNIX_EPOCH + Duration::from_secs(NOW_S));
    assert_eq!(expiring.keys().collect::<Vec<_>>(), ["app"]);
}

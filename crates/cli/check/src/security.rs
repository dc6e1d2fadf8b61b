//! The checks of authentication, TLS and certificates.

use std::collections::BTreeMap;

use crate::members::{Member, Members};
use crate::report::Severity::{Critical, Note, Unchecked, Warning};
use crate::{Observed, Report};

const EXPIRY: &str = "queen_tls_certificate_expiry_timestamp_seconds";
const DAY_S: f64 = 86_400.0;
const TOKENS: &str = "give every client a token first (docs/auth.md), then set JWT_ENABLED=true \
                      and JWT_SECRET_FILE, and restart one node at a time";
const CREATE_TOKEN: &str =
    "JWT_SECRET_FILE=FILE queen token create --subject app --role read-write";

pub(crate) fn check(observed: &Observed, members: &Members, report: &mut Report) {
    authentication(observed, members, report);
    tokens(observed, members, report);
    let is_plain = |it: &Member| !it.has("QUEEN_TLS_CERT_FILE");
    if let Some(nodes) = members.that(is_plain) {
        // With https, a proxy in front of the nodes has encrypted this connection.
        let severity = if observed.is_https { Note } else { Warning };
        report.add(severity, "tls", format!("clients reach {nodes} without TLS")).fix(
            "set QUEEN_TLS_CERT_FILE and QUEEN_TLS_KEY_FILE, with QUEEN_TLS_ALLOW_PLAINTEXT=true \
             until every client uses https (docs/tls.md)",
        );
    }
    if let Some(nodes) = members.that(|it| !is_plain(it) && it.is_on("QUEEN_TLS_ALLOW_PLAINTEXT")) {
        report
            .add(Warning, "tls", format!("plain HTTP is still accepted on {nodes}"))
            .set("QUEEN_TLS_ALLOW_PLAINTEXT=false once every client and member uses TLS");
    }
    if let Some(nodes) = members.that(|it| it.has_raft_port() && !it.requires_raft_tls()) {
        report
            .add(Warning, "raft-tls", format!("TLS between members is not required on {nodes}"))
            .fix(
                "set QUEEN_RAFT_TLS_CA_FILE, and move QUEEN_RAFT_TLS through accept, prefer and \
                  require, each on all members before the next (docs/tls.md)",
            );
    }
    for member in members.reporting() {
        certificates(observed, member, report);
    }
}

/// What can be seen without the settings.
pub(crate) fn check_from_outside(observed: &Observed, report: &mut Report) {
    if observed.serves_without_token {
        report
            .add(Critical, "authentication", "a request without a token was served")
            .fix(TOKENS)
            .run(CREATE_TOKEN);
    }
}

fn authentication(observed: &Observed, members: &Members, report: &mut Report) {
    if let Some(nodes) = members.that(Member::is_closed) {
        report
            .add(Note, "authentication", format!("only its own machine is served by {nodes}"))
            .fix(TOKENS)
            .run(CREATE_TOKEN);
    }
    let is_open = |it: &Member| {
        !(it.is_on("JWT_ENABLED") || it.requires_client_certificate() || it.is_closed())
    };
    if let Some(nodes) = members.that(is_open) {
        let is_proxied = !observed.serves_without_token
            && members.reporting().all(|it| it.is_on("QUEEN_KV_TRUSTED_PROXY"));
        if is_proxied {
            report
                .add(Note, "authentication", format!("only a proxy authenticates for {nodes}"))
                .fix("make sure that no client can reach a node directly");
        } else {
            let problem = format!("no authentication on {nodes}: any client has full access");
            report.add(Critical, "authentication", problem).fix(TOKENS).run(CREATE_TOKEN);
        }
    }
    let skips_api = |it: &Member| {
        let mut paths = it.setting("JWT_SKIP_PATHS").split(',').map(str::trim);
        let is_api = |path: &str| path.starts_with("/api") || path.starts_with("/streams");
        it.is_on("JWT_ENABLED") && paths.any(|path| is_api(path) && path != "/api/v1/openapi.json")
    };
    if let Some(nodes) = members.that(skips_api) {
        report
            .add(Critical, "authentication", format!("some API routes need no token on {nodes}"))
            .set("JWT_SKIP_PATHS without them once their clients have tokens");
    }
    let admits_any = |it: &Member| {
        let has_token = it.has("QUEEN_RAFT_TOKEN") && !it.is_on("QUEEN_RAFT_TOKEN_OPTIONAL");
        it.has_raft_port() && !has_token && !it.requires_raft_tls() && !it.is_closed()
    };
    if let Some(nodes) = members.that(admits_any) {
        report.add(Critical, "raft-token", format!("anyone can pose as a member to {nodes}")).fix(
            "give the members a token, and then unset QUEEN_RAFT_TOKEN_OPTIONAL (docs/cluster.md)",
        );
    }
}

fn tokens(observed: &Observed, members: &Members, report: &mut Report) {
    let most = members.reporting().map(|it| it.revocations).max().unwrap_or(0);
    if let Some(nodes) = members.that(|it| it.revocations < most) {
        report.add(Warning, "revocations", format!("a revoked token may be valid on {nodes}")).fix(
            "give every member the longest list of revocations and version 0.6.0 or later, and \
             look for a failed reload in the log (docs/auth.md)",
        );
    }
    let mut ends = BTreeMap::new();
    for (subject, end_s) in members.reporting().flat_map(|it| &it.expiring_tokens) {
        let earliest = ends.entry(subject).or_insert(*end_s);
        *earliest = earliest.min(*end_s);
    }
    for (subject, end_s) in ends {
        let days = (end_s - observed.now_s).max(0.0) / DAY_S;
        let problem = format!("{subject:?} uses a token that has {days:.1} days left");
        report
            .add(Note, "token-expiry", problem)
            .fix("give it a new token; this note ends a day after the old one's last use");
    }
}

fn certificates(observed: &Observed, member: &Member, report: &mut Report) {
    let node = member.node_id;
    if member.has("QUEEN_TLS_CERT_FILE") && member.metric(EXPIRY).is_none() {
        report
            .add(Unchecked, "certificate", format!("node {node} reports no certificate expiry"))
            .fix("read it from the node's file")
            .run("openssl x509 -noout -enddate -in FILE");
    }
    for (name, kinds) in [("certificate", ["http", "raft"]), ("CA", ["client_ca", "raft_ca"])] {
        let expiry = |kind| member.metric(&format!("{EXPIRY}{{certificate=\"{kind}\"}}"));
        let Some(end_s) = kinds.into_iter().filter_map(expiry).reduce(f64::min) else { continue };
        let days = (end_s - observed.now_s) / DAY_S;
        let (severity, when) = match days {
            ..=0.0 => (Critical, "has expired".to_owned()),
            ..7.0 => (Critical, format!("expires in {days:.1} days")),
            ..30.0 => (Warning, format!("expires in {days:.0} days")),
            _ => continue,
        };
        let finding =
            report.add(severity, "certificate", format!("a {name} of node {node} {when}"));
        if name == "CA" {
            finding.fix("trust a new CA beside it, then replace the certificates (docs/tls.md)");
        } else {
            finding
                .fix(
                    "replace its files, which the node reloads; if `queen init` made them, renew \
                      them and run `queen deploy DIR` (docs/deploy.md)",
                )
                .run("queen init --out DIR --renew");
        }
    }
}

impl Member {
    fn has_raft_port(&self) -> bool {
        self.http.as_ref().is_some_and(|address| !address.is_empty())
    }

    fn requires_raft_tls(&self) -> bool {
        self.has("QUEEN_RAFT_TLS_CA_FILE")
            && matches!(self.setting("QUEEN_RAFT_TLS"), "auto" | "require")
    }

    fn requires_client_certificate(&self) -> bool {
        self.has("QUEEN_TLS_CLIENT_CA_FILE")
            && self.setting("QUEEN_TLS_CLIENT_AUTH") == "required"
            && !self.is_on("QUEEN_TLS_ALLOW_PLAINTEXT")
    }
}
